//! Changes of a group's replicas.
//!
//! The map has the requested change and the last reported voters. What counts is the group's committed membership. A
//! change begins here, the group's leader carries it out through Raft, and it ends here with the resulting voters.
//! After a failure, a half-finished change is continued from the group's membership.

use std::collections::BTreeSet;

use crate::feature::Feature;
use crate::ids::{GroupId, ReplicaId, StoreId};
use crate::meta::{Change, Meta, MetaError, MetaReply, PartitionState, Replica};

impl Meta {
    pub(super) fn begin_change(
        &mut self,
        group: GroupId,
        add: Option<StoreId>,
        remove: Option<ReplicaId>,
    ) -> Result<MetaReply, MetaError> {
        self.cluster.ok_or(MetaError::NotBootstrapped)?;
        let (voters, change) = self.group(group).ok_or_else(|| no_group(group))?;
        if let Some(change) = change {
            let same = change.add.map(|replica| replica.store) == add && change.remove == remove && !change.cancelled;
            return if same { Ok(MetaReply::Done) } else { Err(invalid(group, "another change of it is in progress")) };
        }
        self.check_change(group, voters, add, remove).map_err(|reason| invalid(group, reason))?;
        let add = add.map(|store| self.new_replica(store));
        *self.group_mut(group)?.1 = Some(Change { add, remove, cancelled: false });
        self.epoch.0 += 1;
        Ok(MetaReply::Done)
    }

    fn check_change(
        &self,
        group: GroupId,
        voters: &[Replica],
        add: Option<StoreId>,
        remove: Option<ReplicaId>,
    ) -> Result<(), &'static str> {
        let creating = |id| self.partition(id).is_some_and(|found| found.state == PartitionState::Creating);
        if group.partition().is_some_and(creating) {
            return Err("it was not created yet");
        }
        if self.is_frozen(group) {
            return Err("it is being split");
        }
        match add {
            // The store began to drain after the plan was made. Releases of level 1 accept this change.
            Some(store) if self.has(Feature::StrictDrain) && self.draining.contains(&store) => {
                return Err("the store to add is being emptied");
            }
            Some(store) if !self.stores.contains_key(&store) => return Err("the store to add is not registered"),
            Some(store) if voters.iter().any(|voter| voter.store == store) => {
                return Err("the store to add holds a replica of it");
            }
            None if remove.is_none() => return Err("nothing is to be changed"),
            None if voters.len() <= 1 => return Err("its only replica cannot be removed"),
            _ => {}
        }
        match remove {
            Some(gone) if !voters.iter().any(|voter| voter.id == gone) => {
                Err("the replica to remove is not one of its voters")
            }
            _ => Ok(()),
        }
    }

    pub(super) fn cancel_change(&mut self, group: GroupId) -> Result<MetaReply, MetaError> {
        if let Some(change) = self.group_mut(group)?.1.as_mut().filter(|change| !change.cancelled) {
            change.cancelled = true;
            self.epoch.0 += 1;
        }
        Ok(MetaReply::Done)
    }

    pub(super) fn end_change(
        &mut self,
        group: GroupId,
        ended: Change,
        voters: &[Replica],
    ) -> Result<MetaReply, MetaError> {
        let next = self.next_replica;
        let (replicas, change) = self.group_mut(group)?;
        if !change.as_ref().is_some_and(|change| (change.add, change.remove) == (ended.add, ended.remove)) {
            // The change has already ended, and this is a repeated report.
            return Ok(MetaReply::Done);
        }
        let ids: BTreeSet<ReplicaId> = voters.iter().map(|voter| voter.id).collect();
        let stores: BTreeSet<StoreId> = voters.iter().map(|voter| voter.store).collect();
        if voters.is_empty() || ids.len() < voters.len() || stores.len() < voters.len() || ids.last() >= Some(&next) {
            return Err(invalid(group, "its voters must be on different stores, and have ids that were assigned"));
        }
        *change = None;
        *replicas = keep_order(replicas, voters);
        self.epoch.0 += 1;
        Ok(MetaReply::Done)
    }

    fn group_mut(&mut self, group: GroupId) -> Result<(&mut Vec<Replica>, &mut Option<Change>), MetaError> {
        let Some(id) = group.partition() else { return Ok((&mut self.replicas, &mut self.change)) };
        let partition = self.partition_mut(id).ok_or_else(|| no_group(group))?;
        Ok((&mut partition.replicas, &mut partition.change))
    }
}

/// The new voters in the order of the old ones, with new replicas in the places of removed ones. So the first replicas,
/// which are the preferred leaders, stay distributed over the stores.
fn keep_order(old: &[Replica], voters: &[Replica]) -> Vec<Replica> {
    let mut new = voters.iter().filter(|voter| !old.contains(voter));
    let kept = old.iter().filter_map(|replica| if voters.contains(replica) { Some(replica) } else { new.next() });
    let mut ordered: Vec<Replica> = kept.copied().collect();
    ordered.extend(new);
    ordered
}

fn no_group(group: GroupId) -> MetaError {
    MetaError::Invalid { reason: format!("there is no group {group}") }
}

fn invalid(group: GroupId, reason: &str) -> MetaError {
    MetaError::Invalid { reason: format!("group {group} is not changed: {reason}") }
}
