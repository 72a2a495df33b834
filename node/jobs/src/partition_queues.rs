//! The queues of one partition, and their records in its log.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftduck_model::kv::{Change, Compare, Expected};
use raftduck_wire::http::{self, CompleteRequest, JobInfo, JobState, LeaseRequest, QueueInfo};

use crate::Now;
use crate::call::{Call, QueueRefusal, Reply, Request, check_name};
use crate::idle::{IdleWindow, IdleWindows};
use crate::job::Job;
use crate::queue::Queue;
use crate::record::{MAX_PENDING_BYTES, Record, SEQUENCE_KEY};
use crate::schedule::Schedule;
use crate::stored;

pub const MAX_LISTED_JOBS: u32 = 1_000;

/// All queues of one partition, in its leader's memory.
#[derive(Debug, Default)]
pub struct PartitionQueues {
    queues: BTreeMap<String, Queue>,
    /// Until when each queue has nothing to do: there may be thousands.
    idle: IdleWindows,
    /// The value of [`SEQUENCE_KEY`] in the log. None before the first transaction.
    last: Option<Bytes>,
    /// How many numbers the next transaction skips, because leases have used them.
    skipped: u64,
    /// How many of a proposal's [`MAX_PENDING_BYTES`] must stay unused, because the volume is nearly full.
    withheld_bytes: usize,
    /// Queues with changes that are not in the log yet.
    changed: BTreeSet<String>,
    /// The sum of [`Queue::pending`] over all queues, since it is needed for each call and each queue with waiting
    /// calls.
    pending: usize,
    /// Whether to make the next transaction even if nothing has changed.
    is_due: bool,
}

impl PartitionQueues {
    /// Creates an empty state. `last` is the value of [`SEQUENCE_KEY`] in the log.
    pub fn new(last: Option<Bytes>) -> Self {
        Self { last, ..Self::default() }
    }

    /// Loads a record from the log. Records of a kind that this release does not know are ignored.
    pub fn load(&mut self, key: &[u8], value: &[u8], now: Now) {
        if let Some((name, record)) = Record::read(key) {
            self.queues.entry(name.to_owned()).or_default().load(record, value, now);
        }
    }

    /// Ends the loading, once [`Self::load`] was called for every record.
    pub fn finish_load(&mut self) {
        for (name, queue) in &mut self.queues {
            queue.finish_load();
            self.idle.set(name, queue.idle_window());
        }
    }

    /// About how many bytes of changes wait for the next proposal.
    pub fn pending(&self) -> usize {
        self.pending
    }

    /// Lowers the limit for waiting changes from [`MAX_PENDING_BYTES`] to about `most` bytes, because full volumes
    /// accept no large entries.
    pub fn limit_pending(&mut self, most: usize) {
        self.withheld_bytes = MAX_PENDING_BYTES.saturating_sub(most);
    }

    /// The number of the next lease or transaction.
    fn number(&self) -> u64 {
        let last = self.last.as_deref().and_then(|last| last.first_chunk().copied());
        last.map_or(0, u64::from_be_bytes) + 1 + self.skipped
    }

    /// Answers a call, except for leases: see [`Self::lease`].
    pub fn call(&mut self, request: Request, now: Now) -> Reply {
        self.try_call(request, now).unwrap_or_else(Reply::Refused)
    }

