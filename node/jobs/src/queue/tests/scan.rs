//! Computes what a queue's indexes return by scanning everything in it.

use std::collections::BTreeSet;

use raftduck_wire::http::JobState;

use crate::Now;
use crate::idle::IdleWindow;
use crate::job::{Due, Job, JobId, MIN_RETENTION};
use crate::queue::Queue;
use crate::schedule::Schedule;

impl Queue {
    /// The expected result of [`Self::idle_window`].
    pub(crate) fn scanned_idle_window(&self) -> IdleWindow {
        let keep = self.retention();
        let jobs = self.jobs.values().filter_map(|job| job.due(keep));
        let notify = (!self.unnotified.is_empty()).then_some(0);
        let others = notify.into_iter().chain(self.rate_allows()).chain(self.first_expiry()).map(Due::Log);
        let schedules = self.schedules.values().map(Schedule::idle_window);
        jobs.chain(others).map(IdleWindow::from).chain(schedules).fold(IdleWindow::FOREVER, IdleWindow::overlap)
    }

    /// The expected result of [`Self::evictable`].
    pub(crate) fn scanned_evictable(&self, state: JobState, now: Now) -> BTreeSet<JobId> {
        let is_needless = |(id, job): &(&JobId, &Job)| {
            let is_kept = matches!(job.due(MIN_RETENTION), Some(Due::Log(until)) if until > now.log);
            job.state() == state && !is_kept && !self.dependents.contains_key(*id)
        };
        self.jobs.iter().filter(is_needless).map(|(id, _)| *id).collect()
    }
}
