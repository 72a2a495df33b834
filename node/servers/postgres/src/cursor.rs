//! A position in a result that the core is still streaming.

use arrow::array::RecordBatch;
use futures::TryStreamExt;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use raftduck_control::Problem;
use raftduck_postgres_codec::types::Column;

use crate::error::{Result, from_core};

type Batches = BoxStream<'static, Result<RecordBatch, Problem>>;

/// Holds at most one batch, however large the result is.
pub(crate) struct Cursor {
    pub columns: Vec<Column>,
    /// The number of rows that were consumed.
    pub position: u64,
    /// Dropped at its end, which frees the statement's place in the core. The mutex only makes it `Sync`.
    batches: Option<Mutex<Batches>>,
    unread: Option<RecordBatch>,
}

impl Cursor {
    pub(crate) fn new(columns: Vec<Column>, batches: Batches) -> Self {
        Self { columns, position: 0, batches: Some(Mutex::new(batches)), unread: None }
    }

    /// The next rows, at least one and at most `limit`. They stay until they are consumed.
    pub(crate) async fn peek(&mut self, limit: u64) -> Result<Option<RecordBatch>> {
        while self.unread.as_ref().is_none_or(|rows| rows.num_rows() == 0)
            && let Some(batches) = &mut self.batches
        {
            self.unread = batches.get_mut().try_next().await.map_err(from_core)?;
            if self.unread.is_none() {
                self.batches = None;
            }
        }
        Ok(self.unread.as_ref().map(|rows| rows.slice(0, limit.min(rows.num_rows() as u64) as usize)))
    }

    pub(crate) fn consume(&mut self, count: usize) {
        self.position += count as u64;
        self.unread = self.unread.take().map(|rows| rows.slice(count, rows.num_rows() - count));
    }
}
