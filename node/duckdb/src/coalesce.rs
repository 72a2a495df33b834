//! Combines DuckDB's batches of 2,048 rows into fewer and larger ones, which cost less in every later step.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use arrow::datatypes::SchemaRef;

use crate::error::QueryError;

/// A batch is complete when it has this many rows or bytes.
const BATCH_ROWS: usize = 16 << 10;
const BATCH_BYTES: usize = 1 << 20;

/// Collects batches of a result until they are enough for one, and truncates the result.
pub struct BatchCoalescer {
    schema: SchemaRef,
    batches: Vec<RecordBatch>,
    rows: usize,
    bytes: usize,
    /// Rows that the result may still have.
    left: u64,
    /// Whether there were more rows than the limit, so that the result ends here.
    pub truncated: bool,
}

impl BatchCoalescer {
    pub fn new(schema: SchemaRef, max_rows: Option<u64>) -> Self {
        let left = max_rows.unwrap_or(u64::MAX);
        Self { schema, batches: Vec::new(), rows: 0, bytes: 0, left, truncated: false }
    }

    /// Adds a batch. Returns all collected rows as one batch if they are enough.
    pub fn add(&mut self, mut batch: RecordBatch) -> Result<Option<RecordBatch>, QueryError> {
        if batch.num_rows() as u64 > self.left {
            self.truncated = true;
            batch = batch.slice(0, self.left as usize);
        }
        self.left -= batch.num_rows() as u64;
        if batch.num_rows() > 0 {
            let batch = RecordBatch::try_new(Arc::clone(&self.schema), batch.columns().to_vec());
            let batch = batch.map_err(|error| QueryError::Store(error.to_string()))?;
            self.rows += batch.num_rows();
            self.bytes += batch.get_array_memory_size();
            self.batches.push(batch);
        }
        if self.rows < BATCH_ROWS && self.bytes < BATCH_BYTES { Ok(None) } else { self.take() }
    }

    pub fn take(&mut self) -> Result<Option<RecordBatch>, QueryError> {
        (self.rows, self.bytes) = (0, 0);
        let batches = std::mem::take(&mut self.batches);
        if batches.len() < 2 {
            return Ok(batches.into_iter().next());
        }
        concat_batches(&self.schema, &batches).map(Some).map_err(|error| QueryError::Store(error.to_string()))
    }
}
