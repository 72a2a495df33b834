//! Parses a request's body into Arrow rows of one table.
//!
//! Every number is parsed from its text, so that 2^63 and DECIMAL(38,10) arrive exactly. If a value does not fit its
//! column, the whole request is refused with the row and column, and nothing of it is written. The rows after it are
//! checked nevertheless, so that a client that leaves out refused rows learns of many at once.

pub(crate) mod answer;
pub(crate) mod arrow_types;
pub(crate) mod cell;
mod column;
pub(crate) mod csv;
mod interval;
pub(crate) mod json;
pub(crate) mod local_number;
pub(crate) mod local_time;
pub(crate) mod notation;
pub(crate) mod number;
mod rows;
pub(crate) mod stream;
pub(crate) mod time;

use std::borrow::Cow;
use std::io::Read;
use std::str::Utf8Error;
use std::sync::Arc;

use arrow::record_batch::RecordBatch;
use bytes::Bytes;
use raftduck_model::{Table, limits};
use raftduck_rows::values::{self, ValueError};
use raftduck_rows::{batch, draft};

use crate::encoding;
use crate::error::{IngestError, MemoryReserver, REFUSED_ROWS};
use crate::format::Format;
use crate::json_path::rows_at;
use crate::options::{Pair, ReadOptions};
use crate::syntax::{self, Syntax};
use cell::Cell;
use rows::Rows;

pub use rows::reads_default;

/// The place of a column that is not loaded.
pub(crate) const EXCLUDED: usize = usize::MAX;

/// The largest size of a request's rows as Arrow, in bytes, before they are split. A body of 256 MiB can contain a
/// hundred million empty rows, whose columns would take far more memory than the body.
pub const ROWS_BYTES: usize = 2 * limits::INFLATED_BODY_BYTES;

/// The memory for each row, and each item in a row's lists, while rows are split by partition: lists of their sizes and
/// positions. For very narrow rows, that is ten times the size of the values.
const LISTED_BYTES: usize = size_of::<u64>() + size_of::<u32>();

/// Receives the rows of JSON and CSV, value by value.
pub(crate) trait RowSink {
    /// The number of the current row, from 1.
    fn row(&self) -> u64;
    /// The index of the column `name`, which occurred in `row`. In CSV, row 0 is the header.
    fn place(&mut self, name: &str, row: u64) -> Result<usize, IngestError>;
    /// Is called if all rows have the same columns. Fails if no such row can be accepted, which is not the fault of a
    /// single row.
    fn only(&self, _is_given: impl Fn(usize) -> bool) -> Result<(), IngestError> {
        Ok(())
    }
    /// Whether parsing continues as if the row with this error were not there.
    fn tolerates(&mut self, _error: &IngestError) -> bool {
        false
    }
    /// Is told how many rows of separators only, and how many repetitions of the header, were skipped.
    fn skipped(&mut self, _empty_rows: u64, _headers: u64) {}
    /// Sets a column of the current row.
    fn set(&mut self, place: usize, cell: Cell<'_>) -> Result<(), IngestError>;
    fn end_row(&mut self) -> Result<(), IngestError> {
        self.next_row()
    }
    /// Continues with the next row. After a refused row, the columns only serve to check values.
    fn next_row(&mut self) -> Result<(), IngestError>;
}

/// Collects the refused rows of a text while the rest is parsed.
#[derive(Default)]
struct RefusedRows {
    /// The error of the first refused row.
    first: Option<IngestError>,
    rows: Vec<u64>,
}

impl RefusedRows {
    /// Records a row's error. Fails if parsing has to stop.
    fn add(&mut self, error: IngestError, sink: &mut impl RowSink) -> Result<(), IngestError> {
        if sink.tolerates(&error) {
            return Ok(());
        }
        // A newer version of the table may accept the values. It is looked up only if it could solve the first error.
        let is_settled = matches!(self.first, Some(IngestError::Syntax { .. }));
        let row = match &error {
            IngestError::Syntax { row, .. } => *row,
            IngestError::Value { row, .. } | IngestError::Null { row, .. } | IngestError::UnknownColumn { row, .. }
                if !is_settled =>
            {
                *row
            }
            // Or the memory does not suffice, which is not the fault of a single row.
            _ => return self.settle().and(Err(error)),
        };
        self.rows.push(row);
        self.first.get_or_insert(error);
        // If text follows a JSON row on its line, the row has already ended when it is refused.
        let goes_on = self.rows.len() < REFUSED_ROWS && (row < sink.row() || sink.next_row().is_ok());
        if goes_on { Ok(()) } else { self.settle() }
    }

