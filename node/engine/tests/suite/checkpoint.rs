//! When checkpoints are written, and what they wait for.

use std::sync::Arc;
use std::time::Duration;

use arrow::array::{ArrayRef, Int64Array, RecordBatch};

use crate::support::snapshot::copy_folder;
use crate::support::volume::SmallVolume;
use crate::support::*;
use raftduck_engine::{CheckpointError, QueryStream, Store};
use raftduck_model::{ColumnType, CommandBody, PartitionId, Payload, SchemaVersion, Table, TableId, limits};
use raftduck_rows::arrow_schema;
use tempfile::TempDir;
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// A store that writes checkpoints only on request, with one row in partition 1. Also a query that has begun, and whose
/// result is not read.
async fn read_slowly() -> (TempDir, Store, Table, QueryStream) {
    let (folder, store) = fresh_with(|options| options.checkpoint_age = Duration::from_secs(3_600));
    let table = events();
    let kinds = vec![set_schema(&table), insert(&table, 1, &rows(0, 1))];
    apply_all(&store, 1, 1, kinds).await;
    store.checkpoint().await.unwrap();
    let sql = "SELECT range FROM events, range(100000000)";
    let reader = store.query(spec(sql, std::slice::from_ref(&table))).await.unwrap();
    (folder, store, table, reader)
}

/// Requests a checkpoint, and returns while it is being written.
fn begin_checkpoint(store: &Store) -> JoinHandle<Result<(), CheckpointError>> {
    let store = store.clone();
    tokio::spawn(async move { store.checkpoint().await })
}

fn checkpointed(store: &Store) -> Option<u64> {
    store.partition(PartitionId(1)).checkpointed().map(|last| last.index)
}

/// The table with one more column for each version after the first.
fn widened(version: u32) -> Table {
    let more = (2..=version).map(|version| column(&format!("c{version}"), ColumnType::BigInt));
    let mut table = events();
    table.version = SchemaVersion(version);
    table.columns.extend(more);
    table
}

#[tokio::test]
async fn rows_reach_the_file_while_a_query_is_read() {
    let (_folder, store, table, reader) = read_slowly().await;
    apply(&store, 1, 3, insert(&table, 2, &rows(1, 3_000))).await;
    timeout(Duration::from_secs(60), store.checkpoint()).await.expect("the checkpoint waits for the reader").unwrap();
    assert_eq!(checkpointed(&store), Some(3));
    drop(reader);
}

const LAST: u32 = 40;

/// DuckDB refuses the checkpoint until the query has ended. Regression: the store halted because of that.
#[tokio::test]
async fn a_checkpoint_after_a_table_change_waits_for_older_readers_and_nothing_else_does() {
    let (_folder, store, table, reader) = read_slowly().await;
    apply(&store, 1, 3, set_schema(&widened(2))).await;

    let waiting = begin_checkpoint(&store);
    // Rows and further table changes are applied meanwhile.
    for (index, version) in (4..).step_by(2).zip(3..=LAST) {
        let row = insert(&table, u128::from(version), &rows(i64::from(version), 1));
        let kinds = vec![set_schema(&widened(version)), row];
        let applied = timeout(Duration::from_secs(30), apply_all(&store, 1, index, kinds)).await;
        applied.expect("apply waits for the checkpoint");
    }
    assert!(!waiting.is_finished(), "the checkpoint was written although a query was running, or the store has halted");
    assert_eq!(checkpointed(&store), Some(2));

    drop(reader);
    timeout(Duration::from_secs(60), waiting).await.expect("the checkpoint is never written").unwrap().unwrap();
    assert_eq!(number(&store, "SELECT count(*) FROM events", &[table]).await, i64::from(LAST) - 1);
}

