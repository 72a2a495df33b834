//! Transactions and old snapshots: a store has the rows of a model, whatever happens to it between their entries.

mod batching;
mod indexes;
mod keys;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{ArrayRef, Int64Array, RecordBatch, StringArray};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use raftduck_engine::{ApplyOutcome, Compaction, Copied, PartOutcome, PinSpec, QuerySpec, Store, StoreOptions};
use raftduck_model::catalog::TableChange;
use raftduck_model::kv::{Changes, KeyValues, KeyView};
use raftduck_model::ledger::{LedgerCommand, LedgerOp, PartWrite, TxnId, Writer};
use raftduck_model::lookup::{Lookup, Values};
use raftduck_model::meta::LEVEL;
use raftduck_model::table::{ColumnChange, Conversion};
use raftduck_model::{
    ColumnId, ColumnType, Command, CommandBody, EntrySpan, LogIndex, LogTime, OnConflict, PartitionId, Payload,
    Rewrite, RowIds, Stamp, Table,
};
use raftduck_rows::arrow_schema;
use raftduck_txn::{Ledger, Unsettled, Verdict, Visibility};
use tempfile::TempDir;

use crate::memory::widest;
use crate::support::snapshot::{ONE, Streamed};
use crate::support::*;

/// Each key's value, which is the number of the write.
type Rows = BTreeMap<i64, u64>;

/// A store, with the log of its partition 1.
struct Replica {
    store: Store,
    folder: TempDir,
    table: Table,
    log: Vec<Payload>,
    outcomes: Vec<ApplyOutcome>,
    /// The keys of the ledger after `log`.
    ledger: Changes,
    time: LogTime,
}

fn open_eager(folder: &Path) -> Store {
    let options = StoreOptions {
        compaction: Compaction::Eager,
        checkpoint_age: Duration::from_secs(3_600),
        find_lookups,
        ..options(folder)
    };
    let store = Store::open(&folder.join("rows"), options).unwrap();
    store.set_sort_keys([(events().id, vec![ColumnId(1)])].into());
    store.set_indexes(indexes(vec![vec![ColumnId(0)]]));
    store
}

/// Stands in for the planner: a query names its keys in an alias.
fn find_lookups(tree: &str, _: &[Table], _: &[&Table]) -> Vec<Lookup> {
    let keys = tree.split("keys:").nth(1).and_then(|rest| rest.split('"').next());
    let values = keys.map(|keys| Values::Listed(keys.split(',').map(str::to_owned).collect()));
    Vec::from_iter(values.map(|values| Lookup { table: events().name, column: "k".into(), values }))
}

fn writer(number: u64) -> Writer {
    Writer { txn: TxnId { home: PartitionId(2), number }, epoch: 0 }
}

fn rewrite_of(key: u64, rows: &RecordBatch, gone: RowIds) -> Rewrite {
    Rewrite { table: events().id, version: events().version, part: part(key.into(), rows), gone }
}

impl Replica {
    async fn new() -> Self {
        let (folder, table) = (tempfile::tempdir().unwrap(), Table { primary_key: vec![ColumnId(0)], ..events() });
        let mut replica = Self::of(open_eager(folder.path()), folder, table);
        replica.add(set_schema(&replica.table)).await;
        replica
    }

    fn of(store: Store, folder: TempDir, table: Table) -> Self {
        Self { store, folder, table, log: Vec::new(), outcomes: Vec::new(), ledger: Changes::new(), time: LogTime(1) }
    }

