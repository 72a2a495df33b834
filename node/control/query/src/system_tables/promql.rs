//! The rows of a call of `promql()`.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{ArrayRef, Float64Builder, RecordBatch, StringBuilder, TimestampMicrosecondBuilder};
use raftduck_promql::{METRIC_NAME, Series};

use super::{PIECE_BYTES, Rows};
use crate::StatementError;
use crate::error::internal;

/// What a row takes beside its texts.
const ROW_BYTES: usize = 24;

/// Each row repeats the labels of its series, so only a piece of them is in memory at a time.
pub(super) async fn send(rows: &Rows<'_>, all: &[Series]) -> Result<(), StatementError> {
    let mut piece = Piece::default();
    for series in all {
        let mut labels: BTreeMap<&str, &str> = series.labels.iter().collect();
        let name = labels.remove(METRIC_NAME);
        let labels = serde_json::to_string(&labels).map_err(internal)?;
        for &(millis, value) in &series.points {
            piece.push(name, &labels, millis, value);
            if piece.bytes >= PIECE_BYTES {
                rows.send_given(&piece.take()?).await?;
            }
        }
    }
    if piece.bytes > 0 {
        rows.send_given(&piece.take()?).await?;
    }
    Ok(())
}

#[derive(Default)]
struct Piece {
    names: StringBuilder,
    labels: StringBuilder,
    times: TimestampMicrosecondBuilder,
    values: Float64Builder,
    bytes: usize,
}

impl Piece {
    fn push(&mut self, name: Option<&str>, labels: &str, millis: i64, value: f64) {
        self.names.append_option(name);
        self.labels.append_value(labels);
        self.times.append_option(millis.checked_mul(1_000));
        self.values.append_value(value);
        self.bytes += ROW_BYTES + name.map_or(0, str::len) + labels.len();
    }

    fn take(&mut self) -> Result<RecordBatch, StatementError> {
        self.bytes = 0;
        let columns: [(&str, ArrayRef); 4] = [
            ("name", Arc::new(self.names.finish())),
            ("labels", Arc::new(self.labels.finish())),
            ("ts", Arc::new(self.times.finish())),
            ("value", Arc::new(self.values.finish())),
        ];
        RecordBatch::try_from_iter(columns).map_err(internal)
    }
}
