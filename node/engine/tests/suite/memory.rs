//! Small changes for which DuckDB needs more memory than the smallest store has.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, Int64Array, RecordBatch};
use arrow::datatypes::Int64Type;
use raftduck_model::{ColumnType, PartitionId, Table, TableId, limits};
use raftduck_rows::arrow_schema;

use crate::support::snapshot::{ONE, moved};
use crate::support::*;

const COUNT: &str = "SELECT count(*) FROM events";

pub(crate) fn widest(id: u32) -> Table {
    let columns = (0..limits::COLUMNS).map(|place| column(&format!("c{place}"), ColumnType::BigInt)).collect();
    Table { id: TableId(id), name: format!("wide{id}"), columns, ..events() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: cargo xtask stress"]
async fn stress_rows_in_every_row_group_are_deleted() {
    // With so wide a table in the file, row groups have 2,048 rows. Each has rows of both partitions.
    const ENTRIES: u64 = 600;
    const EACH: i64 = 1_000;
    let (folder, store) = fresh_small(128);
    apply(&store, 2, 1, set_schema(&widest(9))).await;
    store.checkpoint().await.unwrap();
    apply(&store, 1, 1, set_schema(&events())).await;
    apply(&store, 2, 2, set_schema(&events())).await;
    for entry in 0..ENTRIES {
        for (partition, first) in [(1, 2), (2, 3)] {
            let rows = rows(entry as i64 * EACH, EACH);
            apply(&store, partition, first + entry, insert(&events(), entry.into(), &rows)).await;
        }
    }
    store.checkpoint().await.unwrap();

    // One row of each entry is deleted. Queries must see all of these deletions or none.
    let all = 2 * ENTRIES as i64 * EACH;
    let then = all - ENTRIES as i64;
    let asker = tokio::spawn({
        let store = store.clone();
        async move {
            let mut last = all;
            while last > then {
                // The query may be ended if memory is short.
                let Ok((_, batches)) = run(&store, spec(COUNT, &[events()])).await else { continue };
                last = batches[0].column(0).as_primitive::<Int64Type>().value(0);
                assert!([all, then].contains(&last), "{last} of {all} rows");
            }
        }
    });
    let gone = (3..3 + ENTRIES).map(|entry| (entry, 7)).collect();
    let outcome = apply(&store, 2, 3 + ENTRIES, command(1, rewrite(part(9_999, &rows(0, 0)), gone))).await;
    assert_eq!(outcome, written(0));
    asker.await.unwrap();
    assert_eq!(number(&store, "SELECT count(*) FROM store.main.t1", &[]).await, then);

    store.remove(ONE).await.unwrap();
    assert_eq!(store.inconsistent(ONE), None);
    let left = ENTRIES as i64 * (EACH - 1);
    assert_eq!(number(&store, "SELECT count(*) FROM store.main.t1", &[]).await, left);
    close(store);
    assert_eq!(number(&small(folder.path(), 128), COUNT, &[events()]).await, left);
}

/// Deleted rows remain in the file until the store has removed them in steps.
#[tokio::test]
async fn a_store_that_ended_while_it_deleted_rows_continues_at_its_next_start() {
    let (folder, store) = fresh();
    for partition in [1, 2] {
        apply(&store, partition, 1, set_schema(&events())).await;
        apply(&store, partition, 2, insert(&events(), 1, &rows(10, 5))).await;
    }
    close(store);
    change_file(folder.path(), "INSERT INTO gone VALUES (1, 1, 2, 0), (1, 1, 2, 3), (1, 1, 2, 4)");

    let store = open(folder.path());
    assert_eq!(text(&store, "SELECT k FROM events ORDER BY k", &[events()]).await.len(), 7);
    while number(&store, "SELECT count(*) FROM store.main.gone", &[]).await > 0 {}
    let left = text(&store, "SELECT _part, c0 FROM store.main.t1 ORDER BY ALL", &[]).await;
    assert_eq!(left, ["1|11", "1|12", "2|10", "2|11", "2|12", "2|13", "2|14"]);
}

#[tokio::test]
#[ignore = "slow: cargo xtask stress"]
async fn stress_a_row_in_each_of_many_wide_tables_is_written_and_moved() {
    const TABLES: u32 = 24;
    let (_folder, store) = fresh_small(128);
    let tables: Vec<Table> = (1..=TABLES).map(widest).collect();
    for (table, index) in tables.iter().zip(1..) {
        apply(&store, 1, index, set_schema(table)).await;
    }
    // All rows are applied in one batch, as after a start.
    let row = |table: &Table| {
        let values = table.columns.iter().map(|_| Arc::new(Int64Array::from(vec![i64::from(table.id.0)])) as ArrayRef);
        let row = RecordBatch::try_new(arrow_schema::of_table(table), values.collect()).unwrap();
        insert(table, table.id.0.into(), &row)
    };
    let outcomes = apply_all(&store, 1, u64::from(TABLES) + 1, tables.iter().map(row).collect()).await;
    assert!(outcomes.iter().all(|outcome| *outcome == written(1)));
    store.checkpoint().await.unwrap();

    let (other, moved) = moved(&store).await;
    assert_eq!((moved.inconsistent(ONE), moved.partition(ONE).applied()), (None, store.partition(ONE).applied()));
    close(moved);
    let moved = small(other.path(), 128);
    assert_eq!(moved.partitions().into_keys().collect::<Vec<_>>(), [PartitionId(1)]);
    for table in tables {
        let sql = format!("SELECT max(c{}) FROM {}", limits::COLUMNS - 1, table.name);
        assert_eq!(number(&moved, &sql, std::slice::from_ref(&table)).await, i64::from(table.id.0));
    }
}

/// Until all stores have the next level, an older release may open the file, and would return the deleted rows again.
#[tokio::test]
async fn tombstones_are_written_only_if_no_older_release_can_open_the_file() {
    const ENTRIES: u64 = 140;
    for (level, is_written) in [(5, false), (6, true)] {
        let (_folder, store) = fresh_small(128);
        store.set_level(level);
        // With so wide a table in the file, row groups have 2,048 rows.
        apply(&store, 1, 1, set_schema(&widest(9))).await;
        apply(&store, 1, 2, set_schema(&events())).await;
        for entry in 0..ENTRIES {
            apply(&store, 1, 3 + entry, insert(&events(), entry.into(), &rows(entry as i64 * 1_000, 1_000))).await;
        }
        let gone = (3..3 + ENTRIES).map(|entry| (entry, 7)).collect();
        apply(&store, 1, 3 + ENTRIES, command(1, rewrite(part(9_999, &rows(0, 0)), gone))).await;
        assert_eq!(number(&store, COUNT, &[events()]).await, ENTRIES as i64 * 999);
        // Rows that were deleted from this table keep their storage until the next checkpoint.
        let places = number(&store, "SELECT count(*) FROM pragma_storage_info('store.main.gone')", &[]).await;
        assert_eq!(places > 0, is_written, "at level {level}");
    }
}
