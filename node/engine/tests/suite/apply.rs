//! How committed entries are applied.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::support::snapshot::{wide_rows, wider};
use crate::support::*;
use arrow::array::{ArrayRef, BooleanArray, Int64Array, RecordBatch, StringArray};
use bytes::Bytes;
use raftduck_engine::{ApplyBatch, ApplyOutcome, EngineEntry, PartOutcome, Store, StoreOptions};
use raftduck_model::{
    BodyDigest, Column, ColumnType, CommandBody, KeyDigest, LogIndex, PartitionId, Payload, SchemaVersion, Table,
    TableId,
};
use raftduck_rows::arrow_schema;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interleaved_partitions_equal_a_model() {
    let (_folder, store) = fresh();
    let table = events();
    let mut tasks = tokio::task::JoinSet::new();
    for partition in 1..=12_u32 {
        let (store, table) = (store.clone(), table.clone());
        tasks.spawn(async move {
            let mut model = BTreeMap::new();
            assert_eq!(apply(&store, partition, 1, Payload::Blank).await, ApplyOutcome::Done);
            apply(&store, partition, 2, set_schema(&table)).await;
            for (index, step) in (3..).zip(0..30_i64) {
                let from = i64::from(partition) * 1_000_000 + step * 100;
                let count = (step * 13 + i64::from(partition)) % 90;
                let parts = vec![part(from as u128, &rows(from, count)), part(from as u128, &rows(from, count))];
                let outcome = apply(&store, partition, index, command(1, append(&table, parts))).await;
                let (rows, at) = (count as u32, LogIndex(index));
                let expected = vec![PartOutcome::Written { rows }, PartOutcome::Duplicate { index: at, rows }];
                assert_eq!(outcome, ApplyOutcome::Parts(expected));
                model.insert(index, count);
            }
            (partition, model)
        });
    }
    let mut models = BTreeMap::new();
    while let Some(done) = tasks.join_next().await {
        let (partition, model) = done.unwrap();
        models.insert(partition, model);
    }
    let tables = [table];
    let total: i64 = models.values().flat_map(BTreeMap::values).sum();
    assert_eq!(number(&store, "SELECT count(*) FROM events", &tables).await, total);
    for (partition, model) in &models {
        let per_entry = format!(
            "SELECT _idx, count(*), count(DISTINCT _ord) FROM store.main.t1
             WHERE _part = {partition} GROUP BY 1 ORDER BY 1"
        );
        let with_rows = model.iter().filter(|(_, count)| **count > 0);
        let expected: Vec<_> = with_rows.map(|(index, count)| format!("{index}|{count}|{count}")).collect();
        assert_eq!(text(&store, &per_entry, &[]).await, expected);
        let state = store.partition(PartitionId(*partition));
        assert_eq!(state.applied().index(), LogIndex(32));
        assert_eq!(state.keys(), 30);
    }
    assert!(store.stats().transactions < 12 * 32, "several partitions share a transaction");
}

/// The error for an entry of partition 1 that cannot be applied.
async fn refusal(store: &Store, index: u64, payload: Payload) -> String {
    let entries = vec![EngineEntry { id: id(index), payload, done: None }];
    store.apply(ApplyBatch { partition: PartitionId(1), entries }).await.unwrap_err().to_string()
}

#[tokio::test]
async fn entries_that_were_applied_are_skipped_and_missing_ones_halt() {
    let (folder, store) = fresh();
    apply_all(&store, 1, 1, vec![Payload::Blank, Payload::Membership(Bytes::from_static(b"abc"))]).await;
    assert_eq!(apply(&store, 1, 2, Payload::Blank).await, ApplyOutcome::AppliedBefore);
    let halted = refusal(&store, 4, Payload::Blank).await;
    assert!(halted.contains("missing"), "{halted}");
    let store = reopen(store, folder.path());
    let applied = store.partition(PartitionId(1)).applied();
    assert_eq!((applied.index(), applied.membership), (LogIndex(2), Bytes::from_static(b"abc")));
}

#[tokio::test]
async fn a_log_that_begins_in_its_middle_halts() {
    let (_folder, store) = fresh();
    let halted = refusal(&store, 7, Payload::Blank).await;
    assert!(halted.contains("missing"), "{halted}");
}

#[tokio::test]
async fn an_unknown_command_halts_and_skips_nothing() {
    let (_folder, store) = fresh();
    let halted = refusal(&store, 1, Payload::Command(Bytes::from_static(b"\xff"))).await;
    assert!(halted.contains("not for this build"), "{halted}");
    refusal(&store, 1, Payload::Blank).await;
    assert_eq!(store.partition(PartitionId(1)).applied().last, None);
}

