//! Changes of the catalog while the only store's answers are lost and others change the catalog too.

use std::collections::VecDeque;
use std::sync::Arc;

use futures::StreamExt;
use parking_lot::Mutex;
use raftduck_model::catalog::Catalog;
use raftduck_model::meta::{LEVEL, Meta, Partition, Replica, StoreInfo};
use raftduck_model::{ClusterId, Column, ColumnType, Distribution, Epoch, PartitionId, ReplicaId, Table, TableId};
use raftduck_wire::proto::store::store_server::Store as Service;
use raftduck_wire::proto::store::*;
use tokio::sync::watch;
use tokio_stream::wrappers::WatchStream;
use tokio_util::sync::CancellationToken;
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status};

use super::*;
use crate::{testkit, view};

mod pins;

const STORE: StoreId = StoreId(Uuid::from_u128(1));

/// A store that forms the whole cluster.
#[derive(Clone)]
struct SingleStore {
    meta: watch::Sender<Meta>,
    /// Changes that others make between a lost answer and the repetition of the change. Each lost answer has its own
    /// list.
    meanwhile: Arc<Mutex<VecDeque<Vec<MetaCommand>>>>,
}

impl SingleStore {
    fn apply(&self, command: MetaCommand) -> Result<MetaReply, MetaError> {
        let mut outcome = Ok(MetaReply::Done);
        self.meta.send_modify(|meta| outcome = meta.apply(command));
        outcome
    }
}

#[tonic::async_trait]
impl Service for SingleStore {
    async fn meta(&self, request: Request<MetaRequest>) -> Result<Response<MetaResponse>, Status> {
        let outcome = self.apply(serde_json::from_slice(&request.into_inner().command).unwrap());
        if let Some(changes) = self.meanwhile.lock().pop_front() {
            changes.into_iter().for_each(|change| drop(self.apply(change).unwrap()));
            return Err(Status::unavailable("the connection broke"));
        }
        let outcome = Some(match outcome {
            Ok(reply) => meta_response::Outcome::Reply(serde_json::to_vec(&reply).unwrap().into()),
            Err(error) => meta_response::Outcome::Error(serde_json::to_vec(&error).unwrap().into()),
        });
        Ok(Response::new(MetaResponse { outcome, catalog_version: self.meta.borrow().catalog_version }))
    }

    async fn read_index(&self, request: Request<ReadIndexRequest>) -> Result<Response<ReadIndexResponse>, Status> {
        let catalog_version = Some(self.meta.borrow().catalog_version);
        let told = |group| ReadIndexOutcome { group, index: 1, leader: true, catalog_version, ..Default::default() };
        Ok(Response::new(ReadIndexResponse { outcomes: request.into_inner().groups.into_iter().map(told).collect() }))
    }

    /// Returns the cluster id that the request was sent to.
    async fn identify(&self, request: Request<IdentifyRequest>) -> Result<Response<IdentifyResponse>, Status> {
        let meant = request.metadata().get("raftduck-cluster").and_then(|meant| meant.to_str().ok());
        Ok(Response::new(IdentifyResponse { cluster: meant.unwrap_or_default().to_owned(), ..Default::default() }))
    }

    async fn watch(&self, _: Request<WatchRequest>) -> Result<Response<BoxStream<WatchUpdate>>, Status> {
        let leads = |group| GroupStatus {
            group,
            replica: 1,
            role: Role::Leader.into(),
            term: 1,
            leader_replica: 1,
            applied: 1,
            ready: true,
            ..GroupStatus::default()
        };
        let updates = WatchStream::new(self.meta.subscribe()).map(move |meta| {
            let text = serde_json::to_vec(&meta).unwrap().into();
            let (store, groups) = (STORE.to_string(), vec![leads(0), leads(1)]);
            Ok(WatchUpdate { meta: text, store, groups, ..WatchUpdate::default() })
        });
        Ok(Response::new(updates.boxed()))
    }
}

/// The store with a table `t`, and a gateway that knows it.
async fn cluster(level: u32) -> (SingleStore, Control) {
    let store = SingleStore { meta: watch::Sender::default(), meanwhile: Arc::default() };
    let address = testkit::serve(store.clone()).await;
    let replicas = vec![Replica { id: ReplicaId(1), store: STORE }];
    store.meta.send_replace(Meta {
        cluster: Some(ClusterId(Uuid::from_u128(9))),
        level,
        epoch: Epoch(1),
        stores: [(STORE, StoreInfo::at(&address))].into(),
        replicas: replicas.clone(),
        partitions: vec![Partition { replicas, ..testkit::partition(1) }],
        catalog: Catalog { next_table: TableId(1), ..Catalog::default() },
        ..Meta::default()
    });
    store.apply(create("t")).unwrap();
    let stores = testkit::stores();
    let (view, _) = view::watch(vec![address], stores.clone(), None, CancellationToken::new());
    let control = Control::scripted(view, stores);
    control.watch().wait_for(|view| view.leader(GroupId::META).is_some()).await.unwrap();
    (store, control)
}

fn create(name: &str) -> MetaCommand {
    create_by(Distribution::Hash(0), name, false)
}

fn create_by(distribution: Distribution, name: &str, if_not_exists: bool) -> MetaCommand {
    let columns = vec![testkit::column("k", ColumnType::BigInt)];
    MetaCommand::CreateTable { name: name.to_owned(), columns, key: distribution.into(), if_not_exists }
}