    fn ledger<T>(&self, read: impl FnOnce(Ledger<'_>) -> T) -> T {
        read(Ledger { partition: ONE, keys: KeyView { before: &KeyValues::default(), since: &self.ledger } })
    }

    fn stamp(&self) -> Stamp {
        self.ledger(|ledger| ledger.stamp())
    }

    fn next_index(&self) -> u64 {
        self.log.len() as u64 + 1
    }

    async fn add(&mut self, payload: Payload) -> ApplyOutcome {
        self.log.push(payload.clone());
        let outcome = apply(&self.store, 1, self.log.len() as u64, payload).await;
        self.outcomes.push(outcome.clone());
        outcome
    }

    async fn add_stamped(&mut self, op: LedgerOp, body: CommandBody) -> ApplyOutcome {
        let (index, time) = (LogIndex(self.next_index()), self.time);
        let stamped = LedgerCommand { stamp: self.stamp().max(Stamp::FIRST).plus(1), op };
        let changes = self.ledger(|ledger| ledger.apply(&stamped, index, time, false).changes);
        self.ledger.extend(changes.into_iter().map(|change| (change.key, (index, change.value))));
        self.add(Payload::Command(Command { time, ledger: Some(stamped), body }.encode())).await
    }

    /// Two such writes are a step of a rollback.
    async fn write(&mut self, writer: Option<Writer>, body: CommandBody) -> ApplyOutcome {
        let part = PartWrite { writer, bytes: 8 << 20, deletes: !matches!(body, CommandBody::Append(_)) };
        self.add_stamped(LedgerOp::Write { table: self.table.id, parts: vec![part] }, body).await
    }

    async fn insert(&mut self, writer: Option<Writer>, rows: &RecordBatch) -> ApplyOutcome {
        self.write(writer, append(&events(), vec![part(self.next_index().into(), rows)])).await
    }

    async fn delete(&mut self, writer: Option<Writer>, gone: RowIds) -> ApplyOutcome {
        self.write(writer, CommandBody::Rewrite(rewrite_of(self.next_index(), &rows(0, 0), gone))).await
    }

    async fn upsert(&mut self, writer: Option<Writer>, rows: &RecordBatch, action: OnConflict) -> ApplyOutcome {
        self.write(writer, CommandBody::Upsert(rewrite_of(self.next_index(), rows, RowIds::default()), action)).await
    }

    async fn commit(&mut self, writer: Writer) {
        let commits = vec![(writer.txn, self.stamp().plus(1))];
        self.add_stamped(LedgerOp::Settle { commits }, CommandBody::Empty).await;
    }

    async fn undo(&mut self, writer: Writer, after: Option<Stamp>) {
        loop {
            match self.add_stamped(LedgerOp::Undo { writer, after, begun: Stamp::MAX }, CommandBody::Empty).await {
                ApplyOutcome::Verdict(Verdict::Unfinished) => {}
                outcome => return assert_eq!(outcome, ApplyOutcome::Verdict(Verdict::Done)),
            }
        }
    }

    async fn expire(&mut self, horizon: Stamp) {
        self.add_stamped(LedgerOp::Expire { table: self.table.id, horizon }, CommandBody::Empty).await;
    }

    fn visibility(&self, stamp: Stamp, own: Option<Writer>) -> Visibility {
        let mut visibility = Visibility::at(stamp);
        visibility.hidden = self.ledger(|ledger| ledger.committed_later(self.table.id, stamp));
        for intent in self.ledger(|ledger| ledger.intents()) {
            let is_own = own.is_some_and(|own| own.txn == intent.txn);
            let spans = if is_own { &mut visibility.own } else { &mut visibility.hidden };
            spans.extend(intent.spans(ONE).filter(|it| it.first <= it.last && (is_own || it.first <= stamp)));
        }
        visibility
    }

    async fn select(&self, sql: &str, stamp: Stamp, own: Option<Writer>) -> Vec<String> {
        let mut table = self.table.clone();
        table.columns.extend([column("_idx", ColumnType::UBigInt), column("_ord", ColumnType::UInteger)]);
        text_of(&self.store, QuerySpec { visibility: self.visibility(stamp, own), ..spec(sql, &[table]) }).await
    }

    /// The rows in the table and in its past table, once the store has dropped those that have expired.
    async fn stored(&self) -> (i64, i64) {
        while self.count("spans WHERE del = 0").await > 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        (self.count("t1 WHERE _part = 1").await, self.count("p1").await)
    }

    async fn count(&self, relation: &str) -> i64 {
        number(&self.store, &format!("SELECT count(*) FROM store.main.{relation}"), &[]).await
    }

    /// Goes on from the last checkpoint.
    async fn crash(&mut self) {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("rows")).unwrap();
        let [from, to] = [&self.folder, &folder].map(|folder| folder.path().join("rows/store.duckdb"));
        std::fs::copy(from, to).unwrap();
        let [from, to] = [&self.folder, &folder].map(|folder| folder.path().join("rows/indexes"));
        std::fs::create_dir(&to).unwrap();
        for file in std::fs::read_dir(from).unwrap().flatten() {
            // The store may be removing it.
            let _ = std::fs::copy(file.path(), to.join(file.file_name()));
        }
        (self.store, self.folder) = (open_eager(folder.path()), folder);
        apply_all(&self.store, 1, 1, self.log.clone()).await;
    }

