//! CREATE TABLE … AS for more rows than this gateway may hold: writes them while the query runs.

use std::sync::Arc;

use raftduck_model::Table;
use raftduck_query::StatementError;
use raftduck_query::gather::{next_rows, open};
use raftduck_wire::http::RowsAnswer;
use raftduck_write::dml::columns::casts_around;
use raftduck_write::dml::insert_select::conformed;
use raftduck_write::dml::spool::PIECE_BYTES;

use super::InsertInParts;
use crate::idempotency::IdempotencyRecord;

impl InsertInParts<'_> {
    /// Runs the query again, and writes its rows to the new table as they come. If this fails, the table may have some
    /// of them.
    pub(crate) async fn stream(&self, table: Arc<Table>, positions: &[usize]) -> Result<RowsAnswer, StatementError> {
        let (work, asked) = (self.work, self.work.asked);
        let partitions = work.control.view().meta.bucket_count().ok_or(StatementError::NotReady)?;
        let mut record = IdempotencyRecord::new(work, &table, partitions);
        record.begin().await?;
        self.select().announce(&table, &asked.name).await?;
        let (before, after) = casts_around(&table, positions, self.work.asked.column_cast());
        let sql = format!("{before}{}{after}", self.query);
        let mut pieces = open(work, work.view_for(&sql), &sql).await?;
        let mut written = 0;
        loop {
            let (found, end) = next_rows(asked, &mut pieces, PIECE_BYTES).await?;
            written += self.send(&table, &conformed(self.work, found, &table, positions).await?).await?.rows;
            if end.is_some() {
                record.mark_done(written, false).await?;
                return Ok(asked.rows_answer(&table, written, false));
            }
        }
    }
}
