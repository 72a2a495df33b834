//! Cancels, deletes and requeues jobs, and notifies the jobs that depend on them.

use std::collections::BTreeSet;

use raftduck_wire::http::{CancelJobsAnswer, JobState, RequeueAnswer};

use super::Queue;
use crate::Now;
use crate::call::QueueRefusal;
use crate::job::{End, JobId, State};
use crate::record::{MAX_PENDING_BYTES, Record};

/// The most jobs that one call cancels or requeues.
const MAX_CHANGED: usize = 1_000;

impl Queue {
    /// Notifies jobs of the outcome of those that they wait for, as far as one proposal has room for it. The rest
    /// follows in the next proposals, even from another leader.
    pub(super) fn notify_dependents(&mut self, now: Now, reserved: usize) {
        while self.pending + reserved < MAX_PENDING_BYTES
            && let Some(id) = self.unnotified.front().copied()
        {
            let is_done = self.jobs.get(&id).and_then(|job| job.dependents_continue());
            let next = is_done.and_then(|_| self.dependents.get_mut(&id).and_then(BTreeSet::pop_first));
            let (Some(is_done), Some(dependent)) = (is_done, next) else {
                // The job was requeued before all dependents were notified. The others wait for it again.
                if is_done.is_some() {
                    self.dependents.remove(&id);
                }
                self.unnotified.pop_front();
                continue;
            };
            if is_done {
                self.change(dependent, |job| {
                    job.after.retain(|before| *before != id);
                    job.ready = now.wall;
                });
            } else if self.jobs.get(&dependent).is_some_and(|job| job.state() == JobState::Blocked) {
                self.change(dependent, |job| {
                    job.state = State::Over { end: End::Cancelled, log: now.log, wall: now.wall };
                });
                self.unnotified.push_back(dependent);
            }
        }
    }

    /// Forgets a finished job. Jobs that wait for a dead one could never start, so they are cancelled first. False if
    /// the proposal has no room for all of them.
    pub(super) fn try_forget(&mut self, id: JobId, now: Now, reserved: usize) -> bool {
        if self.jobs.contains_key(&id) && self.dependents.contains_key(&id) {
            self.change_in_memory(id, |job| job.end_for_good());
            self.unnotified.push_back(id);
            self.notify_dependents(now, reserved);
            if self.dependents.contains_key(&id) {
                return false;
            }
        }
        self.forget(id);
        true
    }

    /// Removes the job from the dependents of the jobs that it has waited for.
    pub(super) fn remove_dependent(&mut self, id: JobId, after: &[JobId]) {
        for before in after {
            if let Some(dependents) = self.dependents.get_mut(before) {
                dependents.remove(&id);
                if dependents.is_empty() {
                    self.dependents.remove(before);
                }
            }
        }
    }

    pub(crate) fn cancel(&mut self, id: JobId, now: Now, reserved: usize) -> Result<(), QueueRefusal> {
        match self.jobs.get(&id).ok_or(QueueRefusal::NoSuchJob(id))?.state {
            State::Over { end: End::Cancelled, .. } => return Ok(()),
            State::Over { end: End::Done, .. } => return Err(QueueRefusal::Bad(format!("job {id} is done already"))),
            // A dead job may still be cancelled.
            State::Over { end: End::Dead, .. } | State::Open { .. } | State::Running { .. } => {}
        }
        self.change(id, |job| job.state = State::Over { end: End::Cancelled, log: now.log, wall: now.wall });
        self.unnotified.push_back(id);
        self.notify_dependents(now, reserved);
        Ok(())
    }

    /// Cancels the jobs in a state, as many as one proposal has room for.
    pub(crate) fn cancel_all(
        &mut self,
        state: JobState,
        now: Now,
        reserved: usize,
    ) -> Result<CancelJobsAnswer, QueueRefusal> {
        if matches!(state, JobState::Done | JobState::Cancelled) {
            return Err(QueueRefusal::Bad(format!("a job that is {} cannot be cancelled", state.as_str())));
        }
        let oldest = self.index.oldest(state).take(MAX_CHANGED).collect();
        let cancelled = self.change_each(oldest, reserved, |queue, id| queue.cancel(id, now, reserved));
        Ok(CancelJobsAnswer { cancelled, more: self.index.count(state) > 0 })
    }

