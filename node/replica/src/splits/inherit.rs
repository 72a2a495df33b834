//! Starts the replica of a split's child from the state that its parent has left on this store.

use std::io;

use raftduck_consensus::{blocking, fork_log, recover};
use raftduck_model::meta::{Meta, Replica};
use raftduck_model::{GroupId, LogId, PartitionId};

use crate::member::Member;

/// How many entries are replayed at once.
const REPLAYED_ENTRIES: u64 = 32;

/// Whether an ancestor of the partition is on this store, or will be, and is still before the cut that leads to it.
pub(crate) async fn awaits_cut(member: &Member, meta: &Meta, partition: PartitionId) -> bool {
    for split in meta.partitioning().into_iter().flat_map(|map| map.ancestry(partition)) {
        let Some(record) = meta.split_record(split) else { continue };
        let group = split.parent.group();
        let replicas = [member.registry.replica(group), meta.replica_on(group, member.store).map(|replica| replica.id)];
        let is_here = member.rows.has(split.parent) || replicas.into_iter().flatten().any(|id| !record.precedes(id));
        if is_here && last_applied(member, split.parent).await.map_or(0, |last| last.index) < record.cut.0 {
            return true;
        }
    }
    false
}

async fn last_applied(member: &Member, partition: PartitionId) -> Option<LogId> {
    member.rows.partition(partition).applied().await.ok()?.last
}

/// Gives an heir that has never run the state and a log. Does nothing for other replicas.
///
/// If a snapshot has taken its parent past the cut, it has no state, and gets a snapshot too.
pub(crate) async fn inherit(member: &Member, meta: &Meta, partition: PartitionId, replica: Replica) -> io::Result<()> {
    let group = partition.group();
    let birth = meta.birth(partition).filter(|birth| birth.heirs.contains(&replica));
    let Some(birth) = birth.filter(|_| member.registry.replica(group).is_none()) else { return Ok(()) };
    let cut = member.rows.partition(partition).applied().await?.last;
    if cut.is_none() && member.has_data(group) {
        // An earlier attempt may have begun the log for a state that no checkpoint had.
        member.delete(group).await.map_err(io::Error::other)?;
    }
    fork_log(&member.wal.group(group), cut, &birth.heirs).await.map_err(io::Error::other)?;
    member.registry.set(group, Some(replica.id), meta.epoch).await
}

/// Brings back the children whose state was in no checkpoint when the process ended. They may have acknowledged writes,
/// so this cannot wait for their parents' leaders, which might send a snapshot instead. No replica may be open.
pub(crate) async fn replay_cuts(member: &Member) {
    let mut partitions: Vec<_> = member.wal.groups().into_iter().filter_map(GroupId::partition).collect();
    // A parent has a lower number than its child.
    partitions.sort_unstable();
    for child in partitions.iter().filter(|partition| !member.rows.has(**partition)) {
        let Some(cut) = member.wal.group(child.group()).state().purged else { continue };
        for parent in partitions.iter().take_while(|parent| *parent < child) {
            if let Err(error) = replay(member, *parent, *child, cut).await {
                tracing::error!(%parent, %child, %error, "a split cannot be replayed");
            }
        }
    }
}

/// Applies a log up to `cut`, if that entry creates the child.
async fn replay(member: &Member, parent: PartitionId, child: PartitionId, cut: LogId) -> io::Result<()> {
    let read = async |indexes: std::ops::Range<u64>| {
        let log = member.wal.group(parent.group());
        let entries =
            move || indexes.filter_map(|index| recover::entry(&log, index).transpose()).collect::<io::Result<Vec<_>>>();
        blocking(entries).await?
    };
    let found = read(cut.index..cut.index + 1).await?.pop().filter(|entry| entry.id == cut);
    let next = last_applied(member, parent).await.map_or(0, |last| last.index + 1);
    let has_gap = member.wal.group(parent.group()).state().purged.is_some_and(|purged| purged.index >= next);
    if found.and_then(|entry| entry.payload.cut()).is_none_or(|split| split.child != child)
        || has_gap
        || member.rows.damage_reason(parent).is_some()
    {
        return Ok(());
    }
    let rows = member.rows.partition(parent);
    let _waiter = raftduck_consensus::machine::ApplyWaiter::new(&*rows);
    for first in (next..=cut.index).step_by(REPLAYED_ENTRIES as usize) {
        rows.apply(read(first..(first + REPLAYED_ENTRIES).min(cut.index + 1)).await?).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use raftduck_model::meta::{Partition, SplitRecord};
    use raftduck_model::{LogIndex, ReplicaId};

    use super::*;
    use crate::replicas::tests::{map, member};

    /// Regression: it counted as lost if its process ended before a leader had reached it.
    #[tokio::test]
    async fn an_heir_without_a_state_has_a_log_before_it_runs() {
        let member = member().await;
        let [parent, heir] = [9, 10].map(|id| Replica { id: ReplicaId(id), store: member.store });
        let mut meta = map(5, parent);
        let child = meta.partitioning().unwrap().next_split().child;
        meta.partitions.push(Partition { id: child, replicas: vec![heir], ..meta.partitions[0].clone() });
        meta.growth.done.push(SplitRecord { cut: LogIndex(7), heirs: vec![heir] });
        inherit(&member, &meta, child, heir).await.unwrap();
        assert_eq!(member.unusable(child.group(), heir.id, true), None);
    }
}
