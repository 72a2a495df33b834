//! One queue in its leader's memory, and the changes that happen over time.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use bytes::Bytes;
use raftduck_model::{TableId, hash};
use raftduck_wire::http::{self, JobInfo, JobState, JobTotals, QueueInfo, QueueSettings};

use crate::call::{QueueRefusal, check_name};
use crate::idle::{IdleWindow, IdleWindows};
use crate::job::{Due, End, Job, JobId, KEEP_MS, MIN_KEEP_MS, Retention, State};
use crate::job_index::{JobIndex, Timers};
use crate::record::{MAX_PENDING_BYTES, Record};
use crate::schedule::Schedule;
use crate::{Now, stored};

use self::answers::Answers;

pub(crate) mod add;
mod answers;
mod dependencies;
pub(crate) mod leases;
pub(crate) mod restore;

/// Dead jobs wait for a person, who may be away for some days.
const KEEP_DEAD_MS: u64 = 7 * 24 * 60 * 60 * 1_000;
/// Schedules add no more jobs while the ones that have not started take this many bytes: about 16,000 small ones.
const MAX_SCHEDULED_BYTES: usize = 16 << 20;
/// The longest duration, a year, so that sums of times cannot overflow.
const MAX_WAIT_MS: u64 = 366 * 24 * 60 * 60 * 1_000;

#[derive(Debug, Default)]
pub(crate) struct Queue {
    settings: QueueSettings,
    jobs: HashMap<JobId, Job>,
    index: JobIndex,
    timers: Timers,
    /// For each unique key, the last job that had it.
    unique: HashMap<String, JobId>,
    /// For each job, the jobs that wait for it.
    dependents: HashMap<JobId, BTreeSet<JobId>>,
    /// Answers to requests with an idempotency key, if some of their jobs were duplicates of other jobs.
    answers: Answers,
    /// Finished jobs whose dependents have not been notified yet.
    unnotified: VecDeque<JobId>,
    schedules: BTreeMap<String, Schedule>,
    /// Until when each schedule has nothing to do.
    schedules_idle: IdleWindows,
    /// The log times of the last leases, for the queue's rate limit. A new leader starts to count again.
    recent_leases: VecDeque<u64>,
    last_number: u64,
    totals: JobTotals,
    /// Jobs that have changed since the last proposal.
    changed: BTreeSet<JobId>,
    /// Other records that have changed since then, with their new values. None if the record was deleted.
    changed_records: Vec<(Record, Option<Bytes>)>,
    /// About how many bytes all changes take in the next proposal.
    pending: usize,
}

fn micros(ms: u64) -> u64 {
    ms.min(MAX_WAIT_MS) * 1_000
}

impl Queue {
    /// Takes the changes that are not in the log yet.
    pub(crate) fn take_changes(&mut self) -> Vec<(Record, Option<Bytes>)> {
        self.pending = 0;
        let mut changes = std::mem::take(&mut self.changed_records);
        for id in std::mem::take(&mut self.changed) {
            changes.push((Record::Job(id), self.jobs.get(&id).map(|job| stored::encode(job).into())));
        }
        changes
    }

    /// About how many bytes the changes take that are not in the log yet.
    pub(crate) fn pending(&self) -> usize {
        self.pending
    }

    pub(crate) fn has_changed(&self) -> bool {
        !self.changed.is_empty() || !self.changed_records.is_empty()
    }

    fn mark_changed(&mut self, id: JobId) {
        if self.changed.insert(id) {
            self.pending += self.jobs.get(&id).map_or(0, Job::encoded_bytes) + Record::KEY_BYTES;
        }
    }

    fn write(&mut self, record: Record, value: Option<Bytes>) {
        self.pending += value.as_ref().map_or(0, Bytes::len) + Record::KEY_BYTES;
        self.changed_records.push((record, value));
    }

