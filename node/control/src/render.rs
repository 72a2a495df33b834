//! Writes the rows of a result as JSON, NDJSON, CSV, an Arrow stream, a Parquet file or a workbook, batch by batch.
//!
//! `docs/reference/types.md` describes how each type is written, and `golden` contains a result with all of them.
//! The output can be sent back to `POST /v1/tables/{t}/rows` and gives the same rows.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::RecordBatch;
use arrow::datatypes::{Field, Schema, SchemaRef};
use axum::body::Body;
use axum::http::{HeaderMap, HeaderName, HeaderValue, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use raftduck_formats::names::distinct;
use raftduck_wire::http::{self, Numbers};
use tokio::time::{Instant, timeout_at};

use crate::ResultFormat;
use crate::answer::{Answer, Coverage, ResultItem, ResultStream};
use crate::meter::Meter;
use crate::problem::{Code, Problem};

mod accept;
mod arrow_stream;
mod cells;
mod csv;
mod json;
mod parquet;
mod text;
mod types;
mod xlsx;

pub(crate) use accept::negotiate;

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

/// What to do about a result that does not fit into a workbook.
pub(crate) const EXCEL_HINT: &str = "select less, or use CSV or Parquet, which have no such limit";

impl From<&RenderError> for Problem {
    fn from(error: &RenderError) -> Self {
        match error {
            RenderError::Type { .. } | RenderError::Parquet(_) => Self::new(Code::NotSupported, error.to_string()),
            RenderError::LongRow => Self::new(Code::TooLarge, error.to_string()),
            RenderError::Excel(_) => Self::new(Code::TooLarge, error.to_string()).hint(EXCEL_HINT),
            RenderError::Arrow(_) | RenderError::Zip(_) => Self::internal(error),
        }
    }
}

/// The error of type `E` that ended a body of [`respond`], if it was one.
pub(crate) fn cause<'a, E: Error + 'static>(error: &'a (dyn Error + 'static)) -> Option<&'a E> {
    let mut chain = std::iter::successors(Some(error), |error| (*error).source());
    chain.find_map(|error| error.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref())
}

/// The progress of a result, or its end.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Progress {
    /// Rows written.
    pub rows: u64,
    /// `max_rows` cut the result short.
    pub truncated: bool,
}

/// Writes a result in one format. The bytes that are added to `out` are sent to the client.
trait Writer: Send {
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

/// A result that is complete within this time and size is sent at once, with its length and its statistics in the
/// headers.
const WHOLE_TIME: Duration = Duration::from_millis(5);
const WHOLE_BYTES: usize = 64 << 10;

/// Converts a result to a response. If the rows end with an error, so does the response's body.
///
/// # Errors
/// If the format cannot represent a column's type or one of the first rows. Nothing was sent then.
pub(crate) async fn respond(
    answer: Answer,
    format: ResultFormat,
    numbers: Numbers,
    meter: Meter,
) -> Result<Response, RenderError> {
    let Answer { schema, coverage, pieces } = answer;
    let mut headers = HeaderMap::new();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(format.content_type()));
    if format != ResultFormat::Json && coverage.is_partial() {
        let missing: Vec<String> = coverage.missing.iter().map(ToString::to_string).collect();
        if let Ok(value) = HeaderValue::from_str(&missing.join(",")) {
            headers.insert(HeaderName::from_static(http::header::MISSING_PARTITIONS), value);
        }
    }
    let counted = (format == ResultFormat::Parquet).then(parquet::count);
    let mut writer = writer(&schema, coverage, format, numbers, meter.clone())?;
    let mut first = Vec::new();
    writer.begin(&mut first)?;
    if first.len() > text::MOST_BYTES {
        return Err(RenderError::LongRow);
    }
    let written = Arc::new(Mutex::new(Progress::default()));
    let pending = RecordBatch::new_empty(Arc::new(Schema::empty()));
    let mut state = ResultWriter { writer, pieces, pending, written: written.clone() };
    let gathered = match state.gather(&mut first).await.map_err(io::Error::downcast::<RenderError>) {
        Ok(more) => Ok(more),
        Err(Ok(error)) => return Err(error),
        // The result itself has failed.
        Err(Err(error)) => Err(error),
    };
    // The JSON body itself states how the result ended. The other formats need headers or trailers for that.
    let is_json = format == ResultFormat::Json;
    if matches!(gathered, Ok(false)) {
        if !is_json {
            headers.extend(summary_headers(&written, None));
        }
        return Ok((headers, Body::from(first)).into_response());
    }
    // Otherwise nginx would store the rows, stop reading after a gigabyte, and then look like a client that stalls.
    headers.insert(HeaderName::from_static("x-accel-buffering"), HeaderValue::from_static("no"));
    let body = Body::from_stream(chunks(first, gathered, state));
    if is_json {
        return Ok((headers, body).into_response());
    }
    let names = [http::header::ROW_COUNT, http::header::TRUNCATED, http::header::STATISTICS].join(", ");
    headers.extend(HeaderValue::try_from(names).ok().map(|names| (header::TRAILER, names)));
    let trailers = async move {
        // Dropped here and not with the writer, which ends before the client has received the last bytes.
        drop(counted);
        Some(Ok(summary_headers(&written, Some(&meter))))
    };
    Ok((headers, Body::new(body.with_trailers(trailers))).into_response())
}

