//! A gateway that learns of a table later than the leader.

use std::sync::Arc;

use raftduck_model::meta::Meta;
use raftduck_model::{GroupId, Table};
use raftduck_wire::proto::store::store_server::Store;
use raftduck_wire::proto::store::{ReadIndexOutcome, ReadIndexRequest, ReadIndexResponse};
use tokio::sync::watch;
use tonic::{Request, Response, Status};

use crate::control::Control;
use crate::testkit;
use crate::view::{ClusterView, Leader};

/// The version of the catalog that has the table.
const NEWEST: u64 = 2;

/// A store that leads the only partition and knows the table. The gateway learns of the table after its first question.
struct NewerLeader {
    table: Table,
    heard: watch::Sender<Arc<ClusterView>>,
}

#[tonic::async_trait]
impl Store for NewerLeader {
    async fn read_index(&self, request: Request<ReadIndexRequest>) -> Result<Response<ReadIndexResponse>, Status> {
        self.heard.send_modify(|view| {
            let meta = Arc::make_mut(&mut Arc::make_mut(view).meta);
            meta.tables.insert(self.table.id, self.table.clone());
            meta.catalog_version = NEWEST;
        });
        let leads =
            |group| ReadIndexOutcome { group, leader: true, catalog_version: Some(NEWEST), ..Default::default() };
        Ok(Response::new(ReadIndexResponse { outcomes: request.into_inner().groups.into_iter().map(leads).collect() }))
    }
}

/// A gateway that knows the cluster, but not the table yet.
pub async fn behind(table: Table) -> Control {
    let leader = testkit::store(1);
    let meta = Meta { partitions: vec![testkit::partition(1)], catalog_version: NEWEST - 1, ..Meta::default() };
    let leaders = [(GroupId(1), Leader { store: leader, term: 1, ready: true })].into();
    let known = ClusterView { meta: Arc::new(meta), leaders, ..ClusterView::default() };
    let (heard, view) = watch::channel(Arc::new(known));
    let stores = testkit::stores();
    stores.set_addresses([(leader, testkit::serve(NewerLeader { table, heard }).await)].into());
    Control::scripted(view, stores)
}
