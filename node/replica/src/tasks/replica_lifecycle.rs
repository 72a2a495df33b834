//! Opens the replicas that the partition map assigns to this store, deletes those that it has removed, and initialises
//! new groups.
//!
//! A replica is deleted once the map has its group without it, although its id was given out already. Ids are never
//! reused, so that is final. If the map does not have the group at all, the replica stays. A map that is older than the
//! data on the volume is ignored: the volume remembers the epoch of the last one.
//!
//! A group is initialised by the store of its first replica, while the map says `creating`, and never again. Once the
//! map says `created`, a replica without a log is lost, and stays closed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raftduck_consensus::InitializeError;
use raftduck_model::meta::{Meta, MetaCommand, Partition, PartitionState, Recovery, Replica};
use raftduck_model::{GroupId, LogThrottle, PartitionId, ReplicaId, StoreId, error_chain};
use raftduck_wire::http::Space;
use tokio::time::Instant;

use crate::member::Member;
use crate::replicas::ReplicaError;
use crate::splits;
use crate::watch::Watch;

const ATTEMPT: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_millis(500);

/// Limits how often the log repeats the errors of a replica.
#[derive(Default)]
struct Notices(BTreeMap<ReplicaId, LogThrottle>);

impl Notices {
    fn is_due(&mut self, replica: ReplicaId, error: &str) -> bool {
        self.0.entry(replica).or_default().is_due(error, Instant::now().into_std())
    }
}

/// Locks for the groups whose replica here is being opened or removed. A removal can take minutes, during which
/// replicas of other groups can be opened.
#[derive(Default)]
struct GroupLocks(Mutex<BTreeSet<GroupId>>);

struct GroupLock<'a>(&'a GroupLocks, GroupId);

impl GroupLocks {
    fn try_lock(&self, group: GroupId) -> Option<GroupLock<'_>> {
        let is_free = self.0.lock().insert(group);
        is_free.then(|| GroupLock(self, group))
    }
}

impl Drop for GroupLock<'_> {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1);
    }
}

pub(crate) async fn run(member: Arc<Member>) {
    splits::replay_cuts(&member).await;
    let locks = GroupLocks::default();
    let opening = async {
        let (mut watch, mut notices) = (Watch::start(&member), Notices::default());
        while let Some(now) = map_to_act_by(&member, &mut watch).await {
            let settled = open_missing(&member, &now, &locks, &mut notices).await & report_created(&member, &now).await;
            watch.changed((!settled).then_some(RETRY)).await;
        }
    };
    let removing = async {
        let (mut watch, mut notices) = (Watch::start(&member), Notices::default());
        while let Some(now) = map_to_act_by(&member, &mut watch).await {
            let settled =
                remove_gone(&member, &now, &locks, &mut notices).await & remove_orphans(&member, &now, &locks).await;
            watch.changed((!settled).then_some(RETRY)).await;
        }
    };
    tokio::select! {
        () = opening => {}
        () = removing => {}
    }
}

/// The newest partition map, once it may decide what to keep here. None if no map ever may, which ends the process.
async fn map_to_act_by(member: &Arc<Member>, watch: &mut Watch) -> Option<Arc<Meta>> {
    loop {
        let now = watch.latest();
        if let Some(reason) = divergence(member, GroupId::META) {
            tracing::error!(
                reason,
                "this volume's history differs from its cluster's: volumes were restored from snapshots of different \
                 times. Recover all of them together, or start this store on an empty one (docs/operating/recovery.md)"
            );
            // The map here does not say what to keep, and must not reach other stores.
            return None;
        }
        if now.retired.contains(&member.store) {
            // The data here is set aside at the next start, not deleted: see `register`.
            member.stop.cancelled().await;
            return None;
        }
        if member.registry.has_missed_recovery(&now) {
            tracing::error!(
                "the cluster was recovered by hand, but the plan was not applied to this volume: nothing is deleted \
                 here, since the cluster may have to continue from it. End all workers, and recover all volumes \
                 together (docs/operating/recovery.md)"
            );
            // The new map does not name the replicas that are here.
            return None;
        }
        if now.epoch >= member.registry.epoch() {
            return Some(now);
        }
        // This map is outdated. The store has followed a newer one, and will receive it again.
        watch.changed(None).await;
    }
}

/// Why this store's replica cannot belong to its group, if that was detected.
fn divergence(member: &Member, group: GroupId) -> Option<String> {
    let local = member.group(group)?;
    local.group.divergence().or_else(|| member.registry.given_up(local.replica.id))
}

/// Deletes all replicas that were removed from this store. False if some are left.
async fn remove_gone(member: &Arc<Member>, meta: &Meta, locks: &GroupLocks, notices: &mut Notices) -> bool {
    let mut settled = true;
    let space = *member.space.borrow();
    for (group, replica) in member.registry.all() {
        if !must_delete(meta, group, replica, space) {
            continue;
        }
        let Some(_lock) = locks.try_lock(group) else {
            settled = false;
            continue;
        };
        match member.remove_replica(group, replica).await {
            Ok(()) => {
                notices.0.remove(&replica);
                tracing::info!(%group, %replica, "a replica was moved away, its data here is deleted");
            }
            Err(error) => {
                let error = error_chain(&error);
                if notices.is_due(replica, &error) {
                    tracing::error!(%group, %replica, error, "a replica that was moved away cannot be deleted");
                }
                settled = false;
            }
        }
    }
    settled
}

