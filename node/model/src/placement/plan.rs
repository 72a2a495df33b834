//! Plans which replicas to add and which to remove.
//!
//! The planner has no state. From the map and the current state of the stores, it derives which changes to begin and
//! which to cancel. It can be called at any time, after any subset of its changes was made.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::ids::{GroupId, ReplicaId, StoreId};
use crate::meta::{Meta, MetaCommand, PartitionState, Replica};

mod balance;
mod cancel;
mod stores;

use stores::{StoreLocation, StoreView};

/// The current state of the stores, which is not in the map.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StoreObservations {
    /// The stores that are connected now.
    pub reachable: BTreeSet<StoreId>,
    /// The stores that have been unreachable for so long that their replicas are replaced.
    pub gone: BTreeSet<StoreId>,
    /// The stores without space for more replicas.
    pub full: BTreeSet<StoreId>,
    /// The replicas that their stores cannot open, because their data is lost or damaged.
    pub lost: BTreeSet<ReplicaId>,
}

/// Returns the changes to begin and to cancel now, the most urgent first: only [`MetaCommand::BeginChange`] and
/// [`MetaCommand::CancelChange`]. Empty if nothing has to be changed, or nothing can be.
///
/// A store is *leaving* if it is draining, gone, retired or not registered. The planner does the following, in this
/// order:
///
/// 1. It replaces replicas on stores that are gone, retired or not registered, and replicas whose data is lost. If no
///    other store can take a replica whose data is lost, it is removed first, and the same store then gets a new one.
/// 2. It adds a replica to groups that have too few.
/// 3. It removes a replica from groups that have too many.
/// 4. It moves replicas off draining stores.
/// 5. It moves replicas if fewer voters of their group then share a node, or else a zone.
/// 6. It moves replicas from stores with many to stores with few, until the numbers differ by at most one.
///
/// Each group has one change at a time, and each store receives one replica at a time. A replica is removed only if its
/// group has too many, or if another one takes its place. If the best target is already receiving a replica, the group
/// waits for it, since a replica on the second best target would have to be moved again later.
///
/// A group without a reachable majority of its voters cannot change. So it gets no new change, and the target of its
/// current change is free for other groups: their repair must not wait for a change that may never end.
pub fn plan(meta: &Meta, seen: &StoreObservations) -> Vec<MetaCommand> {
    let mut planner = Planner::new(meta, seen);
    planner.cancel_obsolete();
    let mut idle = planner.idle();
    idle.retain(|group| !planner.replace_lost(group));
    idle.retain(|group| !planner.add_missing(group));
    idle.retain(|group| !planner.remove_surplus(group));
    idle.retain(|group| !planner.drain_stores(group));
    idle.retain(|group| !planner.separate_voters(group));
    planner.balance(&idle);
    planner.commands
}

/// The number of groups in which the store has a replica, or will get one. If it is 0, the store can be removed.
pub fn count_groups_on(meta: &Meta, store: StoreId) -> usize {
    meta.groups().filter(|group| meta.replica_on(*group, store).is_some()).count()
}

/// A group without a current change.
#[derive(Clone, Copy)]
struct Group<'a> {
    id: GroupId,
    voters: &'a [Replica],
    copies: usize,
}

impl Group<'_> {
    fn is_on(&self, store: StoreId) -> bool {
        self.voters.iter().any(|voter| voter.store == store)
    }
}

struct Planner<'a> {
    meta: &'a Meta,
    stores: StoreView<'a>,
    /// The number of partitions' replicas on each store, as if all current changes were complete. The meta group's are
    /// not counted, since it is small and does not serve queries.
    loads: BTreeMap<StoreId, usize>,
    receiving: BTreeSet<StoreId>,
    commands: Vec<MetaCommand>,
}

impl<'a> Planner<'a> {
    fn new(meta: &'a Meta, seen: &'a StoreObservations) -> Self {
        let mut planner = Planner {
            meta,
            stores: StoreView::new(meta, seen),
            loads: BTreeMap::new(),
            receiving: BTreeSet::new(),
            commands: Vec::new(),
        };
        for id in meta.groups() {
            let Some((voters, change)) = meta.group(id) else { continue };
            voters.iter().for_each(|voter| planner.count(id, voter.store, 1));
            let Some(change) = change else { continue };
            if let Some(add) = change.add.filter(|_| planner.stores.has_majority(voters)) {
                planner.receiving.insert(add.store);
            }
            if !change.cancelled {
                let going = voters.iter().filter(|voter| Some(voter.id) == change.remove);
                going.for_each(|voter| planner.count(id, voter.store, -1));
                change.add.iter().for_each(|add| planner.count(id, add.store, 1));
            }
        }
        planner
    }

    fn count(&mut self, group: GroupId, store: StoreId, by: isize) {
        if group != GroupId::META {
            let load = self.loads.entry(store).or_default();
            *load = load.saturating_add_signed(by);
        }
    }

    fn load(&self, store: StoreId) -> usize {
        self.loads.get(&store).copied().unwrap_or_default()
    }

