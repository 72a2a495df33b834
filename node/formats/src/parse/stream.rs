//! Converts an Arrow IPC stream to rows of a table. An Arrow file contains such a stream.
//!
//! The lengths in a message are checked before Arrow parses it, see [`raftduck_rows::batch::decode`].

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, RecordBatch, RecordBatchOptions};
use arrow::compute::concat_batches;
use arrow::datatypes::{Fields, Schema, SchemaRef};
use arrow::error::ArrowError;
use arrow::ipc::{MessageHeader, root_as_message};
use arrow::util::display::array_value_to_string;
use bytes::Bytes;
use raftduck_model::{Column, ColumnType, Table, error_chain};
use raftduck_rows::batch::{self, DecodeError, Dictionaries};
use raftduck_rows::draft;

use super::arrow_types::{converted, converted_bytes, fits, is_bytes, values_fit, with_entry_names};
use super::cell::Cell;
use super::notation::Notation;
use super::rows::{self, Rows};
use super::{IngestError, MemoryReserver, REFUSED_ROWS, ROWS_BYTES, RowSink, failing_rows};
use crate::options::{ReadOptions, UnknownFields};

/// The marker before every message since Arrow 0.15.
const MARKER: [u8; 4] = [0xff; 4];
/// The first and the last bytes of an Arrow file.
const FILE: &[u8] = b"ARROW1";

struct Message {
    whole: Bytes,
    /// The message's flatbuffer.
    metadata: Bytes,
    kind: MessageHeader,
}

/// The part of a stream that is not read yet.
struct Messages {
    rest: Bytes,
}

impl Messages {
    /// The next message, or `None` at the end of the stream.
    fn next(&mut self) -> Result<Option<Message>, String> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        let head = self.rest.get(..8).ok_or("it ends within a message's head")?;
        let (marker, length) = head.split_at(4);
        if marker != MARKER {
            return Err("there is no message where one should begin".to_owned());
        }
        let length = length.iter().rev().fold(0_usize, |sum, byte| sum << 8 | usize::from(*byte));
        if length == 0 {
            // If another stream followed, its rows would be lost silently.
            let ends = self.rest.len() == 8;
            return if ends { Ok(None) } else { Err("more follows its end: send each stream by itself".to_owned()) };
        }
        let start = 8_usize.checked_add(length).filter(|end| *end <= self.rest.len());
        let start = start.ok_or("it ends within a message's metadata")?;
        let metadata = self.rest.slice(8..start);
        let message = root_as_message(&metadata).map_err(|error| format!("damaged metadata: {error}"))?;
        let kind = message.header_type();
        let body = usize::try_from(message.bodyLength()).map_err(|_| "a message's length is negative")?;
        let end = start.checked_add(body).filter(|end| *end <= self.rest.len());
        let end = end.ok_or("it ends within a message's body")?;
        let whole = self.rest.split_to(end);
        Ok(Some(Message { whole, metadata, kind }))
    }
}

pub(crate) fn schema(body: Bytes) -> Result<SchemaRef, IngestError> {
    open(body).map(|(schema, _)| schema)
}

/// The stream's batches as they are. To need no reservation, it fails at a message that unpacks to more than its size.
pub(crate) fn uncompressed_batches(
    body: Bytes,
) -> Result<impl Iterator<Item = Result<RecordBatch, ArrowError>>, IngestError> {
    let ((schema, mut messages), mut dictionaries) = (open(body)?, Dictionaries::new());
    let mut next = move || -> Result<Option<RecordBatch>, String> {
        let unread = |error: DecodeError| error.to_string();
        while let Some(Message { whole, kind, .. }) = messages.next()? {
            let limit = whole.len();
            if kind != MessageHeader::DictionaryBatch {
                return batch::decode_within(whole, &schema, &dictionaries, limit).map(Some).map_err(unread);
            }
            batch::decode_dictionary(whole, &schema, &mut dictionaries, limit).map_err(unread)?;
        }
        Ok(None)
    };
    Ok(std::iter::from_fn(move || next().map_err(ArrowError::IpcError).transpose()))
}