    fn try_call(&mut self, request: Request, now: Now) -> Result<Reply, QueueRefusal> {
        let Request { queue: name, call, author } = request;
        if let Call::Queues = call {
            return Ok(Reply::Queues(self.infos(now)));
        }
        check_name(&name).map_err(QueueRefusal::Bad)?;
        let (empty, known) = (Queue::default(), self.queues.get(&name));
        let seen = known.unwrap_or(&empty);
        match call {
            Call::Look => return Ok(Reply::Queues(vec![seen.info(&name, now)])),
            Call::Job(id) => return Ok(Reply::Jobs(vec![seen.job(id, now)?])),
            Call::Jobs { state, after, limit } => {
                return Ok(Reply::Jobs(seen.list(state, after, limit.min(MAX_LISTED_JOBS) as usize, now)?));
            }
            _ => {}
        }
        let withheld_bytes = self.withheld_bytes;
        self.change(&name, |queue, _| match call {
            Call::Add { request, body, jobs } => queue.add(request, body, jobs, author, now).map(Reply::Added),
            Call::Extend(id, request) => queue.extend(id, &request, now).map(|()| Reply::Done),
            Call::Complete(id, request) => {
                queue.complete(id, request, false, now, withheld_bytes).map(|()| Reply::Done)
            }
            Call::CompleteInShort(id, lease) => queue
                .complete(id, CompleteRequest { lease, result: None }, true, now, withheld_bytes)
                .map(|()| Reply::Done),
            Call::Fail(id, request) => queue.fail(id, &request, now).map(|()| Reply::Done),
            Call::Snooze(id, request) => queue.snooze(id, &request, now).map(|()| Reply::Done),
            Call::Cancel(id) => queue.cancel(id, now, withheld_bytes).map(|()| Reply::Done),
            Call::Requeue(id) => queue.requeue(id, now).map(|()| Reply::Done),
            Call::RequeueAll(state) => queue.requeue_all(state, now, withheld_bytes).map(Reply::Requeued),
            Call::CancelAll(state) => queue.cancel_all(state, now, withheld_bytes).map(Reply::Cancelled),
            Call::Delete(id) => queue.delete(id).map(|()| Reply::Done),
            Call::Set(settings) => queue.set(settings).map(|()| Reply::Done),
            Call::Schedule(schedule, definition) => {
                queue.schedule(schedule, *definition, author, now).map(|()| Reply::Done)
            }
            Call::Unschedule(schedule) => queue.unschedule(schedule).map(|()| Reply::Done),
            Call::Restore { log_time, records } => queue.restore(records, log_time, now).map(|()| Reply::Done),
            Call::Lease(_) | Call::Look | Call::Job(_) | Call::Jobs { .. } | Call::Queues => Ok(Reply::Done),
        })
    }

    /// Repeats the answer to a request that the partition remembers.
    pub fn added_before(&self, request: &Request) -> Reply {
        let Call::Add { request: id, jobs, .. } = &request.call else { return Reply::Done };
        let empty = Queue::default();
        Reply::Added(self.queues.get(&request.queue).unwrap_or(&empty).added_before(*id, jobs.len()))
    }

    pub fn lease(&mut self, name: &str, request: &LeaseRequest, now: Now) -> Vec<JobInfo> {
        let (number, withheld_bytes) = (self.number(), self.withheld_bytes);
        let leased: Vec<JobInfo> = self.change(name, |queue, _| {
            let leased = queue.lease(request, number, now, withheld_bytes);
            leased.into_iter().filter_map(|id| queue.job(id, now).ok()).collect()
        });
        if !leased.is_empty() {
            // The lease may end before the next proposal, because it expires, or because the job is cancelled and
            // requeued. If the job's next lease had the same number, both holders could complete it.
            self.skipped += 1;
        }
        leased
    }

    /// Updates how much time is left of leases from an earlier call, and removes jobs whose leases have ended. True if
    /// that removed all jobs.
    pub fn refresh_leases(&self, name: &str, jobs: &mut Vec<JobInfo>, now: Now) -> bool {
        let (queue, before) = (self.queues.get(name), jobs.len());
        jobs.retain_mut(|job| {
            let found = job.id.parse().ok().and_then(|id| queue?.job(id, now).ok());
            job.lease_ms = found.filter(|found| found.lease == job.lease).and_then(|found| found.lease_ms);
            job.lease_ms.is_some_and(|left| left > 0)
        });
        before > 0 && jobs.is_empty()
    }

    /// Takes back leased jobs whose caller is gone.
    pub fn give_back(&mut self, name: &str, jobs: &[JobInfo]) {
        self.change(name, |queue, _| {
            for job in jobs {
                if let (Ok(id), Some(lease)) = (job.id.parse(), job.lease) {
                    queue.give_back(id, lease);
                }
            }
        });
    }

    /// Changes a queue. All changes are made here, so that none is missed. `change` also gets the bytes in the next
    /// proposal that are reserved for other queues, or withheld because the volume is nearly full.
    fn change<T>(&mut self, name: &str, change: impl FnOnce(&mut Queue, usize) -> T) -> T {
        let queue = self.queues.entry(name.to_owned()).or_default();
        let reserved = self.pending - queue.pending();
        let done = change(queue, reserved + self.withheld_bytes);
        self.pending = reserved + queue.pending();
        if queue.has_changed() {
            self.changed.insert(name.to_owned());
        }
        self.update_idle_window(name);
        done
    }

    /// Updates until when the queue has nothing to do. Removes the queue if it is empty.
    fn update_idle_window(&mut self, name: &str) {
        let known = self.queues.get(name).filter(|queue| queue.has_changed() || !queue.is_empty());
        let rest = known.map(Queue::idle_window);
        if rest.is_none() {
            self.queues.remove(name);
        }
        self.idle.set(name, rest.unwrap_or(IdleWindow::FOREVER));
    }