    /// Fails if any row was refused.
    fn settle(&mut self) -> Result<(), IngestError> {
        let rows = std::mem::take(&mut self.rows);
        self.first.take().map_or(Ok(()), |error| Err(error.of(rows)))
    }
}

/// The text of a body, without the byte order mark that Windows programs write.
fn text(body: &[u8]) -> Result<&str, Utf8Error> {
    let text = std::str::from_utf8(body)?;
    Ok(text.strip_prefix('\u{feff}').unwrap_or(text))
}

/// Counts rows, and accepts any.
struct RowCounter(u64);

impl RowSink for RowCounter {
    fn row(&self) -> u64 {
        self.0
    }

    fn place(&mut self, _name: &str, _row: u64) -> Result<usize, IngestError> {
        Ok(EXCLUDED)
    }

    fn set(&mut self, _place: usize, _cell: Cell<'_>) -> Result<(), IngestError> {
        Ok(())
    }

    fn next_row(&mut self) -> Result<(), IngestError> {
        self.0 += 1;
        Ok(())
    }
}

/// The error of a body that is not UTF-8 from the byte `at` on. It names the row, so that the client can leave it out.
fn not_utf8(format: Format, body: &[u8], options: &ReadOptions, at: usize) -> IngestError {
    // With a character in place of that byte, its row is the last one, even if the row begins there.
    let begun = [body.get(..at).unwrap_or_default(), b"?"].concat();
    let mut rows = RowCounter(1);
    let refused = match fill(format, &begun, &ReadOptions { skip_footer: None, ..options.clone() }, &mut rows) {
        Ok(()) => None,
        Err(IngestError::Syntax { row, .. }) => Some(row),
        Err(IngestError::Several { rows, .. }) => rows.last().copied(),
        Err(_) => Some(rows.row()),
    };
    // The sink has moved on to the next row, unless parsing stopped at a refused one.
    let row = refused.filter(|row| *row == rows.row()).unwrap_or_else(|| rows.row() - 1);
    IngestError::Syntax {
        row,
        reason: format!("the body is not UTF-8 at byte {at}; if all of it has another encoding, set `encoding=NAME`"),
    }
}

/// Like [`read_within`], without options and without a memory limit.
pub fn read(format: Format, body: &Bytes, table: &Table) -> Result<RecordBatch, IngestError> {
    let room: MemoryReserver = Arc::new(|_| Ok(()));
    read_within(format, body, &ReadOptions::default(), table, MESSAGE_BYTES, &room)
}

/// The largest size of one decompressed message of an Arrow stream: as much as a body of any other format.
pub const MESSAGE_BYTES: usize = limits::INFLATED_BODY_BYTES;

/// Parses a whole body into a [`draft`]. The reserved memory includes that for splitting the rows by partition.
/// One message of an Arrow stream may have up to `message_bytes` when it is decompressed.
///
/// # Errors
/// If a value does not fit its column, or there is not enough memory. Then no row can be used.
pub fn read_within(
    format: Format,
    body: &Bytes,
    options: &ReadOptions,
    table: &Table,
    message_bytes: usize,
    room: &MemoryReserver,
) -> Result<RecordBatch, IngestError> {
    let defined = table;
    let table = &*with_constants(table, &options.set)?;
    let rows = if format == Format::Arrow {
        stream::read(body.clone(), options, table, message_bytes, room)?
    } else {
        // Decoding may triple the text, and the rows at a path are copied.
        let copies = 3 * usize::from(options.encoding.is_some()) + usize::from(options.json_path.is_some());
        let (copied, outer) = (copies * body.len(), room.clone());
        let room: MemoryReserver = Arc::new(move |bytes| outer(bytes.saturating_add(copied)));
        if copied > 0 {
            room(0).map_err(|none| none.at(1))?;
        }
        let mut rows = Rows::new(table, options).within(&room);
        fill(format, &encoding::decode(body, options.encoding)?, options, &mut rows)?;
        rows.finish()?
    };
    check(&rows, table).map_err(|ValueError { row, column, what }| {
        let array = rows.schema_ref().field_with_name(&column).ok().zip(rows.column_by_name(&column));
        let is_bad = |start, count| {
            array.is_some_and(|(field, array)| values::first_invalid(field, &array.slice(start, count), None).is_some())
        };
        let refused = failing_rows(rows.num_rows(), is_bad).into_iter().map(|row| row as u64 + 1);
        IngestError::Value { row, column, reason: what }.of(refused)
    })?;
    let listed = LISTED_BYTES * (rows.num_rows() + batch::list_item_count(&rows));
    room(batch::value_bytes(&rows) + listed).map_err(|none| none.at(rows.num_rows() as u64))?;
    if options.set.is_empty() {
        return Ok(rows);
    }
    // A constant has replaced its column's default, and with it the column's mark.
    let omitted = draft::omitted(&rows, table);
    let is_omitted = |place, row| omitted.iter().any(|(marked, rows)| *marked == place && rows.value(row));
    let values = rows.project(&Vec::from_iter(0..table.columns.len()));
    values.and_then(|rows| draft::new(rows, defined, is_omitted)).map_err(|error| IngestError::File(error.to_string()))
}

/// The first rows, from 0, that are invalid by themselves. `fails` tests a range by its start and length. Ranges that
/// fail are halved, the first half first, down to single rows. For [`REFUSED_ROWS`], that tests all rows about ten
/// times.
fn failing_rows(rows: usize, fails: impl Fn(usize, usize) -> bool) -> Vec<usize> {
    let (mut refused, mut parts) = (Vec::new(), vec![(0, rows)]);
    while let Some((start, count)) = parts.pop()
        && refused.len() < REFUSED_ROWS
    {
        if !fails(start, count) {
            continue;
        }
        match count / 2 {
            0 => refused.push(start),
            half => parts.extend([(start + half, count - half), (start, half)]),
        }
    }
    refused
}

/// Refuses values that are valid in Arrow, but not in the table's columns.
pub fn check(rows: &RecordBatch, table: &Table) -> Result<(), ValueError> {
    values::check(rows).map_err(|error| {
        let kind = table.column(&error.column).map(|(_, column)| column.kind.to_string()).unwrap_or_default();
        ValueError { what: format!("{}, and the column is {kind}", error.what), ..error }
    })
}

/// The table with these values as defaults, which is how rows get them.
fn with_constants<'a>(table: &'a Table, constants: &[Pair]) -> Result<Cow<'a, Table>, IngestError> {
    let mut table = Cow::Borrowed(table);
    for Pair { name, value } in constants {
        let place = Rows::new(&table, &ReadOptions::default()).place(name, 0)?;
        if let Some(column) = table.to_mut().columns.get_mut(place) {
            column.default_expression = None;
            column.default = (!value.is_empty()).then(|| format!("'{}'", value.replace('\'', "''")));
        }
    }
    Ok(table)
}