/// There is always a query that began before the last table change, so DuckDB would refuse every checkpoint.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn checkpoints_are_written_although_tables_change_between_overlapping_queries() {
    let (_folder, store) = fresh_with(|options| options.checkpoint_patience = Duration::from_secs(1));
    apply(&store, 1, 1, set_schema(&events())).await;
    let change = |index: u64| {
        let (id, name) = (TableId(index as u32), format!("t{index}"));
        let table = Table { id, name, ..events() };
        apply(&store, 1, index, set_schema(&table))
    };
    let begin = || store.query(spec("SELECT range FROM range(5000000)", &[]));
    let changes = async {
        let mut reader = begin().await;
        for index in (2..).step_by(2) {
            change(index).await;
            let next = begin().await;
            change(index + 1).await;
            drop(std::mem::replace(&mut reader, next));
        }
    };
    tokio::select! {
        written = timeout(Duration::from_secs(30), store.checkpoint()) => written.expect("never written").unwrap(),
        () = changes => {}
    }
}

/// DuckDB skips a checkpoint if it counts no commits since the last one, and it does not count commits that came while
/// that one was written. Regression: such commits were reported as being in the file, and the log was purged of them.
#[tokio::test]
async fn entries_applied_during_a_checkpoint_are_in_the_next_one() {
    const ROUNDS: u64 = 6;
    // Enough rows for a checkpoint that takes a while, but fewer than DuckDB writes by itself.
    const ROWS: i64 = 100_000;
    let (folder, store, table, reader) = read_slowly().await;
    drop(reader);
    for round in 0..ROUNDS {
        let index = 3 + 2 * round;
        let many = insert(&table, u128::from(index), &rows(1_000_000 + ROWS * round as i64, ROWS));
        apply(&store, 1, index, many).await;
        let under_way = begin_checkpoint(&store);
        tokio::task::yield_now().await;
        apply(&store, 1, index + 1, Payload::Blank).await;
        under_way.await.unwrap().unwrap();
        store.checkpoint().await.unwrap();
        assert_eq!(checkpointed(&store), Some(index + 1));

        // The files as `kill -9` would leave them.
        let left = tempfile::tempdir().unwrap();
        copy_folder(&folder.path().join("rows"), &left.path().join("rows"));
        let again = open(left.path());
        assert_eq!(again.partition(PartitionId(1)).applied().last.map(|last| last.index), Some(index + 1));
        again.close();
    }
}

/// Regression: DuckDB's default row groups took more memory than the store had. The checkpoint failed, and all stores
/// halted at once.
#[tokio::test]
#[ignore = "slow: cargo xtask stress"]
async fn stress_the_widest_table_is_written_in_little_memory() {
    const ROWS: usize = 500;
    const ROUNDS: u64 = 24;
    let (_folder, store) = fresh_small(128);
    let columns = (0..limits::COLUMNS).map(|place| column(&format!("c{place}"), ColumnType::BigInt)).collect();
    let wide = Table { columns, ..events() };
    apply(&store, 1, 1, set_schema(&wide)).await;
    for round in 0..ROUNDS {
        let values = |place: usize| {
            let values = (0..ROWS).map(|row| (row * place) as i64 * 7_919 + round as i64);
            Arc::new(Int64Array::from_iter_values(values)) as ArrayRef
        };
        let arrays = (0..limits::COLUMNS).map(values).collect();
        let rows = RecordBatch::try_new(arrow_schema::of_table(&wide), arrays).unwrap();
        apply(&store, 1, 2 + round, insert(&wide, u128::from(round) + 1, &rows)).await;
        store.checkpoint().await.expect("the store has halted");
    }
    assert_eq!(number(&store, "SELECT count(*) FROM events", &[wide]).await, (ROWS as u64 * ROUNDS) as i64);
}

/// DuckDB returns space to the file system only from the file's end.
#[tokio::test]
async fn the_space_of_a_dropped_table_is_free_for_other_rows() {
    let (folder, store) = fresh();
    let dropped = events();
    let behind = Table { id: TableId(2), name: "behind".into(), ..events() };
    for (first, table) in [(1, &dropped), (3, &behind)] {
        let kinds = vec![set_schema(table), insert(table, first.into(), &rows(0, 300_000))];
        apply_all(&store, 1, first, kinds).await;
        store.checkpoint().await.unwrap();
    }
    apply(&store, 1, 5, command(1, CommandBody::DropTable(dropped.id))).await;
    store.checkpoint().await.unwrap();
    assert!(store.free_bytes() > 1 << 20, "{}", store.free_bytes());
    close(store);
    assert!(open(folder.path()).free_bytes() > 1 << 20);
}