    pub(crate) fn load(&mut self, record: Record, value: &[u8], now: Now) {
        match record {
            Record::Job(id) => {
                let Some(mut job) = stored::decode::<Job>(value) else { return };
                if let State::Running { lease_ms, began, until, .. } = &mut job.state {
                    *until = leases::lease_end(*began, *lease_ms, job.timeout_ms, now);
                }
                self.insert(id, job);
            }
            Record::Settings => _ = serde_json::from_slice(value).map(|settings| self.settings = settings),
            Record::Schedule(name) => _ = Schedule::decode(value).map(|found| self.insert_schedule(name, found)),
            // The schedule itself was loaded before.
            Record::FiredTimes(name) => {
                self.schedules.get_mut(&name).into_iter().for_each(|schedule| schedule.load_fired(value));
            }
            Record::Answer(request) => _ = stored::decode(value).map(|answer| self.insert_answer(request, answer)),
            Record::Payload(_) | Record::Result(_) => {}
        }
    }

    /// Ends the loading, once [`Self::load`] was called for every record.
    pub(crate) fn finish_load(&mut self) {
        self.changed.clear();
        self.pending = 0;
        self.totals = JobTotals::default();
        self.set_timers();
        let ended = |id: &&JobId| self.jobs.get(id).is_some_and(|job| job.dependents_continue().is_some());
        self.unnotified = self.dependents.keys().filter(ended).copied().collect();
    }

    /// Recomputes all timers, which depend on how long jobs are kept.
    fn set_timers(&mut self) {
        let keep = self.retention();
        self.timers = Timers::default();
        self.jobs.iter().for_each(|(id, job)| self.timers.set(*id, job.due(keep)));
    }

    fn retention(&self) -> Retention {
        let others = self.settings.keep_ms.unwrap_or(KEEP_MS);
        // If all jobs are kept for longer than that, so are dead ones.
        let dead = self.settings.keep_dead_ms.unwrap_or(KEEP_DEAD_MS.max(others));
        Retention { dead: micros(dead.max(MIN_KEEP_MS)), others: micros(others.max(MIN_KEEP_MS)) }
    }

    fn insert(&mut self, id: JobId, job: Job) {
        self.last_number = self.last_number.max(job.number);
        self.index.insert(id, &job);
        self.timers.set(id, job.due(self.retention()));
        if let Some(unique) = &job.unique {
            // An unfinished job has the key, even if a newer one has finished.
            let rank = |job: &Job| (!matches!(job.state, State::Over { .. }), job.number);
            let newer = |held: &JobId| self.jobs.get(held).is_none_or(|held| rank(held) < rank(&job));
            if self.unique.get(&unique.key).is_none_or(newer) {
                self.unique.insert(unique.key.clone(), id);
            }
        }
        for before in &job.after {
            self.dependents.entry(*before).or_default().insert(id);
        }
        self.jobs.insert(id, job);
        self.mark_changed(id);
        self.totals.added += 1;
    }

    fn change(&mut self, id: JobId, change: impl FnOnce(&mut Job)) {
        let weight = |queue: &Self| queue.jobs.get(&id).map_or(0, Job::encoded_bytes);
        // If the job is already counted as changed, this is the size that was counted.
        let before = self.changed.contains(&id).then(|| weight(self));
        self.change_in_memory(id, change);
        if let Some(before) = before {
            self.pending += weight(self).saturating_sub(before);
        }
        self.mark_changed(id);
    }

    /// Changes a job in memory only. Any leader that reads the log makes the same change by itself.
    fn change_in_memory(&mut self, id: JobId, change: impl FnOnce(&mut Job)) {
        let keep = self.retention();
        let Some(job) = self.jobs.get_mut(&id) else { return };
        self.index.remove(id, job);
        change(job);
        self.index.insert(id, job);
        self.timers.set(id, job.due(keep));
    }

    fn forget(&mut self, id: JobId) {
        self.timers.set(id, None);
        let Some(job) = self.jobs.remove(&id) else { return };
        self.index.remove(id, &job);
        self.remove_dependent(id, &job.after);
        if let Some(unique) = &job.unique
            && self.unique.get(&unique.key) == Some(&id)
        {
            self.unique.remove(&unique.key);
        }
        self.mark_changed(id);
        self.write(Record::Payload(id), None);
        self.write(Record::Result(id), None);
    }

    /// Forgets finished jobs in this state early, as far as one proposal has room for it.
    pub(crate) fn evict(&mut self, state: JobState, now: Now, reserved: usize) {
        // The job, its payload and its result.
        let room = MAX_PENDING_BYTES.saturating_sub(self.pending + reserved) / (3 * Record::KEY_BYTES);
        let oldest: Vec<JobId> = self.evictable(state, now).take(room).collect();
        oldest.into_iter().for_each(|id| self.forget(id));
    }

