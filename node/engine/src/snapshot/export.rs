//! Writes a partition's state to files, from one read transaction, while entries are still applied.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;
use std::{fs, io};

use arrow::array::{ArrayRef, BinaryArray, RecordBatch, UInt64Array};
use bytes::Bytes;
use duckdb::Connection;
use raftduck_model::kv::VersionedValue;
use raftduck_model::{ColumnType, LogId, PartitionId, Table};
use tokio::sync::{Semaphore, oneshot};

use super::manifest::{self, Content, DataFile, Manifest};
use super::parquet::{FILE_BYTES, FileColumn, Parquet};
use crate::apply::catalog::physical_column;
use crate::apply::padding;
use crate::error::StoreHalted;
use crate::fault::Fault;
use crate::nice::Priority;
use crate::query::pool::ThreadPool;
use crate::query::running::{EndReason, Query};
use crate::query::view;
use crate::relation::Relation;
use crate::store::instance::Connector;
use crate::store::opening::recreate_folder;
use crate::store::shared::Shared;
use crate::store::state::Applied;
use crate::system_tables;
use crate::system_tables::values::ValueLayout;
use crate::write_buffer::Scope;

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

/// Why an export failed. No files are left, and the store continues to work.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// A file could not be written or read back.
    #[error("{path} cannot be used")]
    Io {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("the partition's rows cannot be written to files")]
    Engine(#[from] Fault),
    /// It took longer than [`crate::StoreOptions::longest_export`].
    #[error("the export took too long: its read transaction may not stay open")]
    Timeout,
    /// The store needed the memory for other work.
    #[error("the store ran short of memory; try again later")]
    Memory,
    /// The partition knows more schema versions than a manifest can hold.
    #[error("the partition's schemas do not fit into a manifest")]
    TooLarge,
    #[error(transparent)]
    Halted(#[from] StoreHalted),
}

impl From<duckdb::Error> for ExportError {
    fn from(error: duckdb::Error) -> Self {
        Self::Engine(error.into())
    }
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

    /// Refuses further exports.
    pub(crate) fn close(&self) {
        self.turn.close();
    }
}

/// A folder that is deleted on drop, unless it is kept.
struct TemporaryFolder(Option<PathBuf>);

impl TemporaryFolder {
    fn keep(mut self) {
        self.0 = None;
    }
}

impl Drop for TemporaryFolder {
    fn drop(&mut self) {
        if let Some(folder) = &self.0
            && let Err(error) = fs::remove_dir_all(folder)
        {
            tracing::warn!(folder = %folder.display(), %error, "the files of a failed export could not be removed");
        }
    }
}

/// If nothing receives the reply, the folder is deleted with it: the caller may disappear after the reply was sent.
type ExportSender = oneshot::Sender<Result<(Exported, TemporaryFolder), ExportError>>;

pub(crate) async fn start(
    shared: &Arc<Shared>,
    connector: &Connector,
    exports: &Exporter,
    part: PartitionId,
) -> Result<Exported, ExportError> {
    let turn = Arc::clone(&exports.turn).acquire_owned().await.map_err(|_| shared.halted())?;
    let deadline = Instant::now() + shared.options.longest_export;
    let registered = shared.running.register(deadline);
    let number = exports.next.fetch_add(1, Ordering::Relaxed);
    let path = exports.folder.join(format!("{part}-{number}"));
    let (reply, exported) = oneshot::channel();
    let (connector, store) = (connector.clone(), Arc::clone(shared));
    exports.thread.run(move || {
        let query = &registered.0;
        let export = |connection: &Connection| export(&store, connection, query, part, &path, &reply);
        let exported = connector.connect().map_err(ExportError::from).and_then(|made| query.on(&made, export));
        let result = exported.map_err(|error| match (error, query.ended()) {
            // After an interrupt, the export may fail with any DuckDB error.
            (ExportError::Engine(_), Some(ended)) => export_error(ended),
            (ExportError::Engine(Fault::Interrupted), None) => ExportError::Timeout,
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
    reply: &ExportSender,
) -> Result<(Exported, TemporaryFolder), ExportError> {
    let begun = Instant::now();
    tracing::debug!(%part, "a partition is being exported");
    fs::create_dir(path).map_err(io_at(path))?;
    let folder = TemporaryFolder(Some(path.to_owned()));
    let (Applied { last, time, membership }, (tables, versions), values, tombstones, pasts, aliases) = {
        // Hold the journal's lock, so that no transaction is written meanwhile, and flush the journal. So the position
        // and the keys match the rows.
        let mut journal = shared.checkpoints.journal();
        shared.flush_buffer(connection, &journal, Scope::Partition(part))?;
        journal.flush(connection, ValueLayout::at(shared.schemas.level()))?;
        // With this lock, the state in memory includes the last commit.
        let _between_commits = shared.commits.read();
        connection.execute_batch("BEGIN TRANSACTION READ ONLY")?;
        // Count as a reader only now. A checkpoint that re-attaches the file waits for all readers, and the lock of the
        // journal above waits for that checkpoint. Also, the writing of the journal must not be interrupted.
        query.reads_on(connection);
        let applied = system_tables::read_applied(connection)?.remove(&part).unwrap_or_default();
        let values = shared.partitions.get(part).all_values();
        (
            applied,
            shared.schemas.known(part),
            values,
            *shared.tombstones.lock(),
            shared.schemas.pasts.read().clone(),
            shared.aliases(),
        )
    };
    let mut manifest = Manifest { partition: part, last, time, membership, tables, versions, files: Vec::new() };
    let mut writer = Writer { connection, query, reply, path, parquet: Parquet::open()?, files: Vec::new() };
    writer.content(Content::Keys, &keys_columns(), &system_tables::select_keys(part))?;
    writer.values(&values)?;
    drop(values);
    let labels: Vec<_> = aliases.labels(part).map(|label| format!("_part = {label}")).collect();
    let own = format!(" WHERE {}", labels.join(" OR "));
    for table in &manifest.tables {
        let join = if tombstones == Some((part, table.id)) { view::WITHOUT_TOMBSTONE } else { "" };
        writer.rows(Content::Rows(table.id), table, &format!("{join}{own}"))?;
        if pasts.contains(&table.id) {
            writer.rows(Content::PastRows(table.id), table, &own)?;
        }
    }
    manifest.files = writer.files;
    write_manifest(&manifest, shared.schemas.level(), path)?;

    let rows: u64 = manifest.files.iter().map(|file| file.rows).sum();
    let bytes: u64 = manifest.files.iter().map(|file| file.length).sum();
    tracing::info!(%part, last = ?manifest.last, rows, bytes, took = ?begun.elapsed(), "a partition was exported");
    let exported = Exported { last: manifest.last, membership: manifest.membership, folder: path.to_owned() };
    Ok((exported, folder))
}

fn write_manifest(manifest: &Manifest, level: u32, folder: &Path) -> Result<(), ExportError> {
    let bytes = manifest.encode(level).map_err(|error| Fault::Storage(error.to_string()))?;
    if bytes.len() > manifest::MAX_BYTES {
        return Err(ExportError::TooLarge);
    }
    let path = folder.join(manifest::FILE);
    fs::write(&path, bytes).map_err(io_at(&path))
}

fn io_at(path: &Path) -> impl Fn(io::Error) -> ExportError {
    move |source| ExportError::Io { path: path.to_owned(), source }
}

fn keys_columns() -> Vec<FileColumn> {
    use ColumnType::{UBigInt, UInteger};
    let columns = [UBigInt, UInteger, UBigInt, UBigInt, UBigInt, UInteger, UBigInt];
    let columns = system_tables::KEY_COLUMNS.into_iter().zip(columns);
    columns.map(|(name, kind)| FileColumn { name: name.into(), kind }).collect()
}

fn value_columns() -> Vec<FileColumn> {
    let columns = [("idx", ColumnType::UBigInt), ("key", ColumnType::Blob), ("value", ColumnType::Blob)];
    columns.map(|(name, kind)| FileColumn { name: name.into(), kind }).into()
}

fn row_columns(relation: Relation, table: &Table) -> Vec<FileColumn> {
    let hidden = [("_idx", ColumnType::UBigInt), ("_ord", ColumnType::UInteger), ("_del", ColumnType::UBigInt)];
    let hidden = hidden
        .into_iter()
        .filter(|(name, _)| relation.hidden().contains(name))
        .map(|(name, kind)| FileColumn { name: name.into(), kind });
    let columns = table.columns.iter().enumerate();
    hidden
        .chain(
            columns
                .map(|(place, column)| FileColumn { name: physical_column(table, place), kind: column.kind.clone() }),
        )
        .collect()
}

/// Writes the files of one export.
struct Writer<'a> {
    connection: &'a Connection,
    query: &'a Query,
    reply: &'a ExportSender,
    path: &'a Path,
    parquet: Parquet,
    files: Vec<DataFile>,
}

impl Writer<'_> {
    /// Writes the partition's rows with the columns of their table in the manifest, all of which the file has. `clauses`
    /// select them.
    fn rows(&mut self, content: Content, table: &Table, clauses: &str) -> Result<(), ExportError> {
        let Some(relation) = content.relation() else { return Ok(()) };
        let columns = row_columns(relation, table);
        let names = columns.iter().map(|column| column.name.as_str()).collect::<Vec<_>>().join(", ");
        let select = format!("SELECT {names} FROM store.main.{}{clauses}", relation.name());
        self.content(content, &columns, &select)
    }

    /// Writes the statement's rows to as many files as necessary.
    fn content(&mut self, content: Content, columns: &[FileColumn], select: &str) -> Result<(), ExportError> {
        let mut statement = self.connection.prepare(select)?;
        let batches = statement.stream_arrow([])?;
        let (mut gathered, mut bytes, mut number) = (Vec::new(), 0, 0);
        for batch in batches {
            self.check_wanted()?;
            for (batch, part_bytes) in split(batch?) {
                bytes += part_bytes;
                gathered.push(batch);
                if bytes >= FILE_BYTES {
                    self.file(content, number, columns, std::mem::take(&mut gathered))?;
                    (bytes, number) = (0, number + 1);
                }
            }
        }
        if gathered.is_empty() { Ok(()) } else { self.file(content, number, columns, gathered) }
    }

    /// Writes keys with their values, which are all in memory.
    fn values(&mut self, values: &[Vec<(Bytes, VersionedValue)>]) -> Result<(), ExportError> {
        let mut rest = values.iter().flatten();
        for number in 0.. {
            self.check_wanted()?;
            let (mut rows, mut bytes): (Vec<&(Bytes, VersionedValue)>, usize) = (Vec::new(), 0);
            while bytes < FILE_BYTES
                && let Some(row) = rest.next()
            {
                let (key, stored) = row;
                bytes += size_of::<VersionedValue>() + key.len() + stored.value.len();
                rows.push(row);
            }
            if rows.is_empty() {
                break;
            }
            let column =
                |of: fn(&VersionedValue) -> &[u8]| BinaryArray::from_iter_values(rows.iter().map(|(_, it)| of(it)));
            let batch = RecordBatch::try_from_iter([
                ("idx", Arc::new(UInt64Array::from_iter_values(rows.iter().map(|(_, it)| it.revision.0))) as ArrayRef),
                ("key", Arc::new(BinaryArray::from_iter_values(rows.iter().map(|(key, _)| key)))),
                ("value", Arc::new(column(|stored| &stored.value))),
            ]);
            self.file(Content::Values, number, &value_columns(), vec![batch.map_err(Fault::from)?])?;
        }
        Ok(())
    }

    fn file(
        &mut self,
        content: Content,
        number: u32,
        columns: &[FileColumn],
        batches: Vec<RecordBatch>,
    ) -> Result<(), ExportError> {
        let rows = batches.iter().map(|batch| batch.num_rows() as u64).sum();
        let mut file = DataFile { content, number, rows, length: 0, hash: 0 };
        let path = self.path.join(file.name());
        self.parquet.write(&path, columns, batches)?;
        (file.length, file.hash) = super::measure(&path).map_err(io_at(&path))?;
        self.files.push(file);
        Ok(())
    }

    /// Returns an error if the export has to end, or if no caller waits for it any more.
    fn check_wanted(&self) -> Result<(), ExportError> {
        match self.query.ended() {
            Some(ended) => Err(export_error(ended)),
            None if self.reply.is_closed() => Err(export_error(EndReason::Dropped)),
            None => Ok(()),
        }
    }
}

/// Splits a batch into parts that fit into a file, each with its size. DuckDB returns 2,048 rows at a time, whatever
/// their size.
fn split(batch: RecordBatch) -> Vec<(RecordBatch, usize)> {
    match batch.get_array_memory_size() {
        bytes if bytes <= FILE_BYTES => vec![(batch, bytes)],
        _ => split_in_half(batch),
    }
}

fn split_in_half(batch: RecordBatch) -> Vec<(RecordBatch, usize)> {
    let rows = batch.num_rows();
    let bytes = batch.columns().iter().map(|column| padding::bytes_of(column, 0..rows)).sum();
    if rows < 2 || bytes <= FILE_BYTES {
        return vec![(batch, bytes)];
    }
    [batch.slice(0, rows / 2), batch.slice(rows / 2, rows - rows / 2)].into_iter().flat_map(split_in_half).collect()
}

fn export_error(ended: EndReason) -> ExportError {
    match ended {
        EndReason::Memory => ExportError::Memory,
        EndReason::Deadline => ExportError::Timeout,
        EndReason::Dropped | EndReason::Unread | EndReason::Closing => {
            ExportError::Halted(StoreHalted("it is closing or needs its file, or the export was cancelled".into()))
        }
    }
}