#[tokio::test]
async fn invalid_rows_are_rejected_and_entries_beside_them_are_applied() {
    let (_folder, store) = fresh();
    let mut table = events();
    table.columns[1].nullable = false;
    let columns: Vec<ArrayRef> = vec![Arc::new(Int64Array::from(vec![1])), Arc::new(StringArray::from(vec!["x"]))];
    let good = RecordBatch::try_new(arrow_schema::of_table(&table), columns).unwrap();
    let mut damaged = part(9, &good);
    damaged.data = damaged.data.slice(..damaged.data.len() - 20);
    let entries = vec![
        set_schema(&table),
        insert(&table, 1, &rows(7, 1)),
        insert(&table, 2, &good),
        command(1, append(&table, vec![damaged])),
        insert(&Table { id: TableId(99), ..table.clone() }, 3, &good),
    ];
    let outcomes = apply_all(&store, 1, 1, entries).await;
    let rejected = |outcome: &ApplyOutcome, word: &str| match outcome {
        ApplyOutcome::Rejected { reason } => assert!(reason.contains(word), "{reason}"),
        other => panic!("{other:?}"),
    };
    rejected(&outcomes[1], "NOT NULL");
    assert_eq!(outcomes[2], written(1));
    rejected(&outcomes[3], "");
    rejected(&outcomes[4], "dropped");
    assert_eq!(number(&store, "SELECT count(*) FROM events", &[table]).await, 1);
    assert_eq!(store.partition(PartitionId(1)).applied().index(), LogIndex(5));
}

/// Regression: one of these ended every store of a cluster, at every start. A JSON object with a NUL in a key had
/// created it.
#[tokio::test]
async fn entries_that_duckdb_refuses_are_rejected_and_later_ones_are_applied() {
    let (folder, store) = fresh();
    let field = |name: &str| ColumnType::Struct(vec![(name.into(), ColumnType::BigInt)]);
    let mut poisoned = events();
    poisoned.columns.push(column("o", field("a\0b")));
    let mut odd_default = Table { id: TableId(2), ..events() };
    odd_default.columns[0].default = Some("'no number'".into());
    let good = Table { id: TableId(3), ..events() };
    let entries = vec![
        set_schema(&poisoned),
        insert(&poisoned, 1, &rows(0, 1)),
        set_schema(&odd_default),
        set_schema(&good),
        insert(&good, 2, &rows(0, 3)),
    ];
    let outcomes = apply_all(&store, 1, 1, entries).await;
    for refused in &outcomes[..3] {
        assert!(matches!(refused, ApplyOutcome::Rejected { .. }), "{refused:?}");
    }
    assert_eq!(outcomes[4], written(3));
    let store = reopen(store, folder.path());
    assert_eq!(store.partition(PartitionId(1)).applied().index(), LogIndex(5));
    assert_eq!(number(&store, "SELECT count(*) FROM events", &[good]).await, 3);
}

#[tokio::test]
async fn keys_survive_a_restart_and_reuse_with_another_body_is_reported() {
    let (folder, store) = fresh();
    let table = events();
    apply(&store, 3, 1, command(5, CommandBody::SetSchema(table.clone()))).await;
    apply(&store, 3, 2, command(6, append(&table, vec![part(42, &rows(0, 10))]))).await;
    let store = reopen(store, folder.path());
    let found = store.partition(PartitionId(3)).key(KeyDigest(42)).unwrap();
    assert_eq!((found.rows, found.index, found.body), (10, LogIndex(2), BodyDigest(42 ^ 0xabc)));
    let mut other = part(42, &rows(0, 3));
    other.body = BodyDigest(1);
    let outcome = apply(&store, 3, 3, command(7, append(&table, vec![part(42, &rows(0, 10)), other]))).await;
    let index = LogIndex(2);
    let expected = vec![PartOutcome::Duplicate { index, rows: 10 }, PartOutcome::KeyReused { index }];
    assert_eq!(outcome, ApplyOutcome::Parts(expected));
    assert_eq!(number(&store, "SELECT count(*) FROM events", &[table]).await, 10);
}

