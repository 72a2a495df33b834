//! Reads a file's rows in chunks.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, Read};

use anyhow::Context;
use arrow::array::{RecordBatch, RecordBatchReader};
use arrow::compute::concat_batches;
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use arrow::ipc::reader::{FileReader, StreamReader};
use arrow::row::{RowConverter, SortField};
use raftduck_duckdb::parquet_rows;
use raftduck_formats::{ChunkReader, Content, DataFile, Detected, decompressed};
use raftduck_rows::batch::value_bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::chunk::Chunk;

/// The most rows of an Arrow or Parquet file in one request, if they take less than [`BATCH_BYTES`]. As for text,
/// another value would change the chunks by which a repeated load is recognised.
const BATCH_ROWS: usize = 50_000;
const BATCH_BYTES: usize = 8 << 20;

type Batches = Box<dyn Iterator<Item = Result<RecordBatch, ArrowError>>>;

pub(super) enum Source {
    Text(Box<ChunkReader<Box<dyn Read>>>),
    /// `row` is the number of the next row. `pending` has batches that were read but not returned yet, the next one
    /// last.
    Batches {
        batches: Batches,
        row: u64,
        pending: Vec<RecordBatch>,
    },
}

impl Source {
    /// `rest` follows the file, if that is the beginning of a pipe. `on_read` is called with the number of bytes of each
    /// read.
    pub(super) fn open(
        file: &DataFile,
        found: &Detected,
        rest: Option<Box<dyn BufRead>>,
        on_read: impl Fn(u64) + 'static,
    ) -> anyhow::Result<Self> {
        let input: Box<dyn Read> = match file.input.path() {
            _ if matches!(file.content, Content::Parquet | Content::ArrowFile) => {
                on_read(file.input.size());
                Box::new(io::empty())
            }
            Some(path) => Box::new(File::open(path).context("cannot open it")?),
            None => Box::new(Cursor::new(file.input.bytes()?).chain(rest.unwrap_or_else(|| Box::new(io::empty())))),
        };
        let input = decompressed(BufReader::with_capacity(1 << 20, CountingReader { input, on_read }))
            .context("cannot read it")?;
        Ok(match file.content {
            Content::Text => Self::Text(Box::new(found.chunks(input))),
            _ => Self::Batches { batches: batches(file, input)?.1, row: 0, pending: Vec::new() },
        })
    }

    /// The next rows. None at the end.
    pub(super) fn next(&mut self) -> anyhow::Result<Option<Chunk>> {
        match self {
            Self::Text(reader) => Ok(reader.next_chunk()?.map(Chunk::Text)),
            Self::Batches { batches, row, pending } => {
                let Some(batch) = next_batch(batches, pending)? else { return Ok(None) };
                let first = *row;
                *row += batch.num_rows() as u64;
                Ok(Some(Chunk::Batch { batch, first }))
            }
        }
    }
}

/// The rows of Arrow or Parquet. A stream is read from `input`; the others have an index at their end.
pub(super) fn batches(file: &DataFile, input: Box<dyn BufRead>) -> anyhow::Result<(SchemaRef, Batches)> {
    fn boxed(reader: impl RecordBatchReader + 'static) -> (SchemaRef, Batches) {
        (reader.schema(), Box::new(reader))
    }
    Ok(match (file.content, file.input.path()) {
        (Content::Parquet, Some(path)) => boxed(parquet_rows(File::open(path)?, BATCH_ROWS)?),
        (Content::ArrowFile, Some(path)) => boxed(FileReader::try_new_buffered(File::open(path)?, None)?),
        _ => {
            let mut stream = StreamReader::try_new(input, None)?;
            (
                stream.schema(),
                Box::new(std::iter::from_fn(move || stream.next().or_else(|| expect_end(stream.get_mut())))),
            )
        }
    })
}

/// Returns enough rows for one request, however the file's batches are divided.
fn next_batch(batches: &mut Batches, pending: &mut Vec<RecordBatch>) -> anyhow::Result<Option<RecordBatch>> {
    let (mut held, mut rows, mut bytes, mut is_full) = (Vec::new(), 0, 0, false);
    while let Some(batch) = pending.pop().map(Ok).or_else(|| batches.next()) {
        let batch = batch.context("it cannot be read to its end")?;
        let each = value_bytes(&batch).div_ceil(batch.num_rows().max(1)).max(1);
        let room = (BATCH_ROWS - rows).min((BATCH_BYTES.saturating_sub(bytes) / each).max(usize::from(rows == 0)));
        let taken = batch.num_rows().min(room);
        if taken > 0 {
            held.push(batch.slice(0, taken));
            rows += taken;
            bytes += taken * each;
        }
        if taken < batch.num_rows() {
            pending.push(batch.slice(taken, batch.num_rows() - taken));
            is_full = true;
            break;
        }
    }
    let Some(schema) = held.first().map(RecordBatch::schema) else { return Ok(None) };
    let mut batch = concat_batches(&schema, &held)?;
    if is_full {
        let end = cut_position(&batch);
        if end < batch.num_rows() {
            pending.push(batch.slice(end, batch.num_rows() - end));
            batch = batch.slice(0, end);
        }
    }
    Ok(Some(batch))
}

/// Where to cut the rows. Like [`ChunkReader`] for text, it cuts after the row with the lowest hash, here in the last
/// eighth. Rows with types that have no hash are not cut.
fn cut_position(batch: &RecordBatch) -> usize {
    let rows = batch.num_rows();
    let (first, count) = (rows - rows / 8, rows / 8);
    let columns: Vec<_> = batch.columns().iter().map(|column| column.slice(first, count)).collect();
    let fields = columns.iter().map(|column| SortField::new(column.data_type().clone())).collect();
    let converted = RowConverter::new(fields).and_then(|converter| converter.convert_columns(&columns));
    let hashes = converted.iter().flat_map(|rows| rows.iter().map(|row| xxh3_64(row.as_ref())));
    hashes.enumerate().min_by_key(|(_, hash)| *hash).map_or(rows, |(at, _)| first + at + 1)
}

/// Returns an error if more data follows the end of a stream, since the rows of a second stream would be lost silently.
fn expect_end(input: &mut impl BufRead) -> Option<Result<RecordBatch, ArrowError>> {
    match input.fill_buf() {
        Ok([]) => None,
        Ok(_) => Some(Err(ArrowError::IpcError("more follows its end: load each stream from its own file".to_owned()))),
        Err(error) => Some(Err(error.into())),
    }
}

struct CountingReader<R, F> {
    input: R,
    on_read: F,
}

impl<R: Read, F: Fn(u64)> Read for CountingReader<R, F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.input.read(buffer)?;
        (self.on_read)(read as u64);
        Ok(read)
    }
}

#[cfg(test)]
mod tests;
