use std::fs;
use std::time::Duration;

use arrow::array::{RecordBatch, StringArray};
use raftduck_model::kv::{Change, Transaction};
use raftduck_model::{
    Append, BodyDigest, Column, ColumnType, Command, CommandBody, KeyDigest, Part, Payload, ReplicaId, SchemaVersion,
};
use raftduck_rows::{arrow_schema, batch};
use tempfile::TempDir;

use super::*;
use crate::apply::entry::EngineEntry;
use crate::store::Store;
use crate::store::options::{MAX_GATHER_BYTES, StoreOptions};

const PART: PartitionId = PartitionId(1);

fn fresh(gather_time: Duration) -> (TempDir, Store) {
    fresh_gathering(gather_time, MAX_GATHER_BYTES)
}

fn fresh_gathering(gather_time: Duration, gather_bytes: usize) -> (TempDir, Store) {
    let folder = tempfile::tempdir().unwrap();
    let options = StoreOptions::new(256 << 20, 2, folder.path().join("spill"), Arc::new(|_| {}));
    let store =
        Store::open(&folder.path().join("rows"), StoreOptions { gather_time, gather_bytes, ..options }).unwrap();
    (folder, store)
}

async fn apply(store: &Store, index: u64, body: CommandBody) {
    let id = LogId { term: 1, leader: ReplicaId(1), index };
    let payload = Payload::Command(Command::new(LogTime(1), body).encode());
    let entries = vec![EngineEntry { id, payload, done: None }];
    store.apply(ApplyBatch { partition: PART, entries }).await.unwrap();
}

/// A transaction that puts a key. `request` is its idempotency key.
fn put(request: u128, value: &'static str) -> CommandBody {
    let then = vec![Change { key: "k".into(), value: Some(value.into()) }];
    CommandBody::Transaction(Transaction { request: KeyDigest(request), then, ..Transaction::default() })
}

/// An added column may take a quarter of the memory until the next checkpoint, and further columns may be added before
/// it.
#[tokio::test]
async fn after_tables_changed_the_next_transaction_asks_what_duckdb_holds() {
    let (_folder, store) = fresh(Duration::ZERO);
    let is_asked = || store.shared().is_full(store.shared().uncheckpointed.load(Relaxed));
    let column = Column::new("a", ColumnType::BigInt);
    let mut table =
        Table { id: TableId(1), name: "t".into(), version: SchemaVersion(0), columns: Vec::new(), ..Table::default() };
    for index in [1, 2] {
        table.version.0 += 1;
        table.columns.push(column.clone());
        apply(&store, index, CommandBody::SetSchema(table.clone())).await;
        assert!(is_asked(), "after entry {index}");
    }
    let exported = store.export(PART).await.unwrap();
    store.install(PART, &exported.folder).await.unwrap();
    assert!(!is_asked(), "an install has asked by itself, after its last step");
}

#[tokio::test]
async fn partitions_that_are_behind_learn_of_a_version_in_one_transaction() {
    const VERSIONS: u32 = 8;
    let (_folder, store) = fresh(Duration::ZERO);
    let entry = |version: u32| {
        let columns = (0..version).map(|place| Column::new(format!("c{place}"), ColumnType::BigInt)).collect();
        let table =
            Table { id: TableId(1), name: "t".into(), version: SchemaVersion(version), columns, ..Table::default() };
        let payload = Payload::Command(Command::new(LogTime(1), CommandBody::SetSchema(table)).encode());
        EngineEntry { id: LogId { term: 1, leader: ReplicaId(1), index: version.into() }, payload, done: None }
    };
    let parts = [1, 2, 3, 4, 5, 6].map(PartitionId);
    let batches = parts.map(|partition| ApplyBatch { partition, entries: (1..=VERSIONS).map(entry).collect() });
    let [a, b, c, d, e, f] = batches.map(|batch| store.apply(batch));
    let queued = {
        // Nothing is applied until all are queued. So the apply thread takes them in at most two turns.
        let journal = store.shared().checkpoints.journal();
        async move { drop(journal) }
    };
    let (a, b, c, d, e, f, ()) = tokio::join!(a, b, c, d, e, f, queued);
    assert!([a, b, c, d, e, f].iter().all(Result::is_ok));
    for part in parts {
        assert!((1..=VERSIONS).all(|version| store.knows(part, TableId(1), SchemaVersion(version))), "{part}");
    }
    assert!(store.stats().transactions <= 3 * u64::from(VERSIONS), "{:?}", store.stats());
}

