//! Values that are long compared with the store's memory: DuckDB works on 2,048 rows at a time, however long they are.

use std::sync::Arc;

use arrow::array::{ArrayRef, Int64Array, RecordBatch, StringArray};
use raftduck_engine::{ApplyOutcome, Store};
use raftduck_model::kv::Change;
use raftduck_model::{ColumnType, PartitionId};
use raftduck_rows::arrow_schema;

use crate::support::snapshot::{ONE, moved};
use crate::support::*;

const LONG: usize = 100_000;
const EACH: i64 = 50;
const ENTRIES: u64 = 50;

fn long_rows(from: i64) -> RecordBatch {
    let keys: ArrayRef = Arc::new(Int64Array::from_iter_values(from..from + EACH));
    let texts = (from..from + EACH).map(|key| Some(format!("{key:05}").repeat(LONG / 5)));
    RecordBatch::try_new(arrow_schema::of_table(&events()), vec![keys, Arc::new(texts.collect::<StringArray>())])
        .unwrap()
}

#[tokio::test]
#[ignore = "slow: cargo xtask stress"]
async fn stress_rows_of_long_texts_are_kept_read_changed_and_moved() {
    let (folder, store) = fresh_small(128);
    apply(&store, 1, 1, set_schema(&events())).await;
    for entry in 0..ENTRIES {
        let rows = long_rows(entry as i64 * EACH);
        apply(&store, 1, entry + 2, insert(&events(), u128::from(entry), &rows)).await;
        if entry % 5 == 0 {
            store.checkpoint().await.unwrap();
        }
    }
    store.checkpoint().await.unwrap();
    let sql = "SELECT count(*), count(v), sum(len(v))::BIGINT, max(k) FROM events";
    let all = ENTRIES as i64 * EACH;
    let wanted = |rows: i64| [format!("{rows}|{rows}|{}|{}", rows * LONG as i64, all - 1)];
    assert_eq!(text(&store, sql, &[events()]).await, wanted(all));

    // The padding between rows is deleted with them.
    let of_first = "SELECT count(*) FROM store.main.t1 WHERE _idx = 2 AND _ord < 2";
    assert!(number(&store, of_first, &[]).await > 2);
    apply(&store, 1, ENTRIES + 2, command(1, rewrite(part(99, &rows(0, 0)), vec![(2, 0), (2, 1)]))).await;
    assert_eq!(number(&store, of_first, &[]).await, 0);
    store.checkpoint().await.unwrap();

    let (_other, moved) = moved(&store).await;
    moved.checkpoint().await.unwrap();
    assert_eq!(text(&moved, sql, &[events()]).await, wanted(all - 2));
    close(store);
    assert_eq!(text(&small(folder.path(), 128), sql, &[events()]).await, wanted(all - 2));
}

#[tokio::test]
async fn long_values_of_keys_are_written_over_and_over() {
    let (folder, store) = fresh_small(128);
    let value = |index: u64| vec![index as u8; 1 << 20];
    let last = 400;
    for index in 1..=last {
        let then = vec![Change { key: format!("k{}", index % 4).into(), value: Some(value(index).into()) }];
        apply(&store, 1, index, command(1, change_keys(index, then))).await;
        if index % 20 == 0 {
            store.checkpoint().await.unwrap();
        }
    }
    let check = |store: &Store| {
        for index in last - 3..=last {
            let found = store.partition(PartitionId(1)).value(format!("k{}", index % 4).as_bytes()).unwrap();
            assert_eq!((found.revision.0, found.value == value(index)), (index, true));
        }
    };
    check(&store);
    let pieces = number(&store, "SELECT count(*) FROM store.main.kv_pieces", &[]).await;
    assert!(pieces < 20_000, "no old values were deleted");
    let (_other, moved) = moved(&store).await;
    check(&moved);
    close(store);
    check(&small(folder.path(), 128));
}

