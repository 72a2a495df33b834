//! Writes the files of an export, and sends each at once if it is streamed.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use arrow::array::{ArrayRef, BinaryArray, RecordBatch, UInt64Array};
use bytes::Bytes;
use duckdb::Connection;
use raftduck_duckdb::Fault;
use raftduck_duckdb::running::EndReason;
use raftduck_model::kv::VersionedValue;
use raftduck_model::{ColumnType, PartitionId, Table};
use raftduck_rows::size::bytes_of;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::mpsc::{self};

use super::inventory::Rows;
use super::manifest::{self, Content, DataFile, Manifest};
use super::parquet::{FILE_BYTES, FileColumn, Parquet};
use super::piece::{END_FILE, Piece, PieceKind};
use crate::apply::catalog::physical_column;
use crate::error::StoreHalted;
use crate::relation::Relation;
use crate::system_tables;

/// How often an export that waits for its receiver checks whether it has to end.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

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
    #[error("a part of the stream cannot be encoded or decoded")]
    Json(#[from] serde_json::Error),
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

pub(super) fn encode_manifest(manifest: &Manifest, level: u32) -> Result<Vec<u8>, ExportError> {
    Some(manifest.encode(level)?).filter(|bytes| bytes.len() <= manifest::MAX_BYTES).ok_or(ExportError::TooLarge)
}

pub(super) fn io_at(path: &Path) -> impl Fn(io::Error) -> ExportError {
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

/// The way to the receiver of a streamed snapshot.
pub(super) struct Outlet {
    pub stream: u64,
    pub pieces: mpsc::Sender<Bytes>,
}

/// Writes the files of one export.
pub(super) struct Writer<'a> {
    connection: &'a Connection,
    /// Says whether the export has to end.
    ended: &'a dyn Fn() -> Option<EndReason>,
    path: &'a Path,
    parquet: Parquet,
    outlet: Option<Outlet>,
    sent_pieces: u64,
    /// Those that the manifest lists.
    files: Vec<DataFile>,
    pub rows: u64,
    pub bytes: u64,
}

/// The kind of piece that a file becomes.
pub(super) type FileKind = fn(DataFile) -> PieceKind;

impl<'a> Writer<'a> {
    pub(super) fn new(
        connection: &'a Connection,
        ended: &'a dyn Fn() -> Option<EndReason>,
        path: &'a Path,
        outlet: Option<Outlet>,
    ) -> Result<Self, Fault> {
        Ok(Self {
            connection,
            ended,
            path,
            parquet: Parquet::open()?,
            outlet,
            sent_pieces: 0,
            files: Vec::new(),
            rows: 0,
            bytes: 0,
        })
    }

    /// Writes the rows that meet a condition, with the columns of their table in the manifest, all of which the file
    /// has.
    pub(super) fn rows(
        &mut self,
        rows: &Rows,
        condition: &str,
        table: &Table,
        kind: FileKind,
    ) -> Result<(), ExportError> {
        let content = match rows.relation {
            Relation::Live(table) => Content::Rows(table),
            Relation::Past(table) => Content::PastRows(table),
        };
        let columns = row_columns(rows.relation, table);
        let names = columns.iter().map(|column| column.name.as_str()).collect::<Vec<_>>().join(", ");
        self.content(content, &columns, &rows.scan.clone().filter(condition).select(names), kind)
    }

    pub(super) fn idempotency_keys(&mut self, part: PartitionId) -> Result<(), ExportError> {
        self.content(Content::Keys, &keys_columns(), &system_tables::select_keys(part), PieceKind::File)
    }

    /// Writes the statement's rows to as many files as necessary.
    fn content(
        &mut self,
        content: Content,
        columns: &[FileColumn],
        select: &str,
        kind: FileKind,
    ) -> Result<(), ExportError> {
        let mut statement = self.connection.prepare(select)?;
        let batches = statement.stream_arrow([])?;
        let (mut gathered, mut bytes, mut number) = (Vec::new(), 0, 0);
        for batch in batches {
            self.check_wanted()?;
            for (batch, part_bytes) in split(batch?) {
                bytes += part_bytes;
                gathered.push(batch);
                if bytes >= FILE_BYTES {
                    self.file(content, number, columns, std::mem::take(&mut gathered), kind)?;
                    (bytes, number) = (0, number + 1);
                }
            }
        }
        if gathered.is_empty() { Ok(()) } else { self.file(content, number, columns, gathered, kind) }
    }

    /// Writes keys with their values, which are all in memory.
    pub(super) fn values(&mut self, values: &[Vec<(Bytes, VersionedValue)>]) -> Result<(), ExportError> {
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
            self.file(Content::Values, number, &value_columns(), vec![batch.map_err(Fault::from)?], PieceKind::File)?;
        }
        Ok(())
    }

    fn file(
        &mut self,
        content: Content,
        number: u32,
        columns: &[FileColumn],
        batches: Vec<RecordBatch>,
        kind: FileKind,
    ) -> Result<(), ExportError> {
        let rows = batches.iter().map(|batch| batch.num_rows() as u64).sum();
        let mut file = DataFile { content, number, rows, length: 0, hash: 0 };
        let path = self.path.join(file.name());
        self.parquet.write(&path, columns, batches)?;
        (file.length, file.hash) = super::measure(&path).map_err(io_at(&path))?;
        (self.rows, self.bytes) = (self.rows + rows, self.bytes + file.length);
        let kind = kind(file);
        if matches!(kind, PieceKind::File(_)) {
            self.files.push(file);
        }
        if self.outlet.is_some() {
            let body = fs::read(&path).and_then(|body| fs::remove_file(&path).map(|()| body));
            self.send(kind, &body.map_err(io_at(&path))?)?;
        }
        Ok(())
    }

    /// Waits until the receiver has room for a piece. Does nothing if the snapshot is not streamed.
    pub(super) fn send(&mut self, kind: PieceKind, body: &[u8]) -> Result<(), ExportError> {
        let Some(Outlet { stream, pieces }) = &self.outlet else { return Ok(()) };
        let piece = Piece { stream: *stream, number: self.sent_pieces, kind }.encode(body)?;
        self.sent_pieces += 1;
        loop {
            match pieces.try_send(piece.clone()) {
                Ok(()) => return Ok(()),
                Err(TrySendError::Closed(_)) => return Err(export_error(EndReason::Dropped)),
                Err(TrySendError::Full(_)) => self.check_wanted()?,
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Adds the files to the manifest, and writes it.
    pub(super) fn finish(self, manifest: &mut Manifest, level: u32) -> Result<(), ExportError> {
        let write = |name: &str, bytes: &[u8]| fs::write(self.path.join(name), bytes).map_err(io_at(self.path));
        if let Some(Outlet { stream, .. }) = self.outlet {
            write(END_FILE, &Piece { stream, number: self.sent_pieces, kind: PieceKind::End }.encode(&[])?)?;
        }
        manifest.files = self.files;
        write(manifest::FILE, &encode_manifest(manifest, level)?)
    }

    fn check_wanted(&self) -> Result<(), ExportError> {
        (self.ended)().map_or(Ok(()), |ended| Err(export_error(ended)))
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
    let bytes = batch.columns().iter().map(|column| bytes_of(column, 0..rows)).sum();
    if rows < 2 || bytes <= FILE_BYTES {
        return vec![(batch, bytes)];
    }
    [batch.slice(0, rows / 2), batch.slice(rows / 2, rows - rows / 2)].into_iter().flat_map(split_in_half).collect()
}

pub(super) fn export_error(ended: EndReason) -> ExportError {
    match ended {
        EndReason::Memory => ExportError::Memory,
        EndReason::Deadline | EndReason::Dropped | EndReason::Unread | EndReason::Closing => {
            ExportError::Halted(StoreHalted("it is closing or needs its file, or the export was cancelled".into()))
        }
    }
}
