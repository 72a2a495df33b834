//! Helpers for tests: stores in temporary folders, a simple table, and calls that wait for their results.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

pub(crate) mod crash;
pub(crate) mod snapshot;
pub(crate) mod types;
pub(crate) mod volume;

use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arrow::array::{ArrayRef, AsArray, Int64Array, RecordBatch, StringArray};
use arrow::datatypes::{Int64Type, SchemaRef};
use arrow::util::display::{ArrayFormatter, FormatOptions};
use raftduck_duckdb::QueryError;
use raftduck_engine::{
    Applied, ApplyBatch, ApplyOutcome, EngineEntry, PartOutcome, QuerySpec, QueryStream, Store, StoreOptions,
};
use raftduck_model::kv::{Change, Transaction};
use raftduck_model::{
    Append, BodyDigest, Column, ColumnType, Command, CommandBody, Distribution, KeyDigest, LogId, LogTime, Part,
    PartitionId, Payload, ReplicaId, Rewrite, RowIds, SchemaVersion, Table, TableId,
};
use raftduck_rows::{arrow_schema, batch};
use tempfile::TempDir;

pub(crate) fn options(folder: &Path) -> StoreOptions {
    StoreOptions::new(512 << 20, 2, folder.join("spill"), Arc::new(|reason| eprintln!("halted: {reason}")))
}

pub(crate) fn open(folder: &Path) -> Store {
    Store::open(&folder.join("rows"), options(folder)).unwrap()
}

pub(crate) fn fresh() -> (TempDir, Store) {
    fresh_with(|_| {})
}

pub(crate) fn fresh_with(change: impl FnOnce(&mut StoreOptions)) -> (TempDir, Store) {
    let folder = tempfile::tempdir().unwrap();
    let mut options = options(folder.path());
    change(&mut options);
    let store = Store::open(&folder.path().join("rows"), options).unwrap();
    (folder, store)
}

pub(crate) fn close(store: Store) {
    store.close();
}

pub(crate) fn reopen(store: Store, folder: &Path) -> Store {
    close(store);
    open(folder)
}

pub(crate) fn change_file(folder: &Path, sql: &str) {
    let file = duckdb::Connection::open(folder.join("rows/store.duckdb")).unwrap();
    file.execute_batch(&format!("{sql}; CHECKPOINT")).unwrap();
}

/// Makes the next store that is opened here block at this entry of partition 1, as if applying it had failed before.
pub(crate) fn block_at(folder: &Path, index: u64) {
    record_failures(folder, index..=index, 3);
}

/// Records, for the next store that is opened here, that applying these entries of partition 1 has failed. `failures`
/// is how often a single entry has failed.
pub(crate) fn record_failures(folder: &Path, entries: RangeInclusive<u64>, failures: u32) {
    let (first, last) = entries.into_inner();
    let under = format!("{}, {} bytes of memory", raftduck_duckdb::build(), options(folder).memory_bytes);
    let failed = format!(
        r#"{{"format":1,"entries":[{{"partition":1,"first":{{"term":1,"leader":1,"index":{first}}},"last":{last},
            "table":null,"reason":"INTERNAL Error: x","under":"{under}","failures":{failures}}}]}}"#
    );
    std::fs::create_dir_all(folder.join("rows")).unwrap();
    std::fs::write(folder.join("rows/unapplied.json"), failed).unwrap();
}

/// A store with little memory. The test fails if it halts.
pub(crate) fn small(folder: &Path, memory_mib: u64) -> Store {
    let on_halt = Arc::new(|reason: &str| panic!("{reason}"));
    Store::open(&folder.join("rows"), StoreOptions::new(memory_mib << 20, 1, folder.join("spill"), on_halt)).unwrap()
}

pub(crate) fn fresh_small(memory_mib: u64) -> (TempDir, Store) {
    let folder = tempfile::tempdir().unwrap();
    let store = small(folder.path(), memory_mib);
    (folder, store)
}

pub(crate) fn column(name: &str, kind: ColumnType) -> Column {
    Column::new(name, kind)
}

/// `events(k BIGINT, v VARCHAR)`, table 1.
pub(crate) fn events() -> Table {
    let columns = vec![column("k", ColumnType::BigInt), column("v", ColumnType::Varchar)];
    Table {
        id: TableId(1),
        name: "events".into(),
        version: SchemaVersion(1),
        columns,
        distribution: Distribution::Hash(0),
        ..Table::default()
    }
}

pub(crate) fn rows(from: i64, count: i64) -> RecordBatch {
    let keys: ArrayRef = Arc::new(Int64Array::from_iter_values(from..from + count));
    let values: ArrayRef =
        Arc::new((from..from + count).map(|key| (key % 7 > 0).then(|| format!("v{key}"))).collect::<StringArray>());
    RecordBatch::try_new(arrow_schema::of_table(&events()), vec![keys, values]).unwrap()
}

pub(crate) fn part(key: u128, data: &RecordBatch) -> Part {
    let (body, rows) = (BodyDigest(key as u64 ^ 0xabc), data.num_rows() as u32);
    Part { key: KeyDigest(key), body, rows, data: batch::encode(data).unwrap() }
}

