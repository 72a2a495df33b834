//! The state and rules of job queues, by which the leader of a queue's partition decides about its jobs.
//!
//! The leader holds all queues of its partition in memory ([`PartitionQueues`]). A call changes them, and the changes
//! go into the partition's log as a transaction on keys ([`raftduck_model::kv`]). Replicas only store bytes, so they
//! stay equal even if releases decide differently. Each transaction requires the number of the one before it. If one is
//! lost, those built on it fail too, and the leader reads its queues again.
//!
//! Durations are measured in log time, which runs at the same pace on every leader. Only points in time that a user
//! names are compared with the wall clock.

mod author;
mod call;
mod cron;
mod idle;
mod job;
mod job_index;
mod partition_queues;
mod queue;
mod record;
mod schedule;
mod stored;

pub use author::{Author, AuthorRole};
pub use call::{Call, QueueRefusal, Reply, Request, check_name};
pub use cron::{Cron, in_fields};
pub use job::JobId;
pub use partition_queues::{MAX_LISTED_JOBS, PartitionQueues, parse_job_author, parse_job_change, parse_schedule};
pub use queue::add::MAX_ADDED_JOBS;
pub use queue::leases::{LEASE_EXPIRED, TIMED_OUT};
pub use queue::restore::{last_queue_time, restore_calls};
pub use record::{ALL_JOBS_PREFIX, MAX_PENDING_BYTES, Record, SEQUENCE_KEY, job_key_prefix};

/// The current time by a leader's two clocks, in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// Log time: see [`raftduck_model::LogTime`].
    pub log: u64,
    /// The wall clock's time since the Unix epoch.
    pub wall: u64,
}
