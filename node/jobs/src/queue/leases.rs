//! Leases jobs, and handles the calls of their holders.

use raftduck_wire::http::{CompleteRequest, ExtendRequest, FailRequest, JobState, LeaseRequest, SnoozeRequest};

use super::add::check_json;
use super::{Queue, micros};
use crate::Now;
use crate::call::QueueRefusal;
use crate::job::{Due, End, Job, JobId, Returned, State};
use crate::record::{MAX_PENDING_BYTES, Record};

/// Why an attempt failed whose holder did not report an outcome. The holder may have done any part of the work.
/// Gateways of all releases recognise this text and the next in stored jobs, so they must never change.
pub const LEASE_EXPIRED: &str = "its lease ran out";
/// Like [`LEASE_EXPIRED`], if the attempt reached the job's timeout.
pub const TIMED_OUT: &str = "it took longer than its timeout";
/// The longest wait before another attempt, unless the job's first wait is longer.
const MAX_BACKOFF_MS: u64 = 60 * 60 * 1_000;
/// The most bytes of payloads in one lease call, unless the first one is larger.
const LEASED_BYTES: usize = 4 << 20;

impl Queue {
    /// Forgets leases that no longer count for the queue's rate limit.
    pub(super) fn forget_leases(&mut self, now: Now) {
        let Some(rate) = self.settings.rate else { return };
        while self.recent_leases.front().is_some_and(|began| began.saturating_add(micros(rate.per_ms)) <= now.log) {
            self.recent_leases.pop_front();
        }
    }

    /// How many more jobs may start now.
    fn allowed(&mut self, now: Now) -> usize {
        if self.settings.paused {
            return 0;
        }
        self.forget_leases(now);
        let running = self.index.count(JobState::Running);
        let free = self.settings.concurrency.map_or(usize::MAX, |most| (most as usize).saturating_sub(running));
        let rate =
            self.settings.rate.map_or(usize::MAX, |rate| (rate.jobs as usize).saturating_sub(self.recent_leases.len()));
        free.min(rate)
    }

    /// The log time at which the rate limit allows another job. None if it is not what holds jobs up.
    pub(super) fn rate_allows(&self) -> Option<u64> {
        let rate = self.settings.rate.filter(|rate| self.recent_leases.len() >= rate.jobs as usize)?;
        let waits = self.index.first_ready().is_some() && !self.settings.paused;
        let first = self.recent_leases.front().filter(|_| waits)?;
        Some(first.saturating_add(micros(rate.per_ms)))
    }

    /// Leases the next jobs under the number `lease`, as many as one proposal has room for beside `reserved` bytes.
    pub(crate) fn lease(&mut self, request: &LeaseRequest, lease: u64, now: Now, reserved: usize) -> Vec<JobId> {
        let allowed = self.allowed(now).min(request.max as usize);
        let (mut leased, mut bytes) = (Vec::new(), 0);
        while leased.len() < allowed {
            let Some(id) = self.index.first_ready() else { break };
            bytes += self.jobs.get(&id).map_or(0, |job| job.size as usize);
            if !leased.is_empty() && (bytes > LEASED_BYTES || self.pending + reserved > MAX_PENDING_BYTES) {
                break;
            }
            self.change(id, |job| {
                let until = lease_end(now.log, request.lease_ms, job.timeout_ms, now);
                job.attempt += 1;
                (job.started, job.holder) = (now.wall, request.holder.clone());
                job.state = State::Running { lease, lease_ms: request.lease_ms, began: now.log, until };
            });
            if self.settings.rate.is_some() {
                self.recent_leases.push_back(now.log);
            }
            leased.push(id);
        }
        leased
    }

    /// Takes back a lease whose holder was gone before it got the job. It counts neither as an attempt nor for the rate
    /// limit.
    pub(crate) fn give_back(&mut self, id: JobId, lease: u64) {
        let began = match self.jobs.get(&id).map(|job| &job.state) {
            Some(State::Running { lease: held, began, .. }) if *held == lease => *began,
            _ => return,
        };
        if let Some(place) = self.recent_leases.iter().rposition(|at| *at == began) {
            self.recent_leases.remove(place);
        }
        self.change(id, |job| {
            job.attempt -= 1;
            job.forget_attempt();
            // The job has been ready all the time.
            job.state = State::Open { due: None };
        });
    }

    /// Checks that the lease still holds the job.
    fn held(&self, id: JobId, lease: u64, now: Now) -> Result<(), QueueRefusal> {
        let job = self.jobs.get(&id).ok_or(QueueRefusal::NoSuchJob(id))?;
        match job.state {
            State::Running { lease: held, until, .. } if held == lease && until > now.log => Ok(()),
            _ => Err(QueueRefusal::LeaseOver { job: id, lease }),
        }
    }