    async fn copy(&mut self, to_new_store: bool) {
        let exported = self.store.export(ONE).await.unwrap();
        if to_new_store {
            let folder = tempfile::tempdir().unwrap();
            let store = open_eager(folder.path());
            store.install(ONE, &exported.folder).await.unwrap();
            drop(exported);
            (self.store, self.folder) = (store, folder);
        } else {
            self.store.install(ONE, &exported.folder).await.unwrap();
        }
    }

    /// Goes on with a replica that was `behind` by so many entries, and whose first stream ended after so many
    /// `pieces`.
    async fn catch_up(&mut self, behind: usize, pieces: usize, by_log: bool) {
        let folder = tempfile::tempdir().unwrap();
        let store = open_eager(folder.path());
        apply_all(&store, 1, 1, self.log[..self.log.len().saturating_sub(behind)].to_vec()).await;
        Streamed::between(&self.store, &store).await.stage(&store, pieces).await;
        close(store);
        let store = open_eager(folder.path());
        assert_eq!(store.inconsistent(ONE), None);
        if by_log {
            apply_all(&store, 1, 1, self.log.clone()).await;
        } else {
            Streamed::between(&self.store, &store).await.install(&store).await;
        }
        store.checkpoint().await.unwrap();
        (self.store, self.folder) = (store, folder);
    }

    async fn alter(&mut self) {
        let (table, kind) = (self.table.clone(), ColumnType::Varchar);
        let added = raftduck_model::Column { default: Some("7".into()), ..column("n", ColumnType::Integer) };
        let altered = match table.version.0 % 3 {
            1 => table.altered(TableChange::AddColumn { column: added, if_not_exists: false }),
            2 => table.with_change("n", ColumnChange::SetType { kind, conversion: Conversion::Cast }),
            _ => table.with_change("n", ColumnChange::Drop),
        };
        self.table = altered.unwrap();
        assert_eq!(self.add(set_schema(&self.table)).await, ApplyOutcome::Done);
        // This may have requested a checkpoint, which must not run while a crash copies the file.
        self.store.checkpoint().await.unwrap();
    }
}

