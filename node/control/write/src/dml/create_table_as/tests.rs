use parking_lot::Mutex;
use raftduck_cluster::control::Control;
use raftduck_cluster::route::SplitError;
use raftduck_cluster::route::testkit::cluster;
use raftduck_cluster::testkit;
use raftduck_cluster::view::{ClusterView, Leader};
use raftduck_model::meta::{Meta, MetaCommand};
use raftduck_model::{ColumnType, Feature, GroupId, PartitionId};
use raftduck_query::testkit::{call, request};
use raftduck_query::{Options, Statements};
use raftduck_request::problem::{Code, Problem};
use raftduck_sql::{ParsedStatement, classify};
use raftduck_wire::proto::store::store_server::Store;
use raftduck_wire::proto::store::{MetaRequest, MetaResponse, meta_response};
use tokio::sync::watch;
use tonic::{Request, Response, Status};

use super::*;

#[test]
fn a_failed_create_table_as_says_whether_a_retry_can_help() {
    let append = |failure| {
        let failed = BTreeMap::from([(PartitionId(1), failure)]);
        let error = AppendError { failed, written: vec![PartitionId(2)], ..AppendError::default() };
        StatementError::from(WriteError::Append { error, key: None, created: false })
    };
    for (error, code) in [
        (StatementError::from(SplitError::RowTooLarge { row: 7, most: 1 }), Code::TooLarge),
        (append(Failure::Final(PermanentFailure::DiskFull("no room".to_owned()))), Code::DiskFull),
        (append(Failure::Final(PermanentFailure::Invalid("no store can hold it".to_owned()))), Code::Internal),
        (append(Failure::Unknown), Code::NoLeader),
        (StatementError::from(ChangeError::Unknown), Code::NoLeader),
        (StatementError::Cancelled, Code::Cancelled),
    ] {
        assert_eq!(Problem::from(creation_error(error)).code(), code);
    }
}

#[test]
fn equal_column_names_of_a_join_become_distinct_in_a_new_table() {
    let found = ["id", "v", "ID"].map(|name| (name.to_owned(), "BIGINT".to_owned()));
    let columns = table_columns(found.into(), false).unwrap();
    assert_eq!(columns.iter().map(|column| column.name.as_str()).collect::<Vec<_>>(), ["id", "v", "ID_1"]);
}

#[tokio::test]
async fn by_name_writes_each_column_to_that_of_the_same_name() {
    let cluster = cluster().await;
    let table = testkit::table(["k", "v"].map(|name| testkit::column(name, ColumnType::BigInt)).into());
    let (control, statements) = (cluster.control(), Statements::default());
    let sql = "INSERT INTO t BY NAME SELECT 1 AS V, 2 AS k";
    let asked = request(sql, call());
    let Ok(ParsedStatement::InsertSelect(head)) = classify(sql) else { panic!("{sql}") };
    let work = Execution { statements: &statements, control: &control, asked: &asked };
    let positions = InsertSelect { work, query: &head.rows }.positions(&table, &head).await;
    assert_eq!(positions.unwrap(), [1, 0]);
}

/// A store that leads the meta group, and accepts every command.
#[derive(Clone, Default)]
struct Catalog(Arc<Mutex<Vec<MetaCommand>>>);

#[tonic::async_trait]
impl Store for Catalog {
    async fn meta(&self, request: Request<MetaRequest>) -> Result<Response<MetaResponse>, Status> {
        self.0.lock().push(serde_json::from_slice(&request.into_inner().command).unwrap());
        let reply = serde_json::to_vec(&MetaReply::Done).unwrap();
        let outcome = Some(meta_response::Outcome::Reply(reply.into()));
        Ok(Response::new(MetaResponse { outcome, catalog_version: 1 }))
    }
}

/// The error for the table `u` if its only partition has no leader, and the commands that the meta group received.
async fn renamed(written: Result<RowsAnswer, StatementError>) -> (Code, Vec<MetaCommand>) {
    let (catalog, store, stores) = (Catalog::default(), testkit::store(1), testkit::stores());
    stores.set_addresses([(store, testkit::serve(catalog.clone()).await)].into());
    let table = testkit::table(vec![testkit::column("k", ColumnType::BigInt)]);
    let tables = [Table { name: "u".to_owned(), ..table }];
    let meta = Meta {
        level: Feature::RenameTable.level(),
        partitions: vec![testkit::partition(1)],
        ..Meta::from_iter(tables)
    };
    let leaders = [(GroupId::META, Leader { store, term: 1, ready: true })].into();
    let view = ClusterView { meta: Arc::new(meta), leaders, ..ClusterView::default() };
    let (control, statements) = (Control::scripted(watch::channel(Arc::new(view)).1, stores), Statements::default());
    let options = Options { timeout: Some(std::time::Duration::from_millis(1)), ..Options::default() };
    let asked = raftduck_query::testkit::request_with("CREATE TABLE t AS SELECT 1", options, call());
    let insert = InsertSelect {
        work: Execution { statements: &statements, control: &control, asked: &asked },
        query: "SELECT 1",
    };
    let made =
        insert.rename("u".to_owned(), &QualifiedName::main("t"), Existing::Fail, written, Duration::from_secs(3)).await;
    let unwrapped = |command| match command {
        MetaCommand::ChangeOnce { change, .. } => *change,
        command => command,
    };
    let told = catalog.0.lock().iter().cloned().map(unwrapped).collect();
    (Problem::from(made.unwrap_err()).code(), told)
}

#[tokio::test]
async fn a_partition_without_a_leader_does_not_hide_whether_the_table_exists() {
    let answer = RowsAnswer {
        table: "t".to_owned(),
        rows: 1,
        change: None,
        duplicate: false,
        earlier: None,
        created: false,
        notes: Vec::new(),
        elapsed_ms: 0.0,
    };
    let failed = StatementError::from(ChangeError::Unsettled([PartitionId(1)].into()));
    let (full, dropped) = tokio::join!(renamed(Ok(answer)), renamed(Err(failed)));
    let rename = MetaCommand::RenameTable { table: "u".to_owned(), to: "t".to_owned() };
    assert_eq!(full, (Code::OutcomeUnknown, vec![rename]));
    let drop = MetaCommand::DropTable { name: "u".to_owned(), if_exists: true };
    assert_eq!(dropped, (Code::NoLeader, vec![drop]));
}