/// Headers or trailers that state how a result ended. The statistics of a complete result are in its headers already.
fn summary_headers(written: &Mutex<Progress>, meter: Option<&Meter>) -> HeaderMap {
    let Progress { rows, truncated } = *written.lock();
    let mut summary_headers = HeaderMap::from_iter([(HeaderName::from_static(http::header::ROW_COUNT), rows.into())]);
    if truncated {
        summary_headers.insert(HeaderName::from_static(http::header::TRUNCATED), HeaderValue::from_static("true"));
    }
    let statistics = meter.and_then(statistics_header);
    summary_headers.extend(statistics.map(|told| (HeaderName::from_static(http::header::STATISTICS), told)));
    summary_headers
}

pub(crate) fn statistics_header(meter: &Meter) -> Option<HeaderValue> {
    HeaderValue::try_from(serde_json::to_string(&meter.statistics()?).ok()?).ok()
}

/// The values of the first row as in CSV. A NULL is an empty string.
pub(crate) fn texts(rows: &RecordBatch) -> Result<Vec<String>, RenderError> {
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

fn writer(
    schema: &SchemaRef,
    coverage: Coverage,
    format: ResultFormat,
    numbers: Numbers,
    meter: Meter,
) -> Result<Box<dyn Writer>, RenderError> {
    let told_apart = || {
        let names = distinct(schema.fields().iter().map(|field| field.name().as_str()));
        let fields = schema.fields().iter().zip(names).map(|(field, name)| Field::clone(field).with_name(name));
        Arc::new(Schema::new(fields.collect::<Vec<_>>()))
    };
    let mut writer: Box<dyn Writer> = match format {
        // JSON rows are arrays, so columns may have equal names, as in DuckDB.
        ResultFormat::Json => Box::new(json::Json { schema: schema.clone(), coverage, numbers, meter, any: false }),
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
pub(crate) fn usual_chunk_bytes(format: ResultFormat) -> usize {
    // A row group may exceed its limit by the last rows. All rows come in pieces of up to 4 MiB.
    if format == ResultFormat::Parquet { 2 * parquet::GROUP_BYTES } else { 5 << 20 }
}

/// The state of a result that is being written.
struct ResultWriter {
    writer: Box<dyn Writer>,
    pieces: ResultStream,
    /// Rows that are not written yet.
    pending: RecordBatch,
    written: Arc<Mutex<Progress>>,
}

/// The response's bytes, beginning with `first`. `gathered` says whether there are more, or why the result failed. If a
/// result fails or has no end, the stream returns an error. This closes the connection, so that the client does not
/// take a part for the whole.
fn chunks(
    first: Vec<u8>,
    gathered: io::Result<bool>,
    state: ResultWriter,
) -> impl Stream<Item = io::Result<Bytes>> + Send {
    let rest = stream::try_unfold(gathered.map(|more| more.then_some(state)), |state| async move {
        let Some(mut state) = state? else { return Ok::<_, io::Error>(None) };
        let mut out = Vec::new();
        let more = state.next(&mut out).await?;
        Ok(Some((Bytes::from(out), Ok(more.then_some(state)))))
    });
    stream::iter([Ok(first.into())]).chain(rest).inspect_err(|error| {
        // Logged as a quoted string, because the text may come from a statement.
        tracing::info!(error = error.to_string(), "a response failed before its end");
    })
}

impl ResultWriter {
    /// Writes everything that arrives within [`WHOLE_TIME`] and [`WHOLE_BYTES`]. Returns whether there is more.
    async fn gather(&mut self, out: &mut Vec<u8>) -> io::Result<bool> {
        let until = Instant::now() + WHOLE_TIME;
        // Also if the names of the columns are that long: an error of the first rows can then still be the response.
        loop {
            match timeout_at(until, self.next(out)).await {
                Ok(Ok(true)) if out.len() < WHOLE_BYTES => {}
                Ok(ended) => return ended,
                Err(_) => return Ok(true),
            }
        }
    }

    /// Writes the next slice of rows, or the end. Returns whether there is more. Cancelling this loses no row.
    async fn next(&mut self, out: &mut Vec<u8>) -> io::Result<bool> {
        if self.pending.num_rows() == 0 {
            match self.pieces.next().await {
                Some(Ok(ResultItem::Rows(rows))) => self.pending = rows,
                Some(Ok(ResultItem::End { truncated })) => {
                    let mut written = self.written.lock();
                    written.truncated = truncated;
                    self.writer.end(*written, out).map_err(io::Error::other)?;
                    return Ok(false);
                }
                Some(Err(broken)) => return Err(io::Error::other(broken)),
                None => return Err(io::Error::other("the answer ended without its end")),
            }
        }
        let count = self.writer.rows(&self.pending, out).map_err(io::Error::other)?;
        let left = self.pending.num_rows() - count;
        // Even an empty slice would keep all rows in memory until the next ones arrive.
        let none = || RecordBatch::new_empty(self.pending.schema());
        self.pending = if left == 0 { none() } else { self.pending.slice(count, left) };
        self.written.lock().rows += count as u64;
        Ok(true)
    }
}

#[cfg(test)]
mod tests;