    /// Whether the holder has ended this lease in the same way before, and repeats its call because the answer was
    /// lost.
    fn is_repeated(&self, id: JobId, lease: u64, how: Returned) -> bool {
        self.jobs.get(&id).is_some_and(|job| job.returned == Some((lease, how)))
    }

    pub(crate) fn extend(&mut self, id: JobId, request: &ExtendRequest, now: Now) -> Result<(), QueueRefusal> {
        self.held(id, request.lease, now)?;
        self.change(id, |job| {
            let timeout = job.timeout_ms;
            if let State::Running { lease_ms, until, began, .. } = &mut job.state {
                *lease_ms = request.lease_ms;
                *until = lease_end(*began, request.lease_ms, timeout, now);
            }
        });
        Ok(())
    }

    /// Completes a job. `dropped` says that the holder sent a result for which there was no room.
    pub(crate) fn complete(
        &mut self,
        id: JobId,
        request: CompleteRequest,
        dropped: bool,
        now: Now,
        reserved: usize,
    ) -> Result<(), QueueRefusal> {
        if self.is_repeated(id, request.lease, Returned::Completed) {
            return Ok(());
        }
        self.held(id, request.lease, now)?;
        if let Some(result) = &request.result {
            check_json("result", result)?;
        }
        self.change(id, |job| {
            job.returned = Some((request.lease, Returned::Completed));
            job.result_dropped = dropped;
            job.state = State::Over { end: End::Done, log: now.log, wall: now.wall };
        });
        self.totals.completed += 1;
        if let Some(result) = request.result {
            self.write(Record::Result(id), Some(result.get().to_owned().into()));
        }
        self.unnotified.push_back(id);
        self.notify_dependents(now, reserved);
        Ok(())
    }

    pub(crate) fn fail(&mut self, id: JobId, request: &FailRequest, now: Now) -> Result<(), QueueRefusal> {
        if self.is_repeated(id, request.lease, Returned::Failed) {
            return Ok(());
        }
        self.held(id, request.lease, now)?;
        self.change(id, |job| {
            let wait = request.delay_ms.unwrap_or_else(|| backoff_ms(job));
            job.add_failure(&request.error, now);
            job.returned = Some((request.lease, Returned::Failed));
            job.state = State::Open { due: Some(Due::Log(now.log + micros(wait))) };
        });
        self.totals.failed += 1;
        if request.dead {
            self.mark_dead(id, now);
        } else {
            self.mark_dead_if_exhausted(id, now);
        }
        Ok(())
    }

    /// Ends an attempt whose lease is over without a report. If it took too long, the job waits as after any failure.
    /// If it lost its holder, it is ready at once, since that is not its fault.
    pub(super) fn end_unreported(&mut self, id: JobId, now: Now) {
        self.change(id, |job| {
            let reason = timeout_reason(job);
            job.add_failure(reason, now);
            if reason == TIMED_OUT {
                job.state = State::Open { due: Some(Due::Log(now.log + micros(backoff_ms(job)))) };
            } else {
                job.make_ready(now);
            }
        });
        self.totals.failed += 1;
        self.mark_dead_if_exhausted(id, now);
    }

    pub(crate) fn snooze(&mut self, id: JobId, request: &SnoozeRequest, now: Now) -> Result<(), QueueRefusal> {
        if self.is_repeated(id, request.lease, Returned::Snoozed) {
            return Ok(());
        }
        self.held(id, request.lease, now)?;
        self.change(id, |job| {
            job.attempt -= 1;
            job.returned = Some((request.lease, Returned::Snoozed));
            job.state = State::Open { due: Some(Due::Log(now.log + micros(request.delay_ms))) };
        });
        Ok(())
    }
}

/// The wait before the next attempt at a job that has failed.
fn backoff_ms(job: &Job) -> u64 {
    let grown = job.backoff_ms.saturating_mul(1 << job.attempt.saturating_sub(1).min(32)).min(MAX_BACKOFF_MS);
    grown.max(job.backoff_ms)
}

/// When a lease that starts now ends. `began` is the start of its attempt.
pub(super) fn lease_end(began: u64, lease_ms: u64, timeout_ms: Option<u64>, now: Now) -> u64 {
    (now.log + micros(lease_ms)).min(attempt_end(began, timeout_ms))
}

/// When an attempt that started at `began` ends, even if it is leased for longer.
fn attempt_end(began: u64, timeout_ms: Option<u64>) -> u64 {
    timeout_ms.map_or(u64::MAX, |timeout| began.saturating_add(micros(timeout)))
}

/// [`TIMED_OUT`] or [`LEASE_EXPIRED`], for a job whose lease has ended.
fn timeout_reason(job: &Job) -> &'static str {
    match job.state {
        State::Running { began, until, .. } if until == attempt_end(began, job.timeout_ms) => TIMED_OUT,
        _ => LEASE_EXPIRED,
    }
}