fn drop_table(name: &str) -> MetaCommand {
    MetaCommand::DropTable { name: name.to_owned(), if_exists: false }
}

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(30)
}

fn id(table: Option<&Table>) -> Option<TableId> {
    table.map(|table| table.id)
}

#[tokio::test]
async fn calls_to_stores_name_the_cluster() {
    let (store, control) = cluster(LEVEL).await;
    let mut client = control.stores.client(STORE).unwrap();
    let told = client.identify(IdentifyRequest {}).await.unwrap().into_inner().cluster;
    assert_eq!(Some(told), store.meta.borrow().cluster.map(|cluster| cluster.to_string()));
}

#[tokio::test]
async fn a_drop_whose_answer_was_lost_drops_one_table() {
    let (store, control) = cluster(LEVEL).await;
    store.meanwhile.lock().push_back(vec![create("t")]);
    assert_eq!(change(&control, None, drop_table("t"), soon()).await.unwrap(), MetaReply::Done);
    assert_eq!(id(store.meta.borrow().table("t")), Some(TableId(2)), "another client has created it since");
}

#[tokio::test]
async fn a_create_whose_answers_were_lost_finds_its_own_table() {
    let (store, control) = cluster(LEVEL).await;
    store.meanwhile.lock().extend([vec![], vec![create("other")]]);
    let MetaReply::Table { table } = change(&control, None, create("u"), soon()).await.unwrap() else {
        panic!("no table")
    };
    assert_eq!((table.id, id(store.meta.borrow().table("u"))), (TableId(2), Some(TableId(2))));
    let again = change(&control, None, create("u"), soon()).await;
    assert!(matches!(again, Err(ChangeError::Refused(MetaError::TableExists { .. }))), "{again:?}");
}

#[tokio::test]
async fn the_first_replicated_table_waits_for_the_leader_of_its_partition() {
    let (_store, control) = cluster(LEVEL).await;
    let create = create_by(Distribution::Replicated, "d", false);
    let made = change(&control, None, create, Instant::now() + Duration::from_secs(3)).await;
    // The store leads only the first partition.
    assert!(matches!(&made, Err(ChangeError::Unsettled(left)) if *left == [PartitionId(2)].into()), "{made:?}");
}

#[tokio::test]
async fn an_existing_table_waits_for_no_leader() {
    let (store, control) = cluster(LEVEL).await;
    // Its partition has no leader.
    store.apply(create_by(Distribution::Replicated, "d", true)).unwrap();
    control.watch().wait_for(|view| view.meta.everywhere.is_some()).await.unwrap();
    for request in [None, Some(Uuid::from_u128(7))] {
        let there = change(
            &control,
            request,
            create_by(Distribution::Hash(0), "t", true),
            Instant::now() + Duration::from_secs(5),
        )
        .await;
        assert!(matches!(&there, Ok(MetaReply::Table { table }) if table.name == "t"), "{there:?}");
    }
}

#[tokio::test]
async fn a_table_that_the_same_request_made_waits_for_all_leaders_again() {
    let (store, control) = cluster(LEVEL).await;
    // Its partition has no leader.
    store.apply(create_by(Distribution::Replicated, "d", true)).unwrap();
    control.watch().wait_for(|view| view.meta.everywhere.is_some()).await.unwrap();
    let request = Uuid::from_u128(7);
    let first = Box::new(create_by(Distribution::Hash(0), "u", true));
    store.apply(MetaCommand::ChangeOnce { request, since: u64::MAX, change: first, at: None }).unwrap();
    control.watch().wait_for(|view| view.meta.table("u").is_some()).await.unwrap();
    let again = change(
        &control,
        Some(request),
        create_by(Distribution::Hash(0), "u", true),
        Instant::now() + Duration::from_secs(5),
    )
    .await;
    assert!(matches!(again, Err(ChangeError::Unsettled(_))), "{again:?}");
}

#[tokio::test]
async fn a_new_column_is_tested_even_if_this_gateway_does_not_know_its_table_yet() {
    let control = crate::catalog::testkit::behind(testkit::table(vec![testkit::column("k", ColumnType::BigInt)])).await;
    let column = Column { default: Some("'never'".to_owned()), ..testkit::column("d", ColumnType::Date) };
    let add = MetaCommand::AddColumn { table: "t".to_owned(), column, if_not_exists: false };
    let tried = try_table(&control, &add, soon()).await;
    assert!(matches!(tried, Err(ChangeError::Refused(MetaError::Invalid { .. }))), "{tried:?}");
}

#[test]
fn only_a_table_that_may_pass_its_next_test_is_to_be_sent_again() {
    let refused = |fault| refused_table(CreateError::Scratch(ScratchError(fault)));
    assert!(matches!(refused(Fault::Interrupted), ChangeError::Untried(_)));
    let too_large = refused(Fault::Memory("it takes more than 5 s of a processor".to_owned()));
    assert!(matches!(too_large, ChangeError::Refused(MetaError::Invalid { .. })), "{too_large:?}");
}

#[tokio::test]
async fn at_the_first_level_a_change_with_a_lost_answer_is_not_repeated() {
    let (store, control) = cluster(1).await;
    store.meanwhile.lock().push_back(vec![create("t")]);
    let unknown = change(&control, None, drop_table("t"), soon()).await;
    assert!(matches!(unknown, Err(ChangeError::Unknown)), "{unknown:?}");
    assert_eq!(id(store.meta.borrow().table("t")), Some(TableId(2)));
}
