//! Opens, closes and removes the replicas whose data is on this store's volume.

use std::io;
use std::sync::Arc;

use raftduck_consensus::{OpenError, StateMachine, blocking};
use raftduck_model::meta::Replica;
use raftduck_model::{Epoch, GroupId, LogId, LogIndex, ReplicaId};
use tokio::sync::oneshot;
use tokio::task::JoinError;

use crate::local_replica::LocalReplica;
use crate::lookahead::Lookahead;
use crate::member::Member;
use crate::meta::MetaMachine;
use crate::readiness;
use crate::splits::{self, Gate};

/// Why a replica was not opened, or not removed.
#[derive(Debug, thiserror::Error)]
pub enum ReplicaError {
    /// The request is based on a partition map that is older than the data.
    #[error("the volume holds replica {found} of group {group}, which is newer than {wanted}: its data stays")]
    Newer { group: GroupId, found: ReplicaId, wanted: ReplicaId },
    /// The replica to remove still belongs to its group, or is not the one that is here.
    #[error("replica {1} of group {0} was not removed by the cluster, or is not here: nothing is deleted")]
    NotRemoved(GroupId, ReplicaId),
    /// The cluster was recovered by hand, and this volume did not take part.
    #[error("the cluster was recovered without this volume, and may need its data of group {0}: nothing is deleted")]
    MissedRecovery(GroupId),
    /// The volume or the rows returned an error.
    #[error(transparent)]
    Volume(#[from] io::Error),
    /// The log and the state contradict each other, or cannot be read.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The state was replaced by an older copy, or its deletion was interrupted.
    #[error(
        "the state ends at {applied:?}, but the log begins after {purged:?}: only other stores have what is between"
    )]
    Behind {
        /// The last entry that the state contains.
        applied: Option<LogId>,
        /// The last entry that was purged from the log.
        purged: Option<LogId>,
    },
    #[error("the log has ended")]
    LogEnded,
}

impl Member {
    /// This store's replica of the meta group. It is opened before the partition map is known.
    pub(crate) fn recorded_meta(&self) -> Option<Replica> {
        let first = || self.membership.meta.iter().find(|replica| replica.store == self.store).copied();
        match self.registry.replica(GroupId::META) {
            Some(id) => Some(Replica { id, store: self.store }),
            None if self.registry.is_fresh() => first(),
            None => None,
        }
    }

    /// How many of this store's replicas are still to be opened. A lost replica counts only if a majority of the others
    /// can replace it: otherwise it would never be opened.
    pub fn unopened_replicas(&self) -> usize {
        let (meta, lost) = (self.meta.borrow().clone(), self.registry.lost());
        let comes = |replica: Replica, voters: &[Replica]| !lost.contains(&replica.id) || voters.len() > 2;
        let is_closed = |group: &GroupId| {
            let replica = meta.replica_on(*group, self.store).zip(meta.group(*group));
            self.group(*group).is_none() && replica.is_some_and(|(replica, (voters, _))| comes(replica, voters))
        };
        meta.groups().filter(is_closed).count()
    }

    /// Whether the volume has the replica's log. A replica that has voted is lost without it.
    pub(crate) fn holds(&self, group: GroupId, replica: ReplicaId) -> bool {
        self.registry.is_owner(group, replica) && !self.wal.group(group).state().is_empty()
    }

    /// Why this store's replica must not be opened. None if it may be. `complete` says whether the volume must have its
    /// log, since the replica votes.
    pub(crate) fn unusable(&self, group: GroupId, replica: ReplicaId, complete: bool) -> Option<String> {
        if let Some(reason) = self.registry.given_up(replica) {
            return Some(reason);
        }
        if !self.holds(group, replica) {
            return complete.then(|| "the volume holds nothing of a replica that was created".to_owned());
        }
        group.partition().and_then(|partition| self.rows.damage_reason(partition))
    }

    /// Whether there may be data of any replica of the group here. This avoids needless deletions in new clusters: each
    /// waits for a checkpoint and a sync.
    pub(crate) fn has_data(&self, group: GroupId) -> bool {
        self.registry.replica(group).is_some()
            || !self.wal.group(group).state().is_empty()
            || group.partition().is_some_and(|partition| self.rows.has(partition))
    }

