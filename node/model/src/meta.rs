//! The state machine of the meta group: a plain struct, which only the pure function [`Meta::apply`] changes.
//!
//! It is serialised as JSON in its log, in its snapshots, and for those that watch it.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::catalog::{Catalog, CatalogOp};
use crate::ids::{ClusterId, Epoch, GroupId, LogIndex, ObjectId, PartitionId, ReplicaId, StoreId};
use crate::ledger::TxnId;
use crate::stamp::Stamp;
use crate::table::{Column, Table};

mod apply;
mod catalog;
mod change;
mod dates;
mod drafts;
mod excerpt;
mod growth;
mod initial_placement;
mod level;
mod recovery;
mod requests;
mod standing;
mod stored;
mod stores;

pub use dates::TableDates;
pub use drafts::{Draft, DraftAction};
pub use growth::{Growth, PartitionTarget, SplitRecord};
pub use initial_placement::InitialPlacement;
pub use level::LEVEL;
pub use recovery::{RecoveredPartition, Recovery};
pub use requests::Requests;
pub use standing::TableStatus;

pub use crate::reply::{MetaError, MetaReply};

/// The catalog, the stores and the partition map.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Meta {
    /// None until the cluster is bootstrapped.
    pub cluster: Option<ClusterId>,
    /// The cluster's level. It decides the formats on disk and on the wire. Releases of this level and of the next one
    /// can work on the cluster.
    pub level: u32,
    /// When the level was raised to that of [`crate::Feature::Transactions`], if the cluster began with a lower one.
    /// Nothing is known of its tables before.
    pub history_since: Stamp,
    /// Increased by every change of stores, replicas or partitions.
    pub epoch: Epoch,
    /// Increased by every change of `catalog` or `drafts`, and by every split.
    pub catalog_version: u64,
    /// All stores that have registered and were not retired.
    pub stores: BTreeMap<StoreId, StoreInfo>,
    /// The stores that are being drained. Each is also in `stores`.
    pub draining: BTreeSet<StoreId>,
    /// Stores that were removed for good. They cannot join again, whatever their volumes contain.
    pub retired: BTreeSet<StoreId>,
    /// Where the stores run, if known.
    pub locations: BTreeMap<StoreId, Location>,
    /// The store that may be restarted now, at most one at a time.
    pub restart: Option<RestartPermit>,
    /// How many replicas a partition should have. 0 in a state that is older than this field: then each partition keeps
    /// the number that it has.
    pub replication: u32,
    /// The meta group's own voters.
    pub replicas: Vec<Replica>,
    /// The current change of the meta group's voters.
    pub change: Option<Change>,
    /// Ordered by their numbers.
    pub partitions: Vec<Partition>,
    /// The partition of the replicated tables, which every store has. None before the first such table. It is not one of
    /// `partitions`: see [`crate::Partitioning::replicated`].
    pub everywhere: Option<Partition>,
    pub growth: Growth,
    pub catalog: Catalog,
    pub drafts: Vec<Draft>,
    pub table_dates: Arc<TableDates>,
    /// The latest requests that changed `catalog`.
    pub requests: Requests,
    pub next_replica: ReplicaId,
    /// See [`Recovery::stamp`].
    pub recovered_stamp: Stamp,
}

/// A store, as it registered itself.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StoreInfo {
    /// `host:port`, resolved again for every connection.
    pub address: String,
    /// The highest level that its release knows.
    #[serde(default = "level::first", skip_serializing_if = "level::is_first")]
    pub level: u32,
}

/// Where a store runs. The voters of a group are placed on different nodes and in different zones if possible.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Location {
    /// The machine's name.
    pub node: Option<String>,
    pub zone: Option<String>,
}

/// The permission to restart a store. Only one store has it at a time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RestartPermit {
    pub store: StoreId,
    /// When it expires, in microseconds since the Unix epoch. Whoever asks for the next permit compares this with its
    /// own clock.
    pub until: u64,
}

/// A change of a group's voters. It adds at most one replica and removes at most one. If it does both, the old voter is
/// removed in the same step in which the new replica gets its vote.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Change {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub add: Option<Replica>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remove: Option<ReplicaId>,
    /// Whether the group's leader has to undo the change, unless the voters have changed already.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cancelled: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Replica {
    /// Never reused.
    pub id: ReplicaId,
    pub store: StoreId,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Partition {
    /// Its number, from 1.
    pub id: PartitionId,
    /// Its voters. The first one is the preferred leader.
    pub replicas: Vec<Replica>,
    /// Whether its group was created. If so, it is not initialised again.
    pub state: PartitionState,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub change: Option<Change>,
}

/// How far a partition's creation is.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PartitionState {
    /// The replicas wait until one of them initialises the group: see [`Meta::creator`].
    Creating,
    /// The group has had a leader. So a replica without data has lost it, and is not new.
    Created,
}

