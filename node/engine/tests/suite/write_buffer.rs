//! The write buffer changes when and where rows are written, and nothing else.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arrow::array::{AsArray, ListArray, RecordBatch};
use arrow::buffer::OffsetBuffer;
use arrow::datatypes::{DataType, Int64Type};
use proptest::prelude::*;
use raftduck_engine::{Compaction, Copied, PinSpec, QuerySpec, Store, StoreOptions};
use raftduck_model::catalog::TableChange;
use raftduck_model::ident::quote;
use raftduck_model::table::{ColumnChange, Conversion};
use raftduck_model::{ColumnId, ColumnType, CommandBody, LogIndex, PartitionId, Payload, Rewrite, Table, TableId};
use raftduck_rows::arrow_schema;
use raftduck_txn::Visibility;
use tempfile::TempDir;

use crate::support::types::all_types;
use crate::support::*;

const GROUP: i64 = 32_768;

/// A store that buffers all rows of the table.
fn eager(table: &Table, key: &[u32]) -> (TempDir, Store) {
    let (folder, store) = fresh_with(|options| options.compaction = Compaction::Eager);
    store.set_sort_keys([(table.id, key.iter().copied().map(ColumnId).collect())].into());
    (folder, store)
}

async fn until(is_done: impl AsyncFn() -> bool) {
    let begun = Instant::now();
    while !is_done().await {
        assert!(begun.elapsed() < Duration::from_secs(120), "the store does not get there");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_load_is_written_once_in_sorted_row_groups_of_one_partition() {
    const ENTRIES: i64 = 6;
    const ROWS: i64 = 50_000;
    let (folder, store) = eager(&events(), &[0]);
    let load = || (0..ENTRIES).map(|entry| insert(&events(), entry as u128, &rows(-entry * ROWS, ROWS)));
    for partition in [1, 2] {
        apply(&store, partition, 1, set_schema(&events())).await;
    }
    for partition in [1, 2] {
        apply_all(&store, partition, 2, load().collect()).await;
    }
    assert_eq!(number(&store, "SELECT count(*) FROM events", &[events()]).await, 2 * ENTRIES * ROWS);
    // The end of the load alone brings a checkpoint.
    until(async || store.stats().buffered_bytes == 0).await;
    store.checkpoint().await.unwrap();
    let groups = format!(
        "SELECT count(*) FROM pragma_storage_info('store.main.t1')
         WHERE column_path = '[0]' AND count = {GROUP} AND compression = 'Constant'"
    );
    assert!(number(&store, &groups, &[]).await >= 16);
    let descents =
        "SELECT count(*) FROM (FROM store.main.t1 QUALIFY c0 < lag(c0) OVER (PARTITION BY _part ORDER BY rowid))";
    assert!(number(&store, descents, &[]).await <= 6, "each partition has at most four runs");

    let passed = "SELECT count(*) FROM store.main.compacted WHERE idx = 7 AND ord = 50000";
    until(async || number(&store, passed, &[]).await == 2).await;
    assert_eq!(store.stats().compacted_rows, 0);
    let store = reopen(store, folder.path());
    assert_eq!(number(&store, passed, &[]).await, 2);
}

#[tokio::test]
async fn the_last_rows_of_a_load_lie_in_the_order_of_their_partitions() {
    let (_folder, store) = fresh();
    store.set_sort_keys([(events().id, Vec::new())].into());
    for partition in 1..=5 {
        apply(&store, partition, 1, set_schema(&events())).await;
    }
    apply_all(&store, 5, 2, (0..8).map(|entry| insert(&events(), entry, &rows(0, GROUP))).collect()).await;
    // In another order than that of their sizes.
    for (partition, count) in [(1, 9_000), (2, 11_000), (3, 10_000), (4, 12_000)] {
        apply(&store, partition, 2, insert(&events(), 1, &rows(0, count))).await;
    }
    store.checkpoint().await.unwrap();
    let descents = "SELECT count(*) FROM
        (FROM store.main.t1 WHERE _part < 5 QUALIFY _part < lag(_part) OVER (ORDER BY rowid))";
    assert_eq!(number(&store, descents, &[]).await, 0);
}

#[tokio::test]
async fn rows_from_before_a_load_are_compacted_and_its_runs_are_not() {
    let (_folder, store) = fresh_with(|options| options.compaction = Compaction::Eager);
    apply_all(&store, 1, 1, vec![set_schema(&events()), insert(&events(), 1, &rows(0, 5 * GROUP))]).await;
    store.set_sort_keys([(events().id, Vec::new())].into());
    apply(&store, 1, 3, insert(&events(), 2, &rows(0, 8 * GROUP))).await;
    let passed = "SELECT count(*) FROM store.main.compacted WHERE idx = 3 AND ord = 8 * 32768";
    until(async || number(&store, passed, &[]).await == 1 && store.stats().pending_compaction_rows == 0).await;
    assert!((4 * GROUP..=5 * GROUP).contains(&(store.stats().compacted_rows as i64)));
    assert_eq!(number(&store, "SELECT count(*) FROM events", &[events()]).await, 13 * GROUP);
}

#[tokio::test]
async fn buffered_rows_count_as_read() {
    let (_folder, store) = eager(&events(), &[]);
    apply_all(&store, 1, 1, vec![set_schema(&events()), insert(&events(), 1, &rows(0, 5_000))]).await;
    for _ in 0..2 {
        let mut answer = store.query(spec("SELECT sum(k) FROM events", &[events()])).await.unwrap();
        while answer.next().await.unwrap().is_some() {}
        assert_eq!(answer.scanned().rows, 5_000);
    }
}

#[tokio::test]
async fn the_buffer_stays_within_its_memory() {
    const BUDGET: usize = 1 << 20;
    let (_folder, store) =
        fresh_with(|options| (options.compaction, options.buffer_bytes) = (Compaction::Eager, BUDGET));
    store.set_sort_keys([(events().id, Vec::new())].into());
    for index in 1..20 {
        for partition in 1..=3 {
            let new = insert(&events(), index.into(), &rows(0, 5_000));
            apply(&store, partition, index, if index == 1 { set_schema(&events()) } else { new }).await;
            assert!(store.stats().buffered_bytes < 2 * BUDGET as u64);
        }
    }
    assert_eq!(number(&store, "SELECT count(*) FROM events", &[events()]).await, 18 * 3 * 5_000);
}

#[tokio::test]
async fn rows_pass_the_buffer_by_while_readers_hold_too_many_flushed_ones() {
    const ROWS: i64 = 10_000;
    let (_folder, store) =
        fresh_with(|options| (options.compaction, options.buffer_bytes) = (Compaction::Eager, 1 << 20));
    store.set_sort_keys([(events().id, Vec::new())].into());
    apply(&store, 1, 1, set_schema(&events())).await;
    let is_buffered = async || {
        let index = store.partition(PartitionId(1)).applied().last.unwrap().index + 1;
        assert_eq!(
            apply(&store, 1, index, insert(&events(), index.into(), &rows(0, ROWS))).await,
            written(ROWS as u32)
        );
        store.stats().buffered_bytes > 0
    };
    let mut readers = Vec::new();
    while is_buffered().await {
        assert!(readers.len() < 8, "each holds more than a quarter of the budget");
        let partitions = [(PartitionId(1), Copied { rows: LogIndex(0), keys: LogIndex(0) })].into();
        let pin = PinSpec { tables: vec![events().id], partitions, visibility: Visibility::ALL };
        readers.push(store.pin(pin).await.unwrap());
        store.checkpoint().await.unwrap();
    }
    assert!(readers.len() > 1);
    for (entries, reader) in (1..).zip(readers) {
        assert_eq!(read_on(reader.rows(&events(), "true").await.unwrap()).await.0, entries * ROWS as usize);
    }
    until(is_buffered).await;
}

#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn values_of_every_type_are_the_same_in_the_buffer_and_in_the_file() {
    let (all, batch) = all_types();
    let table = Table { columns: all.columns, ..events() };
    let (_folder, store) = eager(&table, &Vec::from_iter(0..table.columns.len() as u32));
    let mut statements = vec!["SELECT t::VARCHAR, typeof(t) FROM events t ORDER BY ALL".to_owned()];
    let names = table.columns.iter().map(|column| quote(&column.name));
    statements.extend(
        names.map(|name| format!("SELECT count(*) FROM events WHERE {name} < (SELECT max({name}) FROM events)")),
    );
    let read = async || {
        let mut results = Vec::new();
        for sql in &statements {
            results.push(text(&store, sql, std::slice::from_ref(&table)).await);
        }
        results
    };
    apply_all(&store, 1, 1, vec![set_schema(&table), insert(&table, 1, &batch)]).await;
    let buffered = read().await;
    store.checkpoint().await.unwrap();
    assert_eq!((buffered[0].len(), store.stats().buffered_bytes), (batch.num_rows(), 0));
    assert_eq!(buffered, read().await);
}

/// DuckDB would compare the texts in which intervals are passed to it.
#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_condition_on_a_list_compares_its_values() {
    let (all, batch) = all_types();
    let place = all.columns.iter().position(|column| column.kind == ColumnType::Interval).unwrap();
    let intervals = batch.column(place);
    let table = Table { columns: vec![column("l", ColumnType::List(ColumnType::Interval.into()))], ..events() };
    let schema = arrow_schema::of_table(&table);
    let DataType::List(item) = schema.field(0).data_type().clone() else { unreachable!() };
    let offsets = OffsetBuffer::from_lengths(vec![1; intervals.len()]);
    let lists = ListArray::new(item, offsets, intervals.clone(), None);
    let lists = RecordBatch::try_new(schema, vec![Arc::new(lists)]).unwrap();
    let (_folder, store) = eager(&table, &[]);
    apply_all(&store, 1, 1, vec![set_schema(&table), insert(&table, 1, &lists)]).await;
    let tables = [table];
    for value in text(&store, "SELECT l[1]::VARCHAR FROM events WHERE l[1] IS NOT NULL", &tables).await {
        let equal = format!("SELECT count(*) FROM events WHERE l = [INTERVAL '{value}']");
        assert!(number(&store, &equal, &tables).await > 0, "{value}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_sees_each_row_once_while_rows_are_flushed() {
    const ROWS: i64 = 10_000;
    let (_folder, store) =
        fresh_with(|options| (options.compaction, options.buffer_bytes) = (Compaction::Eager, 1 << 20));
    store.set_sort_keys([(events().id, Vec::new())].into());
    apply(&store, 1, 1, set_schema(&events())).await;
    let writer = store.clone();
    let load = tokio::spawn(async move {
        for index in 2..60 {
            apply(&writer, 1, index, insert(&events(), index.into(), &rows(0, ROWS))).await;
            if index % 13 == 0 {
                writer.checkpoint().await.unwrap();
            }
        }
    });
    while !load.is_finished() {
        let mut answer = store.query(spec("SELECT count(*) FROM events", &[events()])).await.unwrap();
        let count = answer.next().await.unwrap().unwrap().column(0).as_primitive::<Int64Type>().value(0);
        assert_eq!(count, (answer.info.applied[&PartitionId(1)].0 as i64 - 1) * ROWS);
    }
    load.await.unwrap();
}

#[derive(Clone, Debug)]
enum Step {
    Append(i64),
    Retry,
    DeleteLast,
    Alter,
    DropAndCreate,
    Snapshot { removes: bool },
    Checkpoint,
    Restart,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        10 => (1..3_000_i64).prop_map(Step::Append),
        1 => Just(Step::Retry),
        2 => Just(Step::DeleteLast),
        2 => Just(Step::Alter),
        1 => Just(Step::DropAndCreate),
        1 => any::<bool>().prop_map(|removes| Step::Snapshot { removes }),
        1 => Just(Step::Checkpoint),
        1 => Just(Step::Restart),
    ]
}

/// What a query of one partition and a backup of all see.
async fn content(store: &Store, table: &Table, partition: u32) -> (Vec<String>, usize) {
    let sum = spec("SELECT count(*), sum(hash(e)) FROM events e", std::slice::from_ref(table));
    let found = text_of(store, QuerySpec { partitions: Some(vec![PartitionId(partition)]), ..sum }).await;
    let nothing = Copied { rows: LogIndex(0), keys: LogIndex(0) };
    let partitions = [1, 2].map(|id| (PartitionId(id), nothing)).into();
    let pinned = store.pin(PinSpec { tables: vec![table.id], partitions, visibility: Visibility::ALL }).await.unwrap();
    (found, read_on(pinned.rows(table, "rowid >= 0 AND _ord % 2 = 0").await.unwrap()).await.0)
}

async fn check_steps(steps: Vec<(u32, Step)>) {
    let (mut table, (folder, mut store), (_plain_folder, plain)) = (events(), eager(&events(), &[1]), fresh());
    let mut logs: BTreeMap<u32, Vec<Payload>> = BTreeMap::new();
    let first = [(1, Step::DropAndCreate), (1, Step::Append(10))];
    let mut was_buffered = false;
    for (partition, step) in first.into_iter().chain(steps) {
        let index = logs.get(&partition).map_or(0, Vec::len) as u64 + 1;
        let first_version = Table { id: table.id, ..events() };
        let entries = match step {
            Step::Append(count) => vec![(partition, insert(&first_version, index.into(), &rows(count, count)))],
            Step::Retry => vec![(partition, insert(&first_version, u128::from(index) - 1, &rows(0, 1)))],
            Step::DeleteLast => {
                let CommandBody::Rewrite(delete) = rewrite(part(index.into(), &rows(7, 1)), vec![(index - 1, 0)])
                else {
                    unreachable!()
                };
                let delete = Rewrite { table: table.id, ..delete };
                vec![(partition, command(1, CommandBody::Rewrite(delete)))]
            }
            Step::Alter => {
                let add = TableChange::AddColumn { column: column("n", ColumnType::Integer), if_not_exists: false };
                let retype = ColumnChange::SetType { kind: ColumnType::Varchar, conversion: Conversion::Cast };
                let altered = match table.version.0 % 3 {
                    1 => table.altered(add),
                    2 => table.with_change("n", retype),
                    _ => table.with_change("n", ColumnChange::Drop),
                };
                table = altered.unwrap();
                vec![(partition, set_schema(&table))]
            }
            Step::DropAndCreate => {
                let dropped = command(1, CommandBody::DropTable(table.id));
                table = Table { id: TableId(table.id.0 + 1), ..events() };
                [1, 2].into_iter().flat_map(|id| [(id, dropped.clone()), (id, set_schema(&table))]).collect()
            }
            Step::Snapshot { removes } => {
                let exported = store.export(PartitionId(partition)).await.unwrap();
                if removes {
                    store.remove(PartitionId(partition)).await.unwrap();
                }
                store.install(PartitionId(partition), &exported.folder).await.unwrap();
                Vec::new()
            }
            Step::Checkpoint => store.checkpoint().await.map(|()| Vec::new()).unwrap(),
            Step::Restart => {
                close(store);
                let options = StoreOptions { compaction: Compaction::Eager, ..options(folder.path()) };
                store = Store::open(&folder.path().join("rows"), options).unwrap();
                Vec::new()
            }
        };
        store.set_sort_keys([(table.id, vec![ColumnId(1)])].into());
        for (partition, payload) in entries {
            let log = logs.entry(partition).or_default();
            log.push(payload.clone());
            let index = log.len() as u64;
            assert_eq!(
                apply(&store, partition, index, payload.clone()).await,
                apply(&plain, partition, index, payload).await
            );
        }
        was_buffered |= store.stats().buffered_bytes > 0;
        assert_eq!(content(&store, &table, partition).await, content(&plain, &table, partition).await);
    }
    assert!(was_buffered && plain.stats().buffered_bytes == 0);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 4, max_shrink_iters: 16, ..ProptestConfig::default() })]

    #[test]
    #[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
    fn rows_and_outcomes_are_those_of_a_store_without_it(steps in prop::collection::vec((1..3_u32, step()), 40..50)) {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(check_steps(steps));
    }
}