/// The log repeats such changes after a restart, which docs/internals/storage.md limits.
#[test]
fn no_more_is_applied_while_changes_that_no_checkpoint_contains_take_half_of_the_memory() {
    let folder = tempfile::tempdir().unwrap();
    let options = StoreOptions::new(128 << 20, 1, folder.path().join("spill"), Arc::new(|_| {}));
    let store = Store::open(&folder.path().join("rows"), options).unwrap();
    let column = Column::new("a", ColumnType::Varchar);
    let (version, columns) = (SchemaVersion(1), vec![column]);
    let table = Table { id: TableId(1), name: "t".into(), version, columns, ..Table::default() };
    let texts = StringArray::from(vec!["x".repeat(1_000); 4_096]);
    let rows = RecordBatch::try_new(arrow_schema::of_table(&table), vec![Arc::new(texts)]).unwrap();
    let data = batch::encode(&rows).unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(apply(&store, 1, CommandBody::SetSchema(table)));
    let append = |index: u64| {
        let part = Part { key: KeyDigest(index.into()), body: BodyDigest(0), rows: 4_096, data: data.clone() };
        let append = Append { table: TableId(1), version, parts: vec![part] };
        runtime.block_on(apply(&store, index, CommandBody::Append(append)));
    };
    let (shared, before) = (store.shared(), store.shared().checkpoints.requests());
    std::thread::scope(|scope| {
        let no_checkpoint = shared.schema_lock.lock();
        // All of these take about 120 MiB.
        scope.spawn(|| (2..32).for_each(append));
        // Once it has to wait, the apply thread requests a checkpoint.
        while shared.checkpoints.requests() == before {
            std::thread::sleep(Duration::from_millis(1));
        }
        let held = shared.uncheckpointed.load(Relaxed);
        assert!(shared.is_full(held) && held < 96 << 20, "{held}");
        drop(no_checkpoint);
    });
}

#[tokio::test]
async fn entries_that_are_held_back_are_applied_once_a_caller_waits() {
    let (_folder, store) = fresh(Duration::from_secs(3_600));
    tokio::join!(apply(&store, 1, put(1, "a")), async { store.set_waiting(true) });
}

#[tokio::test]
async fn entries_that_are_large_enough_together_are_not_held_back() {
    let (_folder, store) = fresh_gathering(Duration::from_secs(3_600), 3_000);
    let value = &*"a".repeat(2_000).leak();
    tokio::join!(apply(&store, 1, put(1, value)), apply(&store, 2, put(2, value)));
}

#[tokio::test]
async fn nor_are_as_many_as_a_partition_passes_at_once() {
    let (_folder, store) = fresh(Duration::from_secs(3_600));
    apply(&store, 1, put(1, "a".repeat(4 << 20).leak())).await;
}

#[tokio::test]
async fn entries_that_change_only_the_memory_are_not_recorded_while_they_are_applied() {
    let (folder, store) = fresh(Duration::ZERO);
    apply(&store, 1, put(1, "a")).await;
    assert!(fs::read(folder.path().join("rows/applying")).unwrap().is_empty());
}

#[tokio::test]
async fn the_memory_that_keys_take_is_known_after_every_kind_of_change() {
    let (_folder, store) = fresh(Duration::ZERO);
    let counted = || {
        assert_eq!(store.value_bytes(), store.partition(PART).value_bytes());
        store.value_bytes()
    };
    apply(&store, 1, put(1, "a long value")).await;
    let long = counted();
    apply(&store, 2, put(2, "short")).await;
    let short = counted();
    assert!((1..long).contains(&short), "{short}, {long}");
    let exported = store.export(PART).await.unwrap();
    store.remove(PART).await.unwrap();
    assert_eq!(counted(), 0);
    store.install(PART, &exported.folder).await.unwrap();
    assert_eq!(counted(), short);
}
