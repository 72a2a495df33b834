//! How query processes divide their memory. A process cannot raise its limit later, so one of them at a time gets a large
//! one in advance, and the others an equal share.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::ProcessLimits;
use crate::resources::{engine_threads, query_processes};
use crate::spill::SpillFolder;

/// The least memory with which a worker's query process can start.
const MIN_WORKER_SHARE: u64 = 64 << 20;

#[derive(Debug)]
pub struct ProcessShares {
    /// The number of processes for long queries.
    pub count: usize,
    share_bytes: u64,
    large_bytes: u64,
    threads: usize,
    large: Arc<Semaphore>,
    /// Each statement that waits for the large limit has a clone, so one that gives up is no longer counted.
    waiting: Arc<()>,
}

/// The memory of one process.
pub struct ProcessMemory {
    bytes: u64,
    threads: usize,
    /// The large limit, with [`ProcessShares::waiting`]. None for a share, for which nobody waits.
    large: Option<(OwnedSemaphorePermit, Weak<()>)>,
}

impl ProcessShares {
    /// The shares add up to `memory_bytes`. The large limit leaves one share of `max_memory_bytes`.
    pub fn of_gateway(memory_bytes: u64, max_memory_bytes: u64, threads: usize) -> Self {
        let count = query_processes(memory_bytes, threads);
        let share_bytes = memory_bytes / count as u64;
        Self::new(count, share_bytes, max_memory_bytes.saturating_sub(share_bytes), threads)
    }

    /// A worker's own DuckDB has this memory, and its processes get half as much in addition.
    pub fn of_worker(memory_bytes: u64, max_memory_bytes: u64, threads: usize) -> Self {
        let count = query_processes(memory_bytes / 2, threads).min((threads / 4).max(2));
        let share_bytes = (memory_bytes / 2 / count as u64).max(MIN_WORKER_SHARE);
        Self::new(count, share_bytes, max_memory_bytes.saturating_sub(memory_bytes), threads)
    }

    fn new(count: usize, share_bytes: u64, large_bytes: u64, threads: usize) -> Self {
        let (large_bytes, large) = (large_bytes.max(share_bytes), Arc::new(Semaphore::new(1)));
        Self { count, share_bytes, large_bytes, threads, large, waiting: Arc::default() }
    }

    pub fn share(&self) -> ProcessMemory {
        self.memory(None)
    }

    /// The large limit if it is free, or else a share.
    pub fn take(&self) -> ProcessMemory {
        self.memory(Arc::clone(&self.large).try_acquire_owned().ok())
    }

    /// Waits for the large limit.
    pub async fn wait_for_large(&self) -> ProcessMemory {
        let _waiting = Arc::clone(&self.waiting);
        self.memory(Arc::clone(&self.large).acquire_owned().await.ok())
    }

    /// Whether the large limit would give a process more than this, if its caller may have `own_bytes`.
    pub fn has_more_than(&self, memory: &ProcessMemory, own_bytes: Option<u64>) -> bool {
        memory.bytes < self.large_bytes.min(own_bytes.unwrap_or(u64::MAX))
    }

    fn memory(&self, large: Option<OwnedSemaphorePermit>) -> ProcessMemory {
        let bytes = if large.is_some() { self.large_bytes } else { self.share_bytes };
        let large = large.map(|permit| (permit, Arc::downgrade(&self.waiting)));
        ProcessMemory { bytes, threads: self.threads, large }
    }
}

impl ProcessMemory {
    /// Tells how many statements wait for this memory.
    pub fn waiters(&self) -> impl Fn() -> usize + Send + use<> {
        let waiting = self.large.as_ref().map(|(_, waiting)| waiting.clone()).unwrap_or_default();
        move || waiting.strong_count().saturating_sub(1)
    }

    /// The limits of a process whose caller may have `own_bytes`.
    pub fn limits(&self, own_bytes: Option<u64>, time: Duration, spill: Option<SpillFolder>) -> ProcessLimits {
        let memory_bytes = self.bytes.min(own_bytes.unwrap_or(u64::MAX));
        ProcessLimits { memory_bytes, threads: engine_threads(memory_bytes, self.threads), time, spill }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resources::Machine;

    #[test]
    fn one_process_gets_most_of_the_machine_and_the_others_a_share() {
        let (gateway, worker): (fn(_, _, _) -> _, fn(_, _, _) -> _) =
            (ProcessShares::of_gateway, ProcessShares::of_worker);
        for (of, cpus, gib, count, mib) in [
            (gateway, 2, 2, 2, [1_280, 256]),
            (worker, 2, 4, 2, [2_048, 256]),
            (gateway, 64, 256, 16, [192_512, 4_096]),
            (worker, 64, 256, 16, [131_072, 2_048]),
        ] {
            let machine = Machine { cpus, memory_bytes: gib << 30 };
            let shares = of(machine.engine_bytes(), machine.max_engine_bytes(), cpus);
            let taken = [shares.take(), shares.take()];
            assert_eq!((shares.count, taken.each_ref().map(|memory| memory.bytes >> 20)), (count, mib));
            assert_eq!(taken.each_ref().map(|memory| shares.has_more_than(memory, None)), [false, true]);
            assert!(!shares.has_more_than(&taken[1], Some(1 << 20)));
        }
    }
}
