//! Spools the rows of a query that do not fit into memory.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use raftduck_cluster::route::split::slices;
use raftduck_model::{OnConflict, Table};
use raftduck_query::StatementError;
use raftduck_query::error::internal;
use raftduck_query::gather::{next_rows, open};
use raftduck_sql::token::tokens;
use raftduck_wire::http::RowsAnswer;
use raftduck_write::dml::columns::casts_around;
use raftduck_write::dml::insert_select::conformed;
use raftduck_write::dml::load::{Conflicts, Sink};
use raftduck_write::dml::returning::Returning;
use raftduck_write::dml::spool::PIECE_BYTES;

use super::InsertInParts;
use crate::load::{Load, Source};

impl InsertInParts<'_> {
    /// The query's rows, in memory if they fit.
    pub(crate) async fn source(&self, table: &Arc<Table>, positions: &[usize]) -> Result<Source, StatementError> {
        match self.select().typed_rows(table, positions).await {
            Err(StatementError::TooLarge { .. }) => self.spooled(table, positions).await,
            rows => Source::of(self.work, rows?, table),
        }
    }

    pub(super) async fn write_large(
        &self,
        table: &Arc<Table>,
        positions: &[usize],
    ) -> Result<RowsAnswer, StatementError> {
        let (conflicts, returning) = (Conflicts::AtApply(OnConflict::Fail), &mut Returning::default());
        Box::pin(Load { work: self.work, table, conflicts, returning }.run(self.spooled(table, positions))).await
    }

    async fn spooled(&self, table: &Arc<Table>, positions: &[usize]) -> Result<Source, StatementError> {
        // A retry needs the same order, and replicas store their rows in different ones.
        if self.work.asked.call.key.is_some() && !is_ordered(self.query) {
            match Box::pin(self.spooled_in(table, positions, " ORDER BY ALL")).await {
                // Wide rows may be too much to sort. A retry that finds them in another order is refused.
                Err(StatementError::Killed(_) | StatementError::Resources(_)) => {}
                source => return source,
            }
        }
        Box::pin(self.spooled_in(table, positions, "")).await
    }

    async fn spooled_in(&self, table: &Arc<Table>, positions: &[usize], order: &str) -> Result<Source, StatementError> {
        let (work, asked) = (self.work, self.work.asked);
        let (before, after) = casts_around(table, positions, self.work.asked.column_cast());
        let sql = format!("{before}{}{after}{order}", self.query);
        let mut answer = open(work, work.view_for(&sql), &sql).await?;
        let (mut source, mut rest) = (Source::new(work), None::<RecordBatch>);
        loop {
            let (found, end) = asked.unless_cancelled(next_rows(asked, &mut answer, PIECE_BYTES / 2)).await??;
            let new = conformed(work, found, table, positions).await?;
            let rows = concat_batches(new.schema_ref(), rest.iter().chain([&new])).map_err(internal)?;
            // Where a piece ends must not depend on how the rows arrive.
            let mut pieces = slices(&rows, PIECE_BYTES / 2);
            rest = pieces.pop_if(|_| end.is_none());
            for piece in pieces {
                source.push(piece).await?;
            }
            if end.is_some() {
                return Ok(source);
            }
        }
    }
}

/// Whether the query has an ORDER BY outside of brackets.
fn is_ordered(query: &str) -> bool {
    let mut depth = 0;
    tokens(query).iter().any(|token| {
        depth += i32::from(token.is_symbol('(')) - i32::from(token.is_symbol(')'));
        depth == 0 && token.is_word("ORDER")
    })
}
