//! Compaction changes where rows lie, and nothing else.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arrow::array::{ArrayRef, Int64Array, RecordBatch, StringArray};
use proptest::prelude::*;
use raftduck_engine::{ApplyOutcome, Compaction, Store, StoreOptions};
use raftduck_model::catalog::TableChange;
use raftduck_model::table::{ColumnChange, Conversion};
use raftduck_model::{
    ColumnId, ColumnType, CommandBody, EntrySpan, OnConflict, PartitionId, Payload, Rewrite, RowIds, Table,
};
use raftduck_rows::arrow_schema;
use tempfile::TempDir;

use crate::support::types::all_types;
use crate::support::*;

const PARTITIONS: u32 = 3;

fn sort_by(store: &Store, table: &Table, column: u32) {
    store.set_sort_keys([(table.id, vec![ColumnId(column)])].into());
}

async fn until(is_done: impl Fn() -> bool) {
    let begun = Instant::now();
    while !is_done() {
        assert!(begun.elapsed() < Duration::from_secs(120), "compaction does not get there");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn row_groups_get_the_sorted_rows_of_one_partition_only_once() {
    const RUN: i64 = 4 * 32_768;
    let (folder, store) = fresh_with(|options| options.compaction = Compaction::Eager);
    for entry in 0..9 {
        for partition in [1, 2] {
            let new = insert(&events(), entry as u128, &rows(-entry * RUN, RUN / 8));
            apply(&store, partition, entry as u64 + 1, if entry == 0 { set_schema(&events()) } else { new }).await;
        }
    }
    let earlier = store.query(spec("FROM events", &[events()])).await.unwrap();
    sort_by(&store, &events(), 0);
    until(|| store.stats().compacted_rows > 0).await;
    assert_eq!(read_on(earlier).await, (2 * RUN as usize, false));
    until(|| store.stats().compacted_rows == 2 * RUN as u64).await;

    close(store);
    let store = open_eager(folder.path());
    apply(&store, 1, 10, insert(&events(), 10, &rows(0, RUN))).await;
    sort_by(&store, &events(), 0);
    until(|| store.stats().compacted_rows > 0 && store.stats().pending_compaction_rows == 0).await;
    assert_eq!(store.stats().compacted_rows, RUN as u64);
    store.checkpoint().await.unwrap();
    let groups = "SELECT count, compression FROM pragma_storage_info('store.main.t1') WHERE column_path = '[0]'";
    assert_eq!(text(&store, groups, &[]).await, ["32768|Constant"; 12]);
    let unsorted = "FROM store.main.t1 QUALIFY c0 < lag(c0) OVER (PARTITION BY _part ORDER BY rowid) LIMIT 1";
    assert_eq!(text(&store, unsorted, &[]).await, [""; 0]);
}

#[tokio::test]
async fn partitions_that_fill_no_row_group_are_separated_too() {
    let (_folder, store) = fresh_with(|_| {});
    for entry in 0..4 {
        for partition in 1..=10 {
            let new = insert(&events(), entry as u128, &rows(-entry * 9_000, 9_000));
            apply(&store, partition, entry as u64 + 1, if entry == 0 { set_schema(&events()) } else { new }).await;
        }
    }
    sort_by(&store, &events(), 0);
    until(|| store.stats().compacted_rows == 270_000 && store.stats().pending_compaction_rows == 0).await;
    let breaks = "SELECT _part FROM store.main.t1 WINDOW w AS (ORDER BY rowid)
                  QUALIFY _part <> lag(_part) OVER w OR c0 < lag(c0) OVER w";
    assert_eq!(text(&store, breaks, &[]).await.len(), 9);
}

#[tokio::test]
async fn a_checkpoint_follows_the_last_step() {
    let (_folder, store) = fresh_with(|options| {
        options.compaction = Compaction::Eager;
        options.checkpoint_age = Duration::from_secs(3_600);
    });
    apply_all(&store, 1, 1, vec![set_schema(&events()), insert(&events(), 1, &rows(0, 40_000))]).await;
    store.checkpoint().await.unwrap();
    let before = store.stats().checkpoints;
    sort_by(&store, &events(), 0);
    until(|| store.stats().checkpoints > before).await;
    assert_eq!(store.stats().compacted_rows, 40_000);
}

#[tokio::test]
async fn values_of_every_type_are_sorted_and_stay_the_same() {
    let (_folder, store) = fresh_with(|options| options.compaction = Compaction::Eager);
    let (table, batch) = all_types();
    apply_all(&store, 1, 1, vec![set_schema(&table), insert(&table, 1, &batch)]).await;
    let all = format!("SELECT t::VARCHAR FROM store.main.{} t ORDER BY _ord", table.id.physical_name());
    let before = text(&store, &all, &[]).await;
    store.set_sort_keys([(table.id, (0..table.columns.len() as u32).map(ColumnId).collect())].into());
    until(|| store.stats().compacted_rows > 0).await;
    assert_eq!(text(&store, &all, &[]).await, before);
}

#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn rows_that_are_appended_and_deleted_while_others_move_count_once() {
    const ROWS: i64 = 2_000;
    let (_folder, store) = fresh_with(|options| options.compaction = Compaction::Eager);
    apply(&store, 1, 1, set_schema(&events())).await;
    sort_by(&store, &events(), 1);
    let (mut index, mut expected) = (1, 0);
    for _ in 0..30 {
        for _ in 0..9 {
            index += 1;
            apply(&store, 1, index, insert(&events(), index.into(), &rows(index as i64 * ROWS, ROWS))).await;
        }
        index += 1;
        let delete = rewrite(part(index.into(), &rows(0, 0)), vec![(index - 9, 0), (index - 1, 7)]);
        assert_eq!(apply(&store, 1, index, command(1, delete)).await, written(0));
        expected += 9 * ROWS - 2;
    }
    until(|| store.stats().compacted_rows > 0 && store.stats().pending_compaction_rows == 0).await;
    let counts = text(&store, "SELECT count(*), count(DISTINCT k) FROM events", &[events()]).await;
    assert_eq!(counts, [format!("{expected}|{expected}")]);
}

#[tokio::test]
async fn updates_that_arrive_together_find_their_rows_whether_or_not_they_change_the_sort_key() {
    let (_folder, store) = fresh_with(|options| options.compaction = Compaction::Eager);
    apply_all(&store, 1, 1, vec![set_schema(&events()), insert(&events(), 1, &rows(0, 5))]).await;
    sort_by(&store, &events(), 0);
    until(|| store.stats().compacted_rows > 0).await;
    let keeps = rewrite(part(2, &rows(1, 1)), vec![(2, 1)]);
    let adds_one = rewrite(part(3, &rows(4, 2)), vec![(2, 3), (2, 4)]);
    assert_eq!(apply_all(&store, 1, 3, vec![command(1, keeps), command(1, adds_one)]).await, [written(1), written(2)]);
    let found = text(&store, "SELECT c0, _idx FROM store.main.t1 ORDER BY c0", &[]).await;
    assert_eq!(found, ["0|2", "1|3", "2|2", "4|4", "5|4"]);
}

/// A sort could read a column back from its normalised key, in which equal values are the same.
#[tokio::test]
async fn equal_values_of_a_sort_key_stay_different() {
    for (kind, values) in [("DOUBLE", "['-0.0', '0.0']"), ("INTERVAL", "['30 days', '1 month']")] {
        let (_folder, store) = fresh_with(|options| options.compaction = Compaction::Eager);
        let conversion = Conversion::Using(format!("{values}[k]"));
        let table =
            events().with_change("v", ColumnChange::SetType { kind: kind.parse().unwrap(), conversion }).unwrap();
        apply_all(&store, 1, 1, vec![set_schema(&events()), insert(&events(), 1, &rows(1, 2)), set_schema(&table)])
            .await;
        sort_by(&store, &table, 1);
        until(|| store.stats().compacted_rows > 0).await;
        let found = text(&store, "SELECT v::VARCHAR FROM events ORDER BY k", &[table]).await;
        assert_eq!(format!("['{}']", found.join("', '")), values);
    }
}

#[derive(Clone, Debug)]
enum Step {
    Upsert { first: i64, count: i64, is_long: bool },
    Update { every: usize },
    DeleteSpan { first: u64, entries: u64, is_overtaken: bool },
    Alter,
    SortBy(u32),
    Snapshot { removes: bool },
    Checkpoint,
    Crash,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (0..300_i64, 1..100_i64, prop::bool::weighted(0.1))
            .prop_map(|(first, count, is_long)| Step::Upsert { first, count, is_long }),
        2 => (1..9_usize).prop_map(|every| Step::Update { every }),
        3 => (1..6_u64, 0..4_u64, prop::bool::weighted(0.3))
            .prop_map(|(first, entries, is_overtaken)| Step::DeleteSpan { first, entries, is_overtaken }),
        2 => Just(Step::Alter),
        1 => (0..3_u32).prop_map(Step::SortBy),
        1 => any::<bool>().prop_map(|removes| Step::Snapshot { removes }),
        1 => Just(Step::Checkpoint),
        1 => Just(Step::Crash),
    ]
}

