//! Stored answers to requests with an idempotency key. Most answers can be derived from the jobs that the request has
//! added. These cannot.

use std::collections::{BTreeSet, HashMap};

use raftduck_model::limits;
use raftduck_wire::http::AddedJob;
use serde::{Deserialize, Serialize};

use super::Queue;
use crate::job::{JobId, MIN_RETENTION};
use crate::record::{MAX_PENDING_BYTES, Record};
use crate::{Now, stored};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct StoredAnswer {
    /// The log time until which it is remembered.
    until: u64,
    pub body: u64,
    pub jobs: Vec<AddedJob>,
}

#[derive(Debug, Default)]
pub(crate) struct Answers {
    all: HashMap<JobId, StoredAnswer>,
    by_time: BTreeSet<(u64, JobId)>,
}

impl Queue {
    pub(crate) fn answered(&self, request: JobId) -> Option<&StoredAnswer> {
        self.answers.all.get(&request)
    }

    /// Stores an answer for as long as idempotency keys are remembered.
    pub(super) fn remember(&mut self, request: JobId, body: u64, jobs: &[AddedJob], now: Now) {
        let until = now.log + limits::KEY_AGE.as_micros() as u64;
        let answer = StoredAnswer { until, body, jobs: jobs.to_vec() };
        self.write(Record::Answer(request), Some(stored::encode(&answer).into()));
        self.insert_answer(request, answer);
    }

    pub(super) fn insert_answer(&mut self, request: JobId, answer: StoredAnswer) {
        self.answers.by_time.insert((answer.until, request));
        self.answers.all.insert(request, answer);
    }

    /// Forgets expired answers, as far as one proposal has room for it.
    pub(super) fn forget_answers(&mut self, now: Now, reserved: usize) {
        while self.pending + reserved < MAX_PENDING_BYTES
            && let Some((until, request)) = self.answers.by_time.first().copied()
            && until <= now.log
        {
            self.answers.by_time.remove(&(until, request));
            self.answers.all.remove(&request);
            self.write(Record::Answer(request), None);
        }
    }

    /// Whether there are answers that may be forgotten if memory is low.
    pub(crate) fn has_evictable_answers(&self, now: Now) -> bool {
        self.first_expiry().is_some_and(|until| until <= early_expiry_time(now).log)
    }

    pub(crate) fn evict_answers(&mut self, now: Now, reserved: usize) {
        self.forget_answers(early_expiry_time(now), reserved);
    }

    /// The log time at which the first answer expires.
    pub(super) fn first_expiry(&self) -> Option<u64> {
        self.answers.by_time.first().map(|(until, _)| *until)
    }

    pub(super) fn has_answers(&self) -> bool {
        !self.answers.all.is_empty()
    }
}

/// The time to compare with if memory is low. Answers are then kept only as long as finished jobs, so that clients that
/// missed an answer can still repeat their request.
fn early_expiry_time(now: Now) -> Now {
    Now { log: now.log + limits::KEY_AGE.as_micros() as u64 - MIN_RETENTION.others, ..now }
}