#[tokio::test]
async fn a_write_is_blocked_by_the_rows_and_keys_of_an_open_transaction() {
    let (mut replica, (one, other)) = (Replica::new().await, (writer(1), Some(writer(2))));
    replica.add(insert(&events(), 0, &rows(0, 3))).await;
    assert_eq!(replica.delete(Some(one), RowIds::new(vec![(2, 0)])).await, written(0));
    assert_eq!(replica.upsert(Some(one), &rows(5, 1), OnConflict::Fail).await, written(1));
    let (blocked, span) = (ApplyOutcome::Blocked { holder: one.txn }, EntrySpan { first: 2, last: 2, rows: 3 });
    for writer in [other, None] {
        assert_eq!(replica.delete(writer, RowIds::new(vec![(2, 0), (2, 1)])).await, blocked);
        assert_eq!(replica.delete(writer, RowIds::of_spans(vec![span])).await, blocked);
        for key in [0, 5] {
            assert_eq!(replica.upsert(writer, &rows(key, 1), OnConflict::Ignore).await, blocked);
        }
    }
    assert_eq!(replica.upsert(Some(one), &rows(0, 1), OnConflict::Fail).await, written(1));

    replica.undo(one, None).await;
    let taken = ApplyOutcome::KeysChecked { duplicate: Some(0) };
    assert_eq!(replica.upsert(other, &rows(0, 1), OnConflict::Fail).await, taken);
    assert_eq!(replica.delete(other, RowIds::of_spans(vec![span])).await, written(0));
    replica.commit(writer(2)).await;
    assert!(matches!(replica.delete(None, RowIds::new(vec![(2, 0)])).await, ApplyOutcome::Rejected { .. }));
    assert_eq!(replica.stored().await, (3, 0), "they are only hidden");
    assert_eq!(replica.upsert(None, &rows(0, 1), OnConflict::Fail).await, written(1));
    replica.expire(replica.stamp()).await;
    assert_eq!(replica.stored().await, (1, 0));
}

#[tokio::test]
async fn a_load_is_undone_in_steps_and_its_late_writes_are_refused() {
    let (mut replica, load) = (Replica::new().await, writer(1));
    for entry in 0..6 {
        replica.insert(Some(load), &rows(entry * 40_000, 40_000)).await;
        replica.insert(None, &rows(-entry - 1, 1)).await;
    }
    let count = "SELECT count(*) FROM events";
    assert_eq!(replica.select(count, replica.stamp(), Some(load)).await, ["240006"]);
    let step =
        replica.add_stamped(LedgerOp::Undo { writer: load, after: None, begun: Stamp::MAX }, CommandBody::Empty).await;
    assert_eq!(step, ApplyOutcome::Verdict(Verdict::Unfinished));
    assert_eq!(replica.select(count, replica.stamp(), None).await, ["6"]);
    assert_eq!(replica.insert(Some(load), &rows(0, 1)).await, ApplyOutcome::Parts(vec![PartOutcome::Refused]));
    replica.undo(load, None).await;
    assert_eq!(number(&replica.store, count, &[events()]).await, 6);
}

#[tokio::test]
async fn inserts_are_undone_alike_in_the_transaction_that_writes_them_and_in_a_later_one() {
    let mut replica = Replica::new().await;
    replica.insert(Some(writer(1)), &batch(0..10, 1, 1)).await;
    replica.store.checkpoint().await.unwrap();
    replica.insert(Some(writer(2)), &batch(10..20, 2, 1)).await;
    let savepoint = replica.stamp();
    for (first, writer) in [(20, Some(writer(1))), (30, Some(writer(2))), (40, Some(writer(3))), (50, None)] {
        replica.insert(writer, &batch(first..first + 10, 3, 1)).await;
    }
    replica.undo(writer(1), None).await;
    replica.undo(writer(2), Some(savepoint)).await;
    replica.undo(writer(3), None).await;
    replica.commit(writer(2)).await;
    // After the crash, all entries since the checkpoint are applied together.
    for _ in 0..2 {
        let tens = "SELECT k // 10, count(*) FROM events GROUP BY 1 ORDER BY 1";
        assert_eq!(replica.select(tens, replica.stamp(), None).await, ["1|10", "5|10"]);
        replica.crash().await;
    }
}

