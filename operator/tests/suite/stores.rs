//! Simulated stores without rows. They use the real cluster state and the real planner.

use std::collections::{BTreeMap, BTreeSet};

use raftduck_model::meta::{Meta, MetaCommand, MetaError, MetaReply, Replica, StoreInfo};
use raftduck_model::placement::{StoreObservations, count_groups_on, plan};
use raftduck_model::{ClusterId, GroupId, ReplicaId, StoreId};
use raftduck_wire::http::{BootstrapRequest, Identity, Space};
use uuid::Uuid;

/// The content of a worker's volume.
#[derive(Clone, Debug)]
struct Volume {
    store: StoreId,
    cluster: Option<ClusterId>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Stores {
    /// The state of the meta group.
    pub meta: Meta,
    volumes: BTreeMap<u8, Volume>,
    running: BTreeSet<u8>,
    /// A worker that reports one more leadership than it has.
    pub overcounts_leads: Option<u8>,
    /// The groups whose replica has stopped, by worker.
    pub stopped: BTreeMap<u8, Vec<GroupId>>,
    made: u128,
    /// The level that the stores' release supports.
    pub level: u32,
}

impl Stores {
    pub(crate) fn new() -> Self {
        Self { level: 1, ..Self::default() }
    }

    /// Starts a worker on its existing volume, or else on a new one.
    pub(crate) fn start(&mut self, ordinal: u8) {
        if self.volumes.get(&ordinal).is_none_or(|volume| self.meta.retired.contains(&volume.store)) {
            self.made += 1;
            self.volumes.insert(ordinal, Volume { store: StoreId(Uuid::from_u128(self.made)), cluster: None });
        }
        self.running.insert(ordinal);
    }

    /// Registers a running worker's store with its address.
    pub(crate) fn join(&mut self, ordinal: u8, address: &str) {
        let store = self.volumes[&ordinal].store;
        let known = self.meta.stores.get(&store).is_some_and(|info| info.address == address);
        if !known && self.meta.cluster.is_some() && self.has_quorum() {
            self.meta.apply(MetaCommand::RegisterStore { store, info: self.info(address) }).unwrap();
            self.volumes.get_mut(&ordinal).unwrap().cluster = self.meta.cluster;
        }
    }

    pub(crate) fn stop(&mut self, ordinal: u8) {
        self.running.remove(&ordinal);
    }

    /// Deletes a worker's volume.
    pub(crate) fn lose(&mut self, ordinal: u8) {
        self.volumes.remove(&ordinal);
    }

    pub(crate) fn runs(&self, ordinal: u8) -> bool {
        self.running.contains(&ordinal)
    }

    /// The store on a worker's volume.
    pub(crate) fn store_on(&self, ordinal: u8) -> Option<StoreId> {
        self.volumes.get(&ordinal).map(|volume| volume.store)
    }

    fn info(&self, address: &str) -> StoreInfo {
        StoreInfo { address: address.to_owned(), level: self.level }
    }

    fn reachable(&self) -> BTreeSet<StoreId> {
        self.running.iter().filter_map(|ordinal| self.store_on(*ordinal)).collect()
    }

    /// Whether a majority of the meta group is running.
    pub(crate) fn has_quorum(&self) -> bool {
        is_majority(&self.meta.replicas, &self.reachable())
    }

    /// Runs the planner, then completes at most `moves` membership changes.
    pub(crate) fn work(&mut self, moves: usize) {
        if self.meta.cluster.is_none() || !self.has_quorum() {
            return;
        }
        let reachable = self.reachable();
        let seen = StoreObservations { reachable: reachable.clone(), ..StoreObservations::default() };
        for command in plan(&self.meta, &seen) {
            self.meta.apply(command).unwrap();
        }
        let changes = |group: &GroupId| self.meta.group(*group).is_some_and(|(_, change)| change.is_some());
        let changing: Vec<GroupId> = self.meta.groups().filter(changes).collect();
        for group in changing.into_iter().take(moves) {
            let (voters, change) = self.meta.group(group).unwrap();
            let change = change.unwrap();
            let comes = change.add.filter(|_| !change.cancelled);
            if !is_majority(voters, &reachable) || comes.is_some_and(|replica| !reachable.contains(&replica.store)) {
                continue;
            }
            let goes = change.remove.filter(|_| !change.cancelled);
            let stay = voters.iter().filter(|voter| Some(voter.id) != goes).copied();
            let voters: Vec<Replica> = stay.chain(comes).collect();
            self.meta.apply(MetaCommand::EndChange { group, change, voters }).unwrap();
        }
        for partition in self.meta.partitions.clone() {
            let _ = self.meta.apply(MetaCommand::PartitionCreated { partition: partition.id });
        }
        let split = self.meta.splits() + 1;
        self.meta.apply(MetaCommand::BeginCut { split }).unwrap();
        self.meta.apply(MetaCommand::EndCut { split, index: raftduck_model::LogIndex(1) }).unwrap();
    }

