//! Moves queues from a backup into another cluster, whose partitions and log times differ.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftduck_model::kv::VersionedValue;
use raftduck_wire::http::QueueSettings;

use super::Queue;
use crate::call::{Call, QueueRefusal, Request};
use crate::job::{Due, Job, JobId, State};
use crate::record::{MAX_PENDING_BYTES, Record, SEQUENCE_KEY};
use crate::{Now, stored};

/// All keys of a partition.
type Keys = BTreeMap<Bytes, VersionedValue>;

/// The log time of the last change of the partition's queues, or 0.
pub fn last_queue_time(keys: &Keys) -> u64 {
    keys.get(SEQUENCE_KEY).and_then(|last| last.value.last_chunk().copied()).map_or(0, u64::from_be_bytes)
}

/// The calls that recreate a partition's queues, in order. The queues are paused, so that no job runs before a person
/// has looked at it: a scheduled DELETE may be the reason for the restore.
pub fn restore_calls(keys: &Keys, log_time: u64) -> Result<Vec<Request>, String> {
    let mut queues: BTreeMap<&str, (QueueSettings, Vec<_>)> = BTreeMap::new();
    for (key, VersionedValue { value, .. }) in keys {
        let Some((queue, record)) = Record::read(key) else { continue };
        let unreadable = || format!("a record of queue {queue} cannot be read: {record:?}");
        let (settings, records) = queues.entry(queue).or_default();
        let text = |value: &[u8]| String::from_utf8(value.to_vec()).map_err(|_| unreadable());
        let mut together = vec![(record.clone(), text(value)?)];
        let rank = match &record {
            Record::Settings => {
                *settings = serde_json::from_slice(value).map_err(|_| unreadable())?;
                continue;
            }
            // Idempotency keys are not restored, and used times go with their schedule.
            Record::Answer(_) | Record::FiredTimes(_) => continue,
            Record::Payload(_) | Record::Result(_) => 0,
            // A finished job could be forgotten before those that wait for it have arrived.
            Record::Job(_) => match stored::decode::<Job>(value).ok_or_else(unreadable)?.state {
                State::Open { .. } | State::Running { .. } => 1,
                State::Over { .. } => 2,
            },
            // It starts to add jobs at once.
            Record::Schedule(name) => {
                let fired = Record::FiredTimes(name.clone());
                if let Some(times) = keys.get(&fired.key(queue)) {
                    together.push((fired, text(&times.value)?));
                }
                3
            }
        };
        records.push((rank, together));
    }
    let mut requests = Vec::new();
    for (queue, (settings, mut all)) in queues {
        let (mut calls, mut bytes) = (vec![Call::Set(QueueSettings { paused: true, ..settings })], 0);
        all.sort_by_key(|(rank, _)| *rank);
        for (_, together) in all {
            let size: usize = together.iter().map(|(_, value)| value.len() + Record::KEY_BYTES).sum();
            bytes += size;
            match calls.last_mut() {
                Some(Call::Restore { records, .. }) if bytes <= MAX_PENDING_BYTES / 2 => records.extend(together),
                _ => {
                    calls.push(Call::Restore { log_time, records: together });
                    bytes = size;
                }
            }
        }
        requests.extend(calls.into_iter().map(|call| Request::new(queue.to_owned(), call)));
    }
    Ok(requests)
}

impl Queue {
    /// Adds records of a partition whose log time was `then`. Jobs that exist stay as they are.
    pub(crate) fn restore(&mut self, records: Vec<(Record, String)>, then: u64, now: Now) -> Result<(), QueueRefusal> {
        for (record, value) in records {
            if let Record::Job(id) = record {
                let unreadable = || QueueRefusal::Bad(format!("job {id} cannot be read"));
                self.restore_job(id, stored::decode(value.as_bytes()).ok_or_else(unreadable)?, then, now);
            } else {
                self.load(record.clone(), value.as_bytes(), now);
                self.write(record, Some(value.into()));
            }
        }
        Ok(())
    }

    fn restore_job(&mut self, id: JobId, mut job: Job, then: u64, now: Now) {
        if self.jobs.contains_key(&id) {
            return;
        }
        let shift = |time: u64| time.saturating_add(now.log).saturating_sub(then);
        match &mut job.state {
            State::Open { due: Some(Due::Log(time)) } | State::Over { log: time, .. } => *time = shift(*time),
            State::Open { .. } => {}
            // Its holder works for the old cluster, so the attempt does not count.
            State::Running { .. } => {
                job.attempt = job.attempt.saturating_sub(1);
                job.forget_attempt();
                job.make_ready(now);
            }
        }
        job.unique_until = if job.unique_until > then { shift(job.unique_until) } else { 0 };
        // Leases are numbered anew.
        job.returned = None;
        if job.dependents_continue().is_some() && self.dependents.contains_key(&id) {
            self.unnotified.push_back(id);
        }
        self.insert(id, job);
    }
}
