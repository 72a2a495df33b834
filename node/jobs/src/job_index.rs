//! Indexes over a queue's jobs: by state and order, and by the time at which something is due.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;

use raftduck_wire::http::JobState;

use crate::Now;
use crate::job::{Due, Job, JobId, MIN_RETENTION, State};

/// The jobs of one queue by state, in the order in which they run.
#[derive(Debug, Default)]
pub(crate) struct JobIndex {
    all: BTreeMap<JobState, BTreeSet<(i64, u64, JobId)>>,
    /// Finished jobs by [`kept_until`].
    finished: BTreeMap<JobState, BTreeSet<(u64, JobId)>>,
    /// Ready jobs by [`Job::ready_since`] and number. The job that runs next may not be the oldest, because of its
    /// priority.
    ready: BTreeSet<(u64, u64)>,
    /// The sum of [`scheduled_bytes`] over all jobs.
    scheduled: usize,
}

/// The job's position among the jobs in `state`.
fn sort_key(state: JobState, id: JobId, job: &Job) -> (i64, u64, JobId) {
    let rank = if state == JobState::Ready { -i64::from(job.priority) } else { 0 };
    (rank, job.number, id)
}

/// The log time until which a finished job is kept even if memory is low.
fn kept_until(job: &Job) -> Option<u64> {
    match (job.state, job.due(MIN_RETENTION)) {
        (State::Over { .. }, Some(Due::Log(until))) => Some(until),
        _ => None,
    }
}

/// About how many bytes of memory the job takes, if a schedule has added it and it has not started.
fn scheduled_bytes(job: &Job) -> usize {
    let counts = job.period.is_some() && matches!(job.state, State::Open { .. });
    if counts { 1_024 + job.size as usize } else { 0 }
}

impl JobIndex {
    pub(crate) fn insert(&mut self, id: JobId, job: &Job) {
        let state = job.state();
        if self.all.entry(state).or_default().insert(sort_key(state, id, job)) {
            self.scheduled += scheduled_bytes(job);
        }
        if let Some(until) = kept_until(job) {
            self.finished.entry(state).or_default().insert((until, id));
        }
        if state == JobState::Ready {
            self.ready.insert((job.ready_since(), job.number));
        }
    }

    pub(crate) fn remove(&mut self, id: JobId, job: &Job) {
        let state = job.state();
        if self.all.get_mut(&state).is_some_and(|jobs| jobs.remove(&sort_key(state, id, job))) {
            self.scheduled -= scheduled_bytes(job);
        }
        if let (Some(until), Some(jobs)) = (kept_until(job), self.finished.get_mut(&state)) {
            jobs.remove(&(until, id));
        }
        if state == JobState::Ready {
            self.ready.remove(&(job.ready_since(), job.number));
        }
    }

    /// The finished jobs in this state that may be forgotten if memory is low.
    pub(crate) fn evictable(&self, state: JobState, now: Now) -> impl Iterator<Item = JobId> {
        let jobs = self.finished.get(&state).into_iter();
        jobs.flat_map(move |jobs| jobs.range(..=(now.log, JobId(u128::MAX)))).map(|(_, id)| *id)
    }

    pub(crate) fn count(&self, state: JobState) -> usize {
        self.all.get(&state).map_or(0, BTreeSet::len)
    }

    /// About how many bytes of memory the jobs of schedules take that have not started.
    pub(crate) fn scheduled(&self) -> usize {
        self.scheduled
    }

    /// The ready job that runs next.
    pub(crate) fn first_ready(&self) -> Option<JobId> {
        self.all.get(&JobState::Ready)?.first().map(|(_, _, id)| *id)
    }

    /// The wall clock's time since when the oldest ready job has been ready.
    pub(crate) fn ready_since(&self) -> Option<u64> {
        self.ready.first().map(|(since, _)| *since)
    }

    /// The jobs in a state, from the first.
    pub(crate) fn oldest(&self, state: JobState) -> impl Iterator<Item = JobId> {
        self.all.get(&state).into_iter().flatten().map(|(_, _, id)| *id)
    }

    /// The jobs in a state that come after `after`: finished ones from newest to oldest, others in the order in which
    /// they run.
    pub(crate) fn list<'a>(
        &'a self,
        state: JobState,
        after: Option<(JobId, &Job)>,
    ) -> Box<dyn Iterator<Item = JobId> + 'a> {
        let Some(jobs) = self.all.get(&state) else { return Box::new(std::iter::empty()) };
        let from = after.map_or(Bound::Unbounded, |(id, job)| Bound::Excluded(sort_key(state, id, job)));
        let id = |(_, _, id): &(i64, u64, JobId)| *id;
        match state {
            JobState::Done | JobState::Dead | JobState::Cancelled => {
                Box::new(jobs.range((Bound::Unbounded, from)).rev().map(id))
            }
            JobState::Ready | JobState::Waiting | JobState::Blocked | JobState::Running => {
                Box::new(jobs.range((from, Bound::Unbounded)).map(id))
            }
        }
    }
}

/// When something is due for each job.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    all: BTreeSet<(Due, JobId)>,
    of: HashMap<JobId, Due>,
}

impl Timers {
    /// Sets when something is due for the job. This replaces the earlier time.
    pub(crate) fn set(&mut self, id: JobId, due: Option<Due>) {
        if let Some(before) = self.of.remove(&id) {
            self.all.remove(&(before, id));
        }
        if let Some(due) = due {
            self.all.insert((due, id));
            self.of.insert(id, due);
        }
    }

    /// What is due first by each of the two clocks.
    pub(crate) fn firsts(&self) -> impl Iterator<Item = &(Due, JobId)> {
        [Due::Log(0), Due::Wall(0)].into_iter().filter_map(move |from| self.all.range((from, JobId(0))..).next())
    }

    /// A job for which something is due now.
    pub(crate) fn passed(&self, now: Now) -> Option<JobId> {
        self.firsts().find(|(due, _)| due.within(now) == 0).map(|(_, id)| *id)
    }
}
