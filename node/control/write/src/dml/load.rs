//! Writes the new rows of a statement, piece by piece.

use std::sync::Arc;

use arrow::array::RecordBatch;
use raftduck_cluster::route::split::{one_row_per_key, split};
use raftduck_cluster::route::{Chunk, Part, WriteMode};
use raftduck_cluster::write_error::WriteError;
use raftduck_model::{OnConflict, Table};
use raftduck_query::{Execution, StatementError};
use raftduck_rows::batch::value_bytes;
use raftduck_rows::primary_key::PrimaryKeys;

use super::blocking::compute;
use super::on_conflict::Resolver;
use super::permit::Permit;
use super::returning::Returning;
use crate::atomic::{Atomic, Extent};

/// Rows up to this size are split on the statement's thread.
const INLINE_BYTES: usize = 64 << 10;

/// Who decides about rows whose primary keys are taken.
pub enum Conflicts {
    AtApply(OnConflict),
    /// The gateway, since the outcome depends on the stored rows, or has to be returned.
    Resolved(Box<Resolver>),
}

/// Takes rows that have a table's columns.
pub trait Sink: Send {
    fn push(&mut self, rows: RecordBatch) -> impl Future<Output = Result<(), StatementError>> + Send;
}

pub(crate) struct Load<'a> {
    pub work: Execution<'a>,
    pub atomic: &'a Atomic<'a>,
    pub table: &'a Arc<Table>,
    pub conflicts: Conflicts,
    pub returning: Returning,
    pub permit: Permit,
    /// Those that are inserted or updated so far.
    pub rows: u64,
}

impl<'a> Load<'a> {
    pub(crate) fn new(work: Execution<'a>, atomic: &'a Atomic<'a>, table: &'a Arc<Table>) -> Self {
        let (conflicts, returning) = (Conflicts::AtApply(OnConflict::Fail), Returning::default());
        Self { work, atomic, table, conflicts, returning, permit: Permit::default(), rows: 0 }
    }

    pub(super) async fn write(&mut self, mut rows: RecordBatch, extent: Extent) -> Result<(), StatementError> {
        self.work.check_rows(self.table, &rows, &self.permit.inserted()).await?;
        self.atomic.follow_splits();
        let (is_small, spread) = (value_bytes(&rows) <= INLINE_BYTES, self.atomic.spread());
        if !is_small && extent == Extent::Piece {
            self.atomic.advance();
        }
        if matches!(self.conflicts, Conflicts::AtApply(action) if action != OnConflict::Fail) {
            // As in DuckDB, the first of a statement's rows with the same key counts.
            let table = self.table.clone();
            rows = compute(is_small, move || one_row_per_key(&rows, &table, PrimaryKeys::firsts)).await??;
        }
        let on_conflict = match &self.conflicts {
            Conflicts::AtApply(action) => *action,
            Conflicts::Resolved(resolver) => {
                self.rows +=
                    Box::pin(resolver.write(self.work, self.atomic, &rows, extent, &mut self.returning)).await?;
                return Ok(());
            }
        };
        let (all, table) = (rows.clone(), self.table.clone());
        let chunks = compute(is_small, move || split(&all, &table, spread)).await??;
        let parts: Vec<Part> = chunks.into_iter().map(Chunk::into).collect();
        self.work.asked.call.meter.partitions(parts.chunk_by(|one, next| one.partition == next.partition).count());
        // Leaders convert later pieces if the table is altered, which is right once the statement has begun.
        let continues_load = self.atomic.has_sent() && on_conflict != OnConflict::Replace;
        let mode = WriteMode { if_current: !self.atomic.has_sent(), continues_load, ..on_conflict.into() };
        self.rows += loop {
            let before = self.atomic.transaction.savepoint();
            match self.atomic.insert(mode, parts.clone(), extent).await {
                // A client would have to run the whole query again.
                Err(WriteError::Unwritten(error)) if !is_small && error.lacks_room() && self.work.asked.may_go_on() => {
                    self.atomic.transaction.roll_back_to(before, self.work.asked.deadline).await?;
                }
                written => break written?,
            }
        };
        self.returning.add(&rows).await;
        Ok(())
    }
}

impl Sink for Load<'_> {
    async fn push(&mut self, rows: RecordBatch) -> Result<(), StatementError> {
        self.write(rows, Extent::Piece).await
    }
}