    pub(crate) fn evictable(&self, state: JobState, now: Now) -> impl Iterator<Item = JobId> {
        self.index.evictable(state, now).filter(move |id| !self.dependents.contains_key(id))
    }

    /// Does everything that is due, as far as one proposal has room for it beside `reserved` bytes.
    pub(crate) fn tick(&mut self, now: Now, reserved: usize) {
        self.forget_leases(now);
        self.forget_answers(now, reserved);
        self.notify_dependents(now, reserved);
        while self.pending + reserved < MAX_PENDING_BYTES
            && let Some(id) = self.timers.passed(now)
        {
            match self.jobs.get(&id).map(|job| job.state) {
                Some(State::Open { .. }) => self.change_in_memory(id, |job| job.make_ready(now)),
                Some(State::Running { .. }) => self.end_unreported(id, now),
                Some(State::Over { .. }) | None => {
                    if !self.try_forget(id, now, reserved) {
                        return;
                    }
                }
            }
        }
    }

    /// Marks a failed job as dead if that was its last attempt.
    fn mark_dead_if_exhausted(&mut self, id: JobId, now: Now) {
        if self.jobs.get(&id).is_some_and(|job| job.attempt >= job.attempts) {
            self.mark_dead(id, now);
        }
    }

    fn mark_dead(&mut self, id: JobId, now: Now) {
        self.change(id, |job| job.state = State::Over { end: End::Dead, log: now.log, wall: now.wall });
    }

    pub(crate) fn fires(&self, now: Now) -> bool {
        self.schedules_idle.overlap().remaining(now) == 0
    }

    /// Adds the jobs of schedules that are due, as far as one proposal has room for them. Jobs with payloads of more
    /// than `largest` bytes wait.
    pub(crate) fn fire(&mut self, name: &str, largest: usize, now: Now, reserved: usize) {
        for schedule in self.schedules_idle.ended(now) {
            if self.pending + reserved >= MAX_PENDING_BYTES {
                return;
            }
            if self.refuses_job_of(&schedule, largest, now) {
                // The time does not count as used, so the next job's period will include it.
                self.change_schedule(&schedule, |schedule| schedule.put_off(now));
                continue;
            }
            let Some(period) = self.change_schedule(&schedule, |times| times.fire(now)).flatten() else { continue };
            let Some(found) = self.schedules.get(&schedule) else { continue };
            let (job, author, fired) = (found.definition.job.clone(), found.author.clone(), found.encode_fired());
            // Any leader gives the job for this time the same id.
            let id = hash::key_digest(TableId::OF_SCHEDULES, &format!("{name}/{schedule}/{}", period.1));
            self.add_scheduled(JobId(id.0), &job, author, period, now);
            self.write(Record::FiredTimes(schedule), Some(fired.into()));
        }
    }

    /// Whether a job of this schedule cannot be added now: the queue is draining, too many earlier jobs have not
    /// started, the payload is too large, or another job has its unique key.
    fn refuses_job_of(&self, schedule: &str, largest: usize, now: Now) -> bool {
        let Some(job) = self.schedules.get(schedule).map(|schedule| &schedule.definition.job) else { return false };
        let is_key_taken = job.unique.as_ref().is_some_and(|unique| self.unique_holder(&unique.key, now).is_some());
        let is_blocked = self.settings.draining || self.index.scheduled() >= MAX_SCHEDULED_BYTES;
        is_blocked || job.payload.get().len() > largest || is_key_taken
    }

    /// Postpones the schedules that may be due, because there is no room for their jobs.
    pub(crate) fn put_off(&mut self, now: Now) {
        for schedule in self.schedules_idle.ended(now) {
            self.change_schedule(&schedule, |schedule| schedule.put_off(now));
        }
    }

    fn insert_schedule(&mut self, name: String, schedule: Schedule) {
        self.schedules_idle.set(&name, schedule.idle_window());
        self.schedules.insert(name, schedule);
    }

