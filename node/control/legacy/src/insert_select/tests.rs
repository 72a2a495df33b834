use std::collections::{BTreeMap, BTreeSet};

use crate::WritePath;
use raftduck_cluster::route::testkit::cluster;
use raftduck_cluster::route::{AppendError, NotWrittenReason};
use raftduck_cluster::testkit;
use raftduck_model::{ColumnType, PartitionId};
use raftduck_query::testkit::{call, request};
use raftduck_query::{RequestContext, StatementRequest, Statements};
use tokio::time::Instant;

use super::*;

/// Stores of the first release cannot say which request a key belongs to.
#[tokio::test]
async fn computed_rows_with_a_key_are_refused_until_every_store_can_look_up_keys() {
    let cluster = cluster().await;
    cluster.tell(&testkit::table(vec![testkit::column("k", ColumnType::Varchar)]));
    let (control, statements) = (cluster.control(), Statements::default());
    for sql in ["INSERT INTO t (k) SELECT 'a'", "INSERT INTO t (k) VALUES (uuid())", "CREATE TABLE u AS SELECT 1"] {
        let call = RequestContext { key: Some("job-1".to_owned()), ..call() };
        let asked = request(sql, call);
        let refused =
            WritePath::of(&control).run(Execution { statements: &statements, control: &control, asked: &asked }).await;
        assert!(matches!(refused, Err(StatementError::Refused { .. })), "{sql}");
    }
    assert!(cluster.truth.lock().written.is_empty());
}

#[tokio::test]
async fn the_query_of_an_insert_may_follow_a_with_clause_or_name_its_columns() {
    let cluster = cluster().await;
    let columns = ["k", "v"].map(|name| testkit::column(name, ColumnType::BigInt));
    cluster.tell(&testkit::table(columns.into()));
    let (control, statements) = (cluster.control(), Statements::default());
    for (sql, is_accepted) in [
        ("WITH z AS (SELECT 7 AS a) INSERT INTO t (k) SELECT a FROM z -- all", true),
        ("WITH z AS (SELECT 7 AS a) INSERT INTO t (k) WITH z AS (SELECT a + 1 AS a FROM z) FROM z", true),
        ("INSERT INTO t BY NAME SELECT 1 AS V, 2 AS k", true),
        ("INSERT INTO t BY NAME SELECT 1 AS v", true),
        ("INSERT INTO t BY NAME SELECT 1 AS w", false),
    ] {
        let before = cluster.truth.lock().rows();
        let asked = request(sql, call());
        let written =
            WritePath::of(&control).run(Execution { statements: &statements, control: &control, asked: &asked }).await;
        assert_eq!(written.is_ok(), is_accepted, "{sql}: {:?}", written.err());
        assert_eq!(cluster.truth.lock().rows(), before + u32::from(is_accepted), "{sql}");
    }
}

/// Regression: once stores had no room for five seconds, the whole query had to run again.
#[tokio::test]
async fn computed_rows_are_sent_again_until_the_deadline_if_certainly_none_are_written() {
    let cluster = cluster().await;
    let (control, statements) = (cluster.control(), Statements::default());
    let mut asked = request("INSERT INTO t SELECT 7", call());
    let check = |asked: &StatementRequest, failure, written| {
        let failed = BTreeMap::from([(PartitionId(1), failure)]);
        let error = AppendError { failed, written, ..AppendError::default() };
        let insert = InsertInParts { work: Execution { statements: &statements, control: &control, asked }, query: "" };
        insert.check_retry(WriteError::Append { error, key: None, created: false }.into())
    };
    let unwritten = || Failure::NotWritten(NotWrittenReason::Unsent);
    assert!(check(&asked, unwritten(), Vec::new()).is_ok());
    assert!(check(&asked, unwritten(), vec![PartitionId(2)]).is_err());
    assert!(check(&asked, Failure::Unknown, Vec::new()).is_err());
    asked.call.cancelled.cancel();
    assert!(matches!(check(&asked, unwritten(), Vec::new()), Err(StatementError::Cancelled)));
    asked.deadline = Instant::now();
    assert!(matches!(check(&asked, unwritten(), Vec::new()), Err(StatementError::Write(_))));
}

#[tokio::test]
async fn every_partition_learns_of_a_new_table_whose_rows_come_while_the_query_runs() {
    let cluster = cluster().await;
    let table = Arc::new(testkit::table(vec![testkit::column("k", ColumnType::BigInt)]));
    cluster.tell(&table);
    let (control, statements) = (cluster.control(), Statements::default());
    let asked = request("CREATE TABLE t AS SELECT 7", call());
    let insert = InsertInParts {
        work: Execution { statements: &statements, control: &control, asked: &asked },
        query: "SELECT 7",
    };
    assert_eq!(insert.stream(table, &[0]).await.unwrap().rows, 1);
    let truth = cluster.truth.lock();
    let partitions: BTreeSet<u32> = truth.written.keys().map(|(partition, _)| *partition).collect();
    assert_eq!((truth.rows(), partitions), (1, BTreeSet::from([1, 2, 3])));
}
