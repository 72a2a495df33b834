//! Keeps track of which replicas have data on this volume.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use raftduck_consensus::blocking;
use raftduck_model::meta::{Meta, Recovery};
use raftduck_model::{Epoch, GroupId, ReplicaId};

use crate::records::{Replicas, VolumeRecords};

pub(crate) struct ReplicaRegistry {
    records: Arc<dyn VolumeRecords>,
    /// What the record contains. Locked only for moments, since it is read on the runtime's threads.
    replicas: Mutex<Replicas>,
    /// Held while the record is written.
    writing: Mutex<()>,
    /// Groups whose log is older than the record. The first replica that is opened owns the log.
    unowned: BTreeSet<GroupId>,
    /// Whether the volume had no record yet. Then the store is one of the first of a new cluster, or an older release
    /// has written the volume.
    fresh: bool,
    /// This store's replicas that must not be opened, because their data is missing or damaged.
    lost: Mutex<BTreeSet<ReplicaId>>,
    /// Replicas that were open and must not be opened again, with the reason.
    given_up: Mutex<BTreeMap<ReplicaId, String>>,
    /// Held while a replica is opened, and by any code that needs a replica to stay closed.
    pub opening: tokio::sync::Mutex<()>,
}

impl ReplicaRegistry {
    /// Reads the record. `logs` are the groups that have a log here.
    pub(crate) fn read(records: Arc<dyn VolumeRecords>, logs: Vec<GroupId>) -> io::Result<Self> {
        let found = records.replicas()?;
        let fresh = found.is_none();
        let unowned = if fresh { logs.into_iter().collect() } else { BTreeSet::new() };
        Ok(Self {
            records,
            replicas: Mutex::new(found.unwrap_or_default()),
            writing: Mutex::default(),
            unowned,
            fresh,
            lost: Mutex::default(),
            given_up: Mutex::default(),
            opening: Default::default(),
        })
    }

    /// Every group that has data here, with the replica that owns it.
    pub(crate) fn all(&self) -> Vec<(GroupId, ReplicaId)> {
        self.replicas.lock().replicas.iter().map(|(group, replica)| (*group, *replica)).collect()
    }

    /// The replica that owns a group's data. None if that is not recorded.
    pub(crate) fn replica(&self, group: GroupId) -> Option<ReplicaId> {
        self.replicas.lock().replicas.get(&group).copied()
    }

    pub(crate) fn is_fresh(&self) -> bool {
        self.fresh
    }

    /// This store's replicas whose data is missing, damaged or diverged. Their groups replace them.
    pub(crate) fn lost(&self) -> BTreeSet<ReplicaId> {
        self.lost.lock().clone()
    }

    /// Sets which replicas are lost now. Returns whether that is a change.
    pub(crate) fn set_lost(&self, lost: BTreeSet<ReplicaId>) -> bool {
        let mut known = self.lost.lock();
        let changed = *known != lost;
        *known = lost;
        changed
    }

    /// Notes that the replica's data here is damaged or diverged, with the reason.
    pub(crate) fn give_up(&self, replica: ReplicaId, reason: String) {
        self.given_up.lock().insert(replica, reason);
    }

    /// Why the replica was given up, if that happened since the process started.
    pub(crate) fn given_up(&self, replica: ReplicaId) -> Option<String> {
        self.given_up.lock().get(&replica).cloned()
    }

    /// The epoch of the newest partition map that this store has followed. Older maps say nothing about the data here.
    pub(crate) fn epoch(&self) -> Epoch {
        self.replicas.lock().epoch
    }

    /// Whether the cluster was recovered by hand between the last map that this store has followed and `now`. A volume
    /// that took part in the recovery has the new map's epoch. Without replicas, nothing can be lost. A record without
    /// an epoch is no evidence.
    pub(crate) fn has_missed_recovery(&self, now: &Meta) -> bool {
        let known = self.replicas.lock();
        let Some(newest) = known.replicas.values().max() else { return false };
        let skipped = u64::from(Recovery::ID_GAP);
        // Each permit to restart raises the epoch too. Over years, that may reach the same difference if no replica
        // moves.
        let has_new_ids = now.next_replica.0.saturating_sub(newest.0) >= skipped / 2;
        known.epoch > Epoch::default() && now.epoch.0.saturating_sub(known.epoch.0) >= skipped && has_new_ids
    }

    /// Whether the group's data here, if there is any, belongs to this replica.
    pub(crate) fn is_owner(&self, group: GroupId, replica: ReplicaId) -> bool {
        match self.replica(group) {
            Some(found) => found == replica,
            None => self.unowned.contains(&group),
        }
    }

    /// Records which replica owns the group's data, by the map of `epoch`. Returns once that would survive a crash.
    pub(crate) async fn set(
        self: &Arc<Self>,
        group: GroupId,
        replica: Option<ReplicaId>,
        epoch: Epoch,
    ) -> io::Result<()> {
        let registry = self.clone();
        blocking(move || registry.write(group, replica, epoch)).await?
    }

    fn write(&self, group: GroupId, replica: Option<ReplicaId>, epoch: Epoch) -> io::Result<()> {
        let _writing = self.writing.lock();
        let known = self.replicas.lock().clone();
        let mut changed = known.clone();
        changed.epoch = changed.epoch.max(epoch);
        match replica {
            Some(replica) => changed.replicas.insert(group, replica),
            None => changed.replicas.remove(&group),
        };
        if changed.replicas != known.replicas {
            self.records.set_replicas(&changed)?;
            *self.replicas.lock() = changed;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;
    use crate::testing::MemoryRecords;

    const GROUP: GroupId = GroupId(1);

    #[test]
    fn a_volume_remembers_the_newest_map_that_it_was_changed_by() {
        let records = Arc::new(MemoryRecords::default());
        let registry = || ReplicaRegistry::read(records.clone(), Vec::new()).unwrap();
        registry().write(GROUP, Some(ReplicaId(9)), Epoch(4)).unwrap();
        registry().write(GROUP, None, Epoch(3)).unwrap();
        assert_eq!((registry().epoch(), registry().all()), (Epoch(4), Vec::new()));
    }

    /// With one processor, the runtime has one thread, which also sends the heartbeats.
    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_slow_volume_holds_up_no_thread_of_the_runtime() {
        let records = Arc::new(MemoryRecords::default());
        let registry = Arc::new(ReplicaRegistry::read(records.clone(), Vec::new()).unwrap());
        let opening = tokio::spawn(async move {
            registry.set(GROUP, Some(ReplicaId(9)), Epoch(4)).await.unwrap();
            thread::current().id()
        });
        let runtime = opening.await.unwrap();
        assert!(records.writer().is_some_and(|writer| writer != runtime));
    }

    #[test]
    fn a_map_that_only_changed_often_is_not_taken_for_a_recovered_one() {
        let registry = ReplicaRegistry::read(Arc::new(MemoryRecords::default()), Vec::new()).unwrap();
        let map = |epoch, next| Meta { epoch: Epoch(epoch), next_replica: ReplicaId(next), ..Meta::default() };
        assert!(!registry.has_missed_recovery(&map(1_000_004, 1_000_013)), "nothing is here");
        registry.write(GROUP, Some(ReplicaId(9)), Epoch(4)).unwrap();
        assert!(registry.has_missed_recovery(&map(1_000_004, 1_000_013)));
        assert!(!registry.has_missed_recovery(&map(9_000_000, 40)));
    }
}
