//! Ids and positions. Each has its own type, so that they cannot be confused.

use std::fmt;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

macro_rules! uuid_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub Uuid);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl std::str::FromStr for $name {
            type Err = uuid::Error;
            fn from_str(text: &str) -> Result<Self, Self::Err> {
                text.parse().map(Self)
            }
        }
    };
}

macro_rules! number_id {
    ($(#[$doc:meta])* $name:ident($number:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub $number);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

uuid_id! {
    /// A Raftduck cluster. The id is created at the bootstrap and written on every volume.
    ClusterId
}
uuid_id! {
    /// A volume, and the worker process that has it open. Independent of the pod's name and ordinal.
    StoreId
}
number_id! {
    /// A Raft group: [`GroupId::META`], or the group of the partition with the same number.
    GroupId(u32)
}
number_id! {
    /// A partition: a share of the key space, numbered from 1. The hidden column `_part` has this number.
    PartitionId(u32)
}
number_id! {
    /// A group's replica on one store. The meta group assigns these ids and never reuses one.
    ReplicaId(u64)
}
number_id! {
    /// A table. If a table is dropped and created again under the same name, it gets a new id. The physical table is
    /// `t<id>`.
    TableId(u32)
}
number_id! {
    /// A column within its table. It stays when the column is renamed or moves, and is never reused.
    ColumnId(u32)
}
number_id! {
    /// A schema, view, macro, sequence or type. Never reused.
    ObjectId(u32)
}
number_id! {
    /// The version of a table's definition. It starts at 1, and every schema change increases it.
    SchemaVersion(u32)
}
number_id! {
    /// The version of the partition map. It only increases.
    Epoch(u64)
}
number_id! {
    /// An index in a group's log.
    LogIndex(u64)
}
number_id! {
    /// The only clock of a state machine, in microseconds. It starts with the time since the Unix epoch. Each
    /// new leader continues from the last entry's time, so the clock falls behind while there is no leader.
    LogTime(u64)
}
number_id! {
    /// The xxh3-64 hash of a request's body. It distinguishes a retry from another request with the same key.
    BodyDigest(u64)
}

/// The xxh3-128 hash of an idempotency key. The creator includes the table, so equal keys for different tables differ.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct KeyDigest(pub u128);

/// The position of an entry in a group's log: the leader that wrote it, and its index.
///
/// Ordered like the ends of logs in Raft: by term, then leader, then index.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct LogId {
    /// The proposing leader's term.
    pub term: u64,
    /// The proposing leader.
    pub leader: ReplicaId,
    pub index: u64,
}

impl fmt::Display for LogId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "T{}-R{}.{}", self.term, self.leader, self.index)
    }
}

impl GroupId {
    /// The group that replicates the catalog, the list of stores and the partition map.
    pub const META: GroupId = GroupId(0);

    /// The partition that this group replicates. None for the meta group.
    pub fn partition(self) -> Option<PartitionId> {
        (self != Self::META).then_some(PartitionId(self.0))
    }
}

impl PartitionId {
    pub fn group(self) -> GroupId {
        GroupId(self.0)
    }
}

/// Ids that no table can have. Writes that do not belong to a table use them to hash their idempotency keys
/// ([`crate::hash::key_digest`]), so that keys of different kinds never collide.
impl TableId {
    /// The ids from here on are those of tables that a statement adds to its own copy of the catalog.
    pub const FIRST_STAND_IN: Self = Self(1 << 30);
    /// Transactions on keys.
    pub const OF_KEYS: Self = Self(u32::MAX);
    /// The jobs of schedules.
    pub const OF_SCHEDULES: Self = Self(u32::MAX - 1);
    /// Writes that queues make themselves.
    pub const OF_QUEUES: Self = Self(u32::MAX - 2);
    /// Jobs that clients add.
    pub const OF_JOBS: Self = Self(u32::MAX - 3);
    /// The deletion of expired values.
    pub const OF_EXPIRY: Self = Self(u32::MAX - 4);
    /// Transactions of several statements.
    pub const OF_TRANSACTIONS: Self = Self(u32::MAX - 5);
    /// The first id that is reserved for the cluster itself, including the constants above.
    pub const FIRST_RESERVED: Self = Self(u32::MAX - 100);
}

impl TableId {
    /// The table's name inside a store's DuckDB file.
    pub fn physical_name(self) -> String {
        format!("t{}", self.0)
    }
}