#[tokio::test]
async fn expiry_keeps_what_an_open_transaction_has_deleted() {
    let mut replica = Replica::new().await;
    replica.add(insert(&events(), 0, &rows(0, 3))).await;
    replica.delete(None, RowIds::new(vec![(2, 0)])).await;
    replica.delete(Some(writer(1)), RowIds::new(vec![(2, 1)])).await;
    let horizon = replica.stamp();
    replica.expire(horizon).await;
    assert_eq!(replica.count("p1").await, 1);
    let newest = replica.ledger(|ledger| ledger.newest_commit().min(ledger.history(events().id).committed));
    assert!(newest >= horizon, "the newest snapshot has expired");
    assert_eq!(replica.select("SELECT k FROM events ORDER BY k", newest, None).await, ["1", "2"]);
    replica.commit(writer(1)).await;
    replica.expire(replica.stamp()).await;
    assert_eq!((replica.count("t1").await, replica.count("p1").await), (1, 0));
}

#[tokio::test]
async fn a_deletion_that_needs_tombstones_is_undone() {
    const ENTRIES: u64 = 140;
    let ((folder, store), txn) = (fresh_small(128), writer(1));
    store.set_level(LEVEL);
    let mut replica = Replica::of(store, folder, events());
    // With so wide a table in the file, row groups have 2,048 rows.
    replica.add(set_schema(&widest(9))).await;
    replica.add(set_schema(&events())).await;
    for entry in 0..ENTRIES {
        replica.add(insert(&events(), entry.into(), &rows(entry as i64 * 1_000, 1_000))).await;
    }
    assert_eq!(
        replica.delete(Some(txn), RowIds::new((3..3 + ENTRIES).map(|entry| (entry, 7)).collect())).await,
        written(0)
    );
    assert!(number(&replica.store, "SELECT count(*) FROM pragma_storage_info('store.main.gone')", &[]).await > 0);
    let count = "SELECT count(*), count(DISTINCT k) FROM events";
    assert_eq!(replica.select(count, replica.stamp(), Some(txn)).await, ["139860|139860"]);
    assert_eq!(replica.select(count, replica.stamp(), None).await, ["140000|140000"]);
    replica.undo(txn, None).await;
    assert_eq!(text(&replica.store, count, &[events()]).await, ["140000|140000"]);
}

#[tokio::test]
async fn past_rows_go_with_their_partition_and_with_their_table() {
    let mut replica = Replica::new().await;
    replica.add(insert(&events(), 0, &rows(0, 3))).await;
    replica.delete(Some(writer(1)), RowIds::new(vec![(2, 1)])).await;
    // Its rows and its transaction have the same ids.
    apply_all(&replica.store, 2, 1, replica.log.clone()).await;
    replica.undo(writer(1), None).await;
    assert_eq!((replica.count("t1").await, replica.count("p1").await), (5, 1));
    replica.store.remove(PartitionId(2)).await.unwrap();
    assert_eq!((replica.count("t1").await, replica.count("p1").await), (3, 0));

    replica.delete(Some(writer(2)), RowIds::new(vec![(2, 1)])).await;
    replica.add(command(1, CommandBody::DropTable(events().id))).await;
    replica.undo(writer(2), None).await;
    replica.expire(Stamp::MAX).await;
    let tables = "SELECT count(*) FROM duckdb_tables() WHERE table_name IN ('t1', 'p1')";
    assert_eq!(number(&replica.store, tables, &[]).await, 0);
}

