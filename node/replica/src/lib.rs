//! The replicas of one store, independent of how rows are stored.
//!
//! All replicas of a store share a [`Member`]. [`RowStore`] stores the rows, and [`VolumeRecords`] keeps small records
//! on the volume. The worker implements both with DuckDB and files, the simulation in memory.
//!
//! The path of a row: [`calls::append()`] checks and admits it → `leadership` looks up its idempotency key, merges it
//! with others and proposes an entry → consensus replicates that → the client gets its answer → [`PartitionRows`]
//! applies it. `checks` makes sure, before a leader proposes a command, that applying it cannot fail. `flow_control`
//! bounds the time until it is applied, and `lookahead` lets reads, keys and jobs go on meanwhile.
//!
//! # Memory limits
//! * Rows and jobs in requests that are not answered: [`Config::max_request_bytes`]. Further requests are refused at
//!   once, except for short ones about jobs.
//! * Rows that were proposed and are not applied: [`Config::max_unapplied_bytes`], and half of it for one partition.
//!   Further writes wait, except for small ones: see `admission`. Keys and jobs have a quarter as much of their own.
//! * Jobs in replies that are not sent: `Member::reply_budget`. Further replies wait.

mod admission;
pub mod calls;
mod checks;
mod cluster_clock;
mod directory;
mod expiry;
mod flow_control;
mod follower_memory;
mod hand_over;
mod leadership;
mod local_replica;
mod lookahead;
mod member;
pub mod meta;
mod queues;
mod quorum;
mod read_index;
mod readiness;
mod reconfigure;
mod records;
mod replica_registry;
mod replicas;
mod rows;
mod shared_run;
mod space;
mod speculation;
mod splits;
mod tasks;
#[cfg(test)]
mod testing;
mod tier;
mod transactions;
mod watch;

pub use directory::{Directory, MetaView, Network, Tcp};
pub use local_replica::LocalReplica;
pub use member::{Config, Member, MemberParts};
pub use quorum::{groups_without_quorum, stopped_groups};
pub use read_index::catch_up;
pub use records::{Membership, Replicas, VolumeRecords};
pub use replicas::ReplicaError;
pub use rows::{
    AppliedKey, Decision, FileSizes, InvalidRows, MovePauses, NewFile, PartitionRows, QueryAnswer, QueryOutcome, Range,
    RowStore, Statement, TableError, Tier, TierOutcome,
};
pub use transactions::snapshot::Reader;

/// An index of each of some groups.
type Indexes = std::collections::BTreeMap<raftduck_model::GroupId, raftduck_model::LogIndex>;
