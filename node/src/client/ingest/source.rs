//! Reads input files. Their format is detected from their first bytes, never from their names.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, ErrorKind, Read, Seek};
use std::path::Path;

use anyhow::{Context, bail};
use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use arrow::error::ArrowError;
use arrow::ipc::reader::{FileReader, StreamReader};
use arrow::row::{RowConverter, SortField};
use bytes::Bytes;
use flate2::bufread::MultiGzDecoder;
use raftduck_engine::parquet_rows;
use raftduck_rows::batch::value_bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::chunk::Chunk;
use super::json_lines::JsonLines;
use super::records::{BYTE_ORDER_MARK, ChunkReader, TextFormat};

/// The most rows of an Arrow or Parquet file in one request, if they take less than [`BATCH_BYTES`]. As for text,
/// another value would change the chunks by which a repeated load is recognised.
const BATCH_ROWS: usize = 50_000;
const BATCH_BYTES: usize = 8 << 20;
/// How many bytes are read to detect the format. A statement's answer begins with the names of all its columns.
const HEAD_BYTES: u64 = 64 << 10;
/// The first bytes of formats that have their index at the end.
const PARQUET_MAGIC: &[u8] = b"PAR1";
const ARROW_MAGIC: &[u8] = b"ARROW1";

type Batches = Box<dyn Iterator<Item = Result<RecordBatch, ArrowError>>>;

/// Reads a file's rows in chunks.
pub(super) enum Source {
    Text(ChunkReader<Box<dyn Read>>),
    /// `row` is the number of the next row. `pending` has batches that were read but not returned yet, the next one
    /// last.
    Batches {
        batches: Batches,
        row: u64,
        pending: Vec<RecordBatch>,
    },
}

impl Source {
    /// Opens the file at `path`, or standard input for `-`. `on_read` is called with the number of bytes of each read.
    pub(super) fn open(path: &Path, on_read: impl Fn(u64) + 'static) -> anyhow::Result<Self> {
        let input: Box<dyn Read> = if path == Path::new("-") {
            Box::new(io::stdin())
        } else {
            let mut file = File::open(path).context("cannot open it")?;
            let magic = magic(&mut file).context("cannot read it")?;
            if is_indexed(&magic) {
                on_read(file.metadata()?.len());
                return Self::indexed(&magic, file);
            }
            Box::new(file)
        };
        let mut input = BufReader::with_capacity(1 << 20, CountingReader { input, on_read });
        let mut plain: Box<dyn Read> = match input.fill_buf().context("cannot read it")? {
            [0x1f, 0x8b, ..] => Box::new(MultiGzDecoder::new(input)),
            [0x28, 0xb5, 0x2f, 0xfd, ..] => Box::new(zstd::stream::read::Decoder::with_buffer(input)?),
            _ => Box::new(input),
        };
        // The first read from a pipe may return only a few bytes.
        let mut head = Vec::new();
        plain.by_ref().take(HEAD_BYTES).read_to_end(&mut head).context("cannot read it")?;
        if let Some(advice) = advice(&head) {
            bail!("{advice}");
        }
        let head = Bytes::from(head);
        let plain = BufReader::with_capacity(1 << 20, Cursor::new(head.clone()).chain(plain));
        let text = head.strip_prefix(BYTE_ORDER_MARK).unwrap_or(&head);
        let first = text.iter().find(|byte| !byte.is_ascii_whitespace());
        if is_indexed(&head) {
            return Self::indexed(&head, copy_to_disk(plain)?);
        }
        if head.starts_with(&[0xff; 4]) {
            let mut stream = StreamReader::try_new(plain, None)?;
            let batches = std::iter::from_fn(move || stream.next().or_else(|| expect_end(stream.get_mut())));
            return Ok(Self::batches(Box::new(batches)));
        }
        Ok(Self::Text(match first {
            Some(b'[') => ChunkReader::new(Box::new(JsonLines::new(plain)), TextFormat::Array),
            Some(b'{') if is_sql_answer(text) => {
                ChunkReader::new(Box::new(JsonLines::objects(plain)), TextFormat::Answer)
            }
            Some(b'{') if spans_lines(text) || shares_line(text) => {
                ChunkReader::new(Box::new(JsonLines::objects(plain)), TextFormat::Array)
            }
            Some(b'{') => ChunkReader::new(Box::new(plain), TextFormat::Ndjson),
            _ => ChunkReader::new(Box::new(plain), TextFormat::CSV),
        }))
    }

