//! A thread that kills its child process when that is late, has lost its parent, or takes memory that others need.
//! It also demotes the process if a request takes long.
//!
//! The limits of all children together may exceed their container's, since few statements come near them. The kernel
//! must not be the one to notice: under Kubernetes with cgroup v2, it kills all processes of the container.

use std::io::Read;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, thread};

use parking_lot::{Condvar, Mutex};
use rustix::process::{Signal, getpid, getppid, kill_process};
use rustix::time::{ClockId, clock_gettime};

use crate::nice::{self, LONG_QUERY};
use crate::resources::Machine;
use crate::system_memory::{available_bytes, resident_bytes};

/// The time between two checks during a request. A CPU fills some 20 MiB meanwhile.
const BUSY_INTERVAL: Duration = Duration::from_millis(10);
const IDLE_INTERVAL: Duration = Duration::from_millis(250);
/// The size of the process is read again after so much of its CPU time. Reading it takes longer than a check without it.
const MEASURE_CPU_TIME: Duration = Duration::from_millis(2);
/// What a process takes for DuckDB itself and for small statements. It is never killed for that.
const BASE_BYTES: u64 = 64 << 20;

#[derive(Clone, Copy)]
struct Request {
    begun: Instant,
    /// The CPU time that this process had taken before.
    cpu_before: Duration,
    time_limit: Duration,
    cpu_limit: Option<Duration>,
    /// Whether the process waits for its parent, and so takes no more memory.
    is_waiting: bool,
}

impl Request {
    fn is_late(self, time: Duration, cpu: Duration) -> bool {
        time > self.time_limit || self.cpu_limit.is_some_and(|limit| cpu > limit)
    }
}

#[derive(Clone, Copy)]
struct MemoryLimit {
    /// The process' own limit, for systems that do not enforce `RLIMIT_DATA`.
    own_bytes: u64,
    /// See [`Machine::reserve_bytes`].
    reserve_bytes: u64,
}

impl MemoryLimit {
    /// A process gives way once less is `available` than it has taken itself, so the largest ones go first.
    fn is_exceeded(self, resident: u64, available: impl FnOnce() -> Option<u64>) -> bool {
        let Some(taken) = resident.checked_sub(BASE_BYTES) else { return false };
        taken > self.own_bytes || available().is_some_and(|available| available < resident.min(self.reserve_bytes))
    }
}

/// The resident memory of a process, which grows only while it computes.
#[derive(Default)]
struct Resident {
    /// Its CPU time at the last measurement, and the result.
    last: Option<(Duration, u64)>,
}

impl Resident {
    fn bytes(&mut self, cpu: Duration, measure: impl FnOnce() -> Option<u64>) -> Option<u64> {
        let recent = self.last.filter(|(then, _)| cpu < *then + MEASURE_CPU_TIME);
        self.last = recent.or_else(|| Some((cpu, measure()?)));
        self.last.map(|(_, bytes)| bytes)
    }
}

#[derive(Default)]
pub(super) struct Watchdog {
    request: Mutex<Option<Request>>,
    busy: Condvar,
}

impl Watchdog {
    pub(super) fn start(memory_bytes: u64, machine: Machine) -> io::Result<Arc<Self>> {
        let watchdog = Arc::new(Self::default());
        let (watched, parent) = (Arc::clone(&watchdog), getppid());
        let limit = MemoryLimit { own_bytes: memory_bytes, reserve_bytes: machine.reserve_bytes() };
        let mut resident = Resident::default();
        let mut is_too_large = move || {
            resident.bytes(cpu_time(), resident_bytes).is_some_and(|bytes| limit.is_exceeded(bytes, available_bytes))
        };
        thread::Builder::new().name("watch".into()).spawn(move || {
            while getppid() == parent && watched.check_time() && !is_too_large() {
                watched.pause();
            }
            // A normal exit would wait for the other threads.
            let _ = kill_process(getpid(), Signal::KILL);
        })?;
        Ok(watchdog)
    }

    /// Begins a request with these limits.
    pub(super) fn begin(&self, time_limit: Duration, cpu_limit: Option<Duration>) {
        let (begun, cpu_before) = (Instant::now(), cpu_time());
        *self.request.lock() = Some(Request { begun, cpu_before, time_limit, cpu_limit, is_waiting: false });
        self.busy.notify_one();
    }

    fn set_waiting(&self, is_waiting: bool) {
        self.request.lock().iter_mut().for_each(|request| request.is_waiting = is_waiting);
    }

    pub(super) fn end(&self) {
        *self.request.lock() = None;
    }

    /// Demotes the process if its request is long. Returns whether that is within its limits.
    fn check_time(&self) -> bool {
        let Some(request) = *self.request.lock() else { return true };
        let (time, cpu) = (request.begun.elapsed(), cpu_time().saturating_sub(request.cpu_before));
        if time.min(cpu) > LONG_QUERY {
            nice::demote_this_process();
        }
        !request.is_late(time, cpu)
    }

    fn pause(&self) {
        let mut request = self.request.lock();
        if request.is_none_or(|request| request.is_waiting)
            && self.busy.wait_for(&mut request, IDLE_INTERVAL).timed_out()
        {
            return;
        }
        drop(request);
        thread::sleep(BUSY_INTERVAL);
    }
}

/// The parent's pipe. A statement spends most of its time waiting for rows there, and needs few checks meanwhile.
pub(super) struct WatchedInput<'a, R>(pub R, pub &'a Watchdog);

impl<R: Read> Read for WatchedInput<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Self(input, watchdog) = self;
        watchdog.set_waiting(true);
        let read = input.read(buffer);
        watchdog.set_waiting(false);
        watchdog.busy.notify_one();
        read
    }
}

fn cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_late_by_its_cpu_time_and_also_if_it_hangs() {
        let (time, cpu) = (Duration::from_secs(120), Duration::from_secs(5));
        let request = Request {
            begun: Instant::now(),
            cpu_before: cpu,
            time_limit: time,
            cpu_limit: Some(cpu),
            is_waiting: false,
        };
        assert!(!request.is_late(time, cpu));
        assert!(request.is_late(time, cpu * 2));
        assert!(request.is_late(time * 2, Duration::ZERO));
    }

    #[test]
    fn a_process_is_measured_again_once_it_has_computed() {
        let mut resident = Resident::default();
        let sizes = [0, 1, 2, 3, 9].map(|millis| resident.bytes(Duration::from_millis(millis), || Some(millis)));
        assert_eq!(sizes, [0, 0, 2, 2, 9].map(Some));
    }

    #[test]
    fn the_largest_processes_give_way_first_and_small_ones_never() {
        let limit = MemoryLimit { own_bytes: 512 << 20, reserve_bytes: 256 << 20 };
        let killed = |available: Option<u64>| {
            [40, 100, 500, 600].map(|mib| limit.is_exceeded(mib << 20, || available.map(|mib| mib << 20)))
        };
        assert_eq!(killed(None), [false, false, false, true]);
        assert_eq!(killed(Some(300)), [false, false, false, true]);
        assert_eq!(killed(Some(200)), [false, false, true, true]);
        assert_eq!(killed(Some(0)), [false, true, true, true]);
    }
}