    /// Opens this store's replica of a group, after deleting the data of an earlier replica of the group.
    ///
    /// # Errors
    /// If the volume returns an error or has a newer replica, or if the log and the state contradict each other.
    /// [`ReplicaError::Behind`] is permanent: the replica is lost.
    pub(crate) async fn open_replica(self: &Arc<Self>, group: GroupId, replica: Replica) -> Result<(), ReplicaError> {
        let _opening = self.registry.opening.lock().await;
        let epoch = self.epoch_to_act_by(group)?;
        if !self.registry.is_owner(group, replica.id) && self.has_data(group) {
            // Replica ids only grow, so this request is based on a map that is older than the data.
            if let Some(found) = self.registry.replica(group).filter(|found| *found > replica.id) {
                return Err(ReplicaError::Newer { group, found, wanted: replica.id });
            }
            self.delete(group).await?;
        }
        self.registry.set(group, Some(replica.id), epoch).await?;
        let rows = match group.partition() {
            Some(partition) => {
                let rows = self.rows.partition(partition);
                let last = rows.applied().await?.last;
                Some(Arc::new(Lookahead::new(partition, rows, last, self.key_growth.clone())))
            }
            None => None,
        };
        let (machine, meta): (Arc<dyn StateMachine>, _) = match rows.clone().zip(group.partition()) {
            Some((rows, partition)) => {
                let floor = splits::floor(&self.meta.borrow(), partition, replica.id);
                let (registry, groups_changed) = (self.registry.clone(), self.groups_changed.clone());
                (Arc::new(Gate { rows, replica: replica.id, floor, registry, groups_changed }), None)
            }
            None => {
                let (records, published) = (self.records.clone(), self.publish_meta.clone());
                let machine = Arc::new(MetaMachine::open(records, published, self.config.level)?);
                (machine.clone(), Some(machine))
            }
        };
        let (applied, log) = (machine.applied().await?.last, self.wal.group(group).state());
        if applied.map(|id| id.index) < log.purged.map(|id| id.index) {
            return Err(ReplicaError::Behind { applied, purged: log.purged });
        }
        if meta.is_some() {
            *self.meta_machine.write() = meta;
        }
        let known = log.committed.min(log.last).map(|id| LogIndex(id.index));
        let opened = self.host.open(group, replica.id, machine).await?;
        let local = LocalReplica::new(opened, replica, rows, known, self.budgets.for_partition());
        tokio::spawn(readiness::run(local.clone(), self.clone()));
        self.replicas.write().insert(group, local);
        self.groups_changed.send_replace(());
        Ok(())
    }

    /// The epoch of the known partition map, if that map may decide what to keep here.
    fn epoch_to_act_by(&self, group: GroupId) -> Result<Epoch, ReplicaError> {
        let meta = self.meta.borrow();
        if self.registry.has_missed_recovery(&meta) {
            return Err(ReplicaError::MissedRecovery(group));
        }
        Ok(meta.epoch)
    }

    /// Closes a replica that the cluster has removed, and deletes its data. If that was interrupted, another call
    /// continues it.
    ///
    /// # Errors
    /// If the cluster has not removed the replica, as far as this store knows, if the volume returns an error, or if
    /// the store stops.
    pub(crate) async fn remove_replica(&self, group: GroupId, replica: ReplicaId) -> Result<(), ReplicaError> {
        if self.registry.replica(group) != Some(replica) || !self.meta.borrow().is_removed(group, replica) {
            return Err(ReplicaError::NotRemoved(group, replica));
        }
        let epoch = self.epoch_to_act_by(group)?;
        // First, so that no statement begins on rows that are about to be deleted.
        if self.replicas.write().remove(&group).is_some() {
            // Only the first attempt notifies. Otherwise, the task that retries would wake itself at once.
            self.groups_changed.send_replace(());
        }
        self.host.close(group).await;
        self.delete(group).await?;
        self.registry.set(group, None, epoch).await?;
        Ok(())
    }

    /// Closes the group's replica here, and calls `act` while it is closed. The task that opens missing replicas then
    /// opens it again. All of this continues if the caller is dropped: a replica that was closed only half-way would be
    /// opened again while it still writes to its log, or not at all.
    ///
    /// # Errors
    /// If the process ends first, or `act` panicked.
    pub async fn while_closed<T: Send + 'static>(
        self: &Arc<Self>,
        group: GroupId,
        act: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let member = self.clone();
        tokio::spawn(async move { member.close_and(group, act).await }).await
    }

    /// The same as [`Self::while_closed`], for tasks that only end with the process.
    async fn close_and<T>(&self, group: GroupId, act: impl FnOnce() -> T) -> T {
        let opening = self.registry.opening.lock().await;
        self.replicas.write().remove(&group);
        self.host.close(group).await;
        let done = act();
        drop(opening);
        self.groups_changed.send_replace(());
        done
    }

    /// Closes a replica whose data is damaged or diverged. From then on it counts as lost, and its group replaces it.
    pub(crate) async fn give_up(&self, group: GroupId, replica: ReplicaId, reason: String) {
        self.close_and(group, || self.registry.give_up(replica, reason)).await;
    }

    /// Deletes a group's state, then its log. Returns once neither would come back after a crash.
    pub(crate) async fn delete(&self, group: GroupId) -> Result<(), ReplicaError> {
        match group.partition() {
            None => {
                *self.meta_machine.write() = None;
                let records = self.records.clone();
                blocking(move || records.delete_meta_state()).await??;
            }
            Some(partition) => self.rows.remove(partition).await?,
        }
        self.wal.remove_group(group);
        // The log calls back in order, so this is after the removal.
        let (durable, removed) = oneshot::channel();
        self.wal.group(group).append(Vec::new(), Box::new(move || _ = durable.send(())));
        removed.await.map_err(|_| ReplicaError::LogEnded)
    }
}

#[cfg(test)]
pub(crate) mod tests;
