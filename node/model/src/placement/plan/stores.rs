//! The planner's view of the stores: which can take a replica, which are leaving, and which share a node or zone.

use crate::ids::{GroupId, ReplicaId, StoreId};
use crate::meta::{Meta, Replica};
use crate::placement::plan::StoreObservations;

/// A store with its node and zone. A store without a known location shares neither with others.
#[derive(Clone, Copy)]
pub(super) struct StoreLocation<'a> {
    pub store: StoreId,
    node: Option<&'a str>,
    zone: Option<&'a str>,
}

impl StoreLocation<'_> {
    /// The number of others on the same node, and the number in the same zone.
    pub(crate) fn neighbours(&self, others: &[StoreLocation<'_>]) -> (usize, usize) {
        let node = others.iter().filter(|other| self.node.is_some() && other.node == self.node);
        let zone = others.iter().filter(|other| self.zone.is_some() && other.zone == self.zone);
        (node.count(), zone.count())
    }
}

pub(super) struct StoreView<'a> {
    meta: &'a Meta,
    seen: &'a StoreObservations,
    /// The stores that can take a replica, if they have none of the same group.
    pub targets: Vec<StoreLocation<'a>>,
}

impl<'a> StoreView<'a> {
    pub(crate) fn new(meta: &'a Meta, seen: &'a StoreObservations) -> Self {
        let mut stores = StoreView { meta, seen, targets: Vec::new() };
        let open =
            meta.stores.keys().copied().filter(|store| {
                !stores.is_leaving(*store) && seen.reachable.contains(store) && !seen.full.contains(store)
            });
        stores.targets = open.map(|store| stores.place(store)).collect();
        stores
    }

    /// Whether the store is gone, retired or not registered.
    pub(crate) fn is_lost(&self, store: StoreId) -> bool {
        self.seen.gone.contains(&store) || !self.meta.stores.contains_key(&store)
    }

    /// Whether the replica's data is lost, although its store works.
    pub(crate) fn is_data_lost(&self, replica: ReplicaId) -> bool {
        self.seen.lost.contains(&replica)
    }

    /// Whether the store is connected now.
    pub(crate) fn is_reachable(&self, store: StoreId) -> bool {
        self.seen.reachable.contains(&store)
    }

    /// Whether the store accepts no entries, because its disk is nearly full.
    pub(crate) fn is_full(&self, store: StoreId) -> bool {
        self.seen.full.contains(&store)
    }

    pub(crate) fn is_leaving(&self, store: StoreId) -> bool {
        self.is_lost(store) || self.meta.draining.contains(&store)
    }

    pub(crate) fn place(&self, store: StoreId) -> StoreLocation<'a> {
        let location = self.meta.locations.get(&store);
        StoreLocation {
            store,
            node: location.and_then(|location| location.node.as_deref()),
            zone: location.and_then(|location| location.zone.as_deref()),
        }
    }

    /// The locations of the voters that stay, without the given one.
    pub(crate) fn staying(&self, voters: &[Replica], without: Option<ReplicaId>) -> Vec<StoreLocation<'a>> {
        let staying = voters.iter().filter(|voter| Some(voter.id) != without && !self.is_leaving(voter.store));
        staying.map(|voter| self.place(voter.store)).collect()
    }

    /// Whether the group can commit now.
    pub(crate) fn has_majority(&self, voters: &[Replica]) -> bool {
        let here = |voter: &&Replica| self.is_reachable(voter.store) && !self.is_data_lost(voter.id);
        let here = voters.iter().filter(here).count();
        here * 2 > voters.len()
    }

    /// Whether the group could still commit if this voter were removed and no other one added.
    pub(crate) fn has_majority_without(&self, voters: &[Replica], voter: ReplicaId) -> bool {
        let rest: Vec<Replica> = voters.iter().copied().filter(|other| other.id != voter).collect();
        self.has_majority(&rest)
    }

    /// The number of staying stores that have a replica of the group, will get one, or can take one. Full stores
    /// without a replica do not count: if the group had to wait for one, no other store could be drained.
    pub(crate) fn hosting_count(&self, group: GroupId) -> usize {
        let can = |store: StoreId| self.targets.iter().any(|target| target.store == store);
        let stay = self.meta.stores.keys().copied().filter(|store| !self.is_leaving(*store));
        stay.filter(|store| can(*store) || self.meta.replica_on(group, *store).is_some()).count()
    }

    /// Whether the store is registered and not draining, however long it has been unreachable.
    pub(crate) fn is_wanted(&self, store: StoreId) -> bool {
        self.meta.stores.contains_key(&store) && !self.meta.draining.contains(&store)
    }

    /// The number of replicas that the meta group should have: 5 or 3, or fewer if fewer stores stay.
    ///
    /// With fewer than 5 stores it has 3 replicas, since 3 survive one failure, as 4 do. With fewer than 3 stores it
    /// has one replica for each. A store that is gone counts, since it may return, and a single copy of the catalog
    /// would be a worse choice. A group with fewer than 3 replicas grows only when there is a third store.
    pub(crate) fn meta_copies(&self, voters: &[Replica]) -> usize {
        if self.meta.stores.keys().filter(|store| !self.is_leaving(**store)).count() >= 5 {
            return 5;
        }
        match self.meta.stores.keys().filter(|store| self.is_wanted(**store)).count() {
            to_stay @ 0..3 => to_stay.clamp(1, voters.len().max(1)),
            _ => 3,
        }
    }
}
