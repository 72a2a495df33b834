//! Sorts a run before DuckDB gets it. DuckDB's own sort would copy every column twice, on threads of low priority.
//!
//! The order differs from DuckDB's for a few types, such as ENUM. Equal values still lie together, and no result depends
//! on it.

use arrow::array::RecordBatch;
use arrow::compute::{SortOptions, interleave_record_batch};
use arrow::error::ArrowError;
use arrow::row::{RowConverter, SortField};

const BATCH_ROWS: usize = 8_192;

/// Sorts rows by the columns at these positions. Equal ones keep their order.
pub(super) fn sort(batches: &[RecordBatch], key: &[usize]) -> Result<Vec<RecordBatch>, ArrowError> {
    let Some(first) = batches.first().filter(|_| !key.is_empty()) else { return Ok(batches.to_vec()) };
    let options = SortOptions { descending: false, nulls_first: false };
    let fields = key.iter().map(|place| SortField::new_with_options(first.column(*place).data_type().clone(), options));
    let converter = RowConverter::new(fields.collect())?;
    let keys = batches.iter().map(|batch| converter.convert_columns(batch.project(key)?.columns()));
    let keys = keys.collect::<Result<Vec<_>, _>>()?;
    let mut rows = Vec::with_capacity(batches.iter().map(RecordBatch::num_rows).sum());
    for (batch, keys) in keys.iter().enumerate() {
        rows.extend(keys.iter().enumerate().map(|(row, key)| (key.data(), (batch, row))));
    }
    rows.sort_by_key(|(key, _)| *key);
    let order: Vec<(usize, usize)> = rows.into_iter().map(|(_, place)| place).collect();
    drop(keys);
    let batches: Vec<&RecordBatch> = batches.iter().collect();
    order.chunks(BATCH_ROWS).map(|order| interleave_record_batch(&batches, order)).collect()
}
