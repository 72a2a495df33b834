//! Writes the rows of a result as JSON, NDJSON, CSV, an Arrow stream, a Parquet file or a workbook, batch by batch.
//!
//! `docs/reference/types.md` describes how each type is written.
//! The output can be sent back to `POST /v1/tables/{t}/rows` and gives the same rows.

use std::io;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::{Field, Schema, SchemaRef};

use crate::names::distinct;

mod arrow_stream;
mod cells;
mod csv;
mod format;
mod json;
mod parquet;
mod text;
mod types;
mod xlsx;

pub use self::parquet::count as count_parquet_file;
pub use format::ResultFormat;
pub use text::MOST_BYTES as ROW_TEXT_BYTES;
pub use types::name as type_name;

/// How 64-bit integers appear in JSON.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Numbers {
    Number,
    String,
}

/// Writes the members that follow the rows of a JSON result, each after a comma.
pub type Summary = Box<dyn Fn(Progress) -> String + Send>;

#[derive(Debug, thiserror::Error)]
pub enum RenderError {
    #[error("column {column:?} is of a type that cannot be sent as text: {kind}; cast it to VARCHAR, or ask for Arrow")]
    Type { column: String, kind: String },
    /// A type that Parquet cannot represent, or an error of its writer.
    #[error("the rows cannot be written as Parquet: {0}; cast the column to VARCHAR, or ask for Arrow")]
    Parquet(String),
    #[error("the rows cannot be written as Arrow")]
    Arrow(#[from] arrow::error::ArrowError),
    #[error("a row takes more than {} MiB as text: select less of it, or ask for Arrow", text::MOST_BYTES >> 20)]
    LongRow,
    #[error(transparent)]
    Excel(#[from] xlsx::ExcelLimit),
    #[error("the workbook cannot be compressed")]
    Zip(#[from] io::Error),
}

/// The progress of a result, or its end.
#[derive(Clone, Copy, Debug, Default)]
pub struct Progress {
    /// Rows written.
    pub rows: u64,
    /// `max_rows` cut the result short.
    pub truncated: bool,
}

/// Writes a result in one format. The bytes that are added to `out` are sent to the client.
pub trait Writer: Send {
    /// Writes what precedes the rows, if anything.
    fn begin(&mut self, _: &mut Vec<u8>) -> Result<(), RenderError> {
        Ok(())
    }
    /// Writes rows, from the first one on, and returns their number. Text formats leave rows for the next call if `out`
    /// gets long.
    fn rows(&mut self, rows: &RecordBatch, out: &mut Vec<u8>) -> Result<usize, RenderError>;
    /// Writes what follows the rows, if anything.
    fn end(&mut self, _: Progress, _: &mut Vec<u8>) -> Result<(), RenderError> {
        Ok(())
    }
}

/// The values of the first row as in CSV. A NULL is an empty string.
pub fn texts(rows: &RecordBatch) -> Result<Vec<String>, RenderError> {
    Ok(cells::columns(rows)?.iter().map(|column| column.string(0)).collect())
}

/// Writes rows as NDJSON, which gives the same rows when it is inserted.
///
/// # Errors
/// If a column has a type that no table supports.
pub fn ndjson(rows: &RecordBatch) -> Result<Vec<u8>, RenderError> {
    let (mut out, mut written) = (Vec::new(), 0);
    let mut writer = json::Ndjson::new(&rows.schema(), Numbers::Number);
    while written < rows.num_rows() {
        let mut next = Vec::new();
        written += writer.rows(&rows.slice(written, rows.num_rows() - written), &mut next)?;
        out.append(&mut next);
    }
    Ok(out)
}

/// The writer of a format, or an error if the format cannot represent a column.
pub fn writer(
    schema: &SchemaRef,
    format: ResultFormat,
    numbers: Numbers,
    summary: Summary,
) -> Result<Box<dyn Writer>, RenderError> {
    let told_apart = || {
        let names = distinct(schema.fields().iter().map(|field| field.name().as_str()));
        let fields = schema.fields().iter().zip(names).map(|(field, name)| Field::clone(field).with_name(name));
        Arc::new(Schema::new(fields.collect::<Vec<_>>()))
    };
    let mut writer: Box<dyn Writer> = match format {
        // JSON rows are arrays, so columns may have equal names, as in DuckDB.
        ResultFormat::Json => Box::new(json::Json { schema: schema.clone(), numbers, summary, any: false }),
        ResultFormat::Ndjson => Box::new(json::Ndjson::new(&told_apart(), numbers)),
        ResultFormat::Csv => Box::new(csv::Csv { schema: told_apart(), for_spreadsheet: false }),
        ResultFormat::SpreadsheetCsv => Box::new(csv::Csv { schema: told_apart(), for_spreadsheet: true }),
        ResultFormat::Xlsx => Box::new(xlsx::Xlsx::new(&told_apart())?),
        ResultFormat::Arrow => return Ok(Box::new(arrow_stream::ArrowStream::new(told_apart())?)),
        ResultFormat::Parquet => return Ok(Box::new(parquet::Parquet::new(&told_apart())?)),
    };
    // Writes no rows, but detects types without a text representation while an error response is still possible.
    writer.rows(&RecordBatch::new_empty(schema.clone()), &mut Vec::new())?;
    Ok(writer)
}

/// The largest size of a response's chunk, unless a single row is longer.
pub fn usual_chunk_bytes(format: ResultFormat) -> usize {
    // A row group may exceed its limit by the last rows. All rows come in pieces of up to 4 MiB.
    if format == ResultFormat::Parquet { 2 * parquet::GROUP_BYTES } else { 5 << 20 }
}
