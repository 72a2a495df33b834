//! Adds jobs to a queue.

use bytes::Bytes;
use raftduck_model::{json_depth, limits};
use raftduck_wire::http::{AddedJob, JobState, NewJob};
use serde_json::value::RawValue;

use super::{MAX_WAIT_MS, Queue, micros};
use crate::call::QueueRefusal;
use crate::job::{Due, Job, JobId, State};
use crate::record::Record;
use crate::{Author, Now};

/// The defaults for the number of attempts and for the first wait between them.
const DEFAULT_ATTEMPTS: u32 = 20;
const DEFAULT_BACKOFF_MS: u64 = 1_000;
const UNIQUE_BYTES: usize = 255;
/// The most bytes of a payload or a result.
const JSON_BYTES: usize = 1 << 20;
/// The most jobs that one request may add.
pub const MAX_ADDED_JOBS: usize = 1_000;
const MAX_DEPENDENCIES: usize = 100;

impl Queue {
    /// Adds all of the jobs, or none. `body` is the digest of the request's body, if the client sent an idempotency
    /// key. A retry with the same key adds nothing.
    pub(crate) fn add(
        &mut self,
        request: JobId,
        body: Option<u64>,
        jobs: Vec<NewJob>,
        author: Option<Box<Author>>,
        now: Now,
    ) -> Result<Vec<AddedJob>, QueueRefusal> {
        if jobs.is_empty() || jobs.len() > MAX_ADDED_JOBS {
            return Err(QueueRefusal::Bad(format!("a request adds 1 to {MAX_ADDED_JOBS} jobs")));
        }
        if let Some(answer) = self.answered(request) {
            return if body == Some(answer.body) { Ok(answer.jobs.clone()) } else { Err(QueueRefusal::KeyReused) };
        }
        let ids = (0..jobs.len()).map(|place| request.at(place));
        let mut known: Vec<&Job> = ids.clone().filter_map(|id| self.jobs.get(&id)).collect();
        // Dead jobs are kept for longer than idempotency keys are remembered.
        let is_new = known.iter().all(|job| has_expired(job, now));
        if is_new {
            known.clear();
        }
        if known.iter().any(|job| job.body != body) {
            return Err(QueueRefusal::KeyReused);
        }
        if self.settings.draining && known.is_empty() {
            return Err(QueueRefusal::Draining);
        }
        let mut records = Vec::with_capacity(jobs.len());
        for (id, job) in ids.clone().zip(&jobs) {
            // On a retry, the jobs that it waited for may be forgotten.
            let known = self.jobs.get(&id).filter(|_| !is_new).cloned();
            let new = || self.job_of(job, body, now).map(|record| Job { author: author.clone(), ..record });
            records.push(known.map_or_else(new, Ok)?);
        }
        // These ids are about to get new jobs. A job that waited for itself would never start.
        let mut awaited = records.iter().flat_map(|record| &record.after);
        if is_new && let Some(id) = awaited.find(|id| id.0.wrapping_sub(request.0) < jobs.len() as u128) {
            let reason = "its idempotency key is this request's, which adds another job under its id";
            return Err(QueueRefusal::Bad(format!("job {id} cannot be waited for: {reason}")));
        }
        // Jobs that wait for a dead job must not wait for the new one with its id. If one proposal has no room for all
        // of them, the next ones continue.
        if is_new && !ids.clone().all(|id| self.try_forget(id, now, 0)) {
            return Err(QueueRefusal::KeyReused);
        }
        let added = ids.zip(jobs).zip(records).map(|((id, job), record)| self.put(id, &job, record, now));
        let added: Vec<AddedJob> = added.collect();
        // The stored jobs alone would not show that some of these belong to other requests.
        if let Some(body) = body.filter(|_| added.iter().any(|added| added.duplicate)) {
            self.remember(request, body, &added, now);
        }
        Ok(added)
    }

    /// Repeats the answer to a remembered request, whose jobs may be forgotten.
    pub(crate) fn added_before(&self, request: JobId, jobs: usize) -> Vec<AddedJob> {
        let ids = (0..jobs).map(|place| AddedJob { id: request.at(place).to_string(), duplicate: false });
        self.answered(request).map_or_else(|| ids.collect(), |answer| answer.jobs.clone())
    }

    fn put(&mut self, id: JobId, job: &NewJob, mut record: Job, now: Now) -> AddedJob {
        let holder = record.unique.as_ref().and_then(|unique| self.unique_holder(&unique.key, now));
        if let Some(holder) = holder.filter(|holder| *holder != id) {
            return AddedJob { id: holder.to_string(), duplicate: true };
        }
        if !self.jobs.contains_key(&id) {
            record.number = self.last_number + 1;
            self.insert(id, record);
            self.write(Record::Payload(id), Some(Bytes::copy_from_slice(job.payload.get().as_bytes())));
        }
        AddedJob { id: id.to_string(), duplicate: false }
    }