/// Deletes the children of cuts that were applied here only after their heirs had been removed. False if some are left.
async fn remove_orphans(member: &Member, meta: &Meta, locks: &GroupLocks) -> bool {
    let is_orphan = |child: PartitionId| member.registry.replica(child.group()).is_none() && member.rows.has(child);
    let children = meta.partitioning().into_iter().flat_map(|map| map.splits_since(0)).map(|split| split.child);
    let mut settled = true;
    for child in children.filter(|child| meta.replica_on(child.group(), member.store).is_none() && is_orphan(*child)) {
        let lock = locks.try_lock(child.group());
        settled &= lock.is_some() && member.delete(child.group()).await.is_ok();
    }
    settled
}

fn must_delete(meta: &Meta, group: GroupId, replica: ReplicaId, space: Space) -> bool {
    meta.is_removed(group, replica) && !is_spare(meta, group, replica, space)
}

/// Whether a recovery by hand restarted the group from a newer copy, which is still the only one. If that one fails
/// too, the group can continue from this one. It is deleted once there are two copies, or when this store should get
/// the second. It is also deleted if the volume runs short: otherwise, if all run short, no group would ever get two.
fn is_spare(meta: &Meta, group: GroupId, replica: ReplicaId, space: Space) -> bool {
    let Some(([only], _)) = meta.group(group) else { return false };
    let is_older = only.id.0.saturating_sub(replica.0) >= u64::from(Recovery::ID_GAP);
    is_older && meta.replication > 1 && space == Space::Enough
}

/// This store's replicas, with their partitions. The meta group has none.
fn mine(meta: &Meta, store: StoreId) -> impl Iterator<Item = (GroupId, Option<&Partition>, Replica)> {
    meta.groups().filter_map(move |group| {
        let replica = meta.replica_on(group, store)?;
        Some((group, group.partition().and_then(|id| meta.partition(id)), replica))
    })
}

/// Opens all replicas that are missing. False if some have to be tried again.
async fn open_missing(member: &Arc<Member>, meta: &Meta, locks: &GroupLocks, notices: &mut Notices) -> bool {
    let mut settled = true;
    let (known, mut lost) = (member.registry.lost(), BTreeSet::new());
    let space = *member.space.borrow();
    for (group, partition, replica) in mine(meta, member.store) {
        let goes = member.registry.replica(group).is_some_and(|earlier| must_delete(meta, group, earlier, space));
        let Some(_lock) = locks.try_lock(group).filter(|_| !goes) else {
            // An earlier replica of the group is being deleted, or will be. Other groups do not wait for that.
            lost.extend(known.get(&replica.id));
            settled = false;
            continue;
        };
        // The replica may have been deleted meanwhile, by a newer map, which this task follows next.
        if member.meta.borrow().is_removed(group, replica.id) {
            continue;
        }
        let creating = partition.filter(|partition| partition.state == PartitionState::Creating);
        if group != GroupId::META
            && let Some(reason) = divergence(member, group)
        {
            member.give_up(group, replica.id, reason).await;
        }
        let is_new = member.group(group).is_none();
        if is_new {
            if let Some(partition) = partition
                && splits::awaits_cut(member, meta, partition.id).await
            {
                settled = false;
                continue;
            }
            let opened = open(member, meta, group, replica, creating.is_some()).await;
            match opened {
                Err(reason) => {
                    lost.insert(replica.id);
                    if !known.contains(&replica.id) {
                        tracing::error!(%group, replica = %replica.id, reason,
                            "a replica stays closed, and the others continue: if they are a majority, it is rebuilt \
                             from them");
                    }
                    continue;
                }
                Ok(Err(error)) => {
                    let error = error_chain(&error);
                    if notices.is_due(replica.id, &error) {
                        tracing::error!(%group, error, "a replica cannot be opened");
                    }
                    settled = false;
                    continue;
                }
                Ok(Ok(())) => _ = notices.0.remove(&replica.id),
            }
        }
        // The cluster is in use, so the first replica's store may be down. Another store initialises the group a moment
        // later.
        let is_late = creating.is_some() && meta.is_everywhere(group);
        let creates = |partition: &&Partition| meta.creator(partition) == Some(replica) || is_late && !is_new;
        if let Some(partition) = creating.filter(creates) {
            settled &= initialize(member, partition, replica.id, notices).await;
        }
        settled &= !(is_late && is_new);
    }
    if member.registry.set_lost(lost) {
        // The leader of the meta group is notified, and has the replicas rebuilt.
        member.groups_changed.send_replace(());
    }
    settled
}

