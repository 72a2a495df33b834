use raftduck_cluster::route::testkit::{Cluster, cluster};
use raftduck_cluster::testkit::{column, table};
use raftduck_model::{ColumnType, Feature, TableId};
use raftduck_query::testkit::{call, request};
use raftduck_query::{StatementRequest, Statements};
use raftduck_sql::{ParsedStatement, classify};

use super::*;

/// Publishes a catalog with this table to the gateways.
fn publish(cluster: &Cluster, catalog_version: u64, table: Table) {
    cluster.publish.send_modify(|view| {
        let meta = Arc::make_mut(&mut Arc::make_mut(view).meta);
        (meta.level, meta.catalog_version) = (Feature::Rewrite.level(), catalog_version);
        meta.epoch.0 += 1;
        meta.tables.insert(table.id, table);
    });
}

fn asked(sql: &str) -> (StatementRequest, Change) {
    let asked = request(sql, call());
    let ParsedStatement::Change(head) = classify(sql).unwrap() else { panic!("{sql} changes no rows") };
    (asked, head)
}

/// The change that the statement makes to this table, before it begins.
fn row_change<'a>(work: Execution<'a>, head: &'a Change, table: &'a Arc<Table>) -> RowChange<'a> {
    let known = work.control.view();
    RowChange::new(work, head, &known, table).unwrap()
}

#[tokio::test]
async fn hidden_columns_and_system_tables_cannot_be_changed() {
    let cluster = cluster().await;
    publish(&cluster, 1, table(vec![column("k", ColumnType::BigInt), column("v", ColumnType::BigInt)]));
    let (control, statements) = (cluster.control(), Statements::default());
    for (sql, why) in [
        ("DELETE FROM t WHERE _idx > 5", "there is no column _"),
        ("DELETE FROM t WHERE t._IDX > 5", "there is no column _"),
        ("UPDATE t SET v = \"_Ord\"", "there is no column _"),
        ("DELETE FROM \"raftduck.kv\"", "there is no table "),
        ("UPDATE \"RaftDuck.kv\" SET value = 'x'", "there is no table "),
    ] {
        let (asked, head) = asked(sql);
        let refused = change(Execution { statements: &statements, control: &control, asked: &asked }, head).await;
        let refused = refused.err().unwrap().to_string();
        assert!(refused.starts_with(why), "{sql}: {refused}");
    }
}

#[tokio::test]
async fn a_query_of_system_tables_copies_only_the_tables_that_it_names() {
    let cluster = cluster().await;
    publish(&cluster, 1, table(vec![column("k", ColumnType::BigInt)]));
    let (control, statements) = (cluster.control(), Statements::default());
    let (asked, _) = asked("DELETE FROM t");
    let work = Execution { statements: &statements, control: &control, asked: &asked };
    for (sql, has_table) in [("FROM raftduck.kv", false), ("FROM raftduck.kv, t", true), ("FROM t", true)] {
        let query = work.prepare(sql, &control.view().meta).await.unwrap();
        assert_eq!(query.catalog.table("t").is_some(), has_table, "{sql}");
    }
}

#[tokio::test]
async fn an_old_table_definition_keeps_its_catalog_version() {
    let cluster = cluster().await;
    let columns = vec![column("k", ColumnType::BigInt)];
    publish(&cluster, 1, table(columns.clone()));
    let (control, statements) = (cluster.control(), Statements::default());
    let (asked, head) = asked("DELETE FROM t WHERE k > 5");
    let work = Execution { statements: &statements, control: &control, asked: &asked };
    let before = Arc::new(table(columns.clone()));
    let row_change = row_change(work, &head, &before);
    publish(&cluster, 2, table([columns, vec![column("new", ColumnType::BigInt)]].concat()));
    let now = row_change.search.view_now();
    assert_eq!((now.meta.catalog_version, &now.meta.tables), (1, &row_change.search.view.meta.tables));
    assert_eq!(now.meta.epoch, control.view().meta.epoch, "the partition map is the newest");
}

/// Otherwise, one long DELETE with a join would make all other statements fail.
#[tokio::test]
async fn only_statements_that_depend_on_several_rows_need_the_lock() {
    let cluster = cluster().await;
    let table = table(vec![column("k", ColumnType::BigInt)]);
    publish(&cluster, 1, table.clone());
    let table = Arc::new(table);
    let (control, statements) = (cluster.control(), Statements::default());
    let (asked, head) = asked("DELETE FROM t WHERE k > 5");
    let asked = StatementRequest { deadline: Instant::now(), ..asked };
    let work = Execution { statements: &statements, control: &control, asked: &asked };
    let _long = control.table_locks.take(table.id, Access::Exclusive).await;
    for by_row in [true, false] {
        let mut row_change = RowChange { by_row, ..row_change(work, &head, &table) };
        assert_eq!(row_change.lock(Access::Shared).await.is_ok(), by_row);
    }
}

#[tokio::test]
async fn duckdb_accepts_the_query_of_a_statement_with_a_with_clause() {
    let cluster = cluster().await;
    let table = table(vec![column("k", ColumnType::BigInt), column("v", ColumnType::BigInt)]);
    publish(&cluster, 1, table.clone());
    let table = Arc::new(table);
    let (control, statements) = (cluster.control(), Statements::default());
    for sql in [
        "WITH z AS (SELECT 7 AS k) DELETE FROM t WHERE k IN (SELECT k FROM z)",
        "WITH z AS (SELECT 7 AS k) UPDATE t SET (v) = (z.k) FROM z WHERE z.k = t.k",
        // The changed table is not the one of the WITH clause.
        "WITH RECURSIVE t AS (SELECT 7 AS k) DELETE FROM t WHERE v IN (SELECT k FROM t)",
    ] {
        let (asked, head) = asked(sql);
        let work = Execution { statements: &statements, control: &control, asked: &asked };
        let mut row_change = row_change(work, &head, &table);
        row_change.analyse().await.unwrap();
        assert!(!row_change.by_row, "{sql}");
    }
}

/// A long DELETE searches several times. It would delete rows that did not match when it began.
#[tokio::test]
async fn a_statement_has_the_same_time_at_each_search() {
    let cluster = cluster().await;
    publish(&cluster, 1, table(vec![column("k", ColumnType::BigInt), column("ts", ColumnType::Timestamp)]));
    let (control, statements) = (cluster.control(), Statements::default());
    let (asked, _) = asked("DELETE FROM t");
    let work = Execution { statements: &statements, control: &control, asked: &asked };
    let catalog = control.view().meta.clone();
    let find = async || work.prepare("SELECT k FROM t WHERE ts < now()", &catalog).await.unwrap().sql;
    assert_eq!(find().await, find().await);
}

#[test]
fn a_statement_copies_only_the_tables_that_it_names() {
    let mut view = ClusterView::default();
    let meta = Arc::make_mut(&mut view.meta);
    for (id, name) in (1..).zip(["t", "Names", "a \"b\"", "it's", "two words", "other"]) {
        let table = Table { id: TableId(id), name: name.to_owned(), ..table(Vec::new()) };
        meta.tables.insert(table.id, table);
    }
    let sql = r#"DELETE FROM t USING names, "a ""b""" x, 'it''s' y, `two words` WHERE t.k = x.k AND t.k = y.k"#;
    let named = with_named_tables(&view, sql);
    let names: Vec<&str> = named.meta.tables.values().map(|table| table.name.as_str()).collect();
    assert_eq!(names, ["t", "Names", "a \"b\"", "it's", "two words"]);
}