    /// Adds the job of a schedule. Its id depends on the time that it is for.
    pub(crate) fn add_scheduled(
        &mut self,
        id: JobId,
        job: &NewJob,
        author: Option<Box<Author>>,
        period: (u64, u64),
        now: Now,
    ) {
        // This cannot fail, since it was checked when the schedule was created.
        if let Ok(record) = self.job_of(job, None, now) {
            self.put(id, job, Job { period: Some(period), author, ..record }, now);
        }
    }

    /// Checks a job and returns the record for it, without its number.
    pub(crate) fn job_of(&self, job: &NewJob, body: Option<u64>, now: Now) -> Result<Job, QueueRefusal> {
        let bad = |detail: String| Err(QueueRefusal::Bad(detail));
        check_json("payload", &job.payload)?;
        let attempts = job.attempts.unwrap_or(DEFAULT_ATTEMPTS);
        if attempts == 0 || job.timeout_ms == Some(0) {
            return bad("a job has one attempt or more, and some time for it".to_owned());
        }
        if let Some(unique) = &job.unique
            && !(1..=UNIQUE_BYTES).contains(&unique.key.len())
        {
            return bad(format!("a unique key has 1 to {UNIQUE_BYTES} bytes"));
        }
        let due = match (&job.run_at, job.delay_ms) {
            (Some(_), Some(_)) => return bad("a job has run_at or delay_ms, not both".to_owned()),
            (Some(text), None) => Some(Due::Wall(moment(text)?)),
            (None, Some(0)) | (None, None) => None,
            (None, Some(delay)) if delay > MAX_WAIT_MS => return bad("a job waits for up to a year".to_owned()),
            (None, Some(delay)) => Some(Due::Log(now.log + micros(delay))),
        };
        if job.after.len() > MAX_DEPENDENCIES {
            return bad(format!("a job waits for up to {MAX_DEPENDENCIES} others"));
        }
        let mut after = Vec::new();
        for text in &job.after {
            let id: JobId = text.parse().map_err(QueueRefusal::Bad)?;
            match self.jobs.get(&id).map(Job::state) {
                None => return Err(QueueRefusal::NoSuchJob(id)),
                Some(JobState::Cancelled) => return bad(format!("job {id}, which is to be done before, is cancelled")),
                Some(JobState::Done) => {}
                Some(_) if after.contains(&id) => {}
                Some(_) => after.push(id),
            }
        }
        let period = job.unique.as_ref().and_then(|unique| unique.period_ms);
        Ok(Job {
            number: 0,
            added: now.wall,
            priority: job.priority,
            attempt: 0,
            attempts,
            backoff_ms: job.backoff_ms.unwrap_or(DEFAULT_BACKOFF_MS),
            timeout_ms: job.timeout_ms,
            unique: job.unique.clone(),
            unique_until: period.map_or(0, |period| now.log + micros(period)),
            after,
            size: job.payload.get().len() as u32,
            period: None,
            body,
            returned: None,
            started: 0,
            holder: None,
            author: None,
            result_dropped: false,
            failures: Vec::new(),
            state: State::Open { due },
            ready: 0,
        })
    }
}

/// Whether the job finished so long ago that the request's idempotency key is forgotten.
fn has_expired(job: &Job, now: Now) -> bool {
    let age = limits::KEY_AGE.as_micros() as u64;
    matches!(job.state, State::Over { log, .. } if log.saturating_add(age).max(job.unique_until) <= now.log)
}

/// Checks a payload or a result. `what` names it in the error.
pub(super) fn check_json(what: &str, json: &RawValue) -> Result<(), QueueRefusal> {
    let text = json.get();
    if text.len() > JSON_BYTES {
        return Err(QueueRefusal::Bad(format!("a {what} has up to {JSON_BYTES} bytes, not {}", text.len())));
    }
    if json_depth(text) > limits::JSON_DEPTH {
        return Err(QueueRefusal::Bad(format!("a {what} nests up to {} deep", limits::JSON_DEPTH)));
    }
    Ok(())
}

/// Parses a point in time, into microseconds since the Unix epoch.
fn moment(text: &str) -> Result<u64, QueueRefusal> {
    let read = text.parse::<jiff::Timestamp>().ok().and_then(|at| u64::try_from(at.as_microsecond()).ok());
    read.ok_or_else(|| {
        let shown: String = text.chars().take(60).collect();
        QueueRefusal::Bad(format!("run_at is a moment such as 2026-01-31T09:00:00Z, not {shown:?}"))
    })
}
