//! Encodes record batches for the wire and the log: one Arrow IPC record batch message, without the schema, which both
//! ends know already. It is compressed with LZ4 if that makes it smaller.
//!
//! The bytes are the IPC format's encapsulated message: the marker `ffffffff`, the length of the metadata, the
//! metadata, padding to 8 bytes, the body.

mod lz4;

use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use arrow::array::{Array, ArrayData, ArrayRef, RecordBatch};
use arrow::buffer::Buffer;
use arrow::datatypes::{DataType, Schema, SchemaRef};
use arrow::error::ArrowError;
use arrow::ipc::reader::{read_dictionary, read_record_batch};
use arrow::ipc::writer::{DictionaryTracker, IpcDataGenerator, IpcWriteContext, IpcWriteOptions, write_message};
use arrow::ipc::{CompressionType, Message, MetadataVersion, root_as_message};
use bytes::Bytes;

/// Smaller batches are not compressed, since LZ4 has a fixed cost for each buffer.
const MIN_COMPRESSED_BYTES: usize = 8 << 10;
/// The most that one batch may unpack to: 16 times the largest body that is ever sent
/// ([`raftduck_model::limits::FRAME_BYTES`]). A larger batch is damaged or hostile.
pub const UNPACKED_BYTES: usize = 64 << 20;
/// The most that a piece of an answer unpacks to, unless it is a single row. A gateway holds a piece of each answer in
/// memory until its client has read it, and texts of a megabyte come from DuckDB in batches of up to 2,048. Smaller
/// pieces would slow down tables with hundreds of columns, since each column of each piece takes a while.
const PIECE_BYTES: usize = 4 << 20;
/// What an array takes in memory in addition to its values: its type, and the positions of its buffers.
const ARRAY_BYTES: usize = 256;

