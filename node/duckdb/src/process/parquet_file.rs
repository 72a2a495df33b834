//! Reads Parquet files, each in a process of its own.
//!
//! A file states how long its pages, lists and texts are, and it can unpack to millions of times its size. The reader
//! trusts these lengths, so a few bytes could end a process that serves others.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{RecordBatch, RecordBatchIterator, RecordBatchOptions, RecordBatchReader};
use arrow::datatypes::{Field, Schema, SchemaRef};
use arrow::error::ArrowError;
use arrow::ipc::writer::StreamWriter;
use bytes::Bytes;
use parquet::arrow::arrow_reader::ArrowReaderOptions;
use parquet::basic::LogicalType;
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaData, RowGroupMetaData};
use parquet::file::reader::ChunkReader;
use parquet::schema::types::SchemaDescriptor;
use serde::{Deserialize, Serialize};

use super::confine::confine;
use super::parent::QueryProcess;
use super::parquet_reader::parquet_reader;
use super::{
    ChildError, ProcessError, ProcessLimits, VERSION, broken, read_frame, request_tag, response_tag, write_frame,
};
use crate::error::QueryError;
use raftduck_rows::arrow_schema::{EXTENSION_NAME, UUID_EXTENSION};

/// The file and its rows are sent in pieces of this many bytes.
const PIECE_BYTES: usize = 1 << 20;
const BATCH_ROWS: usize = 8 << 10;
/// The approximate size of a batch's values. A column cannot have 2 GiB of text in one batch.
const BATCH_BYTES: usize = 16 << 20;

#[derive(Serialize, Deserialize)]
struct Head {
    version: u32,
    memory_bytes: u64,
    time_millis: u64,
    file_bytes: usize,
    /// The file to read, if none is sent.
    path: Option<PathBuf>,
}

/// A Parquet file that is being read. Dropping it kills the process.
pub struct ParquetFile(QueryProcess);

impl ParquetFile {
    /// Starts `exe query-process` and sends it the file.
    pub async fn open(exe: &Path, limits: ProcessLimits, file: &[u8]) -> Result<Self, ProcessError> {
        Self::start(exe, limits, file, None).await
    }

    /// Like [`Self::open`], for a file that need not fit into memory.
    pub async fn open_path(exe: &Path, limits: ProcessLimits, path: &Path) -> Result<Self, ProcessError> {
        Self::start(exe, limits, &[], Some(path.to_owned())).await
    }

    async fn start(
        exe: &Path,
        limits: ProcessLimits,
        file: &[u8],
        path: Option<PathBuf>,
    ) -> Result<Self, ProcessError> {
        let time_millis = u64::try_from(limits.time.as_millis()).unwrap_or(u64::MAX);
        let head =
            Head { version: VERSION, memory_bytes: limits.memory_bytes, time_millis, file_bytes: file.len(), path };
        let mut process = QueryProcess::begin(exe, limits, request_tag::PARQUET, &head).await?;
        for piece in file.chunks(PIECE_BYTES) {
            process.write(request_tag::ROWS, &[piece]).await?;
        }
        process.write(request_tag::RUN, &[]).await?;
        Ok(Self(process))
    }

    /// The next bytes of the file's rows as an Arrow IPC stream, or `None` after the last.
    ///
    /// # Errors
    /// See [`ProcessError`]: [`ProcessError::Statement`] says what is wrong with the file.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ProcessError> {
        match self.0.read().await? {
            (response_tag::ROWS, bytes) => Ok(Some(bytes)),
            (response_tag::END, _) => Ok(None),
            (tag, bytes) => Err(self.0.failure(tag, &bytes)),
        }
    }
}

/// The child's side: reads the file, and writes its rows.
pub(super) fn serve(head: &[u8], input: &mut impl Read, output: &mut impl Write) -> Result<(), ChildError> {
    let head: Head = serde_json::from_slice(head).map_err(broken)?;
    if head.version != VERSION {
        return Err(broken("the request is from another build"));
    }
    // Once it is confined, the process can open nothing.
    let opened = head.path.map(File::open).transpose()?;
    let ((), confinement) = confine(head.memory_bytes, None, || Ok::<_, ChildError>(()))?;
    confinement.watchdog.begin(Duration::from_millis(head.time_millis), None);
    let mut file = Vec::with_capacity(head.file_bytes);
    loop {
        match read_frame(input)? {
            (request_tag::ROWS, piece) => file.extend_from_slice(&piece),
            (request_tag::RUN, _) => break,
            (tag, _) => return Err(broken(format!("frame {tag} is not a piece of a file"))),
        }
    }
    let mut pieces = BufWriter::with_capacity(PIECE_BYTES, Pieces(&mut *output));
    let rewritten = match opened {
        Some(opened) => rewrite(opened, &mut pieces),
        None => rewrite(Bytes::from(file), &mut pieces),
    };
    rewritten.map_err(|error| QueryError::Statement(error.to_string()))?;
    pieces.flush()?;
    drop(pieces);
    Ok(write_frame(output, response_tag::END, &[])?)
}