/// A store in which each checkpoint waits for the running queries. Partition 1 has many rows of the table, and 2 has
/// one.
async fn with_many_rows() -> (TempDir, Store, Table) {
    let (folder, store) = fresh_with(|options| options.exclusive_checkpoint_interval = Duration::ZERO);
    let table = events();
    for (part, count) in [(1, 300_000), (2, 1)] {
        apply_all(&store, part, 1, vec![set_schema(&table), insert(&table, 1, &rows(0, count))]).await;
    }
    store.checkpoint().await.unwrap();
    (folder, store, table)
}

/// Writes checkpoints until one has freed the space of the deleted rows. After 24 that waited in vain, they end the
/// queries that are in the way.
async fn free_space(store: &Store, table: &Table) {
    const CHECKPOINTS: u64 = 36;
    for index in 3..3 + CHECKPOINTS {
        apply(store, 2, index, insert(table, index.into(), &rows(index as i64, 1))).await;
        store.checkpoint().await.unwrap();
        if store.free_bytes() > 1 << 20 {
            break;
        }
    }
    assert!(store.free_bytes() > 1 << 20, "{}", store.free_bytes());
}

/// DuckDB frees this space only in a checkpoint during which nobody reads. Regression: if queries overlapped, there was
/// none.
#[tokio::test(flavor = "multi_thread")]
async fn the_space_of_deleted_rows_is_freed_although_queries_overlap() {
    let (_folder, store, table) = with_many_rows().await;
    store.remove(PartitionId(1)).await.unwrap();
    let readers = [(); 3].map(|()| {
        let (store, table) = (store.clone(), table.clone());
        tokio::spawn(async move {
            loop {
                let sql =
                    "SELECT count(*) FROM (SELECT 1 FROM events LIMIT 1), range(20000000) AS r WHERE r.range % 3 = 1";
                number(&store, sql, std::slice::from_ref(&table)).await;
            }
        })
    });
    free_space(&store, &table).await;
    readers.iter().for_each(JoinHandle::abort);
}

/// Regression: checkpoints only waited for a second, so queries that took longer kept the space from being freed.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn the_space_of_deleted_rows_is_freed_although_a_query_does_not_end() {
    let (_folder, store, table) = with_many_rows().await;
    // Nobody reads its result.
    let _reader = store.query(spec("SELECT range FROM range(100000000)", &[])).await.unwrap();
    store.remove(PartitionId(1)).await.unwrap();
    free_space(&store, &table).await;
}

/// Regression: another program had filled the volume. DuckDB invalidated the database, and nothing could be read until
/// there was room.
#[tokio::test]
#[ignore = "mounts: cargo xtask privileged"]
async fn privileged_a_checkpoint_waits_for_room_on_a_full_volume_and_rows_are_read_meanwhile() {
    let small = SmallVolume::mount();
    let (folder, spill) = (small.path(), tempfile::tempdir().unwrap());
    let store = Store::open(&folder.join("rows"), options(spill.path())).unwrap();
    let table = events();
    apply_all(&store, 1, 1, vec![set_schema(&table), insert(&table, 1, &rows(0, 1_000))]).await;
    // No checkpoint is under way when the volume fills up.
    store.checkpoint().await.unwrap();
    let filler = small.fill(0);

    let waiting = begin_checkpoint(&store);
    for index in 3..30 {
        apply(&store, 1, index, insert(&table, index.into(), &rows(index as i64, 1))).await;
        number(&store, "SELECT count(*) FROM events", std::slice::from_ref(&table)).await;
    }
    assert!(!waiting.is_finished(), "the checkpoint was written without room, or the store has halted");

    std::fs::remove_file(&filler).unwrap();
    waiting.await.unwrap().unwrap();
    assert_eq!(number(&store, "SELECT count(*) FROM events", &[table]).await, 1_027);
    close(store);
}
