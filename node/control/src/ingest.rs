//! Parses a request's body into Arrow rows of one table.
//!
//! Every number is parsed from its text, so that 2^63 and DECIMAL(38,10) arrive exactly. If a value does not fit its
//! column, the whole request is refused with the row and column, and nothing of it is written. The rows after it are
//! checked nevertheless, so that a client that leaves out refused rows learns of many at once.

mod answer;
mod arrow_types;
mod cell;
mod column;
mod csv;
mod infer;
mod interval;
mod json;
mod number;
mod rows;
mod stream;
mod time;

use std::str::Utf8Error;
use std::sync::Arc;

use arrow::record_batch::RecordBatch;
use bytes::Bytes;
use raftduck_model::{Column, Table, limits};
use raftduck_rows::batch;
use raftduck_rows::values::{self, ValueError};

use crate::Format;
use cell::Cell;

pub use csv::separator as csv_separator;
pub(crate) use rows::{Rows, reads_default};

/// The largest size of a request's rows as Arrow, in bytes, before they are split. A body of 256 MiB can contain a
/// hundred million empty rows, whose columns would take far more memory than the body.
pub(crate) const ROWS_BYTES: usize = 2 * limits::INFLATED_BODY_BYTES;

/// The memory for each row, and each item in a row's lists, while rows are split by partition: lists of their sizes and
/// positions. For very narrow rows, that is ten times the size of the values.
const LISTED_BYTES: usize = size_of::<u64>() + size_of::<u32>();

/// How many refused rows an error lists.
const REFUSED_ROWS: usize = 1_000;

/// Reserves memory for rows as they grow. It is called with their total size in bytes, before they take that. Without
/// any rows, it gives the memory back.
pub(crate) type MemoryReserver = Arc<dyn Fn(usize) -> Result<(), ReserveError> + Send + Sync>;

/// The rows need more memory than is available.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ReserveError {
    /// At the moment: other requests use it.
    Busy,
    /// At any time.
    TooLarge,
}

/// Why a body cannot be parsed as rows of the table. Nothing of it was written.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum IngestError {
    /// A value that its column does not accept.
    #[error("row {row}, column {column:?}: {reason}")]
    Value {
        /// The row's number, from 1.
        row: u64,
        column: String,
        /// The value, and the type that it does not have.
        reason: String,
    },
    #[error("row {row}: table {table:?} has no column {column:?}; it has {columns}")]
    UnknownColumn {
        /// The row's number, from 1. In CSV, 0 is the header.
        row: u64,
        column: String,
        table: String,
        columns: String,
    },
    #[error("row {row}: {reason}")]
    Syntax {
        /// The row that contains the error, or that follows it, from 1.
        row: u64,
        reason: String,
    },
    #[error("row {row}: the request's rows take more memory than one request may have: send them in several")]
    TooLarge { row: u64 },
    #[error("row {row}: too many other requests' rows are in memory")]
    Busy { row: u64 },
    #[error("column {column:?}: {reason}")]
    Unsupported { column: String, reason: String },
    /// Several rows are refused.
    #[error("{first}")]
    Several {
        /// The error of the first row.
        first: Box<IngestError>,
        /// The numbers of the rows, from 1 and in order. At most [`REFUSED_ROWS`].
        rows: Vec<u64>,
    },
}

impl IngestError {
    /// Extends the error of the first of these rows to all of them.
    fn of(self, rows: impl IntoIterator<Item = u64>) -> Self {
        let rows: Vec<u64> = rows.into_iter().take(REFUSED_ROWS).collect();
        if rows.len() > 1 { Self::Several { first: Box::new(self), rows } } else { self }
    }
}