/// Reads a stream's rows in the table's columns and types. One message may have up to `message_bytes` when it is
/// decompressed.
pub(super) fn read(
    body: Bytes,
    options: &ReadOptions,
    table: &Table,
    message_bytes: usize,
    room: &MemoryReserver,
) -> Result<RecordBatch, IngestError> {
    let (schema, mut messages) = open(body)?;
    let (places, target) = (places(&schema, options, table)?, draft::schema(table));
    let row_bytes: usize = target.fields().iter().map(|field| rows::width(field.data_type())).sum();
    let left_out = places.iter().zip(&table.columns).filter(|(place, _)| place.is_none());
    let default_bytes = left_out.map(|(_, column)| rows::default_bytes(column)).fold(0_usize, usize::saturating_add);
    let (mut dictionaries, mut dictionary_bytes) = (Dictionaries::new(), 0_usize);
    let mut row = 1;
    let (mut batches, mut bytes) = (Vec::new(), 0_usize);
    while let Some(message) = messages.next().map_err(|reason| damaged(row, &reason))? {
        let unread = |error: DecodeError| match error {
            DecodeError::TooLarge(_) => IngestError::TooLarge { row },
            error => damaged(row, &error_chain(&error)),
        };
        match message.kind {
            MessageHeader::DictionaryBatch => {
                batch::decode_dictionary(message.whole, &schema, &mut dictionaries, message_bytes).map_err(unread)?;
                dictionary_bytes = dictionaries.values().map(|values| values.get_array_memory_size()).sum();
                if dictionary_bytes > ROWS_BYTES {
                    return Err(IngestError::TooLarge { row });
                }
                room(dictionary_bytes + 2 * bytes).map_err(|none| none.at(row))?;
                continue;
            }
            MessageHeader::RecordBatch => {}
            other => return Err(damaged(row, &format!("a message is {other:?}, not a record batch"))),
        }
        let rows = batch::decode_within(message.whole, &schema, &dictionaries, message_bytes).map_err(unread)?;
        // The first batch shows whether the stream's columns are valid. Other batches without rows would only take
        // memory.
        if rows.num_rows() == 0 && !batches.is_empty() {
            continue;
        }
        let columns = places.iter().zip(&table.columns);
        let costs =
            columns.filter_map(|(place, column)| Some(converted_bytes(rows.columns().get((*place)?)?, &column.kind)));
        let defaults = rows.num_rows().saturating_mul(default_bytes);
        let values = costs.fold(defaults, usize::saturating_add).max(rows.num_rows().saturating_mul(row_bytes));
        if bytes.saturating_add(values) > ROWS_BYTES {
            return Err(IngestError::TooLarge { row });
        }
        // The batch as it was sent and in the table's types, and at the end all batches and their concatenation.
        room(dictionary_bytes + 2 * bytes.saturating_add(values)).map_err(|none| none.at(row))?;
        let rows = conform(&rows, &places, options, table, &target, row)?;
        row += rows.num_rows() as u64;
        bytes = bytes.saturating_add(batch::held_bytes(&rows));
        if bytes > ROWS_BYTES {
            return Err(IngestError::TooLarge { row });
        }
        batches.push(rows);
    }
    concat_batches(&target, &batches).map_err(|error| damaged(row, &error.to_string()))
}

/// The stream's schema, and the messages after it.
fn open(body: Bytes) -> Result<(SchemaRef, Messages), IngestError> {
    let mut messages = Messages { rest: within_file(&body).unwrap_or(body) };
    let first = messages.next().map_err(|reason| damaged(1, &reason))?;
    let first = first.filter(|message| message.kind == MessageHeader::Schema);
    let first = first.ok_or_else(|| damaged(1, "it does not begin with a schema"))?;
    let schema = batch::decode_schema(&first.metadata).map_err(|error| damaged(1, &error_chain(&error)))?;
    let fields: Fields = schema.fields().iter().map(with_entry_names).collect();
    Ok((Arc::new(Schema::new(fields)), messages))
}

/// The stream inside an Arrow file, which is followed by an index with its length and may be preceded by zeros. `None`
/// if the body is not a file.
fn within_file(body: &Bytes) -> Option<Bytes> {
    let (rest, length) = body.strip_prefix(FILE)?.strip_suffix(FILE)?.split_last_chunk()?;
    let index = usize::try_from(u32::from_le_bytes(*length)).ok()?;
    let messages = rest.get(..rest.len().checked_sub(index)?)?;
    let start = messages.iter().position(|byte| *byte != 0)?;
    messages.get(start..).map(|stream| body.slice_ref(stream))
}

fn damaged(row: u64, reason: &str) -> IngestError {
    IngestError::Syntax { row, reason: format!("the Arrow stream is damaged: {reason}") }
}

/// The position of each of the table's columns in the stream. Refuses unknown columns, unless they are ignored.
fn places(schema: &SchemaRef, options: &ReadOptions, table: &Table) -> Result<Vec<Option<usize>>, IngestError> {
    let mut rows = Rows::new(table, options);
    let mut places = vec![None; table.columns.len()];
    for (index, field) in schema.fields().iter().enumerate() {
        let place = rows.place(field.name(), 0)?;
        let (Some(slot), Some(column)) = (places.get_mut(place), table.columns.get(place)) else { continue };
        let unsupported = |reason| IngestError::Unsupported { column: column.name.clone(), reason };
        if slot.replace(index).is_some() {
            return Err(unsupported("the stream has it twice".to_owned()));
        }
    }
    rows.only(|place| places.get(place).is_some_and(Option::is_some))?;
    Ok(places)
}