/// A store, with its logs and the rows that it has to have.
struct World {
    store: Store,
    folder: TempDir,
    table: Table,
    logs: BTreeMap<u32, Vec<Payload>>,
    /// By partition, entry and position.
    rows: BTreeMap<(u32, u64, u32), (i64, String)>,
}

fn open_eager(folder: &Path) -> Store {
    let options =
        StoreOptions { compaction: Compaction::Eager, checkpoint_age: Duration::from_secs(3_600), ..options(folder) };
    Store::open(&folder.join("rows"), options).unwrap()
}

impl World {
    async fn log(&mut self, partition: u32, payload: Payload) -> ApplyOutcome {
        let log = self.logs.entry(partition).or_default();
        log.push(payload.clone());
        apply(&self.store, partition, log.len() as u64, payload).await
    }

    /// Writes rows of the first version, in place of those with the same keys.
    async fn write(&mut self, partition: u32, new: Vec<(i64, String)>, gone: RowIds) -> ApplyOutcome {
        let index = self.logs[&partition].len() as u64 + 1;
        let keys: ArrayRef = Arc::new(Int64Array::from_iter_values(new.iter().map(|row| row.0)));
        let values: ArrayRef = Arc::new(StringArray::from_iter_values(new.iter().map(|row| &row.1)));
        let batch = RecordBatch::try_new(arrow_schema::of_table(&events()), vec![keys, values]).unwrap();
        self.rows.retain(|_, old| new.iter().all(|row| row.0 != old.0));
        self.rows.extend((0..).map(|place| (partition, index, place)).zip(new));
        let rewrite = Rewrite { table: events().id, version: events().version, part: part(index.into(), &batch), gone };
        let body = match rewrite.gone.rows() {
            0 if batch.num_rows() > 0 => CommandBody::Upsert(rewrite, OnConflict::Replace),
            _ => CommandBody::Rewrite(rewrite),
        };
        self.log(partition, command(1, body)).await
    }