    /// The groups that can begin a change now.
    fn idle(&self) -> Vec<Group<'a>> {
        let creating = |group: GroupId| {
            let partition = group.partition().and_then(|id| self.meta.partition(id));
            partition.is_some_and(|partition| partition.state == PartitionState::Creating)
        };
        let groups = self.meta.groups().filter_map(|id| {
            let (voters, change) = self.meta.group(id)?;
            let idle =
                change.is_none() && !creating(id) && !self.meta.is_frozen(id) && self.stores.has_majority(voters);
            idle.then(|| Group { id, voters, copies: self.copies(id, voters) })
        });
        groups.collect()
    }

    /// The number of replicas that the group should have.
    fn copies(&self, group: GroupId, voters: &[Replica]) -> usize {
        match (group, self.meta.replication) {
            (GroupId::META, _) => self.stores.meta_copies(voters),
            // Like any other group, this one keeps the replica of a store that is gone and may return, if it would have
            // too few otherwise.
            (_, copies) if self.meta.is_everywhere(group) => {
                self.stores.hosting_count(group).max(copies.max(1) as usize)
            }
            (_, 0) => voters.len(),
            (_, copies) => copies as usize,
        }
    }

    // Each of the following functions returns whether its step applies to the group, which the later steps then skip.

    fn replace_lost(&mut self, group: &Group<'a>) -> bool {
        let lost =
            group.voters.iter().find(|voter| self.stores.is_lost(voter.store) || self.stores.is_data_lost(voter.id));
        let Some(lost) = lost.filter(|_| group.voters.len() <= group.copies) else { return false };
        let elsewhere = self.stores.targets.iter().any(|target| !group.is_on(target.store));
        // A replica on a store that is gone has to wait in this case. A lost replica can be created again on its own
        // store.
        let returns = group.voters.iter().find(|voter| self.stores.is_data_lost(voter.id));
        if let Some(returns) = returns.filter(|_| !elsewhere && group.voters.len() > 2) {
            self.begin(group, None, Some(*returns));
            return true;
        }
        self.move_away(group, *lost)
    }

    fn add_missing(&mut self, group: &Group<'a>) -> bool {
        let missing = group.voters.len() < group.copies;
        if missing && let Some(target) = self.target(group, None) {
            self.begin(group, Some(target), None);
        }
        missing
    }

    /// Prefers a replica that has to be removed anyway, then one that shares a node or zone, then one on the fullest
    /// store. If the group cannot spare any of them yet, replicas on draining stores may still be moved.
    fn remove_surplus(&mut self, group: &Group<'a>) -> bool {
        if group.voters.len() <= group.copies {
            return false;
        }
        let surplus = group.voters.iter().filter(|voter| self.can_spare(group.id, group.voters, **voter));
        let worst = surplus.max_by_key(|voter| {
            let store = voter.store;
            let neighbours = self.stores.place(store).neighbours(&self.stores.staying(group.voters, Some(voter.id)));
            (self.stores.is_lost(store), self.stores.is_leaving(store), neighbours, self.load(store), voter.id)
        });
        if let Some(worst) = worst {
            self.begin(group, None, Some(*worst));
        }
        worst.is_some()
    }

    /// Whether a group with too many replicas can commit without this one. If the meta group should have fewer than
    /// three replicas, it has too many only because stores are leaving. Then a replica on a store that stays is kept,
    /// even while that store restarts. Otherwise the drain of another store could leave a single copy.
    fn can_spare(&self, group: GroupId, voters: &[Replica], voter: Replica) -> bool {
        let is_kept = group == GroupId::META
            && self.stores.meta_copies(voters) < 3
            && self.stores.is_wanted(voter.store)
            && !self.stores.is_data_lost(voter.id);
        !is_kept && self.stores.has_majority_without(voters, voter.id)
    }

    fn drain_stores(&mut self, group: &Group<'a>) -> bool {
        let leaving = group.voters.iter().find(|voter| self.stores.is_leaving(voter.store));
        leaving.is_some_and(|leaving| self.move_away(group, *leaving))
    }

    fn separate_voters(&mut self, group: &Group<'a>) -> bool {
        let mut best = None;
        for voter in group.voters {
            let staying = self.stores.staying(group.voters, Some(voter.id));
            let now = self.stores.place(voter.store).neighbours(&staying);
            for target in self.stores.targets.iter().filter(|target| !group.is_on(target.store)) {
                let then = target.neighbours(&staying);
                if then < now {
                    let gain = (now.0 as isize - then.0 as isize, now.1 as isize - then.1 as isize);
                    let loads = (self.load(target.store), Reverse(self.load(voter.store)));
                    let receiving = self.receiving.contains(&target.store);
                    let rank = (Reverse(gain), receiving, loads, target.store, voter.id);
                    best = Some(best.map_or(rank, |other| rank.min(other)));
                }
            }
        }
        let Some((_, receiving, _, target, voter)) = best else { return false };
        if !receiving {
            let voter = group.voters.iter().copied().find(|other| other.id == voter);
            self.begin(group, Some(target), voter);
        }
        true
    }

    fn move_away(&mut self, group: &Group<'a>, voter: Replica) -> bool {
        if let Some(target) = self.target(group, Some(voter.id)) {
            self.begin(group, Some(target), Some(voter));
        }
        true
    }

    /// The best store for a new replica of the group. None if it is already receiving one, or there is no such store.
    fn target(&self, group: &Group<'_>, without: Option<ReplicaId>) -> Option<StoreId> {
        let staying = self.stores.staying(group.voters, without);
        let open = self.stores.targets.iter().filter(|target| !group.is_on(target.store));
        let rank = |target: &StoreLocation<'_>| {
            let store = target.store;
            (target.neighbours(&staying), self.receiving.contains(&store), self.load(store), store)
        };
        open.map(rank).min().and_then(|(_, receiving, _, store)| (!receiving).then_some(store))
    }

    fn begin(&mut self, group: &Group<'_>, add: Option<StoreId>, remove: Option<Replica>) {
        if let Some(store) = add {
            self.receiving.insert(store);
            self.count(group.id, store, 1);
        }
        if let Some(replica) = remove {
            self.count(group.id, replica.store, -1);
        }
        let remove = remove.map(|replica| replica.id);
        self.commands.push(MetaCommand::BeginChange { group: group.id, add, remove });
    }
}

#[cfg(test)]
mod tests;