/// Receives the rows of JSON and CSV, value by value.
trait RowSink {
    /// The number of the current row, from 1.
    fn row(&self) -> u64;
    /// The index of the column `name`, which occurred in `row`. In CSV, row 0 is the header.
    fn place(&mut self, name: &str, row: u64) -> Result<usize, IngestError>;
    /// Is called if all rows have the same columns. Fails if no such row can be accepted, which is not the fault of a
    /// single row.
    fn only(&self, _is_given: impl Fn(usize) -> bool) -> Result<(), IngestError> {
        Ok(())
    }
    /// Is called before the first row, if numbers may have a decimal comma.
    fn allow_commas(&mut self);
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
        // A newer version of the table may accept the values. It is looked up only if it could solve the first error.
        let is_settled = matches!(self.first, Some(IngestError::Syntax { .. }));
        let row = match &error {
            IngestError::Syntax { row, .. } => *row,
            IngestError::Value { row, .. } | IngestError::UnknownColumn { row, .. } if !is_settled => *row,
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

impl ReserveError {
    fn at(self, row: u64) -> IngestError {
        match self {
            Self::Busy => IngestError::Busy { row },
            Self::TooLarge => IngestError::TooLarge { row },
        }
    }
}

/// The text of a body, without the byte order mark that Windows programs write.
fn text(body: &[u8]) -> Result<&str, Utf8Error> {
    let text = std::str::from_utf8(body)?;
    Ok(text.strip_prefix('\u{feff}').unwrap_or(text))
}

/// The error of a body that is no text as a whole, which its first bytes show.
fn foreign(body: &[u8]) -> Option<IngestError> {
    let reason = match body {
        [0x1f, 0x8b, ..] => "it is compressed by gzip: compress it once, and send Content-Encoding: gzip",
        [0x28, 0xb5, 0x2f, 0xfd, ..] => "it is compressed by zstd: compress it once, and send Content-Encoding: zstd",
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => "it is UTF-16: convert it to UTF-8",
        _ => return None,
    };
    Some(IngestError::Syntax { row: 0, reason: format!("the body is not UTF-8: {reason}") })
}

/// The error of a body that is not UTF-8 from the byte `at` on. It names the row, so that the client can leave it out.
fn not_utf8(format: Format, body: &[u8], at: usize) -> IngestError {
    // With a character in place of that byte, its row is the last one, even if the row begins there.
    let begun = [body.get(..at).unwrap_or_default(), b"?"].concat();
    let mut rows = infer::Columns::new(false);
    let refused = match fill(format, &begun, &mut rows) {
        Ok(()) => None,
        Err(IngestError::Syntax { row, .. }) => Some(row),
        Err(IngestError::Several { rows, .. }) => rows.last().copied(),
        Err(_) => Some(rows.row()),
    };
    // The sink has moved on to the next row, unless parsing stopped at a refused one.
    let row = refused.filter(|row| *row == rows.row()).unwrap_or_else(|| rows.row() - 1);
    IngestError::Syntax { row, reason: format!("the body is not UTF-8 at byte {at}") }
}

/// Like [`read_within`], without a memory limit.
#[cfg(test)]
pub(crate) fn read(format: Format, body: &Bytes, table: &Table) -> Result<RecordBatch, IngestError> {
    let room: MemoryReserver = Arc::new(|_| Ok(()));
    read_within(format, body, table, MESSAGE_BYTES, &room)
}

/// The largest size of one decompressed message of an Arrow stream: as much as a body of any other format.
pub(crate) const MESSAGE_BYTES: usize = limits::INFLATED_BODY_BYTES;

/// Parses a whole body. The reserved memory includes that for splitting the rows by partition. One message of an Arrow
/// stream may have up to `message_bytes` when it is decompressed.
///
/// # Errors
/// If a value does not fit its column, or there is not enough memory. Then no row can be used.
pub(crate) fn read_within(
    format: Format,
    body: &Bytes,
    table: &Table,
    message_bytes: usize,
    room: &MemoryReserver,
) -> Result<RecordBatch, IngestError> {
    let rows = if format == Format::Arrow {
        stream::read(body.clone(), table, message_bytes, room)?
    } else {
        let mut rows = Rows::new(table).within(room);
        fill(format, body, &mut rows)?;
        rows.finish()?
    };
    check(&rows, table).map_err(|ValueError { row, column, what }| {
        let array = rows.column_by_name(&column);
        let is_bad =
            |start, count| array.is_some_and(|array| values::first_invalid(&array.slice(start, count), None).is_some());
        let refused = failing_rows(rows.num_rows(), is_bad).into_iter().map(|row| row as u64 + 1);
        IngestError::Value { row, column, reason: what }.of(refused)
    })?;
    let listed = LISTED_BYTES * (rows.num_rows() + batch::list_item_count(&rows));
    room(batch::value_bytes(&rows) + listed).map_err(|none| none.at(rows.num_rows() as u64))?;
    Ok(rows)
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
pub(crate) fn check(rows: &RecordBatch, table: &Table) -> Result<(), ValueError> {
    values::check(rows).map_err(|error| {
        let kind = table.column(&error.column).map(|(_, column)| column.kind.to_string()).unwrap_or_default();
        ValueError { what: format!("{}, and the column is {kind}", error.what), ..error }
    })
}

/// The columns of a table that accepts all rows of a body.
pub(crate) fn infer(format: Format, body: &Bytes) -> Result<Vec<Column>, IngestError> {
    if format == Format::Arrow {
        return Ok(infer::columns(stream::columns(body.clone())?));
    }
    let begin = body.trim_ascii_start();
    if format == Format::Csv && begin.strip_prefix(b"[").unwrap_or(begin).trim_ascii_start().starts_with(b"{") {
        // Its pieces between commas would become the names of columns.
        let reason = "the body is JSON, but its Content-Type is that of CSV".to_owned();
        return Err(IngestError::Syntax { row: 0, reason });
    }
    let mut columns = infer::Columns::new(format == Format::Csv);
    fill(format, body, &mut columns)?;
    if format == Format::Csv && columns.row() == 1 {
        // Every column would be a VARCHAR. And curl's `-d` makes one long header of a file.
        let reason = "no rows show the types of the columns; with curl, send a file by --data-binary instead of -d";
        return Err(IngestError::Syntax { row: 0, reason: reason.to_owned() });
    }
    let mut found = columns.finish();
    if format == Format::Json {
        answer::typed(body, &mut found);
    }
    Ok(infer::columns(found))
}

fn fill(format: Format, body: &[u8], sink: &mut impl RowSink) -> Result<(), IngestError> {
    let text =
        text(body).map_err(|error| foreign(body).unwrap_or_else(|| not_utf8(format, body, error.valid_up_to())))?;
    match format {
        Format::Json => match answer::parse(text) {
            Some(answer) => answer.read(sink),
            None => json::read_array(text, sink),
        },
        Format::Ndjson => json::read_lines(text, sink),
        Format::Csv => csv::read(text, sink),
        Format::Arrow | Format::Parquet => {
            // The caller has converted the body to an Arrow stream, which is read column by column.
            Err(IngestError::Syntax { row: 1, reason: format!("{format:?} is not read row by row") })
        }
    }
}

#[cfg(test)]
mod tests;