    async fn take(&mut self, partition: u32, step: Step) {
        match step {
            Step::Upsert { first, count, is_long } => {
                let value =
                    |key: i64| (key * 37 % 101).to_string().repeat(if is_long && key == first { 20_000 } else { 1 });
                let new = (first..first + count).map(|key| (key * 10 + i64::from(partition), value(key)));
                assert_eq!(self.write(partition, new.collect(), RowIds::default()).await, written(count as u32));
            }
            Step::Update { every } => {
                let old = self.rows.iter().filter(|(id, _)| id.0 == partition).step_by(every);
                let (gone, new): (_, Vec<_>) =
                    old.map(|(id, row)| ((id.1, id.2), (row.0, format!("u{}", row.1)))).unzip();
                assert_eq!(written(new.len() as u32), self.write(partition, new, RowIds::new(gone)).await);
            }
            Step::DeleteSpan { first, entries, is_overtaken } => {
                let last = first + entries;
                let ids = (partition, first, 0)..=(partition, last, u32::MAX);
                let rows = self.rows.range(ids.clone()).count() as u32 + u32::from(is_overtaken);
                if rows > 0 {
                    let gone = RowIds::of_spans(vec![EntrySpan { first, last, rows }]);
                    assert_eq!(self.write(partition, Vec::new(), gone).await == written(0), !is_overtaken);
                    self.rows.retain(|id, _| is_overtaken || !ids.contains(id));
                }
            }
            Step::Alter => {
                let (table, kind) = (self.table.clone(), ColumnType::Varchar);
                let altered = match table.version.0 % 3 {
                    1 => table.altered(TableChange::AddColumn {
                        column: column("n", ColumnType::Integer),
                        if_not_exists: false,
                    }),
                    2 => table.with_change("n", ColumnChange::SetType { kind, conversion: Conversion::Cast }),
                    _ => table.with_change("n", ColumnChange::Drop),
                };
                self.table = altered.unwrap();
                assert_eq!(self.log(partition, set_schema(&self.table)).await, ApplyOutcome::Done);
                // This may have requested a checkpoint, which must not run while a crash copies the file.
                self.store.checkpoint().await.unwrap();
            }
            Step::SortBy(column) => sort_by(&self.store, &self.table, column),
            Step::Snapshot { removes } => {
                let exported = self.store.export(PartitionId(partition)).await.unwrap();
                if removes {
                    self.store.remove(PartitionId(partition)).await.unwrap();
                }
                self.store.install(PartitionId(partition), &exported.folder).await.unwrap();
            }
            Step::Checkpoint => self.store.checkpoint().await.unwrap(),
            Step::Crash => {
                // The file is that of the last checkpoint, and no other is due.
                let folder = tempfile::tempdir().unwrap();
                std::fs::create_dir(folder.path().join("rows")).unwrap();
                let [from, to] = [&self.folder, &folder].map(|folder| folder.path().join("rows/store.duckdb"));
                std::fs::copy(from, to).unwrap();
                self.store = open_eager(folder.path());
                self.folder = folder;
                sort_by(&self.store, &self.table, 1);
                for (partition, log) in &self.logs {
                    apply_all(&self.store, *partition, 1, log.clone()).await;
                }
            }
        }
    }