    /// Does everything that is due, and returns the queues with changes. Schedules add jobs only if there `is_room`.
    pub fn tick(&mut self, now: Now, is_room: impl Fn() -> bool) -> BTreeSet<String> {
        // A schedule's job may exceed a proposal's usual size, unless the volume is nearly full.
        let largest = if self.withheld_bytes == 0 { usize::MAX } else { MAX_PENDING_BYTES - self.withheld_bytes };
        let over = self.idle.ended(now);
        for name in &over {
            self.change(name, |queue, reserved| {
                queue.tick(now, reserved);
                if queue.fires(now) {
                    if is_room() { queue.fire(name, largest, now, reserved) } else { queue.put_off(now) }
                }
            });
        }
        over
    }

    /// Forgets answers and finished jobs earlier than usual, because memory is low. Dead jobs, which people still have
    /// to look at, are forgotten last, and only `with_dead`. Returns whether anything was forgotten. One proposal may
    /// not have room for everything, so there may be more.
    pub fn make_room(&mut self, now: Now, with_dead: bool) -> bool {
        let before = self.pending();
        self.change_matching(
            |queue| queue.has_evictable_answers(now),
            |queue, reserved| queue.evict_answers(now, reserved),
        );
        for state in [JobState::Done, JobState::Cancelled, JobState::Dead] {
            if self.pending() > before {
                return true;
            }
            if state == JobState::Dead && !with_dead {
                return false;
            }
            self.change_matching(
                |queue| queue.evictable(state, now).next().is_some(),
                |queue, reserved| queue.evict(state, now, reserved),
            );
        }
        self.pending() > before
    }

    fn change_matching(&mut self, is_meant: impl Fn(&Queue) -> bool, change: impl Fn(&mut Queue, usize)) {
        let found = self.queues.iter().filter(|(_, queue)| is_meant(queue));
        let names: Vec<String> = found.map(|(name, _)| name.clone()).collect();
        for name in names {
            self.change(&name, &change);
        }
    }

    /// The microseconds until something is due. The number is huge if nothing is.
    pub fn time_to_next(&self, now: Now) -> u64 {
        self.idle.overlap().remaining(now)
    }

    /// Whether anything is due at some log time, and not by the wall clock.
    pub fn waits_for_log_time(&self) -> bool {
        self.idle.overlap().log < u64::MAX
    }

    /// Forces another transaction, even without changes. Its entry saves the log time.
    pub fn write_time(&mut self) {
        self.is_due = true;
    }

    pub fn infos(&self, now: Now) -> Vec<QueueInfo> {
        self.queues.iter().map(|(name, queue)| queue.info(name, now)).collect()
    }

    /// The transaction that writes all changes to the log: a condition and the changes, to be proposed together. None
    /// if nothing has changed. `now` distinguishes it from an earlier transaction that was given up.
    pub fn take_changes(&mut self, now: Now) -> Option<(Compare, Vec<Change>)> {
        let mut changes = Vec::new();
        self.pending = 0;
        for name in std::mem::take(&mut self.changed) {
            let Some(queue) = self.queues.get_mut(&name) else { continue };
            let of = |(record, value): (Record, _)| Change { key: record.key(&name), value };
            changes.extend(queue.take_changes().into_iter().map(of));
            self.update_idle_window(&name);
        }
        if !std::mem::take(&mut self.is_due) && changes.is_empty() {
            return None;
        }
        let key = Bytes::from_static(SEQUENCE_KEY);
        let next = Bytes::from([self.number().to_be_bytes(), now.log.to_be_bytes()].concat());
        self.skipped = 0;
        let expected = self.last.replace(next.clone()).map_or(Expected::Absent, Expected::Value);
        changes.push(Change { key: key.clone(), value: Some(next) });
        Some((Compare { key, expected }, changes))
    }
}

/// Parses a job's key and value. Returns its queue and the job.
pub fn parse_job_change(key: &[u8], value: &[u8]) -> Option<(String, JobInfo)> {
    let (queue, Record::Job(id)) = Record::read(key)? else { return None };
    // Only the leader knows how much time is left.
    Some((queue.to_owned(), JobInfo { lease_ms: None, ..stored::decode::<Job>(value)?.info(id, Now::default()) }))
}

/// The author in a job's record.
pub fn parse_job_author(value: &[u8]) -> Option<crate::Author> {
    stored::decode::<Job>(value)?.author.map(|author| *author)
}

/// Parses a schedule's key and value. Returns its queue, its name and its definition.
pub fn parse_schedule(key: &[u8], value: &[u8]) -> Option<(String, String, http::Schedule)> {
    let (queue, Record::Schedule(name)) = Record::read(key)? else { return None };
    Some((queue.to_owned(), name, Schedule::decode(value)?.definition))
}

#[cfg(test)]
mod tests;
