//! The size that a store reports for a table.

use raftduck_model::TableId;

use crate::support::*;

#[tokio::test]
async fn the_size_of_a_table_is_that_of_its_blocks() {
    let (_folder, store) = fresh();
    let table = events();
    apply_all(&store, 1, 1, vec![set_schema(&table), insert(&table, 1, &rows(0, 15_000))]).await;
    store.checkpoint().await.unwrap();
    let bytes = store.table_size(table.id).await.unwrap().bytes;
    let file = store.stats().file_bytes;
    assert!(bytes > 0 && bytes < file, "{bytes} of {file}");
}

#[tokio::test]
async fn a_store_counts_the_rows_of_a_table_and_estimates_its_distinct_values() {
    let (_folder, store) = fresh();
    let table = events();
    apply_all(&store, 1, 1, vec![set_schema(&table), insert(&table, 1, &rows(0, 15_000))]).await;
    store.checkpoint().await.unwrap();
    let counts = store.table_size(table.id).await.unwrap();
    assert_eq!(counts.rows, 15_000);
    assert!((5_000..=20_000).contains(&counts.distinct[&table.column_id(0)]), "{counts:?}");
    assert_eq!(store.table_size(TableId(99)).await, Ok(Default::default()));
}

#[tokio::test]
async fn a_size_follows_later_rows_and_their_checkpoint() {
    let (_folder, store) = fresh();
    let table = events();
    apply_all(&store, 1, 1, vec![set_schema(&table), insert(&table, 1, &rows(0, 15_000))]).await;
    store.checkpoint().await.unwrap();
    let first = store.table_size(table.id).await.unwrap();
    assert_eq!(store.table_size(table.id).await.as_ref(), Ok(&first));
    let more = (1..20).map(|batch| insert(&table, batch + 1, &rows(batch as i64 * 15_000, 15_000)));
    apply_all(&store, 1, 3, more.collect()).await;
    store.table_size(table.id).await.unwrap();
    store.checkpoint().await.unwrap();
    let last = store.table_size(table.id).await.unwrap();
    assert!(last.rows == 300_000 && last.bytes > first.bytes, "{first:?} {last:?}");
}

#[tokio::test]
async fn usage_has_rows_and_bytes_before_and_after_a_checkpoint() {
    let (_folder, store) = fresh();
    let table = events();
    let asked = [table.id, TableId(99)].into();
    apply_all(&store, 1, 1, vec![set_schema(&table), insert(&table, 1, &rows(0, 15_000))]).await;
    for _ in 0..2 {
        let all = store.usage(&asked, true).await.unwrap();
        let usage = all[&table.id];
        assert!(all.len() == 1 && usage.rows == 15_000 && usage.table_bytes > 0 && usage.history_bytes == 0, "{all:?}");
        store.checkpoint().await.unwrap();
    }
}
