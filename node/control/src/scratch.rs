//! A pool of DuckDB processes without data, each used by one caller at a time.

use std::sync::Arc;

use parking_lot::Mutex;
use raftduck_engine::{FairQueue, Scratch, program};
use tokio::time::{Instant, timeout_at};

use crate::caller::Caller;

pub(crate) use raftduck_engine::ScratchError;

/// The least and the most processes. There are at least two, so that no caller can occupy all of them: parsing takes
/// well under a millisecond.
const MIN_PROCESSES: usize = 2;
const MAX_PROCESSES: usize = 4;
/// The memory limit of each process. The parser takes 5 KB for each word of a statement, and the planner as much again.
const MEMORY_BYTES: u64 = 512 << 20;

/// Callers wait in turn for a free process.
pub(crate) struct ScratchPool {
    free: Arc<Mutex<Vec<Scratch>>>,
    turns: FairQueue,
}

/// No process was free in time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("too many statements are being parsed")]
pub(crate) struct NoFreeProcess;

impl ScratchPool {
    /// Opens one process per thread, but at least `MIN_PROCESSES` and at most `MAX_PROCESSES`.
    pub(crate) fn open(threads: usize) -> Result<Self, ScratchError> {
        let count = threads.clamp(MIN_PROCESSES, MAX_PROCESSES);
        let all: Vec<_> = (0..count).map(|_| Scratch::in_child_process(program(), MEMORY_BYTES)).collect();
        if let Some(first) = all.first() {
            first.try_plan("SELECT 1", &[])?;
        }
        Ok(Self { free: Arc::new(Mutex::new(all)), turns: FairQueue::new(count, 1) })
    }

    /// A pool for tests. Their program cannot be started as a child process.
    #[cfg(test)]
    pub(crate) fn in_this_process() -> Result<Self, ScratchError> {
        Ok(Self { free: Arc::new(Mutex::new(vec![Scratch::open()?])), turns: FairQueue::new(1, 1) })
    }

    /// Runs `work` with one of the processes, on a thread that may block. No caller except [`Caller::Anonymous`] can
    /// occupy all of them.
    ///
    /// # Errors
    /// If none is free before `deadline`, or if `work` panics.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        caller: Caller,
        deadline: Instant,
        work: impl FnOnce(&Scratch) -> T + Send + 'static,
    ) -> Result<T, NoFreeProcess> {
        let turn = timeout_at(deadline, self.turns.take(caller.number())).await;
        let turn = turn.ok().flatten().ok_or(NoFreeProcess)?;
        let free = self.free.clone();
        let work = move || {
            let scratch = free.lock().pop();
            let guard = PoolGuard { scratch, free };
            let done = guard.scratch.as_ref().map(work);
            drop(guard);
            // The caller may have stopped waiting, so the turn ends with the work and not with the call.
            drop(turn);
            done
        };
        tokio::task::spawn_blocking(work).await.ok().flatten().ok_or(NoFreeProcess)
    }
}

/// Returns the process to the pool, also if the work panics.
struct PoolGuard {
    scratch: Option<Scratch>,
    free: Arc<Mutex<Vec<Scratch>>>,
}

impl Drop for PoolGuard {
    fn drop(&mut self) {
        self.free.lock().extend(self.scratch.take());
    }
}
