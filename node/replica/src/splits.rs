//! What splits mean for the replicas of a store. `tasks::split` makes them, and `docs/internals/splits.md` has the protocol.
//!
//! One rule underlies this module: a store never has a partition from before a cut together with that cut's child, since
//! both would have the same rows.

use raftduck_model::meta::Meta;
use raftduck_model::{GroupId, LogIndex, PartitionId, ReplicaId};
use tokio::time::Instant;

use crate::local_replica::LocalReplica;
use crate::member::Member;
use crate::watch::Watch;

mod gate;
mod inherit;

pub(crate) use self::gate::Gate;
pub(crate) use self::inherit::{awaits_cut, inherit, replay_cuts};

/// The last cut of a partition that was made before this replica was added. Its state has to begin there or later.
pub(crate) fn floor(meta: &Meta, partition: PartitionId, replica: ReplicaId) -> Option<LogIndex> {
    // A recovery gives an old replica a new id.
    meta.partition(partition).filter(|held| !matches!(held.replicas[..], [only] if only.id == replica))?;
    let records = meta.partitioning()?.splits_of(partition).filter_map(|split| meta.split_record(split));
    records.filter(|record| record.precedes(replica) && record.cut.0 > 0).map(|record| record.cut).max()
}

/// Whether the partition has split, and its log would still lead a new replica through all that came before.
pub(crate) fn has_whole_log(local: &LocalReplica) -> bool {
    local.lineage().generation() > 0 && local.group.status().borrow().purged.is_none()
}

/// Whether the replica has applied all cuts of its partition that the map has.
pub(crate) fn has_all_cuts(meta: &Meta, local: &LocalReplica) -> bool {
    let (Some(map), Some(partition)) = (meta.partitioning(), local.id().partition()) else { return true };
    let last = map.splits_of(partition).last();
    last.is_none_or(|split| {
        local.lineage().generation() >= split.number || meta.split_record(split).is_some_and(|record| record.cut.0 == 0)
    })
}

/// Waits until this store's replicas of these partitions are as the map with so many `splits` has them, or further.
///
/// # Errors
/// The groups that are behind.
pub(crate) async fn catch_up(
    member: &Member,
    partitions: impl Iterator<Item = PartitionId> + Clone,
    splits: u32,
    deadline: Instant,
) -> Result<(), Vec<GroupId>> {
    if splits == 0 {
        return Ok(());
    }
    let mut watch = Watch::start(member);
    loop {
        let meta = watch.latest();
        let is_behind = |partition: &PartitionId| match member.group(partition.group()) {
            _ if meta.splits() < splits => true,
            Some(local) => !has_all_cuts(&meta, &local),
            None => meta.open_split().is_some_and(|split| split.child == *partition),
        };
        let behind: Vec<_> = partitions.clone().filter(is_behind).map(PartitionId::group).collect();
        match deadline.checked_duration_since(Instant::now()).filter(|left| !left.is_zero()) {
            _ if behind.is_empty() => return Ok(()),
            Some(left) => watch.changed(Some(left)).await,
            None => return Err(behind),
        }
    }
}
