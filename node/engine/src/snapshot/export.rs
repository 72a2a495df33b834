//! Writes a partition's state to files, from one read transaction, while entries are still applied.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use bytes::Bytes;
use duckdb::Connection;
use raftduck_duckdb::Fault;
use raftduck_duckdb::instance::Connector;
use raftduck_duckdb::nice::Priority;
use raftduck_duckdb::running::{EndReason, Query};
use raftduck_model::{LogId, PartitionId, Table};
use tokio::sync::{Semaphore, mpsc, oneshot};

use super::folder::TemporaryFolder;
use super::inventory::{Inventory, Rows};
use super::manifest::Manifest;
use super::piece::PieceKind;
use super::source;
use super::writer::{ExportError, FileKind, Outlet, Writer, encode_manifest, export_error, io_at};
use crate::query::pool::ThreadPool;
use crate::relation::Relation;
use crate::store::opening::recreate_folder;
use crate::store::shared::Shared;
use crate::store::state::Applied;
use crate::system_tables;

#[derive(Debug)]
pub struct Exported {
    /// The last entry whose effects are included. None before the first.
    pub last: Option<LogId>,
    /// The last applied membership, in its encoded form. Empty before the first.
    pub membership: Bytes,
    /// A folder of plain files, which the caller has to remove. If it does not, the folder is removed when the store is
    /// next opened.
    pub folder: PathBuf,
}

/// The replica for which an export is streamed.
pub(crate) struct Receiver {
    pub inventory: Inventory,
    pub pieces: mpsc::Sender<Bytes>,
}

/// Runs exports, one at a time.
pub(crate) struct Exporter {
    folder: PathBuf,
    next: AtomicU64,
    /// Each export holds a read transaction and keeps a processor busy, so only one runs at a time.
    turn: Arc<Semaphore>,
    thread: ThreadPool,
}

impl Exporter {
    /// Exports go into new folders inside `folder`, which is emptied first.
    pub(crate) fn new(folder: PathBuf) -> io::Result<Self> {
        recreate_folder(&folder)?;
        let thread = ThreadPool::single("export", Priority::Engine)?;
        Ok(Self { folder, next: AtomicU64::new(0), turn: Arc::new(Semaphore::new(1)), thread })
    }

    /// A number and a path for the files of a snapshot, which no other has.
    pub(crate) fn next_folder(&self, part: PartitionId) -> (u64, PathBuf) {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        (number, self.folder.join(format!("{part}-{number}")))
    }

    /// Refuses further exports.
    pub(crate) fn close(&self) {
        self.turn.close();
    }
}

/// If nothing receives the reply, the folder is deleted with it: the caller may disappear after the reply was sent.
type ExportSender = oneshot::Sender<Result<(Exported, TemporaryFolder), ExportError>>;

pub(crate) async fn start(
    shared: &Arc<Shared>,
    connector: &Connector,
    exports: &Exporter,
    part: PartitionId,
    receiver: Option<Receiver>,
) -> Result<Exported, ExportError> {
    let turn = Arc::clone(&exports.turn).acquire_owned().await.map_err(|_| shared.halted())?;
    let (registered, (_, path)) = (source::register(shared), exports.next_folder(part));
    let (reply, exported) = oneshot::channel();
    let (connector, store) = (connector.clone(), Arc::clone(shared));
    exports.thread.run(move || {
        let query = &registered.0;
        let export = |connection: &Connection| export(&store, connection, query, part, &path, receiver, &reply);
        let exported = connector.connect().map_err(ExportError::from).and_then(|made| query.on(&made, export));
        let result = exported.map_err(|error| match (error, query.ended()) {
            // After an interrupt, the export may fail with any DuckDB error.
            (ExportError::Engine(_), Some(ended)) => export_error(ended),

            (error, _) => error,
        });
        drop((registered, turn));
        let _ = reply.send(result);
    });
    let (exported, folder) = exported.await.map_err(|_| shared.halted())??;
    folder.keep();
    Ok(exported)
}

fn export(
    shared: &Shared,
    connection: &Connection,
    query: &Query,
    part: PartitionId,
    path: &Path,
    receiver: Option<Receiver>,
    reply: &ExportSender,
) -> Result<(Exported, TemporaryFolder), ExportError> {
    let (begun, level) = (Instant::now(), shared.schemas.level());
    tracing::debug!(%part, "a partition is being exported");
    let folder = TemporaryFolder::create(path.to_owned()).map_err(io_at(path))?;
    let (mut manifest, relations, values) = source::begin(shared, connection, query, part, || {
        if shared.schemas.is_staged(part) {
            return Err(Fault::Statement("it has rows of an unfinished copy".into()));
        }
        let Applied { last, time, membership } =
            system_tables::read_applied(connection)?.remove(&part).unwrap_or_default();
        let (tables, versions) = shared.schemas.known(part);
        let relations: Vec<_> = tables.iter().map(|table| relations_of(shared, part, table)).collect();
        let manifest = Manifest { partition: part, last, time, membership, tables, versions, files: Vec::new() };
        Ok((manifest, relations, shared.partitions.get(part).all_values()))
    })?;
    let (outlet, inventory) = match receiver {
        Some(Receiver { inventory, pieces }) => (Some(Outlet { stream: inventory.stream, pieces }), inventory),
        None => (None, Inventory { first_new: u64::MAX, ..Inventory::default() }),
    };
    let differences = inventory.compare(connection, relations.iter().flatten())?;
    let pasts = relations.iter().flatten().filter(|rows| matches!(rows.relation, Relation::Past(_)));
    let plan =
        PieceKind::Plan { differences: differences.clone(), pasts: pasts.map(|rows| rows.relation.table()).collect() };

    let ended = || query.ended().or(reply.is_closed().then_some(EndReason::Dropped));
    let mut writer = Writer::new(connection, &ended, path, outlet)?;
    writer.send(plan, &encode_manifest(&manifest, level)?)?;
    writer.idempotency_keys(part)?;
    writer.values(&values)?;
    drop(values);
    let write_rows = |writer: &mut Writer<'_>, written: Range<u64>, kind: FileKind| {
        let all =
            manifest.tables.iter().zip(&relations).flat_map(|(table, all)| all.iter().map(move |rows| (table, rows)));
        let mut differing =
            all.filter_map(|(table, rows)| Some((table, rows, differences.condition(rows.relation, &written)?)));
        differing.try_for_each(|(table, rows, condition)| writer.rows(rows, &condition, table, kind))
    };
    // New rows come first, since they outlast an interruption.
    write_rows(&mut writer, inventory.first_new..u64::MAX, PieceKind::NewRows)?;
    writer.send(PieceKind::EndOfNewRows, &[])?;
    write_rows(&mut writer, 0..inventory.first_new, PieceKind::File)?;
    let Writer { rows, bytes, .. } = writer;
    writer.finish(&mut manifest, level)?;
    tracing::info!(%part, last = ?manifest.last, rows, bytes, took = ?begun.elapsed(), "a partition was exported");
    Ok((Exported { last: manifest.last, membership: manifest.membership, folder: path.to_owned() }, folder))
}

fn relations_of(shared: &Shared, part: PartitionId, table: &Table) -> Vec<Rows> {
    let rows = shared.table_rows(table.id, [part]);
    let labels = Vec::from_iter(rows.aliases.labels(part).map(|label| format!("_part = {label}")));
    Rows::both(table.id, rows.live(), rows.deleted(0), &labels.join(" OR "))
}
