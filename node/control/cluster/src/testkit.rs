//! Test fixtures that several modules and the servers' tests share.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use raftduck_model::meta::{Meta, Partition, PartitionState, Replica, StoreInfo};
use raftduck_model::{
    Column, ColumnType, Distribution, Feature, GroupId, PartitionId, ReplicaId, SchemaVersion, StoreId, Table, TableId,
};
use raftduck_request::caller::answer_memory::SHORT_BYTES;
use raftduck_wire::credential::{Credential, RequireCredential};
use raftduck_wire::proto::store::store_server::Store;
use raftduck_wire::proto::store::{KeyWithValue, KeysRequest, KeysResponse, Role};
use raftduck_wire::rpc;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use uuid::Uuid;

use crate::control::Control;
use crate::view::{ClusterView, GroupView, Leader, StoreView, Stores};

pub fn column(name: &str, kind: ColumnType) -> Column {
    Column::new(name, kind)
}

/// The table `t`, partitioned by its first column.
pub fn table(columns: Vec<Column>) -> Table {
    Table {
        id: TableId(1),
        name: "t".to_owned(),
        version: SchemaVersion(1),
        columns,
        distribution: Distribution::Hash(0),
        ..Table::default()
    }
}

pub fn store(number: u128) -> StoreId {
    StoreId(Uuid::from_u128(number))
}

/// A partition with replicas on the stores 1 to 3.
pub fn partition(id: u32) -> Partition {
    let replicas = (1..=3).map(|id| Replica { id: ReplicaId(id), store: store(id.into()) }).collect();
    Partition { id: PartitionId(id), replicas, state: PartitionState::Created, change: None }
}

/// The view of a cluster with one partition, whose leader was store 1. A store without a role is not connected.
pub fn seen(roles: [Option<Role>; 3]) -> ClusterView {
    let partition = partition(1);
    let said = |(replica, role): (&Replica, Option<Role>)| {
        let groups = role.map(|role| (GroupId(1), GroupView { role, ..GroupView::default() })).into_iter().collect();
        (replica.store, StoreView { connected: role.is_some(), groups, ..StoreView::default() })
    };
    let stores = partition.replicas.iter().map(|replica| (replica.store, StoreInfo::at("a:1"))).collect();
    ClusterView {
        leaders: [(GroupId(1), Leader { store: store(1), term: 1, ready: roles[0] == Some(Role::Leader) })].into(),
        stores: partition.replicas.iter().zip(roles).map(said).collect(),
        meta: Meta { partitions: vec![partition], stores, ..Meta::default() }.into(),
    }
}

/// Serves a store's gRPC API, and returns its address.
pub async fn serve(store: impl Store) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let service = InterceptedService::new(rpc::server(store), RequireCredential(Credential::new("secret")));
    tokio::spawn(Server::builder().serve_with_incoming(service, TcpIncoming::from(listener)));
    address
}

/// Connections to stores that [`serve`] started.
pub fn stores() -> Arc<Stores> {
    Arc::new(Stores::new(Credential::new("secret")))
}

/// A gateway that has this view, and reaches no store.
pub fn control_with(view: ClusterView) -> Control {
    Control::scripted(watch::channel(Arc::new(view)).1, stores())
}

/// A gateway for a cluster with a single partition, whose leader is this store.
pub async fn control(leading: impl Store) -> Control {
    control_of(vec![partition(1)], leading).await
}

/// A gateway for a cluster with these partitions, whose leader is this store.
pub async fn control_of(partitions: Vec<Partition>, leading: impl Store) -> Control {
    let (store, stores) = (store(1), stores());
    stores.set_addresses([(store, serve(leading).await)].into());
    let leader = Leader { store, term: 1, ready: true };
    let leaders = partitions.iter().map(|partition| (partition.id.group(), leader)).collect();
    let meta = Meta { level: Feature::KeyValues.level(), partitions, ..Meta::default() };
    let view = ClusterView { meta: Arc::new(meta), leaders, ..ClusterView::default() };
    Control::scripted(watch::channel(Arc::new(view)).1, stores)
}

/// A store with one key. Its value is long, unless the key `short` is requested. Counts its calls.
#[derive(Clone, Default)]
pub struct Long(pub Arc<AtomicUsize>);

#[tonic::async_trait]
impl Store for Long {
    async fn keys(&self, request: tonic::Request<KeysRequest>) -> Result<tonic::Response<KeysResponse>, tonic::Status> {
        self.0.fetch_add(1, Ordering::Relaxed);
        let length = if request.into_inner().prefix == "short" { 1 } else { 2 * SHORT_BYTES };
        let key = KeyWithValue { key: "a".into(), value: vec![b'x'; length].into(), ..KeyWithValue::default() };
        Ok(tonic::Response::new(KeysResponse { keys: vec![key], more: false, staleness: None }))
    }
}