/// The file has a copy of the definition for each partition.
#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn many_partitions_know_a_wide_table() {
    let (folder, store) = fresh_small(128);
    let mut wide = events();
    wide.columns = (0..1_600).map(|place| column(&format!("{place:0250}"), ColumnType::BigInt)).collect();
    let partitions = 150;
    for partition in 1..=partitions {
        apply(&store, partition, 1, set_schema(&wide)).await;
        if partition % 30 == 0 {
            store.checkpoint().await.unwrap();
        }
    }
    let rows = number(&store, "SELECT count(*) FROM store.main.schemas WHERE part = 1", &[]).await;
    assert!(rows > 20, "there is no padding after the definition");
    let (_other, moved) = moved(&store).await;
    assert!(moved.knows(ONE, wide.id, wide.version));
    close(store);
    let store = small(folder.path(), 128);
    assert!((1..=partitions).all(|partition| store.knows(PartitionId(partition), wide.id, wide.version)));
}

/// Releases before the fifth level would return the padding rows.
#[tokio::test]
async fn what_an_older_release_could_not_read_is_written_only_from_its_level_on() {
    let (_folder, store) = fresh_with(|options| options.level = 4);
    apply(&store, 1, 1, set_schema(&events())).await;
    let count = "SELECT count(*) FROM store.main.t1";
    apply(&store, 1, 2, insert(&events(), 1, &long_rows(0))).await;
    assert_eq!(number(&store, count, &[]).await, EACH);
    store.set_level(5);
    apply(&store, 1, 3, insert(&events(), 2, &long_rows(EACH))).await;
    assert!(number(&store, count, &[]).await > 5 * EACH);
    assert_eq!(text(&store, "SELECT count(*), max(k) FROM events", &[events()]).await, ["100|99"]);
}

/// DuckDB keeps an added column in memory uncompressed, for all rows at once.
#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_large_table_gets_a_column_in_little_memory() {
    let (folder, store) = fresh_small(64);
    let mut table = events();
    table.columns.truncate(1);
    let entries = 100;
    apply(&store, 1, 1, set_schema(&table)).await;
    for entry in 0..entries {
        let keys: ArrayRef = Arc::new(Int64Array::from_iter_values(entry * 100_000..(entry + 1) * 100_000));
        let rows = RecordBatch::try_new(arrow_schema::of_table(&table), vec![keys]).unwrap();
        apply(&store, 1, entry as u64 + 2, insert(&table, entry as u128, &rows)).await;
    }
    store.checkpoint().await.unwrap();
    table.version.0 += 1;
    table.columns.push(column("w", ColumnType::Varchar));
    table.columns[1].default = Some("'as ever'".into());
    let widened = apply(&store, 1, entries as u64 + 2, set_schema(&table)).await;
    assert_eq!(widened, ApplyOutcome::Done);
    store.checkpoint().await.unwrap();
    let sql = "SELECT count(*), max(k), min(w), max(w) FROM events";
    let wanted = [format!("{}|{}|as ever|as ever", entries * 100_000, entries * 100_000 - 1)];
    assert_eq!(text(&store, sql, std::slice::from_ref(&table)).await, wanted);
    close(store);
    assert_eq!(text(&small(folder.path(), 64), sql, &[table]).await, wanted);
}

/// Each field takes memory, and a row group of all fields may exceed the limit.
#[tokio::test]
async fn a_table_gets_a_struct_of_many_fields_in_little_memory() {
    let (_folder, store) = fresh_small(128);
    let mut table = events();
    apply(&store, 1, 1, set_schema(&table)).await;
    apply(&store, 1, 2, insert(&table, 1, &rows(0, 50_000))).await;
    store.checkpoint().await.unwrap();
    table.version.0 += 1;
    let fields = (0..300).map(|place| (format!("f{place}"), ColumnType::BigInt));
    table.columns.push(column("s", ColumnType::Struct(fields.collect())));
    assert_eq!(apply(&store, 1, 3, set_schema(&table)).await, ApplyOutcome::Done);
    store.checkpoint().await.unwrap();
    assert_eq!(text(&store, "SELECT count(*), max(k), count(s) FROM events", &[table]).await, ["50000|49999|0"]);
}
