use arrow::array::{ArrayRef, Int64Array};
use raftduck_model::{
    Append, BodyDigest, Column, ColumnType, Command, CommandBody, Distribution, KeyDigest, LogId, LogTime, Part,
    Payload, ReplicaId, SchemaVersion, Table, TableId,
};
use tempfile::TempDir;

use raftduck_rows::{arrow_schema, batch};

use std::time::Instant;

use duckdb::Connection;
use raftduck_duckdb::running::RunningQueries;
use tokio::sync::Semaphore;

use super::begin::{Source, StartedQuery};
use super::sender::{MAX_WAITING_BATCHES, MIN_WAITING_BATCHES, ResultSender};
use super::*;
use crate::apply::entry::{ApplyBatch, EngineEntry};
use crate::query::session::IdleSessions;
use crate::query::view::Shown;
use crate::scan::Scan;
use crate::store::options::StoreOptions;
use crate::store::{ApplyError, Store};

const ONE: PartitionId = PartitionId(1);
const TWO: PartitionId = PartitionId(2);

fn stored(shown: &Shown) -> (SchemaVersion, Scan) {
    (table().version, shown.restrict(Scan::of("store.main.t1")))
}

fn table() -> Table {
    let column = Column::new("k", ColumnType::BigInt);
    Table {
        id: TableId(1),
        name: "events".into(),
        version: SchemaVersion(1),
        columns: vec![column],
        distribution: Distribution::Hash(0),
        ..Table::default()
    }
}

fn rows(index: u64, count: i64) -> CommandBody {
    let column: ArrayRef = Arc::new(Int64Array::from_iter_values(0..count));
    let data = batch::encode(&RecordBatch::try_new(arrow_schema::of_table(&table()), vec![column]).unwrap()).unwrap();
    let part = Part { key: KeyDigest(index.into()), body: BodyDigest(0), rows: count as u32, data };
    CommandBody::Append(Append { table: TableId(1), version: SchemaVersion(1), parts: vec![part] })
}

async fn apply(store: &Store, partition: PartitionId, index: u64, body: CommandBody) {
    let id = LogId { term: 1, leader: ReplicaId(1), index };
    let payload = Payload::Command(Command::new(LogTime(1), body).encode());
    store.apply(ApplyBatch { partition, entries: vec![EngineEntry { id, payload, done: None }] }).await.unwrap();
}

fn fresh(on_halt: impl Fn(&str) + Send + Sync + 'static) -> (TempDir, Store) {
    let folder = tempfile::tempdir().unwrap();
    let options = StoreOptions::new(256 << 20, 2, folder.path().join("spill"), Arc::new(on_halt));
    let store = Store::open(&folder.path().join("rows"), options).unwrap();
    (folder, store)
}

/// Makes a checkpoint fail as if the file could not be attached again.
async fn fail_checkpoint(store: &Store) {
    let connection = store.connector().connect().unwrap();
    store.shared().doublewrite.copy(&connection).unwrap();
    connection.execute_batch("DETACH store").unwrap();
    store.checkpoint().await.unwrap_err();
}

fn begun(store: &Store) -> StartedQuery {
    let spec = QuerySpec::new("", vec![table()], Duration::from_secs(60));
    let query = store.shared().running.register(Instant::now() + spec.timeout);
    begin::begin(store.shared(), store.connector(), &IdleSessions::new(1, 64 << 20), &query.0, &spec, Source::File)
        .unwrap()
}