/// Why a batch could not be encoded.
#[derive(Debug, thiserror::Error)]
#[error("rows cannot be put into Arrow's format")]
pub struct EncodeError(#[source] ArrowError);

/// Why rows cannot be sent as [`Pieces`].
#[derive(Debug, thiserror::Error)]
pub enum PieceError {
    #[error(transparent)]
    Encode(#[from] EncodeError),
    #[error("a row of the result takes more than {} MiB", UNPACKED_BYTES >> 20)]
    RowTooLong,
}

/// Why bytes cannot be decoded as a batch of the schema.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// The message's frame or metadata is damaged.
    #[error("damaged Arrow message: {0}")]
    Damaged(&'static str),
    /// The metadata does not verify.
    #[error("damaged Arrow metadata: {0}")]
    Metadata(String),
    /// The batch would unpack to more than this many bytes.
    #[error("the rows unpack to more than {0} bytes: send fewer at once")]
    TooLarge(usize),
    /// The arrays contradict themselves or the schema.
    #[error("the rows are not of the table's schema")]
    Rows(#[source] ArrowError),
}

/// The memory that a batch holds, in bytes. Columns that were read from one message share its buffer, which Arrow's own
/// count includes for each of them.
pub fn held_bytes(batch: &RecordBatch) -> usize {
    let mut allocations = Vec::new();
    let arrays: usize = batch.columns().iter().map(|column| allocations_of(&column.to_data(), &mut allocations)).sum();
    allocations.sort_unstable();
    allocations.dedup();
    allocations.into_iter().map(|(_, bytes)| bytes).sum::<usize>() + arrays * ARRAY_BYTES
}

/// Adds the address and size of each allocation to `found`. Returns the number of arrays, including nested ones.
fn allocations_of(data: &ArrayData, found: &mut Vec<(usize, usize)>) -> usize {
    let buffers = data.buffers().iter().chain(data.nulls().map(|nulls| nulls.buffer()));
    found.extend(buffers.map(|buffer| (buffer.data_ptr().as_ptr() as usize, buffer.capacity())));
    1 + data.child_data().iter().map(|child| allocations_of(child, found)).sum::<usize>()
}

/// The size of a batch's values, in bytes, even if the batch is a slice of a larger one.
pub fn value_bytes(batch: &RecordBatch) -> usize {
    let size =
        |column: &ArrayRef| column.to_data().get_slice_memory_size().unwrap_or_else(|_| column.get_array_memory_size());
    batch.columns().iter().map(size).sum()
}

/// The number of items in a batch's lists, including lists inside them.
pub fn list_item_count(batch: &RecordBatch) -> usize {
    batch.columns().iter().map(|column| items_of(&column.to_data())).sum()
}

fn items_of(data: &ArrayData) -> usize {
    // A struct's fields are not items, but may contain some.
    let is_struct = matches!(data.data_type(), DataType::Struct(_));
    data.child_data().iter().map(|child| items_of(child) + if is_struct { 0 } else { child.len() }).sum()
}

/// Encodes a batch without its schema.
pub fn encode(batch: &RecordBatch) -> Result<Bytes, EncodeError> {
    encode_with(batch, true)
}

fn encode_with(batch: &RecordBatch, may_compress: bool) -> Result<Bytes, EncodeError> {
    let compression =
        (may_compress && value_bytes(batch) >= MIN_COMPRESSED_BYTES).then_some(CompressionType::LZ4_FRAME);
    let options = IpcWriteOptions::try_new(8, false, MetadataVersion::V5)
        .and_then(|options| options.try_with_compression(compression))
        .map_err(EncodeError)?;
    let (_, message) = IpcDataGenerator::default()
        .encode(batch, &mut DictionaryTracker::new(false), &options, &mut IpcWriteContext::default())
        .map_err(EncodeError)?;
    let mut bytes = Vec::with_capacity(message.ipc_message.len() + message.arrow_data.len() + 16);
    write_message(&mut bytes, message, &options).map_err(EncodeError)?;
    Ok(bytes.into())
}

/// Splits a batch into encoded pieces that [`decode`] accepts. Each piece is encoded when it is requested. DuckDB
/// returns up to 2,048 rows at a time, however long their values are. Only a piece with a single row may unpack to more
/// than 4 MiB.
#[derive(Debug, Default)]
pub struct Pieces {
    /// The remaining rows, in reverse order.
    rest: Vec<RecordBatch>,
    may_compress: bool,
}

impl Pieces {
    pub fn of(rows: &RecordBatch) -> Self {
        // Most pieces are then small enough, since few take more than a third more once they are unpacked. Encoding
        // gigabytes only to see that they are too long would take long.
        let pieces = value_bytes(rows).div_ceil(PIECE_BYTES / 4 * 3).max(1);
        let (count, each) = (rows.num_rows(), rows.num_rows().div_ceil(pieces).max(1));
        let rest = (0..count).step_by(each).rev().map(|from| rows.slice(from, each.min(count - from))).collect();
        Self { rest, may_compress: true }
    }

    /// Pieces that this process decodes again.
    pub fn uncompressed(rows: &RecordBatch) -> Self {
        Self { may_compress: false, ..Self::of(rows) }
    }

    fn encode_next(&mut self) -> Result<Option<Bytes>, PieceError> {
        while let Some(rows) = self.rest.pop() {
            let (encoded, half) = (encode_with(&rows, self.may_compress)?, rows.num_rows() / 2);
            let is_short = unpacked_bytes(&encoded).is_ok_and(|bytes| half == 0 || bytes <= PIECE_BYTES);
            if encoded.len() <= UNPACKED_BYTES && is_short {
                return Ok(Some(encoded));
            }
            if half == 0 {
                return Err(PieceError::RowTooLong);
            }
            self.rest.extend([rows.slice(half, rows.num_rows() - half), rows.slice(0, half)]);
        }
        Ok(None)
    }
}

impl Iterator for Pieces {
    type Item = Result<Bytes, PieceError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.encode_next().transpose()
    }
}

/// Decodes a batch with this schema.
///
/// No input takes more memory than [`UNPACKED_BYTES`]. Arrow's reader trusts the message's offsets and lengths, so all
/// of them are checked here first. If the reader panics over something that they do not show, that is returned as an
/// error too.
pub fn decode(bytes: Bytes, schema: &SchemaRef) -> Result<RecordBatch, DecodeError> {
    decode_within(bytes, schema, &Dictionaries::new(), UNPACKED_BYTES)
}

/// The dictionaries of a stream so far, by id.
pub type Dictionaries = HashMap<i64, ArrayRef>;

/// Does the same as [`decode`] for rows from clients, which may take `limit` bytes and refer to dictionaries.
pub fn decode_within(
    bytes: Bytes,
    schema: &SchemaRef,
    dictionaries: &Dictionaries,
    limit: usize,
) -> Result<RecordBatch, DecodeError> {
    let (metadata, body) = split(&bytes)?;
    let packed = header(&metadata)?.0;
    checked_size(&packed, &body, limit)?;
    let (metadata, body) = match lz4::decompress(&metadata, &packed, &body) {
        Some((changed, unpacked)) => (changed.into(), unpacked),
        None => (metadata.clone(), Buffer::from(body)),
    };
    let (batch, version) = header(&metadata)?;
    // Damaged metadata may overlap itself, so that more has changed than the positions of the buffers.
    checked_size(&batch, &body, limit)?;
    catch_panic(|| read_record_batch(&body, batch, Arc::clone(schema), dictionaries, None, &version))
}

/// Runs Arrow's reader, and returns a panic as an error. The reader has assertions that fail for damaged messages, such
/// as that offsets fill their buffer.
fn catch_panic<T>(read: impl FnOnce() -> Result<T, ArrowError>) -> Result<T, DecodeError> {
    // Nothing that the reader was working on is used afterwards.
    let read = catch_unwind(AssertUnwindSafe(read));
    read.map_err(|_| DecodeError::Damaged("its buffers contradict one another"))?.map_err(DecodeError::Rows)
}

/// Adds a dictionary batch of a stream with this schema.
pub fn decode_dictionary(
    bytes: Bytes,
    schema: &Schema,
    dictionaries: &mut Dictionaries,
    limit: usize,
) -> Result<(), DecodeError> {
    let (metadata, body) = split(&bytes)?;
    let message = message(&metadata)?;
    let dictionary = message.header_as_dictionary_batch().ok_or(DecodeError::Damaged("it is not a dictionary"))?;
    let batch = dictionary.data().ok_or(DecodeError::Damaged("a dictionary has no values"))?;
    checked_size(&batch, &body, limit)?;
    catch_panic(|| read_dictionary(&Buffer::from(body), dictionary, schema, dictionaries, &message.version()))
}

/// The memory that the rows in `bytes` take once they are decoded, including NULLs: Arrow's buffers, and a byte for
/// each value, since DuckDB stores a BOOLEAN as one. Wide rows of NULLs take hundreds of times their encoded size. This
/// reads only the message's metadata.
///
/// # Errors
/// The same as [`decode`], as far as the metadata shows them.
pub fn unpacked_bytes(bytes: &Bytes) -> Result<usize, DecodeError> {
    let (metadata, body) = split(bytes)?;
    checked_size(&header(&metadata)?.0, &body, UNPACKED_BYTES)
}

/// The number of rows in `bytes`, as the message's metadata says.
pub fn row_count(bytes: &Bytes) -> Result<u64, DecodeError> {
    let (metadata, _) = split(bytes)?;
    u64::try_from(header(&metadata)?.0.length()).map_err(|_| DecodeError::Damaged("its row count is out of range"))
}

fn split(bytes: &Bytes) -> Result<(Bytes, Bytes), DecodeError> {
    let head = bytes.first_chunk::<8>().ok_or(DecodeError::Damaged("shorter than its head"))?;
    let [0xff, 0xff, 0xff, 0xff, length @ ..] = *head else { return Err(DecodeError::Damaged("it has no marker")) };
    let end = 8_usize.saturating_add(u32::from_le_bytes(length) as usize);
    if end > bytes.len() {
        return Err(DecodeError::Damaged("shorter than its metadata"));
    }
    Ok((bytes.slice(8..end), bytes.slice(end..)))
}

fn message(metadata: &[u8]) -> Result<Message<'_>, DecodeError> {
    root_as_message(metadata).map_err(|error| DecodeError::Metadata(error.to_string()))
}

fn header(metadata: &[u8]) -> Result<(arrow::ipc::RecordBatch<'_>, MetadataVersion), DecodeError> {
    let message = message(metadata)?;
    let batch = message.header_as_record_batch().ok_or(DecodeError::Damaged("it is not a record batch"))?;
    Ok((batch, message.version()))
}

/// Checks all lengths in the metadata. An array may claim at most eight rows or nested values per byte of `limit`.
/// Returns what [`unpacked_bytes`] returns.
fn checked_size(batch: &arrow::ipc::RecordBatch<'_>, body: &[u8], limit: usize) -> Result<usize, DecodeError> {
    let lengths = 0..=i64::try_from(limit.saturating_mul(8)).unwrap_or(i64::MAX);
    if !lengths.contains(&batch.length()) {
        return Err(DecodeError::Damaged("its row count is out of range"));
    }
    let mut values = 0_usize;
    for node in batch.nodes().ok_or(DecodeError::Damaged("it has no arrays"))? {
        if !lengths.contains(&node.length()) || !(0..=node.length()).contains(&node.null_count()) {
            return Err(DecodeError::Damaged("an array's length is out of range"));
        }
        values = values.saturating_add(node.length() as usize);
    }
    let mut unpacked = 0_usize;
    for buffer in batch.buffers().ok_or(DecodeError::Damaged("it has no buffers"))? {
        let range = usize::try_from(buffer.offset()).ok().zip(usize::try_from(buffer.length()).ok());
        let bytes = range
            .and_then(|(offset, length)| body.get(offset..offset.checked_add(length)?))
            .ok_or(DecodeError::Damaged("a buffer lies outside of it"))?;
        unpacked = unpacked.saturating_add(match batch.compression() {
            Some(_) => unpacked_length(bytes)?,
            None => bytes.len(),
        });
    }
    if unpacked <= limit { Ok(unpacked.saturating_add(values)) } else { Err(DecodeError::TooLarge(limit)) }
}

/// The size to which a buffer unpacks. The buffer's first eight bytes contain it, or -1 if the rest is not compressed
/// after all.
fn unpacked_length(buffer: &[u8]) -> Result<usize, DecodeError> {
    if buffer.is_empty() {
        return Ok(0);
    }
    let prefix = buffer.first_chunk::<8>().ok_or(DecodeError::Damaged("a compressed buffer has no length"))?;
    match i64::from_le_bytes(*prefix) {
        -1 => Ok(buffer.len() - 8),
        length => usize::try_from(length).map_err(|_| DecodeError::Damaged("a compressed buffer's length is negative")),
    }
}

/// Encodes a schema as an IPC message, which is the first frame of a result.
pub fn encode_schema(schema: &Schema) -> Bytes {
    let options = IpcWriteOptions::default();
    let mut dictionaries = DictionaryTracker::new(false);
    let message =
        IpcDataGenerator::default().schema_to_bytes_with_dictionary_tracker(schema, &mut dictionaries, &options);
    message.ipc_message.into()
}

/// Decodes the output of [`encode_schema`].
pub fn decode_schema(bytes: &[u8]) -> Result<SchemaRef, DecodeError> {
    let message = message(bytes)?;
    let schema = message.header_as_schema().ok_or(DecodeError::Damaged("it is not a schema"))?;
    // Arrow's reader would read every number wrongly.
    if !schema.endianness().equals_to_target_endianness() {
        return Err(DecodeError::Damaged("its numbers are big-endian: write them as little-endian"));
    }
    let names = schema.fields().into_iter().flatten().map(text_bytes).sum::<usize>();
    if names + note_bytes(schema.custom_metadata().into_iter().flatten()) > UNPACKED_BYTES {
        return Err(DecodeError::Damaged("its columns' names and notes are too long"));
    }
    arrow::ipc::convert::try_fb_to_schema(schema).map(Arc::new).map_err(DecodeError::Rows)
}

/// The size of a field's texts, in bytes, once each has a copy of its own: in a message, thousands of fields can share
/// one.
fn text_bytes(field: arrow::ipc::Field<'_>) -> usize {
    let zone = field.type_as_timestamp().and_then(|kind| kind.timezone());
    let own = field.name().map_or(0, str::len) + zone.map_or(0, str::len);
    let inner: usize = field.children().into_iter().flatten().map(text_bytes).sum();
    own + inner + note_bytes(field.custom_metadata().into_iter().flatten())
}

fn note_bytes<'a>(notes: impl Iterator<Item = arrow::ipc::KeyValue<'a>>) -> usize {
    notes.map(|note| note.key().map_or(0, str::len) + note.value().map_or(0, str::len)).sum()
}

#[cfg(test)]
mod tests;