/// Passes the rows of a UTF-8 text to `sink`.
pub(crate) fn fill(
    format: Format,
    body: &[u8],
    options: &ReadOptions,
    sink: &mut impl RowSink,
) -> Result<(), IngestError> {
    let text = text(body).map_err(|error| not_utf8(format, body, options, error.valid_up_to()))?;
    let start = syntax::end_of_lines(text.as_bytes(), options.skip.unwrap_or(0));
    let separator = Syntax::of(options, b',').separator;
    let end = syntax::start_of_footer(text.as_bytes(), options.skip_footer.unwrap_or(0), separator);
    let text = text.get(start..end).unwrap_or_default();
    if let Some(path) = options.json_path.as_ref().filter(|_| format != Format::Csv) {
        let mut lines = String::with_capacity(text.len());
        rows_at(text.as_bytes(), path).read_to_string(&mut lines)?;
        return json::read_lines(&lines, sink);
    }
    match format {
        Format::Json => match answer::parse(text) {
            Some(answer) => answer.read(sink),
            None => json::read_array(text, sink),
        },
        Format::Ndjson => json::read_lines(text, sink),
        Format::Csv => csv::read(text, options, sink),
        Format::Arrow | Format::Parquet => {
            // The caller has converted the body to an Arrow stream, which is read column by column.
            Err(IngestError::Syntax { row: 1, reason: format!("{format:?} is not read row by row") })
        }
    }
}

#[cfg(test)]
mod tests;