pub(crate) fn append(table: &Table, parts: Vec<Part>) -> CommandBody {
    CommandBody::Append(Append { table: table.id, version: table.version, parts })
}

/// Deletes the rows at these positions (entry, order within it), and inserts the part's rows.
pub(crate) fn rewrite(part: Part, gone: Vec<(u64, u32)>) -> CommandBody {
    let (table, version) = (events().id, events().version);
    CommandBody::Rewrite(Rewrite { table, version, part, gone: RowIds::new(gone) })
}

pub(crate) fn id(index: u64) -> LogId {
    LogId { term: 1, leader: ReplicaId(1), index }
}

pub(crate) fn command(time: u64, body: CommandBody) -> Payload {
    Payload::Command(Command::new(LogTime(time), body).encode())
}

pub(crate) fn set_schema(table: &Table) -> Payload {
    command(1, CommandBody::SetSchema(table.clone()))
}

pub(crate) fn change_keys(request: u64, then: Vec<Change>) -> CommandBody {
    let (request, body) = (KeyDigest(request.into()), BodyDigest(1));
    CommandBody::Transaction(Transaction { request, body, compare: Vec::new(), then, otherwise: Vec::new() })
}

pub(crate) fn insert(table: &Table, key: u128, rows: &RecordBatch) -> Payload {
    command(1, append(table, vec![part(key, rows)]))
}

/// The outcome of an entry that wrote this many rows under one key.
pub(crate) fn written(rows: u32) -> ApplyOutcome {
    ApplyOutcome::Parts(vec![PartOutcome::Written { rows }])
}

pub(crate) async fn apply(store: &Store, partition: u32, index: u64, payload: Payload) -> ApplyOutcome {
    apply_all(store, partition, index, vec![payload]).await.pop().unwrap()
}

/// Applies entries, of which the first has the index `first`, and returns their outcomes.
pub(crate) async fn apply_all(store: &Store, partition: u32, first: u64, payloads: Vec<Payload>) -> Vec<ApplyOutcome> {
    let outcomes = Arc::new(Mutex::new(Vec::new()));
    let entries = payloads.into_iter().enumerate().map(|(place, payload)| {
        let outcomes = Arc::clone(&outcomes);
        let done = Box::new(move |outcome| outcomes.lock().unwrap().push(outcome));
        EngineEntry { id: id(first + place as u64), payload, done: Some(done) }
    });
    let batch = ApplyBatch { partition: PartitionId(partition), entries: entries.collect() };
    store.apply(batch).await.unwrap();
    std::mem::take(&mut *outcomes.lock().unwrap())
}

pub(crate) async fn wait_applied(store: &Store, partition: PartitionId, is_there: impl Fn(&Applied) -> bool) {
    while !is_there(&store.partition(partition).applied()) {
        tokio::task::yield_now().await;
    }
}

pub(crate) fn spec(sql: &str, tables: &[Table]) -> QuerySpec {
    QuerySpec::new(sql, tables.to_vec(), Duration::from_secs(60))
}

pub(crate) async fn run(store: &Store, spec: QuerySpec) -> Result<(SchemaRef, Vec<RecordBatch>), QueryError> {
    let mut stream = store.query(spec).await?;
    let (schema, mut batches) = (stream.schema().await?, Vec::new());
    while let Some(batch) = stream.next().await? {
        batches.push(batch);
    }
    Ok((schema, batches))
}

/// Reads the result to its end. Returns its number of rows, and whether it was truncated.
pub(crate) async fn read_on(mut reader: QueryStream) -> (usize, bool) {
    let mut rows = 0;
    while let Some(batch) = reader.next().await.unwrap() {
        rows += batch.num_rows();
    }
    (rows, reader.truncated())
}

/// The result's rows as text, in order.
pub(crate) async fn text(store: &Store, sql: &str, tables: &[Table]) -> Vec<String> {
    text_of(store, spec(sql, tables)).await
}

pub(crate) async fn text_of(store: &Store, spec: QuerySpec) -> Vec<String> {
    let sql = spec.sql.clone();
    let (_, batches) = run(store, spec).await.unwrap_or_else(|error| panic!("{sql}: {error}"));
    let options = FormatOptions::default().with_null("NULL");
    let mut lines = Vec::new();
    for batch in batches {
        // Arrow knows no names of time zones.
        let printable = |column: &arrow::array::ArrayRef| match column.data_type() {
            arrow::datatypes::DataType::Timestamp(_, Some(_)) => {
                arrow::compute::cast(column, &arrow::datatypes::DataType::Int64).unwrap()
            }
            _ => column.clone(),
        };
        let columns: Vec<_> = batch.columns().iter().map(printable).collect();
        let columns = columns.iter().map(|column| ArrayFormatter::try_new(column, &options).unwrap());
        let columns: Vec<_> = columns.collect();
        for row in 0..batch.num_rows() {
            lines.push(columns.iter().map(|column| column.value(row).to_string()).collect::<Vec<_>>().join("|"));
        }
    }
    lines
}

pub(crate) async fn number(store: &Store, sql: &str, tables: &[Table]) -> i64 {
    let (_, batches) = run(store, spec(sql, tables)).await.unwrap();
    batches[0].column(0).as_primitive::<Int64Type>().value(0)
}
