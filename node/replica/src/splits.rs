//! What splits mean for the replicas of a store. `tasks::split` makes them, and `docs/internals/splits.md` has the protocol.
//!
//! One rule underlies this module: a store never has a partition from before a cut together with that cut's child, since
//! both would have the same rows.

use std::time::Duration;

use raftduck_model::meta::Meta;
use raftduck_model::{GroupId, LogIndex, PartitionId, ReplicaId, Split};
use tokio::time::Instant;

use crate::local_replica::LocalReplica;
use crate::member::Member;
use crate::rows::PartitionRows;
use crate::watch::Watch;

mod gate;
mod inherit;

pub(crate) use self::gate::Gate;
pub(crate) use self::inherit::{awaits_cut, inherit, replay_cuts};

/// How long a leader waits for the other voters before it logs a cut.
pub(crate) const CUT_NOTICE: Duration = Duration::from_secs(5);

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

/// The first split of a partition that this store has, if its replica is ready for it.
pub(crate) fn next_split(member: &Member, meta: &Meta) -> Option<(Split, LocalReplica)> {
    let split = meta.pending_splits().find(|split| meta.replica_on(split.parent.group(), member.store).is_some())?;
    let local = member.group(split.parent.group())?;
    (local.group.applied().is_some() && local.is_current() && has_all_cuts(meta, &local)).then_some((split, local))
}

/// Does all that can be done before the cut with this number is logged, since writes pause from then on.
pub(crate) async fn expect_cut(member: &Member, number: u32) -> Option<()> {
    let (split, local) =
        next_split(member, &Watch::start(member).latest()).filter(|(split, _)| split.number == number)?;
    let rows = local.rows.as_ref()?;
    rows.expect_cut(2 * CUT_NOTICE).await;
    local.group.wait_applied(rows.position()?).await.ok()?;
    rows.prepare_split(split).await.ok()
}
