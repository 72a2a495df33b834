//! The cluster's state as the gateway knows it. Every store reports its state in a Watch stream, and the newest report
//! counts.

mod merge;
mod rollback;
pub mod status;
mod watch;

use std::collections::{BTreeMap, HashMap};
use std::error::Error;
use std::sync::Arc;

use parking_lot::RwLock;
use raftduck_model::meta::{Meta, Partition};
use raftduck_model::{GroupId, PartitionId, ReplicaId, StoreId};
use raftduck_wire::credential::Credential;
use raftduck_wire::multiplex::Multiplexer;
use raftduck_wire::proto::store::Role;
use raftduck_wire::rpc;

pub(crate) use merge::Merge;
pub(crate) use rollback::StateLost;
pub use watch::ViewTask;
pub(crate) use watch::watch;

/// A snapshot of the cluster's state. It is never changed, only replaced.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterView {
    /// The newest catalog and partition map that any store has reported.
    pub meta: Arc<Meta>,
    /// Each group's leader, as the report with the highest term names it.
    pub leaders: BTreeMap<GroupId, Leader>,
    /// The last report of each store.
    pub stores: BTreeMap<StoreId, StoreView>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leader {
    pub store: StoreId,
    pub term: u64,
    /// The leader itself has reported that it accepts writes.
    pub ready: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreView {
    /// The store's Watch stream is open.
    pub connected: bool,
    /// The store's volume is too full for new rows.
    pub tight: bool,
    pub lacks_room_to_split: bool,
    /// The stores that do not keep up with the writes of the partitions that this one leads.
    pub slow: Vec<StoreId>,
    pub groups: BTreeMap<GroupId, GroupView>,
}

/// The state of one replica, as its store reported it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupView {
    pub role: Role,
    pub term: u64,
    /// The replica that it considers the leader.
    pub leader: Option<ReplicaId>,
    /// The index of its last applied log entry.
    pub applied: u64,
    /// The highest commit index that it knew.
    pub committed: u64,
    /// The number of its log entries since the group was created.
    pub entries: u64,
    /// Whether it is a leader that accepts writes.
    pub ready: bool,
    /// What has arrived of a snapshot, while it receives one.
    pub copied_bytes: Option<u64>,
}

impl ClusterView {
    /// The last known leader of a group. It may be down meanwhile.
    pub fn leader(&self, group: GroupId) -> Option<Leader> {
        self.leaders.get(&group).copied()
    }

    /// Whether a leader finds that the store does not keep up with writes. A read there would wait long.
    pub fn is_slow(&self, store: StoreId) -> bool {
        self.stores.values().any(|leader| leader.connected && leader.slow.contains(&store))
    }

    /// The stores with a replica of the partition, the leader's first.
    pub(crate) fn stores_of(&self, partition: PartitionId) -> Vec<StoreId> {
        let leader = self.leader(partition.group()).map(|leader| leader.store);
        let replicas = self.meta.partition(partition).into_iter().flat_map(|partition| &partition.replicas);
        let others = replicas.map(|replica| replica.store).filter(|store| Some(*store) != leader);
        leader.into_iter().chain(others).collect()
    }

    /// Whether the store leads any partition except the one for replicated tables.
    pub fn leads_any(&self, store: StoreId) -> bool {
        self.meta.partitions.iter().any(|partition| self.leads(store, partition))
    }

    fn leads(&self, store: StoreId, partition: &Partition) -> bool {
        self.leader(partition.id.group()).is_some_and(|leader| leader.store == store)
    }

    /// The same view, reduced to the partitions that the store leads.
    pub fn led_by(&self, store: StoreId) -> Self {
        let mut meta = Meta::clone(&self.meta);
        meta.partitions.retain(|partition| self.leads(store, partition));
        meta.everywhere = meta.everywhere.filter(|partition| self.leads(store, partition));
        Self { meta: meta.into(), ..self.clone() }
    }

    /// Whether there are partitions, and this gateway is connected to the last known leader of each.
    pub fn reaches_all_leaders(&self) -> bool {
        let is_connected = |leader: Leader| self.stores.get(&leader.store).is_some_and(|store| store.connected);
        let is_reached = |partition: &Partition| self.leader(partition.id.group()).is_some_and(is_connected);
        !self.meta.partitions.is_empty() && self.meta.all_partitions().all(is_reached)
    }

    /// The stores whose Watch stream is open.
    pub fn connected(&self) -> impl Iterator<Item = StoreId> {
        self.stores.iter().filter(|(_, store)| store.connected).map(|(id, _)| *id)
    }
}

/// Connections to stores, one for each address, opened at the first use.
pub struct Stores {
    pub credential: Credential,
    addresses: RwLock<BTreeMap<StoreId, String>>,
    clients: RwLock<HashMap<String, Arc<Multiplexer>>>,
}

impl Stores {
    pub fn new(credential: Credential) -> Self {
        Self { credential, addresses: RwLock::default(), clients: RwLock::default() }
    }

    pub fn set_addresses(&self, addresses: BTreeMap<StoreId, String>) {
        self.clients.write().retain(|address, _| addresses.values().any(|kept| kept == address));
        *self.addresses.write() = addresses;
    }

    /// Gives up the connection to `address`, so that the next client resolves the name again. Calls in progress keep
    /// it.
    fn disconnect(&self, address: &str) {
        self.clients.write().remove(address);
    }

    /// The connection to a store; `None` if its address is unknown or invalid.
    pub fn connection(&self, store: StoreId) -> Option<Arc<Multiplexer>> {
        self.connection_at(self.addresses.read().get(&store)?)
    }

    /// A client that uses [`Self::connection`].
    pub fn client(&self, store: StoreId) -> Option<rpc::Store> {
        Some(self.connection(store)?.client())
    }

    /// A client for the store at `address`.
    pub fn at(&self, address: &str) -> Option<rpc::Store> {
        Some(self.connection_at(address)?.client())
    }

    fn connection_at(&self, address: &str) -> Option<Arc<Multiplexer>> {
        if let Some(connection) = self.clients.read().get(address) {
            return Some(connection.clone());
        }
        let connection = Arc::new(Multiplexer::new(rpc::store(address, &self.credential).ok()?));
        Some(self.clients.write().entry(address.to_owned()).or_insert(connection).clone())
    }
}

/// Whether a call failed before it could be sent.
pub fn never_connected(error: &(dyn Error + 'static)) -> bool {
    error.is::<tonic::ConnectError>() || error.source().is_some_and(never_connected)
}
