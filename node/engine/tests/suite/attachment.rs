//! The file is detached and attached again under load. No query may miss a row or fail.

use std::sync::Arc;

use arrow::array::{ArrayRef, Int64Array, RecordBatch, new_null_array};
use arrow::datatypes::DataType;
use raftduck_engine::Store;
use raftduck_model::kv::Change;
use raftduck_model::{ColumnType, CommandBody, PartitionId, Table, TableId};
use raftduck_rows::arrow_schema;
use tempfile::TempDir;

use crate::support::snapshot::wider;
use crate::support::*;

const COLUMNS: usize = 1_000;
const ROWS: i64 = 1_000;
const PARTS: u64 = 24;

fn wide() -> Table {
    let mut table = events();
    table.columns = vec![column("id", ColumnType::BigInt)];
    table.columns.extend((1..COLUMNS).map(|place| column(&format!("c{place}"), ColumnType::TinyInt)));
    table
}

fn wide_rows(table: &Table, from: i64) -> RecordBatch {
    let ids: ArrayRef = Arc::new(Int64Array::from_iter_values(from..from + ROWS));
    let nulls = (1..COLUMNS).map(|_| new_null_array(&DataType::Int8, ROWS as usize));
    RecordBatch::try_new(arrow_schema::of_table(table), [ids].into_iter().chain(nulls).collect()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn memory_for_wide_rows_is_freed_while_writes_and_queries_go_on() {
    let (folder, store) = fresh_small(64);
    let table = wide();
    apply(&store, 1, 1, set_schema(&table)).await;

    let all = PARTS as i64 * ROWS;
    let reader = tokio::spawn({
        let (store, table) = (store.clone(), table.clone());
        async move {
            let (mut last, mut answers) = (0, 0);
            while last < all {
                let now = number(&store, "SELECT count(id) FROM events", std::slice::from_ref(&table)).await;
                assert!(now >= last && now % ROWS == 0, "{now} rows after {last}");
                (last, answers) = (now, answers + 1);
            }
            answers
        }
    });
    for index in 0..PARTS {
        let rows = wide_rows(&table, index as i64 * ROWS);
        apply(&store, 1, index + 2, insert(&table, u128::from(index), &rows)).await;
        store.checkpoint().await.unwrap();
    }
    assert!(reader.await.unwrap() > 1);
    let attachments = store.stats().reattachments;
    assert!(attachments > 1, "attached again {attachments} times: once for the table's width is not enough");

    let sum = "SELECT sum(id)::BIGINT FROM events";
    assert_eq!(number(&store, sum, std::slice::from_ref(&table)).await, all * (all - 1) / 2);
    close(store);
    let store = small(folder.path(), 64);
    assert_eq!(store.stats().reattachments, 1, "the file was not attached again for the wide table");
    assert_eq!(number(&store, sum, std::slice::from_ref(&table)).await, all * (all - 1) / 2);
}

/// Changes that opening makes in the file are in no log, so attaching the file again would lose them.
#[tokio::test]
async fn a_file_of_an_earlier_release_with_a_wide_table_gets_the_missing_system_tables() {
    let (folder, store) = fresh_small(64);
    apply(&store, 1, 1, set_schema(&wide())).await;
    close(store);
    change_file(folder.path(), "DROP TABLE kv; DROP TABLE kv_pieces");

    let store = small(folder.path(), 64);
    let then = vec![Change { key: "a".into(), value: Some("1".into()) }];
    apply(&store, 1, 2, command(1, change_keys(1, then))).await;
    store.checkpoint().await.unwrap();
    close(store);
    let store = small(folder.path(), 64);
    assert_eq!(store.partition(PartitionId(1)).value(b"a").unwrap().value, "1");
}

/// A store with 5,000 rows of `events` in one row group, and a wide table, because of which new row groups have 2,048
/// rows.
async fn with_smaller_row_groups() -> (TempDir, Store) {
    let (folder, store) = fresh_small(128);
    let wide = Table { id: TableId(2), name: "wide".into(), ..wide() };
    apply(&store, 1, 1, set_schema(&events())).await;
    apply(&store, 1, 2, insert(&events(), 1, &rows(0, 5_000))).await;
    apply(&store, 1, 3, set_schema(&wide)).await;
    store.checkpoint().await.unwrap();
    assert!(store.stats().reattachments > 0);
    (folder, store)
}

/// Smaller row groups are urgent: attaching the file for them ends the queries that are in the way.
#[tokio::test]
async fn a_recreated_wide_table_does_not_attach_the_file_again() {
    let (_folder, store) = fresh_small(64);
    for round in 0..3 {
        let table = Table { id: TableId(1 + round), ..wide() };
        let index = u64::from(round) * 2 + 1;
        apply(&store, 1, index, set_schema(&table)).await;
        store.checkpoint().await.unwrap();
        apply(&store, 1, index + 1, command(1, CommandBody::DropTable(table.id))).await;
        store.checkpoint().await.unwrap();
        assert_eq!(store.stats().reattachments, 1, "after round {round}");
    }
}

/// Otherwise DuckDB would append to the large row group, split it, and fail at every later entry.
#[tokio::test]
async fn a_table_takes_rows_after_it_got_a_column_and_row_groups_became_smaller() {
    let (folder, store) = with_smaller_row_groups().await;
    apply(&store, 1, 4, set_schema(&wider())).await;
    assert_eq!(apply(&store, 1, 5, insert(&events(), 2, &rows(5_000, 1))).await, written(1));
    let all = "SELECT count(*) FROM events WHERE w = 1.5";
    assert_eq!(number(&store, all, &[wider()]).await, 5_001);
    store.checkpoint().await.unwrap();
    close(store);
    assert_eq!(number(&small(folder.path(), 128), all, &[wider()]).await, 5_001);
}

#[tokio::test]
async fn a_snapshot_may_widen_a_table_after_row_groups_became_smaller() {
    let ((_folder, store), (_other, from)) = (with_smaller_row_groups().await, fresh());
    let kinds = vec![set_schema(&events()), set_schema(&wider()), insert(&events(), 1, &rows(5_000, 7))];
    apply_all(&from, 2, 1, kinds).await;
    let exported = from.export(PartitionId(2)).await.unwrap();
    store.install(PartitionId(2), &exported.folder).await.unwrap();
    assert_eq!(number(&store, "SELECT count(*) FROM events WHERE w = 1.5", &[wider()]).await, 5_007);
}

#[tokio::test]
async fn a_new_file_has_the_storage_version_of_all_releases() {
    let (folder, store) = fresh_with(|_| {});
    close(store);
    let file = duckdb::Connection::open(folder.path().join("rows/store.duckdb")).unwrap();
    let version = "SELECT tags['storage_version'] FROM duckdb_databases() WHERE database_name = 'store'";
    assert_eq!(file.query_row(version, [], |row| row.get::<_, String>(0)).unwrap(), "v2.0.0+");
}