/// A command that changes [`Meta`]. Every command may arrive twice, and changes nothing the second time. Commands that
/// change the catalog by a table's name need [`MetaCommand::ChangeOnce`] for that.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "snake_case")]
pub enum MetaCommand {
    /// Creates the cluster with its stores, its partitions and their replicas.
    Bootstrap {
        cluster: ClusterId,
        /// Its stores, in the order in which they were named.
        stores: Vec<(StoreId, StoreInfo)>,
        /// The meta group's replicas, already initialised.
        replicas: Vec<Replica>,
        /// The number of partitions to begin with.
        partitions: u32,
        /// The number of replicas of each partition.
        replication: u32,
        /// Only the default below [`crate::Feature::ConsecutivePlacement`].
        #[serde(default, skip_serializing_if = "InitialPlacement::is_default")]
        placement: InitialPlacement,
    },
    RegisterStore {
        store: StoreId,
        info: StoreInfo,
    },
    /// Starts or stops draining a store.
    DrainStore {
        store: StoreId,
        draining: bool,
    },
    /// Removes a store for good. Its replicas are replaced, and if the store returns, it is refused.
    RetireStore {
        store: StoreId,
    },
    /// Permits the restart of a store. The proposer has checked that the store's groups keep a quorum.
    PermitRestart {
        store: StoreId,
        /// The proposer's clock, in microseconds since the Unix epoch.
        now: u64,
        /// When the permit expires, by the same clock.
        until: u64,
    },
    EndRestart {
        store: StoreId,
    },
    /// Records where a store runs.
    LocateStore {
        store: StoreId,
        location: Location,
    },
    /// Begins a change of a group's voters.
    BeginChange {
        /// The group, which may be the meta group.
        group: GroupId,
        /// The store that gets a new replica, with a new id.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        add: Option<StoreId>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        remove: Option<ReplicaId>,
    },
    /// Tells the group's leader to undo its change.
    CancelChange {
        group: GroupId,
    },
    /// The group's leader reports that a change is complete or undone.
    EndChange {
        group: GroupId,
        change: Change,
        /// The group's voters after the change, as committed.
        voters: Vec<Replica>,
    },
    /// Counts the groups in which a store has a replica, or will get one. It changes nothing. It is a command so that
    /// its answer is ordered with the other commands.
    CountGroups {
        store: StoreId,
    },
    /// Continues the cluster with the remaining stores after a recovery. This is never proposed: `raftduck recover`
    /// writes it into the log of the meta group's only voter.
    Recover(Recovery),
    /// Raises the cluster's level. It is never lowered.
    RaiseLevel {
        to: u32,
        /// The time of day, from level 9 on.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        at: Option<Stamp>,
    },
    /// A partition's group has elected its first leader.
    PartitionCreated {
        partition: PartitionId,
    },
    /// Sets how many partitions and replicas there should be. From level 9 on, like the next three.
    Resize {
        partitions: Option<PartitionTarget>,
        replication: Option<u32>,
    },
    /// Raises [`Growth::wanted`], if partitions split by themselves.
    WantSplits {
        splits: u32,
    },
    /// The parent's replicas have prepared the split with this number.
    BeginCut {
        split: u32,
    },
    /// The parent's leader reports the cut's entry.
    EndCut {
        split: u32,
        index: LogIndex,
    },
    /// Applies all operations or none. From level 8 on: see [`Meta::command`].
    ChangeCatalog {
        ops: Vec<CatalogOp>,
    },
    /// Changes or ends the draft of a transaction. From level 9 on.
    ChangeDraft {
        txn: TxnId,
        begun: Stamp,
        action: DraftAction,
    },
    /// Reserves up to `count` values of a sequence. The catalog keeps its version, and a repetition leaves a gap.
    ReserveValues {
        sequence: ObjectId,
        count: u64,
    },
    CreateTable {
        name: String,
        columns: Vec<Column>,
        /// The partition key's index in `columns`. From level 2 on, there may be none.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        key: Option<usize>,
        if_not_exists: bool,
    },
    DropTable {
        name: String,
        if_exists: bool,
    },
    /// ALTER TABLE … ADD COLUMN.
    AddColumn {
        table: String,
        /// The new column. It becomes the last one.
        column: Column,
        if_not_exists: bool,
    },
    /// Renames a table. From level 6 on.
    RenameTable {
        table: String,
        /// The new name. No other table may have it.
        to: String,
    },
    /// Changes the catalog exactly once, however often the command arrives. From level 2 on.
    ChangeOnce {
        request: Uuid,
        /// A version of the catalog from before the request was first sent.
        since: u64,
        change: Box<MetaCommand>,
        /// Its time, for [`TableDates`]. From level 10 on.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        at: Option<Stamp>,
    },
}