    /// Changes these jobs, as far as one proposal has room for it. Returns how many were changed.
    fn change_each(
        &mut self,
        jobs: Vec<JobId>,
        reserved: usize,
        change: impl Fn(&mut Self, JobId) -> Result<(), QueueRefusal>,
    ) -> u64 {
        let mut changed = 0;
        for id in jobs {
            if self.pending + reserved >= MAX_PENDING_BYTES {
                break;
            }
            changed += u64::from(change(self, id).is_ok());
        }
        changed
    }

    /// Deletes a job with its payload and its result. Others must not wait for it, since they would never start.
    pub(crate) fn delete(&mut self, id: JobId) -> Result<(), QueueRefusal> {
        let state = self.jobs.get(&id).ok_or(QueueRefusal::NoSuchJob(id))?.state();
        // Cancelled dependents do not wait any more.
        let waits = |other: &JobId| self.jobs.get(other).is_some_and(|other| other.state() == JobState::Blocked);
        let is_awaited = self.dependents.get(&id).is_some_and(|others| others.iter().any(waits));
        let why = match state {
            JobState::Running => "is running",
            _ if is_awaited => "has others waiting for it",
            _ => {
                self.forget(id);
                return Ok(());
            }
        };
        Err(QueueRefusal::Bad(format!("job {id} {why}: cancel it first")))
    }

    /// Has a job run now, in whatever state it is. A running job stays as it is.
    pub(crate) fn requeue(&mut self, id: JobId, now: Now) -> Result<(), QueueRefusal> {
        let job = self.jobs.get(&id).ok_or(QueueRefusal::NoSuchJob(id))?;
        if let Some(key) = self.lost_key(id, now) {
            return Err(QueueRefusal::Bad(format!("another job has its key {key:?} by now")));
        }
        let key = job.unique.as_ref().map(|unique| unique.key.clone());
        if job.state() == JobState::Running {
            return Ok(());
        }
        let after = job.after.clone();
        self.remove_dependent(id, &after);
        self.change(id, |job| {
            job.after.clear();
            job.attempt = 0;
            job.forget_attempt();
            job.returned = None;
            job.result_dropped = false;
            job.make_ready(now);
        });
        self.write(Record::Result(id), None);
        self.unique.extend(key.map(|key| (key, id)));
        Ok(())
    }

    /// Requeues the jobs in a state, the oldest first, as many as one proposal has room for. A job stays as it is if
    /// another one has its unique key.
    pub(crate) fn requeue_all(
        &mut self,
        state: JobState,
        now: Now,
        reserved: usize,
    ) -> Result<RequeueAnswer, QueueRefusal> {
        if matches!(state, JobState::Ready | JobState::Running) {
            return Err(QueueRefusal::Bad(format!("a job that is {} need not be requeued", state.as_str())));
        }
        let oldest = self.requeueable(state, now).take(MAX_CHANGED).collect();
        // Two of them may have the same unique key.
        let requeued = self.change_each(oldest, reserved, |queue, id| queue.requeue(id, now));
        Ok(RequeueAnswer { requeued, more: self.requeueable(state, now).next().is_some() })
    }

    fn requeueable(&self, state: JobState, now: Now) -> impl Iterator<Item = JobId> {
        self.index.oldest(state).filter(move |id| self.lost_key(*id, now).is_none())
    }

    /// The job's unique key, if another job has it now.
    fn lost_key(&self, id: JobId, now: Now) -> Option<&str> {
        let key = self.jobs.get(&id)?.unique.as_ref()?.key.as_str();
        self.unique_holder(key, now).is_some_and(|holder| holder != id).then_some(key)
    }

    pub(super) fn unique_holder(&self, key: &str, now: Now) -> Option<JobId> {
        let id = *self.unique.get(key)?;
        let job = self.jobs.get(&id)?;
        let is_over = matches!(job.state, State::Over { .. });
        (!is_over || job.unique_until > now.log).then_some(id)
    }
}
