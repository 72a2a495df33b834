//! CREATE TABLE … AS for more rows than this gateway may hold: writes them while the query runs.

use std::sync::Arc;

use arrow::array::RecordBatch;
use bytes::Bytes;
use raftduck_cluster::route::{Order, Part};
use raftduck_cluster::write_error::WriteError;
use raftduck_model::Table;
use raftduck_model::hash::key_digest;
use raftduck_model::meta::Partition;
use raftduck_query::error::internal;
use raftduck_query::gather::{next_rows, open};
use raftduck_query::{Execution, StatementError};
use raftduck_rows::{arrow_schema, batch};
use raftduck_wire::http::RowsAnswer;

use super::{InsertSelect, conformed};
use crate::dml::columns::casts_around;
use crate::dml::idempotency::IdempotencyRecord;
use crate::dml::spool::PIECE_BYTES;
use crate::rows::nothing_written;

impl InsertSelect<'_> {
    /// Runs the query again, and writes its rows to the new table as they come. If this fails, the table may have some
    /// of them.
    pub(super) async fn stream(&self, table: Arc<Table>, positions: &[usize]) -> Result<RowsAnswer, StatementError> {
        let (work, asked) = (self.work, self.work.asked);
        let partitions = work.control.view().meta.partition_count().ok_or(StatementError::NotReady)?;
        let mut record = IdempotencyRecord::new(work, &table, partitions);
        record.begin().await?;
        self.announce(&table, &asked.name).await?;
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

    /// Has each partition record a write of this name. This also has the stores create the table before the query
    /// begins. If they created it later, they could write no checkpoint until the query has ended, and would soon have
    /// no memory for more rows.
    pub(super) async fn announce(&self, table: &Table, name: &str) -> Result<(), StatementError> {
        let Execution { control, asked, .. } = self.work;
        let data = batch::encode(&RecordBatch::new_empty(arrow_schema::of_table(table))).map_err(internal)?;
        let parts = self.announcement(table, name, &data);
        let told = control.router.if_current(true).append(table, parts, Order::AtOnce, asked.deadline).await;
        told.map_err(|error| WriteError::KeyNotRegistered(nothing_written(error)))?;
        Ok(())
    }

    /// The parts that announce a write to the partitions. Without data, they ask whether the partitions remember it.
    pub(super) fn announcement(&self, table: &Table, name: &str, data: &Bytes) -> Vec<Part> {
        let Execution { control, asked, .. } = self.work;
        let key = key_digest(table.id, &format!("{name}\0table"));
        let meta = control.view().meta.clone();
        let holds = |held: &&Partition| meta.is_everywhere(held.id.group()) == table.is_replicated();
        let part = |held: &Partition| Part {
            partition: held.id,
            key,
            digest: asked.digest(),
            rows: 0,
            data: data.clone(),
            gone: Bytes::new(),
        };
        meta.all_partitions().filter(holds).map(part).collect()
    }
}