    /// Uses this header for a CSV file that has none.
    pub(super) fn with_header(self, header: &str) -> anyhow::Result<Self> {
        match self {
            Self::Text(reader) => reader.with_header(header).map(Self::Text),
            batches => Ok(batches),
        }
    }

    /// A file for which [`is_indexed`] holds.
    fn indexed(head: &[u8], file: File) -> anyhow::Result<Self> {
        let batches: Batches = if head.starts_with(PARQUET_MAGIC) {
            Box::new(parquet_rows(file, BATCH_ROWS)?)
        } else {
            Box::new(FileReader::try_new_buffered(file, None)?)
        };
        Ok(Self::batches(batches))
    }

    fn batches(batches: Batches) -> Self {
        Self::Batches { batches, row: 0, pending: Vec::new() }
    }

    /// The next rows. None at the end.
    pub(super) fn next(&mut self) -> anyhow::Result<Option<Chunk>> {
        match self {
            Self::Text(reader) => Ok(reader.next()?.map(Chunk::Text)),
            Self::Batches { batches, row, pending } => {
                let Some(batch) = next_batch(batches, pending)? else { return Ok(None) };
                let first = *row;
                *row += batch.num_rows() as u64;
                Ok(Some(Chunk::Batch { batch, first }))
            }
        }
    }
}

/// What to do with a file that cannot be read but is recognised by its first bytes.
fn advice(head: &[u8]) -> Option<&'static str> {
    Some(match head {
        [b'B', b'Z', b'h', _, b'1', b'A', b'Y', b'&', b'S', b'Y', ..] => {
            "it is compressed with bzip2, which is not supported: decompress it with `bunzip2`"
        }
        [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => {
            "it is compressed with xz, which is not supported: decompress it with `unxz`"
        }
        [b'P', b'K', 3, 4, ..] => {
            "it is a ZIP archive or a spreadsheet: unpack it and load the files in it, or save the sheet as CSV"
        }
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => "it is UTF-16: convert it with `iconv -f UTF-16 -t UTF-8`",
        _ => return None,
    })
}

/// Whether the text begins like a statement's answer in JSON, which the server converts to rows.
fn is_sql_answer(text: &[u8]) -> bool {
    let text: String = String::from_utf8_lossy(text).split_whitespace().collect();
    text.starts_with(r#"{"columns":[{"name":"#) && text.contains(r#"}],"rows":["#)
}

/// Whether the first object continues after its first line.
fn spans_lines(text: &[u8]) -> bool {
    let text = text.trim_ascii_start();
    let end = text.iter().position(|byte| *byte == b'\n');
    let line = end.and_then(|end| text.get(..end)).unwrap_or_default().trim_ascii_end();
    matches!(line.last(), Some(b'{' | b'[' | b',' | b':'))
}

/// Whether another object follows the first one on its line.
fn shares_line(text: &[u8]) -> bool {
    let line = text.trim_ascii_start().split(|byte| *byte == b'\n').next().unwrap_or_default();
    let parts = BufReader::new(JsonLines::objects(line)).split(b'\n').map_while(Result::ok);
    parts.filter(|part| part.trim_ascii_start().starts_with(b"{")).nth(1).is_some()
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

/// The first bytes of a seekable file. Empty for a pipe, which can be read only once.
fn magic(file: &mut File) -> io::Result<Vec<u8>> {
    let mut magic = Vec::new();
    if file.metadata()?.is_file() {
        file.by_ref().take(ARROW_MAGIC.len() as u64).read_to_end(&mut magic)?;
        file.rewind()?;
    }
    Ok(magic)
}

/// Whether `head` begins a format that cannot be read from the start.
fn is_indexed(head: &[u8]) -> bool {
    head.starts_with(PARQUET_MAGIC) || head.starts_with(ARROW_MAGIC)
}

/// Copies the input to an unnamed temporary file. Formats with an index at the end need that if they are compressed or
/// come from a pipe.
fn copy_to_disk(input: impl Read) -> anyhow::Result<File> {
    let mut file = tempfile::tempfile().context("cannot make a temporary file")?;
    copy(input, &mut file)?;
    file.rewind()?;
    Ok(file)
}

fn copy(mut input: impl Read, temporary: &mut File) -> anyhow::Result<()> {
    match io::copy(&mut input, temporary) {
        Err(error) if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => bail!(
            "there is no space for a temporary copy of it in {}: set TMPDIR to a folder with more",
            std::env::temp_dir().display()
        ),
        copied => copied.map(drop).context("cannot read it"),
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
