//! Gives processes equal CPU quotas, so that they behave as if each had a slow machine of its own.
//!
//! Control groups would need privileges. So a thread stops a process that has used up its quota, until it has more.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process_group};

use crate::usage::Family;

const PERIOD: Duration = Duration::from_millis(10);
/// The CPU seconds that an idle process can save up, so that it is not stopped for each heartbeat.
const BURST_SECONDS: f64 = 0.005;

/// Enforces the quotas until it is dropped.
pub(crate) struct Quota(Option<(mpsc::Sender<()>, JoinHandle<()>)>);

impl Quota {
    /// Limits each process, with its children, to `cores`. Each has to lead a process group.
    pub(crate) fn enforce(pids: impl Iterator<Item = u32>, cores: f64) -> Self {
        let mut buckets: Vec<Bucket> = Family::list(pids).into_iter().map(Bucket::new).collect();
        let (end, ended) = mpsc::channel();
        let thread = thread::spawn(move || {
            let mut last = Instant::now();
            while ended.recv_timeout(PERIOD) == Err(RecvTimeoutError::Timeout) {
                let earned = std::mem::replace(&mut last, Instant::now()).elapsed().as_secs_f64() * cores;
                buckets.iter_mut().for_each(|bucket| bucket.settle(earned));
            }
            buckets.iter().for_each(|bucket| bucket.signal(Signal::CONT));
        });
        Self(Some((end, thread)))
    }
}

impl Drop for Quota {
    fn drop(&mut self) {
        if let Some((end, thread)) = self.0.take() {
            drop(end);
            let _ = thread.join();
        }
    }
}

/// A token bucket of CPU seconds.
struct Bucket {
    /// Later children are charged when they end.
    family: Family,
    used: f64,
    left: f64,
}

impl Bucket {
    fn new(family: Family) -> Self {
        Self { used: family.cpu_seconds(), family, left: 0.0 }
    }

    fn settle(&mut self, earned: f64) {
        let (used, was_stopped) = (self.family.cpu_seconds(), self.left < 0.0);
        self.left = (self.left + earned - (used - self.used)).min(BURST_SECONDS);
        self.used = used;
        if was_stopped != (self.left < 0.0) {
            self.signal(if was_stopped { Signal::CONT } else { Signal::STOP });
        }
    }

    fn signal(&self, signal: Signal) {
        if let Some(group) = i32::try_from(self.family.parent).ok().and_then(Pid::from_raw) {
            // If the process has ended, the benchmark's queries report that.
            let _ = kill_process_group(group, signal);
        }
    }
}