/// Converts a batch of the stream to the table's columns.
fn conform(
    rows: &RecordBatch,
    places: &[Option<usize>],
    options: &ReadOptions,
    table: &Table,
    target: &SchemaRef,
    first_row: u64,
) -> Result<RecordBatch, IngestError> {
    let unknown = options.unknown_fields();
    let mut arrays = Vec::with_capacity(places.len());
    for (place, column) in places.iter().zip(&table.columns) {
        let array = match place.and_then(|place| rows.columns().get(place)) {
            Some(array) => convert(&not_null(accepted(array, column, options)?, column, first_row)?, column, unknown)
                .map_err(|(refused, reason)| {
                let rows = refused.iter().map(|row| first_row + *row as u64);
                match rows.clone().next() {
                    Some(row) => IngestError::Value { row, column: column.name.clone(), reason }.of(rows),
                    None => IngestError::TooLarge { row: first_row },
                }
            })?,
            None => rows::defaults(table, column, rows.num_rows(), first_row)?,
        };
        arrays.push(array);
    }
    arrays.extend(draft::marks(table, rows.num_rows(), |place, _| places.get(place) == Some(&None)));
    let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
    RecordBatch::try_new_with_options(target.clone(), arrays, &options)
        .map_err(|error| damaged(first_row, &error.to_string()))
}

/// The array in the standard notation. Refuses a type that cannot be converted to the column's.
fn accepted(array: &ArrayRef, column: &Column, options: &ReadOptions) -> Result<ArrayRef, IngestError> {
    let unsupported = |reason| IngestError::Unsupported { column: column.name.clone(), reason };
    let array = match Notation::of(options) {
        Some(notation) => notation.standard_array(array, &column.kind).map_err(unsupported)?,
        None => array.clone(),
    };
    // A batch without rows only serves to check the types.
    let fits_if = |unknown: UnknownFields| {
        fits(array.data_type(), &column.kind, unknown) || !array.is_empty() && values_fit(&array, &column.kind, unknown)
    };
    if fits_if(options.unknown_fields()) {
        return Ok(array);
    }
    let advice =
        if fits_if(UnknownFields::Ignored) { "; `ignore_unknown=true` leaves out the other fields" } else { "" };
    Err(unsupported(format!("Arrow's {} does not become {}{advice}", array.data_type(), column.kind)))
}

/// Refuses the rows with NULL, if the column takes none.
fn not_null(array: ArrayRef, column: &Column, first_row: u64) -> Result<ArrayRef, IngestError> {
    let nulls = if column.nullable { None } else { array.logical_nulls() };
    let Some(nulls) = nulls.filter(|nulls| nulls.null_count() > 0) else { return Ok(array) };
    let rows = (0..nulls.len()).filter(|row| nulls.is_null(*row)).take(REFUSED_ROWS).map(|row| first_row + row as u64);
    let (row, reason) = (rows.clone().next().unwrap_or(first_row), "NULL, but the column is NOT NULL".to_owned());
    Err(IngestError::Null { row, column: column.name.clone(), reason }.of(rows))
}

/// Converts an array to its column's type. The error has the rows that do not fit, from 0, and the reason of the first.
/// It names no row if the whole array takes too much memory.
fn convert(array: &ArrayRef, column: &Column, unknown: UnknownFields) -> Result<ArrayRef, (Vec<usize>, String)> {
    converted(array, &column.kind, unknown).map_err(|error| {
        if let ArrowError::MemoryError(reason) = error {
            // Smaller parts may fit, but trying them one after the other could take minutes.
            return (Vec::new(), reason);
        }
        // Arrow's errors do not name the row.
        let is_bad = |start, count| converted(&array.slice(start, count), &column.kind, unknown).is_err();
        let refused = failing_rows(array.len(), is_bad);
        let value = array_value_to_string(array, refused.first().copied().unwrap_or(0)).unwrap_or_default();
        let why = match column.kind {
            ColumnType::Varchar if is_bytes(array.data_type()) => ": it is not UTF-8",
            ColumnType::Map(..) if *array.data_type() == arrow::datatypes::DataType::Utf8 => {
                r#": write a JSON object, {"key": value}"#
            }
            _ => "",
        };
        (refused, format!("{} is not {}{why}", Cell::Number(&value).excerpt(), column.kind))
    })
}