    async fn check(&self) {
        let all =
            format!("SELECT _part, _idx, _ord, c0, c1 FROM store.main.t1 WHERE _part < {PARTITIONS} ORDER BY ALL");
        let expected = self.rows.iter().map(|((part, index, place), (k, v))| format!("{part}|{index}|{place}|{k}|{v}"));
        assert_eq!(text(&self.store, &all, &[]).await, expected.collect::<Vec<_>>());
        let strays = format!(
            "SELECT _part FROM store.main.t1 WINDOW w AS (ORDER BY rowid)
             QUALIFY _part >= {PARTITIONS} AND lag((_idx, _ord)) OVER w IS DISTINCT FROM (_idx, _ord)"
        );
        assert_eq!(text(&self.store, &strays, &[]).await, [""; 0], "padding follows its row");
    }
}

async fn check_steps(steps: Vec<(u32, Step)>) {
    let (folder, table) = (tempfile::tempdir().unwrap(), Table { primary_key: vec![ColumnId(0)], ..events() });
    let mut world =
        World { store: open_eager(folder.path()), folder, table, logs: BTreeMap::new(), rows: BTreeMap::new() };
    sort_by(&world.store, &world.table, 1);
    for partition in 0..PARTITIONS {
        world.log(partition, set_schema(&world.table)).await;
        world.take(partition, Step::Upsert { first: 100, count: 80, is_long: false }).await;
    }
    until(|| world.store.stats().compacted_rows == world.rows.len() as u64).await;
    for (partition, step) in steps {
        world.take(partition, step).await;
        world.check().await;
        until(|| world.store.stats().pending_compaction_rows == 0).await;
    }
    world.check().await;
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 4, max_shrink_iters: 16, ..ProptestConfig::default() })]

    #[test]
    #[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
    fn rows_and_outcomes_are_those_of_the_log(steps in prop::collection::vec((0..PARTITIONS, step()), 30..40)) {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(check_steps(steps));
    }
}
