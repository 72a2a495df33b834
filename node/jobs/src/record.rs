//! The records of queues in a partition's log, and their keys.

use bytes::Bytes;
use raftduck_model::kv::{ANSWERS, JOBS, SCHEDULES, SYSTEM_PREFIX};
use serde::{Deserialize, Serialize};

use crate::job::JobId;

/// The key with the number of the last transaction on the partition's queues, and the prefix of all other records'
/// keys.
pub const SEQUENCE_KEY: &[u8] = &raftduck_model::kv::QUEUES;
/// The common prefix of the keys of all jobs.
pub const ALL_JOBS_PREFIX: &[u8] = &JOBS;
/// About how many bytes of changes may wait for the next proposal, which has a limit of 2 MiB. A single call or
/// scheduled job may exceed it.
pub const MAX_PENDING_BYTES: usize = 3 << 18;

/// A record of a queue. Each has a key of its own in the log.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Record {
    /// A job, without its payload and its result.
    Job(JobId),
    Payload(JobId),
    Result(JobId),
    Settings,
    Schedule(String),
    /// The times for which this schedule has added jobs.
    FiredTimes(String),
    /// The answer to a request that added jobs.
    Answer(JobId),
}

impl Record {
    /// The most bytes of a change without its value: the queue's name, an id, and lengths.
    pub const KEY_BYTES: usize = 140;
    /// The prefixes of the keys that a new leader reads.
    pub const LOADED_PREFIXES: [&[u8]; 5] =
        [ALL_JOBS_PREFIX, &[SYSTEM_PREFIX, b'q', b's'], &SCHEDULES, &[SYSTEM_PREFIX, b'q', b'u'], &ANSWERS];

    /// The record's key: a byte for the kind, the queue's name, a zero, and the id or name.
    pub fn key(&self, queue: &str) -> Bytes {
        let (kind, rest) = match self {
            Self::Job(id) => (b'j', id.0.to_be_bytes().to_vec()),
            Self::Payload(id) => (b'p', id.0.to_be_bytes().to_vec()),
            Self::Result(id) => (b'r', id.0.to_be_bytes().to_vec()),
            Self::Settings => (b's', Vec::new()),
            Self::Schedule(name) => (b't', name.as_bytes().to_vec()),
            // Sorted after the schedules, so that those are read first.
            Self::FiredTimes(name) => (b'u', name.as_bytes().to_vec()),
            Self::Answer(id) => (b'v', id.0.to_be_bytes().to_vec()),
        };
        [SEQUENCE_KEY, &[kind], queue.as_bytes(), &[0], &rest].concat().into()
    }

    pub(crate) fn read(key: &[u8]) -> Option<(&str, Self)> {
        let (kind, rest) = key.strip_prefix(SEQUENCE_KEY)?.split_first()?;
        let end = rest.iter().position(|byte| *byte == 0)?;
        let (queue, rest) = (std::str::from_utf8(rest.get(..end)?).ok()?, rest.get(end + 1..)?);
        let id = || Some(JobId(u128::from_be_bytes(rest.try_into().ok()?)));
        let record = match kind {
            b'j' => Self::Job(id()?),
            b'p' => Self::Payload(id()?),
            b'r' => Self::Result(id()?),
            b's' => Self::Settings,
            b't' => Self::Schedule(std::str::from_utf8(rest).ok()?.to_owned()),
            b'u' => Self::FiredTimes(std::str::from_utf8(rest).ok()?.to_owned()),
            b'v' => Self::Answer(id()?),
            _ => return None,
        };
        Some((queue, record))
    }
}

/// The common prefix of the keys of a queue's jobs. Watching it shows every change of a job.
pub fn job_key_prefix(queue: &str) -> Bytes {
    let key = Record::Job(JobId(0)).key(queue);
    key.slice(..key.len() - size_of::<JobId>())
}