#[derive(Clone, Debug)]
enum Step {
    /// Adds rows whose keys are new.
    Insert(i64),
    Upsert {
        first: i64,
        count: i64,
        is_long: bool,
    },
    Delete {
        first: i64,
        count: i64,
    },
    /// Deletes the rows of settled writes: from this percentile of them, so many percent.
    DeleteSpan(usize, usize),
    Vacuum,
    Savepoint,
    RollBackToSavepoint,
    Commit,
    RollBack,
    Expire,
    Alter,
    Copy {
        to_new_store: bool,
    },
    CatchUp {
        behind: usize,
        pieces: usize,
        by_log: bool,
    },
    Checkpoint,
    Crash,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => (1..50_i64).prop_map(Step::Insert),
        6 => (0..60_i64, 1..9_i64, prop::bool::weighted(0.15))
            .prop_map(|(first, count, is_long)| Step::Upsert { first, count, is_long }),
        4 => (0..60_i64, 1..9_i64).prop_map(|(first, count)| Step::Delete { first, count }),
        4 => (0..2_usize, 0..100_usize, 0..60_usize).prop_map(|(is_later, first, count)| Step::DeleteSpan(is_later * first, count)),
        1 => Just(Step::Vacuum),
        2 => Just(Step::Savepoint),
        2 => Just(Step::RollBackToSavepoint),
        2 => Just(Step::Commit),
        2 => Just(Step::RollBack),
        2 => Just(Step::Expire),
        2 => Just(Step::Alter),
        1 => any::<bool>().prop_map(|to_new_store| Step::Copy { to_new_store }),
        1 => (0..12_usize, 3..9_usize, prop::bool::weighted(0.3))
            .prop_map(|(behind, pieces, by_log)| Step::CatchUp { behind, pieces, by_log }),
        1 => Just(Step::Checkpoint),
        1 => Just(Step::Crash),
    ]
}

/// A deleted key has no value.
type Writes = BTreeMap<i64, Option<u64>>;

struct Open {
    writer: Writer,
    writes: Writes,
    savepoint: (Stamp, Writes),
}

struct Model {
    replica: Replica,
    committed: Rows,
    /// Client 0 has no transactions.
    open: BTreeMap<u8, Open>,
    /// Those that have not expired, oldest first.
    snapshots: Vec<(Stamp, Rows)>,
}

fn with(mut rows: Rows, writes: &Writes) -> Rows {
    for (key, value) in writes {
        match value {
            Some(value) => rows.insert(*key, *value),
            None => rows.remove(key),
        };
    }
    rows
}

/// The first row has the value so many times.
fn batch(keys: std::ops::Range<i64>, value: u64, repeats: usize) -> RecordBatch {
    let texts = keys.clone().map(|key| format!("{value:04}").repeat(if key == keys.start { repeats } else { 1 }));
    let values: ArrayRef = Arc::new(StringArray::from_iter_values(texts));
    let columns = vec![Arc::new(Int64Array::from_iter_values(keys)), values];
    RecordBatch::try_new(arrow_schema::of_table(&events()), columns).unwrap()
}