async fn outcomes_with_three_keys(restart: bool, at_once: usize) -> Vec<ApplyOutcome> {
    let folder = tempfile::tempdir().unwrap();
    let options = StoreOptions { keys_per_partition: 3, ..options(folder.path()) };
    let mut store = Store::open(&folder.path().join("rows"), options.clone()).unwrap();
    let table = events();
    apply(&store, 1, 1, set_schema(&table)).await;
    let kinds: Vec<_> = (0..60_u64)
        .map(|step| {
            let time = if step < 40 { step } else { step + 25 * 3_600_000_000 };
            command(time, append(&table, vec![part(u128::from(step * 5 % 7), &rows(step as i64, 1))]))
        })
        .collect();
    let mut outcomes = Vec::new();
    for some in kinds.chunks(at_once) {
        outcomes.extend(apply_all(&store, 1, 2 + outcomes.len() as u64, some.to_vec()).await);
        if restart && outcomes.len() % 20 == 0 {
            close(store);
            store = Store::open(&folder.path().join("rows"), options.clone()).unwrap();
        }
    }
    outcomes
}

#[tokio::test]
async fn eviction_is_the_same_whatever_the_transactions_and_restarts() {
    let single = outcomes_with_three_keys(false, 1).await;
    assert_eq!(outcomes_with_three_keys(false, 60).await, single);
    assert_eq!(outcomes_with_three_keys(true, 10).await, single);
    let duplicates = single.iter().filter(|outcome| format!("{outcome:?}").contains("Duplicate")).count();
    assert!(duplicates < 60);
}

#[tokio::test]
async fn an_added_column_has_its_default_in_older_rows() {
    let (folder, store) = fresh();
    let (first, second) = (events(), wider());
    apply(&store, 1, 1, set_schema(&first)).await;
    apply(&store, 2, 1, set_schema(&first)).await;
    apply(&store, 1, 2, insert(&first, 1, &rows(1, 2))).await;
    let before = text(&store, "SELECT k, w FROM events ORDER BY k", std::slice::from_ref(&second)).await;
    assert_eq!(before, ["1|1.50", "2|1.50"], "a version that no log here has reached reads as its default");

    apply(&store, 1, 3, set_schema(&second)).await;
    // The second partition still has the first version.
    apply(&store, 2, 2, insert(&first, 2, &rows(3, 1))).await;
    apply(&store, 1, 4, insert(&second, 3, &wide_rows(778, 1))).await;
    let expected = ["1|1.50", "2|1.50", "3|1.50", "778|7.78"];
    assert_eq!(text(&store, "SELECT k, w FROM events ORDER BY k", std::slice::from_ref(&second)).await, expected);
    assert_eq!(text(&store, "SELECT * FROM events WHERE k = 778", &[first]).await, ["778|v778"]);

    let store = reopen(store, folder.path());
    assert_eq!(text(&store, "SELECT k, w FROM events ORDER BY k", std::slice::from_ref(&second)).await, expected);
    apply(&store, 2, 3, insert(&events(), 4, &rows(4, 1))).await;
    assert_eq!(text(&store, "SELECT w FROM events WHERE k = 4", &[second]).await, ["1.50"]);
}

#[tokio::test]
async fn a_table_goes_with_the_last_partition_that_drops_it() {
    let (_folder, store) = fresh();
    let table = events();
    for partition in [1, 2] {
        apply(&store, partition, 1, set_schema(&table)).await;
        apply(&store, partition, 2, insert(&table, 1, &rows(0, 5))).await;
    }
    let physical = "SELECT count(*) FROM duckdb_tables() WHERE table_name = 't1'";
    apply(&store, 1, 3, command(1, CommandBody::DropTable(table.id))).await;
    assert_eq!(number(&store, physical, &[]).await, 1);
    let late = apply(&store, 1, 4, insert(&table, 2, &rows(0, 5))).await;
    assert!(matches!(late, ApplyOutcome::Rejected { .. }));
    apply(&store, 2, 3, command(1, CommandBody::DropTable(table.id))).await;
    assert_eq!(number(&store, physical, &[]).await, 0);
    // The store remembers no more of it than of a table that never existed.
    let never = BTreeMap::from([1, 2].map(|partition| (PartitionId(partition), LogIndex(0))));
    assert!(store.unchanged(&[table.id], &never).is_some());
    assert_eq!(number(&store, "SELECT count(*) FROM events", &[table]).await, 0);
    assert_eq!(apply(&store, 2, 4, command(1, CommandBody::DropTable(TableId(1)))).await, ApplyOutcome::Done);
}