    /// A worker's response about itself.
    pub(crate) fn identity(&self, ordinal: u8) -> Option<Identity> {
        let volume = self.volumes.get(&ordinal).filter(|_| self.runs(ordinal))?;
        let reachable = self.reachable();
        // Each group is led by the first of its voters that runs, if a majority runs.
        let leads = |group: &GroupId| {
            let (voters, _) = self.meta.group(*group).unwrap();
            let first = voters.iter().find(|voter| reachable.contains(&voter.store));
            is_majority(voters, &reachable) && first.is_some_and(|voter| voter.store == volume.store)
        };
        let made = self.meta.cluster.is_some();
        let led = self.meta.groups().filter(|group| made && leads(group)).count() as u32;
        Some(Identity {
            free_bytes: Some((ordinal as u64 + 2) << 30),
            lacks_room_to_split: false,
            store: volume.store,
            cluster: volume.cluster,
            level: self.level,
            version: "0.1.0".to_owned(),
            leads: led + u32::from(self.overcounts_leads == Some(ordinal)),
            leads_meta: made && leads(&GroupId::META),
            space: Space::Enough,
            stopped: self.stopped.get(&ordinal).cloned().unwrap_or_default(),
        })
    }

    /// The effect of `POST bootstrap`, which can be repeated.
    pub(crate) fn bootstrap(&mut self, request: &BootstrapRequest, ordinal_at: impl Fn(&str) -> u8) {
        let ordinals: Vec<u8> = request.stores.iter().map(|address| ordinal_at(address)).collect();
        assert!(ordinals.iter().all(|ordinal| self.runs(*ordinal)), "bootstrap with a store that does not answer");
        let members = ordinals.iter().zip(&request.stores);
        let stores: Vec<(StoreId, StoreInfo)> =
            members.map(|(ordinal, address)| (self.store_on(*ordinal).unwrap(), self.info(address))).collect();
        let meta = if stores.len() >= 5 { 5 } else { stores.len().min(3) };
        let replica =
            |(at, (store, _)): (usize, &(StoreId, StoreInfo))| Replica { id: ReplicaId(at as u64 + 1), store: *store };
        let replicas = stores.iter().take(meta).enumerate().map(replica).collect();
        for ordinal in &ordinals {
            let volume = self.volumes.get_mut(ordinal).unwrap();
            assert!(
                volume.cluster.is_none_or(|cluster| cluster == request.cluster_uuid),
                "bootstrap with a volume of another cluster"
            );
            volume.cluster = Some(request.cluster_uuid);
        }
        let BootstrapRequest { cluster_uuid: cluster, partitions, replication, .. } = *request;
        let command = MetaCommand::Bootstrap {
            cluster,
            stores,
            replicas,
            partitions,
            replication,
            placement: Default::default(),
        };
        self.meta.apply(command).unwrap();
    }

    /// Applies a command to the meta group. None if it has no quorum.
    pub(crate) fn command(&mut self, command: MetaCommand) -> Option<Result<MetaReply, MetaError>> {
        self.has_quorum().then(|| self.meta.apply(command))
    }

    /// The number of groups that have a replica on the store.
    pub(crate) fn replica_count(&self, store: StoreId) -> usize {
        count_groups_on(&self.meta, store)
    }

    /// Whether every group keeps a majority of running voters without the store.
    pub(crate) fn has_quorum_without(&self, store: StoreId) -> bool {
        self.meta.groups().all(|group| self.keeps_majority(group, store))
    }

    /// Whether any group with a voter on the store would lose its majority of running voters without it.
    pub(crate) fn is_needed(&self, store: StoreId) -> bool {
        let votes = |group: GroupId| self.meta.group(group).unwrap().0.iter().any(|voter| voter.store == store);
        self.meta.groups().any(|group| votes(group) && !self.keeps_majority(group, store))
    }

    fn keeps_majority(&self, group: GroupId, without: StoreId) -> bool {
        let (voters, _) = self.meta.group(group).unwrap();
        let mut reachable = self.reachable();
        reachable.remove(&without);
        is_majority(voters, &reachable)
    }
}

fn is_majority(voters: &[Replica], reachable: &BTreeSet<StoreId>) -> bool {
    2 * voters.iter().filter(|voter| reachable.contains(&voter.store)).count() > voters.len()
}