impl StartedQuery {
    /// The applied indexes, and the number of rows in all partitions, in `ONE` and in `TWO`.
    fn indexes_and_counts(&self) -> (Vec<(PartitionId, LogIndex)>, [i64; 3]) {
        let count = |shown: Shown| -> i64 {
            let connection = &self.session.connection;
            connection.execute_batch("DROP VIEW temp.events").unwrap();
            let widths = view::physical_columns(connection).unwrap();
            view::create(connection, &table(), &view::select(&table(), widths.get("t1").map(|_| stored(&shown))))
                .unwrap();
            connection.query_row("SELECT count(*) FROM events", [], |row| row.get(0)).unwrap()
        };
        let counts = [Shown::Except(Vec::new()), Shown::Only(vec![ONE]), Shown::Except(vec![ONE])].map(count);
        (self.info.applied.iter().map(|(id, index)| (*id, *index)).collect(), counts)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_query_sees_exactly_the_rows_of_its_applied_indexes() {
    let (_folder, store) = fresh(|_| {});
    for partition in [ONE, TWO] {
        apply(&store, partition, 1, CommandBody::SetSchema(table())).await;
        apply(&store, partition, 2, rows(2, 3_000)).await;
    }
    let earlier = store.export(ONE).await.unwrap();
    let at_start = begun(&store);
    apply(&store, ONE, 3, rows(3, 200)).await;
    let grown = begun(&store);
    let later = store.export(ONE).await.unwrap();
    // Only rows are deleted, so the checkpoint does not wait for the open queries.
    store.remove(ONE).await.unwrap();
    let without_one = begun(&store);
    store.install(ONE, &earlier.folder).await.unwrap();
    let back = begun(&store);
    store.install(ONE, &later.folder).await.unwrap();
    let newer = begun(&store);
    let mut removals = Vec::new();
    for partition in [ONE, TWO] {
        let store = store.clone();
        removals.push(tokio::spawn(async move { store.remove(partition).await }));
    }
    for partition in [ONE, TWO] {
        store.partition(partition).0.applied.subscribe().wait_for(|applied| applied.last.is_none()).await.unwrap();
    }
    let nothing = begun(&store);

    let (one, two) = (|index| (ONE, LogIndex(index)), (TWO, LogIndex(2)));
    assert_eq!(at_start.indexes_and_counts(), (vec![one(2), two], [6_000, 3_000, 3_000]));
    assert_eq!(grown.indexes_and_counts(), (vec![one(3), two], [6_200, 3_200, 3_000]));
    assert_eq!(without_one.indexes_and_counts(), (vec![two], [3_000, 0, 3_000]));
    assert_eq!(back.indexes_and_counts(), (vec![one(2), two], [6_000, 3_000, 3_000]));
    assert_eq!(newer.indexes_and_counts(), (vec![one(3), two], [6_200, 3_200, 3_000]));
    assert_eq!(nothing.indexes_and_counts(), (vec![], [0, 0, 0]));
    drop((at_start, grown, without_one, back, newer, nothing));
    for removal in removals {
        removal.await.unwrap().unwrap();
    }
}

/// Regression: attaching the file again waited ten seconds for an export that itself waited for that checkpoint.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_export_that_waits_for_a_checkpoint_does_not_read_yet() {
    let (folder, store) = fresh(|_| {});
    apply(&store, ONE, 1, CommandBody::SetSchema(table())).await;
    let (shared, exports) = (store.shared(), folder.path().join("rows/exports"));
    let work = || {
        let exporting = store.clone();
        let export = tokio::spawn(async move { exporting.export(ONE).await });
        // The export makes its folder right before it waits.
        while std::fs::read_dir(&exports).unwrap().next().is_none() {
            std::thread::yield_now();
        }
        (export, shared.running.reading())
    };
    let (export, reading) = shared.checkpoints.write(true, |_| Ok(()), work).unwrap();
    assert_eq!(reading, 0);
    assert_eq!(export.await.unwrap().unwrap().last.map(|last| last.index), Some(1));
}

/// The sum that the statement returns, and how many sessions are idle afterwards.
async fn asked(store: &Store, sql: &str, table: &Table) -> (Result<i64, QueryError>, usize) {
    let spec = QuerySpec::new(sql, vec![table.clone()], Duration::from_secs(60));
    let answer = async {
        let mut stream = store.query(spec).await?;
        let mut sum = 0;
        while let Some(batch) = stream.next().await? {
            sum += batch.column(0).as_any().downcast_ref::<Int64Array>().unwrap().iter().flatten().sum::<i64>();
        }
        Ok(sum)
    };
    let answer = answer.await;
    // A query releases its slot once its session is idle or closed. So with all slots, no session is in use.
    let mut all = Vec::new();
    for caller in 1..=store.shared().options.concurrent_queries + 1 {
        all.push(store.slots().lanes.regular.take(Some(caller as u64)).await.unwrap());
    }
    drop(all);
    (answer, store.slots().sessions.idle())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_session_shows_the_next_query_new_rows_and_columns() {
    let (_folder, store) = fresh(|_| {});
    apply(&store, ONE, 1, CommandBody::SetSchema(table())).await;
    let count = "SELECT count(*) FROM events";
    assert_eq!(asked(&store, count, &table()).await, (Ok(0), 1));
    apply(&store, ONE, 2, rows(2, 100)).await;
    assert_eq!(asked(&store, count, &table()).await, (Ok(100), 1));
    assert_eq!(asked(&store, "SELECT max(k) + 1 FROM events WHERE k > 98", &table()).await, (Ok(100), 1));

    // Another definition of the same table has views of its own.
    let mut wider = table();
    wider.version = SchemaVersion(2);
    wider.columns.push(Column { name: "w".into(), default: Some("7".into()), ..wider.columns[0].clone() });
    let sum = "SELECT CAST(sum(w) AS BIGINT) FROM events";
    assert_eq!(asked(&store, sum, &wider).await, (Ok(700), 2));
    apply(&store, ONE, 3, CommandBody::SetSchema(wider.clone())).await;
    assert_eq!(asked(&store, sum, &wider).await, (Ok(700), 3));
    assert_eq!(asked(&store, sum, &wider).await, (Ok(700), 3));

    // A session whose statement failed is closed, and later queries succeed.
    let (failed, idle) = asked(&store, "SELECT CAST('x' AS BIGINT) FROM events", &wider).await;
    assert!(matches!(failed, Err(QueryError::Statement(_))), "{failed:?}");
    assert_eq!(idle, 2);
    assert_eq!(asked(&store, sum, &wider).await, (Ok(700), 3));
}

#[tokio::test]
async fn a_session_keeps_the_order_of_rows_unless_its_query_allows_any() {
    let (_folder, store) = fresh(|_| {});
    let sessions = IdleSessions::new(1, 64 << 20);
    for in_any_order in [true, true, false, true] {
        let spec = QuerySpec { in_any_order, ..QuerySpec::new("", vec![table()], Duration::from_secs(60)) };
        let query = store.shared().running.register(Instant::now() + spec.timeout);
        let session =
            begin::begin(store.shared(), store.connector(), &sessions, &query.0, &spec, Source::File).unwrap().session;
        let keeps_order = |connection: &Connection| {
            connection.query_row("SELECT current_setting('preserve_insertion_order')", [], |row| row.get(0))
        };
        assert_eq!(keeps_order(&session.connection), Ok(!in_any_order));
        assert_eq!(keeps_order(&store.connector().connect().unwrap()), Ok(true), "apply needs the order");
        sessions.put(session);
    }
}

/// Regression: the parts of one join took each other's session, and created their tables again in each run.
#[tokio::test]
async fn a_session_is_kept_for_each_set_of_given_tables_and_gets_their_new_rows() {
    let (_folder, store) = fresh(|_| {});
    let sessions = IdleSessions::new(4, 64 << 20);
    for (name, value, idle) in [("a", 1, 1), ("b", 2, 2), ("a", 1, 2), ("a", 3, 2)] {
        let given = Table { name: name.into(), ..table() };
        let rows = RecordBatch::try_new(arrow_schema::of_answer(&given), vec![Arc::new(Int64Array::from(vec![value]))]);
        let query_tables =
            vec![raftduck_duckdb::QueryTable { table: given, rows: vec![batch::encode(&rows.unwrap()).unwrap()] }];
        let spec = QuerySpec { query_tables, ..QuerySpec::new("", vec![table()], Duration::from_secs(60)) };
        let query = store.shared().running.register(Instant::now() + spec.timeout);
        let session =
            begin::begin(store.shared(), store.connector(), &sessions, &query.0, &spec, Source::File).unwrap().session;
        let sql = format!("SELECT sum(k)::BIGINT FROM {name}");
        assert_eq!(session.connection.prepare_cached(&sql).unwrap().query_row([], |row| row.get(0)), Ok(value));
        sessions.put(session);
        assert_eq!(sessions.idle(), idle, "{name} {value}");
    }
}

#[test]
fn rows_of_other_partitions_are_left_out_within_the_scan() {
    let connection = Connection::open_in_memory().unwrap();
    let made = "ATTACH ':memory:' AS store;
        CREATE TABLE store.main.t1 AS SELECT (i % 601)::UINTEGER AS _part, i AS c0 FROM range(60100) AS rows(i)";
    connection.execute_batch(made).unwrap();
    let named = [vec![7], vec![0], vec![0, 600], vec![3, 4, 5], vec![1, 2, 4, 9, 12], (1..=600).step_by(5).collect()];
    let most = [vec![], vec![0], vec![3, 9, 600]].map(|others| (0..=600).filter(|n| !others.contains(n)).collect());
    for numbers in named.into_iter().chain(most) {
        let (wanted, others) = (0..=600).map(PartitionId).partition(|partition| numbers.contains(&partition.0));
        let shown = Shown::cheapest(wanted, others);
        assert_eq!(matches!(shown, Shown::Except(_)), numbers.len() > 590, "{shown:?}");
        view::create(&connection, &table(), &view::select(&table(), Some(stored(&shown)))).unwrap();
        let found = "SELECT list(DISTINCT k % 601 ORDER BY k % 601)::VARCHAR, count(*) FROM events";
        let found = connection.query_row(found, [], |row| Ok((row.get::<_, String>(0)?, row.get::<_, usize>(1)?)));
        assert_eq!(found.unwrap(), (format!("{numbers:?}"), 100 * numbers.len()));
        let plan = "EXPLAIN SELECT sum(k) FROM events";
        let plan: String = connection.query_row(plan, [], |row| row.get(1)).unwrap();
        assert!(plan.contains("Seq Scan") && !plan.contains("─ Filter ─"), "{plan}");
        connection.execute_batch("DROP VIEW temp.events").unwrap();
    }
}

#[test]
fn rows_wait_for_their_reader_within_a_bound() {
    let running = RunningQueries::start().unwrap();
    let column: ArrayRef = Arc::new(Int64Array::from_iter_values(0..1_000));
    let rows = RecordBatch::try_new(arrow_schema::of_table(&table()), vec![column]).unwrap();
    let each = rows.get_array_memory_size().div_ceil(1 << 10);
    let end = || Message::End(Summary::default());
    for (room, expected) in [
        (0, MIN_WAITING_BATCHES),
        (1, MIN_WAITING_BATCHES),
        (MIN_WAITING_BATCHES, MIN_WAITING_BATCHES),
        (MIN_WAITING_BATCHES + 2, MIN_WAITING_BATCHES + 2),
        (2 * MAX_WAITING_BATCHES, MAX_WAITING_BATCHES),
    ] {
        let registered = running.register(Instant::now() + Duration::from_secs(60));
        let unread_budget = Arc::new(Semaphore::new(room * each));
        let (output, mut messages) = ResultSender::new(&registered.0, &unread_budget);
        let sent = (0..=MAX_WAITING_BATCHES)
            .take_while(|_| output.try_send(Message::Batch(rows.clone(), None)).is_ok())
            .count();
        assert_eq!(sent, expected, "with room for {room}");
        // The query keeps its slot while rows wait outside of the budget.
        let has_ended = output.try_send(end()).is_ok();
        assert_eq!(has_ended, room >= expected, "with room for {room}");
        while messages.try_recv().is_ok() {}
        assert!(has_ended || output.try_send(end()).is_ok());
        assert_eq!(unread_budget.available_permits(), room * each);
    }
}

/// Regression: on a busy machine, the query's thread notices late that its reader took rows, and the reader was treated
/// as if it had stopped.
#[tokio::test]
async fn a_reader_that_took_rows_does_not_count_as_stopped() {
    let running = RunningQueries::start().unwrap();
    let registered = running.register_unread(Duration::from_secs(60), 0);
    let schema = arrow_schema::of_table(&table());
    let (output, messages) = ResultSender::new(&registered.0, &Arc::new(Semaphore::new(0)));
    let start = Message::Start(ResultInfo::default(), watch::channel(None).1, std::thread::current());
    for message in [start, Message::Batch(RecordBatch::new_empty(schema), None)] {
        assert!(output.try_send(message).is_ok());
    }
    let started = Attempt::await_start(Arc::clone(&running), Arc::clone(&registered.0), messages, None).await;
    let mut stream = started.map(|(attempt, info)| QueryStream::of(attempt, info)).unwrap();
    assert!(stream.next().await.unwrap().is_some());
    running.end_unread(1, |_| 1);
    assert_eq!(registered.0.ended(), None);
}

/// Regression: the apply thread refused the entry as if the entry were the reason, and queries were told that the table
/// does not exist.
#[tokio::test]
async fn nothing_is_applied_or_answered_once_a_checkpoint_has_failed() {
    let (folder, store) = fresh(|_| {});
    apply(&store, ONE, 1, CommandBody::SetSchema(table())).await;
    store.checkpoint().await.unwrap();
    fail_checkpoint(&store).await;

    let payload = Payload::Command(Command::new(LogTime(1), CommandBody::SetSchema(table())).encode());
    let entries = vec![EngineEntry { id: LogId { term: 1, leader: ReplicaId(1), index: 1 }, payload, done: None }];
    let applied = store.apply(ApplyBatch { partition: TWO, entries }).await;
    assert!(matches!(applied, Err(ApplyError::Halted(_))), "{applied:?}");
    assert!(!folder.path().join("rows/unapplied.json").exists(), "the failure was recorded for the entry");
    let spec = QuerySpec::new("SELECT count(*) FROM events", vec![table()], Duration::from_secs(60));
    assert!(matches!(store.query(spec).await, Err(QueryError::Store(_))));
}

/// Regression: the caller waited for as long as the process ran.
#[tokio::test]
async fn a_panic_of_the_checkpoint_thread_is_an_error_for_waiting_callers() {
    let (_folder, store) = fresh(|reason| panic!("{reason}"));
    store.checkpoint().await.unwrap();
    fail_checkpoint(&store).await;
}
