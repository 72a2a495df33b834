//! Recovery of a cluster that has lost a majority of its stores for good.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::ids::{Epoch, LogIndex, ReplicaId, StoreId, TableId};
use crate::meta::{Meta, MetaError, MetaReply, PartitionState, Replica};
use crate::stamp::Stamp;
use crate::table::{Table, is_default};
use crate::time_travel::Origin;

/// The new state after [`super::MetaCommand::Recover`]. All ids and versions are higher than any that were ever
/// assigned, including those in the lost majority's last entries, which no remaining store has.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Recovery {
    /// The remaining stores. All others are retired.
    pub stores: BTreeSet<StoreId>,
    /// The meta group's only voter.
    pub meta: Replica,
    /// The only voter of each partition, ordered by partition. If there is no [`Meta::everywhere`] yet, but `tables`
    /// has a replicated table, that partition is among them.
    pub partitions: Vec<RecoveredPartition>,
    /// Tables that the partitions have, but the catalog does not have, or not in that version.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tables: Vec<Table>,
    /// The next version of the partition map.
    pub epoch: Epoch,
    /// The next version of the catalog.
    pub catalog_version: u64,
    /// The next replica id. It is higher than all ids above.
    pub next_replica: ReplicaId,
    pub next_table: TableId,
    /// The highest stamp on the remaining stores. Later entries get higher ones. A transaction that began up to here may
    /// have lost writes, and cannot commit any more.
    #[serde(default, skip_serializing_if = "is_default")]
    pub stamp: Stamp,
}

impl Recovery {
    /// How far a recovery skips ahead when it assigns ids, terms and versions. The lost stores may have assigned some
    /// that no remaining store has seen, but never this many between two entries of the meta group's log. So a gap this
    /// large also shows that there was a recovery.
    pub const ID_GAP: u32 = 1_000_000;
}

impl Meta {
    pub fn origin(&self, table: TableId) -> Origin {
        Origin::of(self.cluster, self.timeline(), table)
    }

    /// A number that changes with each recovery, after which log indexes may be used again.
    pub fn timeline(&self) -> u64 {
        self.next_replica.0 / u64::from(Recovery::ID_GAP)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RecoveredPartition {
    /// Its only voter.
    pub replica: Replica,
    /// Whether all of its data is lost. Then it is created again, without rows.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub empty: bool,
}

impl Meta {
    pub(super) fn recover(&mut self, to: Recovery) -> Result<MetaReply, MetaError> {
        self.cluster.ok_or(MetaError::NotBootstrapped)?;
        if self.epoch >= to.epoch {
            // The recovery was already applied, perhaps followed by other changes.
            return Ok(MetaReply::Done);
        }
        self.check_recovery(&to)
            .map_err(|reason| MetaError::Invalid { reason: format!("the cluster is not recovered: {reason}") })?;
        let (left, lost): (BTreeSet<StoreId>, BTreeSet<StoreId>) =
            self.stores.keys().partition(|store| to.stores.contains(store));
        self.retired.extend(lost);
        self.stores.retain(|store, _| left.contains(store));
        self.locations.retain(|store, _| left.contains(store));
        // There are no stores to drain to now. A drain has to be requested again.
        self.draining.clear();
        self.restart = None;
        self.change = None;
        self.replicas = vec![to.meta];
        if to.partitions.len() > self.all_partitions().count() {
            self.create_replicated_partition();
        }
        let (map, mut all) =
            (self.partitioning(), Vec::from_iter(self.partitions.iter_mut().chain(&mut self.everywhere)));
        all.sort_by_key(|partition| partition.id);
        for (partition, recovered) in all.into_iter().zip(to.partitions) {
            partition.replicas = vec![recovered.replica];
            partition.change = None;
            if recovered.empty {
                partition.state = PartitionState::Creating;
                // Its new log has none of these cuts.
                for split in map.into_iter().flat_map(|map| map.splits_of(partition.id)) {
                    self.growth.done[split.number as usize - 1].cut = LogIndex(0);
                }
            }
        }
        // These have lost some of their changes.
        let outdated: Vec<_> = to.tables.iter().filter_map(|table| self.holder(table.id)).collect();
        self.drafts.retain(|draft| !outdated.contains(&draft.txn));
        to.tables.into_iter().for_each(|table| self.catalog.restore(table));
        self.epoch = to.epoch;
        self.catalog_version = to.catalog_version;
        self.next_replica = to.next_replica;
        self.next_table = to.next_table;
        self.recovered_stamp = self.recovered_stamp.max(to.stamp);
        Ok(MetaReply::Done)
    }

    fn check_recovery(&self, to: &Recovery) -> Result<(), &'static str> {
        let is_new = self.everywhere.is_none() && to.tables.iter().any(Table::is_replicated);
        if to.partitions.len() != self.all_partitions().count() + usize::from(is_new) {
            return Err("the plan does not have the cluster's number of partitions");
        }
        let replicas = || to.partitions.iter().map(|recovered| recovered.replica).chain([to.meta]);
        let ids: BTreeSet<ReplicaId> = replicas().map(|replica| replica.id).collect();
        if ids.len() <= to.partitions.len() || ids.first() < Some(&self.next_replica) {
            return Err("a replica's id was assigned before, or is assigned twice");
        }
        if ids.last() >= Some(&to.next_replica) || to.next_table < self.next_table {
            return Err("an id that the plan assigns would be assigned again");
        }
        if to.tables.iter().any(|table| table.id >= to.next_table) {
            return Err("a table's id would be assigned again");
        }
        if to.catalog_version < self.catalog_version {
            return Err("the catalog's version would decrease");
        }
        if !replicas().all(|replica| to.stores.contains(&replica.store)) {
            return Err("a replica is on a store that is given up");
        }
        if to.stores.iter().any(|store| self.retired.contains(store)) {
            Err("a store that is to stay was retired")
        } else {
            Ok(())
        }
    }
}