impl Model {
    async fn take(&mut self, client: u8, step: Step) {
        let (number, replica) = (self.replica.next_index(), &mut self.replica);
        let writer = writer(number << 8 | u64::from(client));
        let begin = || Open { writer, writes: Writes::new(), savepoint: Default::default() };
        let open = (client > 0).then(|| self.open.entry(client).or_insert_with(begin));
        let own = open.as_ref().map(|open| open.writer);
        match (step, open) {
            (Step::Insert(count), _) => {
                let keys = number as i64 * 100..number as i64 * 100 + count;
                let outcome = replica.insert(own, &batch(keys.clone(), number, 1)).await;
                self.note(client, keys.map(|key| (key, Some(number))).collect(), outcome);
            }
            (Step::Upsert { first, count, is_long }, _) => {
                let rows = batch(first..first + count, number, if is_long { 10_000 } else { 1 });
                let outcome = replica.upsert(own, &rows, OnConflict::Replace).await;
                self.note(client, (first..first + count).map(|key| (key, Some(number))).collect(), outcome);
            }
            (Step::Delete { first, count }, _) => {
                let sql = format!("SELECT k, _idx, _ord FROM events WHERE k >= {first} AND k < {first} + {count}");
                let found = replica.select(&sql, replica.stamp(), own).await;
                let found = found.iter().map(|row| Vec::from_iter(row.split('|').map(|it| it.parse::<u64>().unwrap())));
                let (writes, gone) = found.map(|row| ((row[0] as i64, None), (row[1], row[2] as u32))).unzip();
                let outcome = replica.delete(own, RowIds::new(gone)).await;
                self.note(client, writes, outcome);
            }
            (Step::DeleteSpan(first, count), _) => {
                let settled = Unsettled { stamp: replica.stamp(), intents: replica.ledger(|ledger| ledger.intents()) };
                let until = if replica.stamp() < Stamp::FIRST { number } else { settled.settled(events().id) };
                let sql = format!("SELECT _idx, k FROM events WHERE _idx <= {until} ORDER BY _idx");
                let found = replica.select(&sql, replica.stamp(), own).await;
                let found = found.iter().map(|row| row.split_once('|').unwrap());
                let found =
                    Vec::from_iter(found.map(|(index, key)| (index.parse::<u64>().unwrap(), key.parse().unwrap())));
                let at = |percent: usize| found.get(found.len() * percent / 100).map_or(until, |(index, _)| *index);
                let (first, last) = (if first == 0 { 0 } else { at(first) }, at(first + count));
                let inside = found.iter().filter(|(index, _)| (first..=last).contains(index));
                let writes = Writes::from_iter(inside.map(|(_, key)| (*key, None)));
                let span = EntrySpan { first, last, rows: writes.len() as u32 };
                let outcome = replica.delete(own, RowIds::of_spans(vec![span])).await;
                self.note(client, writes, outcome);
            }
            (Step::Vacuum, _) => replica.store.vacuum().await.unwrap(),
            (Step::Savepoint, Some(open)) => open.savepoint = (replica.stamp(), open.writes.clone()),
            (Step::RollBackToSavepoint, Some(open)) => {
                (open.writer.epoch, open.writes) = (open.writer.epoch + 1, open.savepoint.1.clone());
                replica.undo(open.writer, Some(open.savepoint.0)).await;
            }
            (Step::Commit, Some(open)) => {
                replica.commit(open.writer).await;
                self.committed = with(self.committed.clone(), &open.writes);
                self.open.remove(&client);
            }
            (Step::RollBack, Some(open)) => {
                replica.undo(open.writer, None).await;
                self.open.remove(&client);
            }
            (Step::Savepoint | Step::RollBackToSavepoint | Step::Commit | Step::RollBack, None) => {}
            (Step::Expire, _) => {
                self.snapshots.drain(..self.snapshots.len() / 2);
                replica.expire(self.snapshots[0].0).await;
            }
            (Step::Alter, _) => replica.alter().await,
            (Step::Copy { to_new_store }, _) => replica.copy(to_new_store).await,
            (Step::CatchUp { behind, pieces, by_log }, _) => replica.catch_up(behind, pieces, by_log).await,
            (Step::Checkpoint, _) => replica.store.checkpoint().await.unwrap(),
            (Step::Crash, _) => replica.crash().await,
        }
        self.snapshots.push((self.replica.stamp(), self.committed.clone()));
    }

    fn note(&mut self, client: u8, writes: Writes, outcome: ApplyOutcome) {
        let others = self.open.iter().filter(|(id, _)| **id != client).map(|(_, open)| open);
        let holders: Vec<_> = others.filter(|open| writes.keys().any(|key| open.writes.contains_key(key))).collect();
        if !holders.is_empty() {
            let is_named = |open: &&Open| outcome == ApplyOutcome::Blocked { holder: open.writer.txn };
            return assert!(holders.iter().any(is_named), "{outcome:?}");
        }
        assert_eq!(outcome, written(writes.values().flatten().count() as u32));
        match self.open.get_mut(&client) {
            Some(open) => open.writes.extend(writes),
            None => self.committed = with(self.committed.clone(), &writes),
        }
    }

