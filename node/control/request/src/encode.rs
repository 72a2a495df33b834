//! Turns the stream of a result into the bytes of a file format, for responses and for exports.

use std::error::Error;
use std::io;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::Schema;
use futures::StreamExt;
use parking_lot::Mutex;
use raftduck_formats::render::{self, Progress, RenderError, ResultFormat, Writer};
use raftduck_wire::http::Numbers;

use crate::answer::{Answer, Coverage, ResultItem, ResultStream};
use crate::meter::Meter;
use crate::problem::{Code, Problem};

/// What to do about a result that does not fit into a workbook.
pub const EXCEL_HINT: &str = "select less, or use CSV or Parquet, which have no such limit";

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

/// The error of type `E` that ended a [`ResultWriter`], if it was one.
pub fn cause<'a, E: Error + 'static>(error: &'a (dyn Error + 'static)) -> Option<&'a E> {
    let mut chain = std::iter::successors(Some(error), |error| (*error).source());
    chain.find_map(|error| error.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref())
}

/// The state of a result that is being written.
pub struct ResultWriter {
    writer: Box<dyn Writer>,
    pieces: ResultStream,
    /// Rows that are not written yet.
    pending: RecordBatch,
    pub written: Arc<Mutex<Progress>>,
}

impl ResultWriter {
    /// Returns the writer, and the bytes that precede the rows.
    pub fn begin(
        answer: Answer,
        format: ResultFormat,
        numbers: Numbers,
        meter: Meter,
    ) -> Result<(Self, Vec<u8>), RenderError> {
        let Answer { schema, coverage, pieces } = answer;
        let numbers = match numbers {
            Numbers::Number => render::Numbers::Number,
            Numbers::String => render::Numbers::String,
        };
        let mut writer =
            render::writer(&schema, format, numbers, Box::new(move |end| summary(&coverage, &meter, end)))?;
        let mut first = Vec::new();
        writer.begin(&mut first)?;
        if first.len() > render::ROW_TEXT_BYTES {
            return Err(RenderError::LongRow);
        }
        Ok((
            Self {
                writer,
                pieces,
                pending: RecordBatch::new_empty(Arc::new(Schema::empty())),
                written: Arc::default(),
            },
            first,
        ))
    }

    /// Writes the next slice of rows, or the end. Returns whether there is more. Cancelling this loses no row.
    pub async fn next(&mut self, out: &mut Vec<u8>) -> io::Result<bool> {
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
                None => return Err(io::Error::other("the result is cut off")),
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

/// The members of a [`raftduck_wire::http::SqlAnswer`] after `row_count`.
fn summary(coverage: &Coverage, meter: &Meter, end: Progress) -> String {
    let (Coverage { total_nodes, responding_nodes, missing }, is_partial) = (coverage, coverage.is_partial());
    let mut out =
        format!(r#","is_partial":{is_partial},"total_nodes":{total_nodes},"responding_nodes":{responding_nodes}"#);
    if is_partial {
        let missing: Vec<String> = missing.iter().map(ToString::to_string).collect();
        out += &format!(r#","missing_partitions":[{}]"#, missing.join(","));
    }
    if end.truncated {
        out += r#","truncated":true"#;
    }
    out += &format!(r#","elapsed_ms":{:.3}"#, meter.elapsed_ms());
    if let Some(statistics) = meter.statistics().and_then(|told| serde_json::to_string(&told).ok()) {
        out += &format!(r#","statistics":{statistics}"#);
    }
    out
}