/// One partition adds a column to the table and then drops it. The other still has the version without the column.
#[tokio::test]
async fn a_column_that_no_partition_knows_any_more_is_removed_at_opening() {
    let (folder, store) = fresh();
    let (narrow, mut wide) = (events(), events());
    wide.version = SchemaVersion(2);
    wide.columns.push(Column { default: Some("7".into()), ..column("w", ColumnType::BigInt) });
    let learned = set_schema(&narrow);
    let row = |index: u64| insert(&narrow, index.into(), &rows(index as i64, 1));
    apply_all(&store, 1, 1, vec![learned.clone(), row(2)]).await;
    let ended = command(1, CommandBody::DropTable(narrow.id));
    apply_all(&store, 2, 1, vec![learned, set_schema(&wide), ended]).await;
    let store = reopen(store, folder.path());
    assert_eq!(apply(&store, 1, 3, row(3)).await, written(1));
    assert_eq!(apply(&store, 1, 4, set_schema(&wide)).await, ApplyOutcome::Done);
    assert_eq!(text(&store, "SELECT k, w FROM events ORDER BY k", &[wide]).await, ["2|7", "3|7"]);
}

#[tokio::test]
async fn a_log_of_another_program_beside_the_file_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    drop(open(folder.path()));
    std::fs::write(folder.path().join("rows/store.duckdb.wal"), b"x").unwrap();
    let error = Store::open(&folder.path().join("rows"), options(folder.path())).err().unwrap();
    assert!(error.to_string().contains("another program"), "{error}");
    std::fs::remove_file(folder.path().join("rows/store.duckdb.wal")).unwrap();

    let question = folder.path().join("who?");
    let error = Store::open(&question.join("rows"), options(&question)).err().unwrap();
    assert!(error.to_string().contains("another directory"), "{error}");
    drop(open(folder.path()));
}

/// Regression: a store that was killed right after the volume recorded that the entry is skipped remained blocked for
/// good, although a person was told that it was done.
#[tokio::test]
async fn an_entry_that_was_skipped_or_applied_does_not_block_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    block_at(folder.path(), 2);
    let store = open(folder.path());
    apply(&store, 1, 1, set_schema(&events())).await;
    let refused = refusal(&store, 2, insert(&events(), 1, &rows(0, 1))).await;
    assert!(refused.contains("entry 2 of partition 1"), "{refused}");
    let outcomes = apply_all(&store, 1, 2, vec![Payload::Blank, insert(&events(), 1, &rows(0, 1))]).await;
    assert_eq!(outcomes, [ApplyOutcome::Done, written(1)]);
    close(store);

    // As if the disk had been full when the record was to be deleted.
    block_at(folder.path(), 2);
    let store = open(folder.path());
    assert!(store.blocked().is_empty());
    assert_eq!(apply(&store, 1, 4, insert(&events(), 2, &rows(1, 1))).await, written(1));
}

/// Regression: each entry had a transaction of its own. After a kill under load, a store's replicas were behind for a
/// minute.
#[tokio::test]
async fn entries_that_a_killed_process_was_applying_share_transactions_again() {
    const ENTRIES: u64 = 400;
    let folder = tempfile::tempdir().unwrap();
    record_failures(folder.path(), 2..=ENTRIES + 1, 0);
    let store = open(folder.path());
    let table = events();
    let inserts = (0..ENTRIES).map(|row| insert(&table, row.into(), &rows(row as i64, 1)));
    let outcomes = apply_all(&store, 1, 1, std::iter::once(set_schema(&table)).chain(inserts).collect()).await;
    assert!(outcomes.iter().skip(1).all(|outcome| *outcome == written(1)), "{outcomes:?}");
    // One of the transactions is for the table.
    assert_eq!(store.stats().transactions, 1 + 16);
    assert_eq!(number(&store, "SELECT count(*) FROM events", &[table]).await, ENTRIES as i64);
}

#[tokio::test]
async fn each_of_very_many_rows_has_its_own_place_in_the_entry() {
    const ROWS: u32 = 600_000;
    let (_folder, store) = fresh();
    let table = Table { columns: vec![column("flag", ColumnType::Boolean)], ..events() };
    let flags: ArrayRef = Arc::new(BooleanArray::from(vec![true; ROWS as usize]));
    let rows = RecordBatch::try_new(arrow_schema::of_table(&table), vec![flags]).unwrap();
    apply(&store, 1, 1, set_schema(&table)).await;
    // So many rows are written in several steps.
    assert_eq!(apply(&store, 1, 2, insert(&table, 1, &rows)).await, written(ROWS));
    let places = format!("SELECT count(DISTINCT _ord) FROM store.main.t1 WHERE _idx = 2 AND _ord < {ROWS}");
    assert_eq!(number(&store, &places, &[]).await, i64::from(ROWS));
}