    fn change_schedule<T>(&mut self, name: &str, change: impl FnOnce(&mut Schedule) -> T) -> Option<T> {
        let schedule = self.schedules.get_mut(name)?;
        let done = change(schedule);
        self.schedules_idle.set(name, schedule.idle_window());
        Some(done)
    }

    pub(crate) fn idle_window(&self) -> IdleWindow {
        let notify = (!self.unnotified.is_empty()).then_some(0);
        let others = notify.into_iter().chain(self.rate_allows()).chain(self.first_expiry()).map(Due::Log);
        let jobs = self.timers.firsts().map(|(due, _)| *due);
        jobs.chain(others).map(IdleWindow::from).fold(self.schedules_idle.overlap(), IdleWindow::overlap)
    }

    pub(crate) fn set(&mut self, settings: QueueSettings) -> Result<(), QueueRefusal> {
        if settings.rate.is_some_and(|rate| !(1..=10_000).contains(&rate.jobs) || rate.per_ms == 0) {
            return Err(QueueRefusal::Bad("a rate is 1 to 10000 jobs in a millisecond or more".to_owned()));
        }
        let text = || serde_json::to_vec(&settings).unwrap_or_default().into();
        self.write(Record::Settings, (settings != QueueSettings::default()).then(text));
        if settings.rate != self.settings.rate {
            self.recent_leases.clear();
        }
        let keep = self.retention();
        self.settings = settings;
        // This takes long if there are many jobs.
        if self.retention() != keep {
            self.set_timers();
        }
        Ok(())
    }

    pub(crate) fn schedule(
        &mut self,
        name: String,
        definition: http::Schedule,
        author: Option<Box<crate::Author>>,
        now: Now,
    ) -> Result<(), QueueRefusal> {
        check_name(&name).map_err(QueueRefusal::Bad)?;
        self.job_of(&definition.job, None, now)?;
        let mut schedule = Schedule::create_or_change(self.schedules.get(&name), definition, now)?;
        // Also if there is none: the new job must not get the rights of whoever wrote the old one.
        schedule.author = author;
        self.write(Record::Schedule(name.clone()), Some(schedule.encode().into()));
        self.write(Record::FiredTimes(name.clone()), Some(schedule.encode_fired().into()));
        self.insert_schedule(name, schedule);
        Ok(())
    }

    pub(crate) fn unschedule(&mut self, name: String) -> Result<(), QueueRefusal> {
        if self.schedules.remove(&name).is_none() {
            return Err(QueueRefusal::NoSuchSchedule(name));
        }
        self.schedules_idle.set(&name, IdleWindow::FOREVER);
        self.write(Record::Schedule(name.clone()), None);
        self.write(Record::FiredTimes(name), None);
        Ok(())
    }

    pub(crate) fn job(&self, id: JobId, now: Now) -> Result<JobInfo, QueueRefusal> {
        self.jobs.get(&id).map(|job| job.info(id, now)).ok_or(QueueRefusal::NoSuchJob(id))
    }

    pub(crate) fn list(
        &self,
        state: JobState,
        after: Option<JobId>,
        limit: usize,
        now: Now,
    ) -> Result<Vec<JobInfo>, QueueRefusal> {
        let after = match after {
            Some(id) => Some((id, self.jobs.get(&id).ok_or(QueueRefusal::NoSuchJob(id))?)),
            None => None,
        };
        let jobs = self.index.list(state, after).take(limit);
        Ok(jobs.filter_map(|id| self.jobs.get(&id).map(|job| job.info(id, now))).collect())
    }

    pub(crate) fn info(&self, name: &str, now: Now) -> QueueInfo {
        let counts = JobState::ALL.map(|state| (state, self.index.count(state) as u64));
        QueueInfo {
            queue: name.to_owned(),
            jobs: counts.into_iter().filter(|(_, count)| *count > 0).collect(),
            oldest_ready_ms: self.index.ready_since().map(|since| now.wall.saturating_sub(since) / 1_000),
            totals: self.totals,
            settings: self.settings.clone(),
            schedules: self.schedules.iter().map(|(name, schedule)| (name.clone(), schedule.info(now))).collect(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.jobs.is_empty()
            && !self.has_answers()
            && self.schedules.is_empty()
            && self.settings == QueueSettings::default()
    }
}

#[cfg(test)]
mod tests;