/// The outer error says why the replica is lost. After the inner one, it can be tried again.
async fn open(
    member: &Arc<Member>,
    meta: &Meta,
    group: GroupId,
    replica: Replica,
    is_creating: bool,
) -> Result<Result<(), ReplicaError>, String> {
    if let Some(partition) = group.partition()
        && let Err(error) = splits::inherit(member, meta, partition, replica).await
    {
        return Ok(Err(error.into()));
    }
    // A replica that is being added has no log yet. One that votes has a log, or has lost it.
    let votes = meta.group(group).is_some_and(|(voters, _)| voters.contains(&replica));
    if let Some(reason) = member.unusable(group, replica.id, votes && !is_creating) {
        return Err(reason);
    }
    match member.open_replica(group, replica).await {
        Err(error @ ReplicaError::Behind { .. }) => Err(error.to_string()),
        opened => Ok(opened),
    }
}

async fn initialize(member: &Arc<Member>, partition: &Partition, replica: ReplicaId, notices: &mut Notices) -> bool {
    let Some(local) = member.group(partition.id.group()) else { return false };
    match local.group.initialize(partition.replicas.clone()).await {
        // The group's first leader reports it. Until then the map says `creating`.
        Ok(()) | Err(InitializeError::Already) => true,
        Err(error) => {
            if notices.is_due(replica, &error.to_string()) {
                tracing::warn!(partition = %partition.id, %error, "a partition cannot be created yet");
            }
            false
        }
    }
}

/// Tells the meta group which partitions have their first leader here.
async fn report_created(member: &Arc<Member>, meta: &Meta) -> bool {
    let mut settled = true;
    for partition in mine(meta, member.store).filter_map(|(_, partition, _)| partition) {
        let ready = member.group(partition.id.group()).is_some_and(|local| local.is_ready());
        if ready && partition.state == PartitionState::Creating {
            let command = MetaCommand::PartitionCreated { partition: partition.id };
            settled &= matches!(member.propose_meta(&command, Instant::now() + ATTEMPT).await, Ok(Ok(_)));
        }
    }
    settled
}

#[cfg(test)]
mod tests {
    use raftduck_model::PartitionId;

    use super::*;
    use crate::replicas::tests::{map, member};
    use crate::testing::WarningCounter;

    #[tokio::test]
    async fn an_error_that_keeps_a_replica_closed_is_logged_once() {
        let member = member().await;
        // The volume has a newer replica.
        let mut map = map(2, Replica { id: ReplicaId(5), store: member.store });
        map.partitions[0].state = PartitionState::Creating;
        let (mut notices, warnings) = (Notices::default(), WarningCounter::default());
        let _logging = tracing::subscriber::set_default(warnings.clone());
        for _ in 0..3 {
            assert!(!open_missing(&member, &map, &GroupLocks::default(), &mut notices).await);
            assert_eq!(warnings.count(), 1);
        }
    }

    #[tokio::test]
    async fn opening_replicas_does_not_delete_a_removed_one() {
        let member = member().await;
        let mut map = map(5, Replica { id: ReplicaId(12), store: member.store });
        map.partitions[0].state = PartitionState::Creating;
        member.learn_meta(&map);
        let (locks, mut notices) = (GroupLocks::default(), Notices::default());
        assert!(!open_missing(&member, &map, &locks, &mut notices).await);
        assert!(member.holds(GroupId(1), ReplicaId(9)) && member.group(GroupId(1)).is_none());
        assert!(remove_gone(&member, &map, &locks, &mut notices).await);
        assert!(member.registry.all().is_empty());
    }

    #[test]
    fn a_group_stays_locked_until_the_lock_is_dropped() {
        let locks = GroupLocks::default();
        let lock = locks.try_lock(GroupId(1));
        assert!(lock.is_some() && locks.try_lock(GroupId(1)).is_none() && locks.try_lock(GroupId(1)).is_none());
        drop(lock);
        assert!(locks.try_lock(GroupId(1)).is_some());
    }

    #[test]
    fn an_older_copy_stays_until_the_recovered_one_is_not_alone() {
        let replica = |id| Replica { id: ReplicaId(id), store: StoreId(uuid::Uuid::from_u128(id.into())) };
        let spare = |voters: &[u64], replication, space| {
            let replicas = voters.iter().copied().map(replica).collect();
            let partition = Partition { id: PartitionId(1), replicas, state: PartitionState::Created, change: None };
            let meta = Meta { partitions: vec![partition], replication, ..Meta::default() };
            is_spare(&meta, GroupId(1), ReplicaId(9), space)
        };
        assert!(spare(&[1_000_012], 3, Space::Enough));
        assert!(!spare(&[1_000_012, 1_000_040], 3, Space::Enough), "it was copied");
        assert!(!spare(&[12], 3, Space::Enough), "it was moved away");
        assert!(!spare(&[1_000_012], 1, Space::Enough), "there is never a second");
        assert!(!spare(&[1_000_012], 3, Space::Tight), "the second needs its space");
    }
}