    async fn expect(&self, stamp: Stamp, own: Option<Writer>, rows: &Rows) {
        let added = if self.replica.table.columns.len() > 2 { "n" } else { "7" };
        let sql = format!("SELECT k, v[:4], {added} FROM events ORDER BY k");
        let expected: Vec<_> = rows.iter().map(|(key, value)| format!("{key}|{value:04}|7")).collect();
        assert_eq!(self.replica.select(&sql, stamp, own).await, expected, "at {stamp} for {own:?}");
        let keys = BTreeSet::from_iter(
            [7, 55].into_iter().chain(rows.keys().copied().step_by(17)).chain(rows.keys().copied().last()),
        );
        let list = Vec::from_iter(keys.iter().map(i64::to_string)).join(",");
        let sql = format!("SELECT k AS \"keys:{list}\" FROM events WHERE k IN ({list}) ORDER BY k");
        let expected = Vec::from_iter(keys.iter().filter(|key| rows.contains_key(key)).map(i64::to_string));
        assert_eq!(self.replica.select(&sql, stamp, own).await, expected, "by the index, at {stamp} for {own:?}");
    }

    async fn check(&self) {
        let Replica { store, table, .. } = &self.replica;
        let (oldest, rows) = &self.snapshots[0];
        let nothing = Copied { rows: LogIndex(0), keys: LogIndex(0) };
        let visibility = self.replica.visibility(*oldest, None);
        let pinned = store.pin(PinSpec { tables: vec![table.id], partitions: [(ONE, nothing)].into(), visibility });
        let pinned = pinned.await.unwrap();
        assert_eq!(read_on(pinned.rows(table, "rowid >= 0").await.unwrap()).await.0, rows.len());
        assert!(pinned.keys[&ONE].keys.is_empty(), "a backup has keys of the ledger");
        drop(pinned);
        for place in [0, self.snapshots.len() / 2, self.snapshots.len() - 1] {
            self.expect(self.snapshots[place].0, None, &self.snapshots[place].1).await;
        }
        for open in self.open.values() {
            self.expect(self.replica.stamp(), Some(open.writer), &with(self.committed.clone(), &open.writes)).await;
        }
        let strays = "SELECT _part FROM store.main.t1 WINDOW w AS (ORDER BY rowid)
                      QUALIFY _part > 1 AND lag((_idx, _ord)) OVER w IS DISTINCT FROM (_idx, _ord)";
        assert_eq!(text(store, strays, &[]).await, [""; 0], "padding follows its row");
    }
}

async fn check_steps(steps: Vec<(u8, Step)>) {
    let (mut replica, committed) = (Replica::new().await, Rows::from_iter((0..40).map(|key| (key, 0))));
    // These rows are from before stamps.
    replica.add(insert(&events(), 0, &batch(0..40, 0, 1))).await;
    let snapshots = vec![(Stamp::default(), committed.clone())];
    let mut model = Model { replica, committed, open: BTreeMap::new(), snapshots };
    for (client, step) in steps.into_iter().chain([(1, Step::Commit), (2, Step::RollBack)]) {
        model.take(client, step).await;
        model.check().await;
    }
    let Model { mut replica, committed, .. } = model;
    replica.expire(replica.stamp()).await;
    assert_eq!(
        number(&replica.store, "SELECT count(*) FROM events", &[replica.table.clone()]).await,
        committed.len() as i64
    );
    assert_eq!(replica.stored().await, (committed.len() as i64, 0));
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: std::env::var("PROPTEST_CASES").map_or(2, |cases| cases.parse().unwrap()),
        max_shrink_iters: 16,
        rng_seed: RngSeed::Fixed(9),
        ..ProptestConfig::default()
    })]

    #[test]
    #[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
    fn snapshots_and_outcomes_are_those_of_a_model(steps in prop::collection::vec((0..3_u8, step()), 50..60)) {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(check_steps(steps));
    }
}

fn indexes(keys: Vec<Vec<ColumnId>>) -> raftduck_engine::IndexKeys {
    [(events().id, raftduck_engine::TableIndexes { keys, expressions: Vec::new() })].into()
}