impl MetaCommand {
    /// Returns [`MetaReply::Sequences`]. No sequence has this id, so a replica of an earlier release refuses it, where an
    /// unknown command would halt it.
    pub const READ_SEQUENCES: Self = Self::ReserveValues { sequence: ObjectId(0), count: 0 };
}

impl Meta {
    pub fn partition(&self, id: PartitionId) -> Option<&Partition> {
        match self.partitions.binary_search_by_key(&id, |partition| partition.id) {
            Ok(position) => self.partitions.get(position),
            Err(_) => self.everywhere.as_ref().filter(|partition| partition.id == id),
        }
    }

    fn partition_mut(&mut self, id: PartitionId) -> Option<&mut Partition> {
        self.partitions.iter_mut().chain(&mut self.everywhere).find(|partition| partition.id == id)
    }

    /// All partitions, ordered by number.
    pub fn all_partitions(&self) -> impl Iterator<Item = &Partition> {
        let (buckets, children) =
            self.partitions.split_at(self.partitions.len().saturating_sub(self.growth.done.len()));
        buckets.iter().chain(&self.everywhere).chain(children)
    }

    /// Whether every store should have a replica of the group.
    pub fn is_everywhere(&self, group: GroupId) -> bool {
        self.everywhere.as_ref().is_some_and(|partition| partition.id.group() == group)
    }

    /// The replica that has to initialise the partition's group. None once the group is created, or if it continues
    /// the log of another.
    ///
    /// This is the first replica whose store is not retired. If a store is retired after it initialised the group, and
    /// nobody has learnt of that, a later replica initialises the group again. That is safe: all start with the same
    /// membership, so only one can be elected. And none of them has lost its log, since its store would then have
    /// another id.
    pub fn creator(&self, partition: &Partition) -> Option<Replica> {
        let is_inherited = self.birth(partition.id).is_some_and(|birth| birth.heirs == partition.replicas);
        if partition.state != PartitionState::Creating || is_inherited {
            return None;
        }
        partition.replicas.iter().copied().find(|replica| self.stores.contains_key(&replica.store))
    }

    /// The group's voters and their current change. None if there is no such group.
    pub fn group(&self, id: GroupId) -> Option<(&[Replica], Option<Change>)> {
        match id.partition() {
            None => Some((&self.replicas, self.change)),
            Some(partition) => self.partition(partition).map(|found| (found.replicas.as_slice(), found.change)),
        }
    }

    /// All groups: the meta group, then those of the partitions.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> + use<> {
        let partitions = self.all_partitions().map(|partition| partition.id.group());
        Vec::from_iter(std::iter::once(GroupId::META).chain(partitions)).into_iter()
    }

    /// The store's replica of the group: a voter, or one that is being added.
    pub fn replica_on(&self, group: GroupId, store: StoreId) -> Option<Replica> {
        let (voters, change) = self.group(group)?;
        let coming = change.and_then(|change| change.add);
        voters.iter().copied().chain(coming).find(|replica| replica.store == store)
    }

    /// Whether the replica was removed from the group. Since ids are not reused, that is final.
    pub fn is_removed(&self, group: GroupId, replica: ReplicaId) -> bool {
        let Some((voters, change)) = self.group(group) else { return false };
        let coming = change.and_then(|change| change.add);
        replica < self.next_replica && !voters.iter().chain(&coming).any(|known| known.id == replica)
    }

    /// Whether every partition has all of its replicas, no group is changing, and none has a voter on a retired store.
    pub fn is_fully_replicated(&self) -> bool {
        let settled = |replicas: &[Replica], change: Option<Change>| {
            change.is_none() && replicas.iter().all(|replica| self.stores.contains_key(&replica.store))
        };
        let copied = |partition: &Partition| {
            partition.state == PartitionState::Created
                && partition.replicas.len() >= self.replication as usize
                && settled(&partition.replicas, partition.change)
        };
        self.cluster.is_some() && settled(&self.replicas, self.change) && self.all_partitions().all(copied)
    }

    /// The number of partitions with which the cluster began. None before the bootstrap.
    pub fn bucket_count(&self) -> Option<NonZeroU32> {
        NonZeroU32::new(self.partitions.len().saturating_sub(self.growth.done.len()) as u32)
    }
}

/// A state with only these tables, to plan a statement with.
impl FromIterator<Table> for Meta {
    fn from_iter<I: IntoIterator<Item = Table>>(tables: I) -> Self {
        let tables = tables.into_iter().map(|table| (table.id, table)).collect();
        Self { catalog: Catalog { tables, ..Catalog::default() }, ..Self::default() }
    }
}

/// Most readers of the state look up tables.
impl Deref for Meta {
    type Target = Catalog;

    fn deref(&self) -> &Catalog {
        &self.catalog
    }
}

impl DerefMut for Meta {
    fn deref_mut(&mut self) -> &mut Catalog {
        &mut self.catalog
    }
}

#[cfg(test)]
mod tests;