fn rewrite(file: impl ChunkReader + 'static, output: impl Write) -> Result<(), ArrowError> {
    let rows = parquet_rows(file, BATCH_ROWS)?;
    let mut writer = StreamWriter::try_new(output, &rows.schema())?;
    for rows in rows {
        writer.write(&rows?)?;
    }
    writer.finish()
}

/// Reads the rows of a Parquet file with the file's own column types, in batches of `batch_rows`, or fewer if rows are
/// long.
///
/// # Errors
/// If the file cannot be read. Use [`ParquetFile`] for files from clients, since they can be hostile.
pub fn parquet_rows<R: ChunkReader + 'static>(
    file: R,
    batch_rows: usize,
) -> Result<impl RecordBatchReader, ArrowError> {
    let reader = parquet_reader(file, ArrowReaderOptions::new())?;
    let schema = with_uuids(reader.schema(), reader.parquet_schema());
    let told = Arc::clone(&schema);
    let batch_rows = parquet_batch_rows(reader.metadata(), batch_rows);
    let batches = reader.with_batch_size(batch_rows).build()?.map(move |rows| {
        let rows = rows?;
        let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
        RecordBatch::try_new_with_options(Arc::clone(&told), rows.columns().to_vec(), &options)
    });
    Ok(RecordBatchIterator::new(batches, schema))
}

/// How many of a file's rows a batch should have.
pub fn parquet_batch_rows(file: &ParquetMetaData, most: usize) -> usize {
    most.min((BATCH_BYTES / row_bytes(file)).max(1))
}

/// The size of a row, at least 1, by the file's metadata of the row group with the longest rows.
fn row_bytes(file: &ParquetMetaData) -> usize {
    // The file has a repeated text once, but a batch has each copy.
    let column = |column: &ColumnChunkMetaData| {
        column.unencoded_byte_array_data_bytes().unwrap_or_default().max(column.uncompressed_size())
    };
    let group = |group: &RowGroupMetaData| {
        group.columns().iter().map(column).fold(0, i64::saturating_add) / group.num_rows().max(1)
    };
    let longest = file.row_groups().iter().map(group).max().unwrap_or_default();
    usize::try_from(longest).unwrap_or_default().max(1)
}

/// Marks the columns that the file declares as UUIDs: Arrow's type alone only says that they are bytes.
fn with_uuids(schema: &SchemaRef, file: &SchemaDescriptor) -> SchemaRef {
    let fields = schema.fields().iter().zip(file.root_schema().get_fields()).map(|(field, column)| {
        if !matches!(column.get_basic_info().logical_type_ref(), Some(LogicalType::Uuid)) {
            return Arc::clone(field);
        }
        let told = HashMap::from([(EXTENSION_NAME.to_owned(), UUID_EXTENSION.to_owned())]);
        Arc::new(Field::clone(field).with_metadata(told))
    });
    Arc::new(Schema::new(fields.collect::<Vec<_>>()))
}

struct Pieces<W>(W);

impl<W: Write> Write for Pieces<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let piece = bytes.get(..PIECE_BYTES).unwrap_or(bytes);
        write_frame(&mut self.0, response_tag::ROWS, piece)?;
        Ok(piece.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{ArrayRef, StringArray};
    use parquet::arrow::ArrowWriter;

    use super::*;

    #[test]
    fn long_rows_come_in_smaller_batches() {
        for kinds in [1, 20] {
            let texts = (0..20).map(|row| char::from(b'a' + row % kinds).to_string().repeat(1 << 20));
            let column: ArrayRef = Arc::new(StringArray::from_iter_values(texts));
            let rows = RecordBatch::try_from_iter([("text", column)]).unwrap();
            let mut writer = ArrowWriter::try_new(Vec::new(), rows.schema(), None).unwrap();
            writer.write(&rows).unwrap();
            let file = Bytes::from(writer.into_inner().unwrap());
            let batches: Vec<_> = parquet_rows(file, 20).unwrap().map(|rows| rows.unwrap().num_rows()).collect();
            assert!(batches.len() == 2 && batches.iter().sum::<usize>() == 20, "{kinds}: {batches:?}");
        }
    }
}
