//! Helpers for snapshot tests: a partition that uses every feature, the state of a partition as text, and the folders
//! of snapshots.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use arrow::array::{ArrayRef, Decimal128Array, RecordBatch};
use bytes::Bytes;
use raftduck_engine::{ApplyOutcome, Exported, Store};
use raftduck_model::{ColumnType, CommandBody, PartitionId, Payload, SchemaVersion, Table};
use raftduck_rows::arrow_schema;
use tempfile::TempDir;

use super::types::all_types;
use super::{
    append, apply, apply_all, column, command, events, fresh, fresh_small, insert, part, rows, set_schema, text,
};

pub(crate) const ONE: PartitionId = PartitionId(1);

/// `events` with a third column, which is 1.50 in older rows.
pub(crate) fn wider() -> Table {
    let mut table = events();
    table.version = SchemaVersion(2);
    let mut added = column("w", ColumnType::Decimal { precision: 9, scale: 2 });
    added.default = Some("1.50".into());
    table.columns.push(added);
    table
}

pub(crate) fn wide_rows(from: i64, count: i64) -> RecordBatch {
    let values = Decimal128Array::from_iter_values((from..from + count).map(|key| i128::from(key) % 1_000));
    let added: ArrayRef = Arc::new(values.with_precision_and_scale(9, 2).unwrap());
    let columns = rows(from, count).columns().iter().cloned().chain([added]).collect();
    RecordBatch::try_new(arrow_schema::of_table(&wider()), columns).unwrap()
}

/// Everything that a store holds of a partition, as text: its rows with their positions, and its metadata.
pub(crate) async fn state(store: &Store, partition: u32) -> Vec<String> {
    let id = PartitionId(partition);
    // The system tables lack the latest changes until a checkpoint.
    store.checkpoint().await.unwrap();
    let applied = store.partition(id).applied();
    let mut lines = vec![format!("{:?} {:?} {:?}", applied.last, applied.time, applied.membership)];
    lines.push(format!("{} keys, tables {:?}", store.partition(id).keys(), store.tables(id)));
    let all_keys = format!("SELECT * EXCLUDE part FROM store.main.keys WHERE part = {partition} ORDER BY idx, ord");
    lines.extend(text(store, &all_keys, &[]).await);
    // Prepared statements are kept until the views change. This query bypasses the views, and the table's columns may
    // differ each time, so its text has to differ too.
    static ASKED: AtomicU32 = AtomicU32::new(0);
    for table in store.tables(id) {
        let rows = format!("SELECT * FROM store.main.{} WHERE _part = {partition}", table.physical_name());
        let number = ASKED.fetch_add(1, Ordering::Relaxed);
        lines.extend(text(store, &format!("{rows} ORDER BY _idx, _ord -- {number}"), &[]).await);
    }
    lines
}

/// A store whose partition 1 has a table of all types, an `events` of two versions, a membership and keys.
pub(crate) async fn source() -> (TempDir, Store, Table) {
    let (folder, store) = fresh();
    let (table, batch) = all_types();
    let with_duplicate = vec![part(2, &rows(0, 3_000)), part(3, &rows(3_000, 5)), part(2, &rows(0, 3_000))];
    let kinds = vec![
        Payload::Blank,
        Payload::Membership(Bytes::from_static(b"first")),
        command(5, CommandBody::SetSchema(table.clone())),
        command(6, append(&table, vec![part(1, &batch)])),
        command(7, CommandBody::SetSchema(events())),
        command(8, append(&events(), with_duplicate)),
        Payload::Membership(Bytes::from_static(b"second")),
        command(9, CommandBody::SetSchema(wider())),
        command(10, append(&wider(), vec![part(4, &wide_rows(5_000, 500))])),
        command(11, append(&events(), vec![part(5, &rows(6_000, 7))])),
    ];
    let outcomes = apply_all(&store, 1, 1, kinds).await;
    assert!(!outcomes.iter().any(|outcome| matches!(outcome, ApplyOutcome::Rejected { .. })), "{outcomes:?}");
    apply(&store, 2, 1, set_schema(&events())).await;
    apply(&store, 2, 2, insert(&events(), 9, &rows(0, 10))).await;
    (folder, store, table)
}

/// Copies partition 1 of a store into a new store with little memory.
pub(crate) async fn moved(from: &Store) -> (TempDir, Store) {
    let (folder, store) = fresh_small(128);
    Streamed::between(from, &store).await.install(&store).await;
    (folder, store)
}

/// A streamed snapshot of partition 1 that is still to be received.
pub(crate) struct Streamed {
    pub pieces: Vec<Bytes>,
    pub folder: PathBuf,
}

impl Streamed {
    pub(crate) async fn between(from: &Store, to: &Store) -> Self {
        let (sender, mut sent) = tokio::sync::mpsc::channel(10_000);
        let exported = from.stream(ONE, to.inventory(ONE).await.unwrap(), sender).await.unwrap();
        Self { pieces: std::iter::from_fn(|| sent.try_recv().ok()).collect(), folder: exported.folder }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.pieces.iter().map(Bytes::len).sum()
    }

    pub(crate) async fn stage(&self, to: &Store, pieces: usize) {
        for piece in self.pieces.iter().take(pieces) {
            to.stage(ONE, piece.clone()).await.unwrap();
        }
    }

    pub(crate) async fn install(&self, to: &Store) {
        self.stage(to, usize::MAX).await;
        to.install(ONE, &self.folder).await.unwrap();
    }
}

pub(crate) fn copy(exported: &Exported, to: &Path) -> PathBuf {
    copy_folder(&exported.folder, to);
    to.to_owned()
}

pub(crate) fn files(folder: &Path) -> Vec<String> {
    let mut names: Vec<_> =
        fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

/// Fills a partition with `entries` entries: the table, then 50,000 rows of `events` each. A membership follows.
pub(crate) async fn fill(store: &Store, partition: u32, entries: u64, offset: i64) {
    apply(store, partition, 1, set_schema(&events())).await;
    for index in 2..=entries {
        let key = u128::from(index) << 32 | offset as u128;
        let rows = rows(offset + index as i64 * 50_000, 50_000);
        apply(store, partition, index, command(index, append(&events(), vec![part(key, &rows)]))).await;
    }
    apply(store, partition, entries + 1, Payload::Membership(format!("of {offset}").into_bytes().into())).await;
}

/// The state of such a partition as text: applied state, number of keys, and a digest of the rows.
pub(crate) async fn digest(store: &Store, partition: u32) -> String {
    let state = store.partition(PartitionId(partition));
    let applied = state.applied();
    let rows = "SELECT count(*), bit_xor(hash(_idx, _ord, c0, c1)) FROM store.main.t1 WHERE _part =";
    let rows = text(store, &format!("{rows} {partition}"), &[]).await;
    format!("{:?} {:?} {} keys {rows:?}", applied.last, applied.membership, state.keys())
}

pub(crate) fn copy_folder(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        if entry.file_type().unwrap().is_file() {
            fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    }
}
