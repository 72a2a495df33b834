//! Writes a query's rows. The query ends before the first row is written. Rows that exceed the memory for all requests
//! together are spooled ([`large_result`]); those of a new table are written as they come ([`stream`]). Under a client's
//! key, rows are written only once ([`super::idempotency`]). A failure may leave some of them in the table. A repetition
//! completes small results ([`small_result`]), and spooled ones if its query finds the same rows.

mod large_result;
mod small_result;
mod stream;

use std::sync::Arc;

use arrow::array::RecordBatch;
use raftduck_cluster::route::{Failure, WriteMode};
use raftduck_cluster::write_error::WriteError;
use raftduck_model::{Feature, Table};
use raftduck_query::error::internal;
use raftduck_query::{Execution, StatementError};
use raftduck_sql::Insert;
use raftduck_wire::http::RowsAnswer;
use raftduck_write::dml::insert_select::InsertSelect;
use raftduck_write::rows::{Splitter, Target, Write};
use tokio::task::spawn_blocking;

use crate::idempotency::{IdempotencyRecord, PriorAttempt};

/// The note in a statement's record that an attempt has spooled its rows.
const SPOOLED: &str = "spooled";

pub(crate) async fn insert(work: Execution<'_>, head: &Insert) -> Result<RowsAnswer, StatementError> {
    let insert = InsertInParts { work, query: &head.rows };
    insert.check_key()?;
    let meta = work.control.view().meta.clone();
    let partitions = meta.bucket_count().ok_or(StatementError::NotReady)?;
    let table = work.target(&meta, &head.table)?.clone();
    let answer = match insert.select().positions(&table, head).await {
        Ok(positions) => insert.write_in_parts(Arc::new(table), &positions, None).await?,
        Err(error) => {
            let rows = IdempotencyRecord::new(work, &table, partitions).rows_if_done(error).await?;
            work.asked.rows_answer(&table, rows, true)
        }
    };
    work.asked.record_plan(work.control, "insert");
    Ok(answer)
}

/// Writes a query's rows partition by partition.
pub(crate) struct InsertInParts<'a> {
    pub work: Execution<'a>,
    pub query: &'a str,
}

impl<'a> InsertInParts<'a> {
    pub(crate) fn of(select: &InsertSelect<'a>) -> Self {
        Self { work: select.work, query: select.query }
    }

    pub(crate) fn select(&self) -> InsertSelect<'a> {
        InsertSelect { work: self.work, query: self.query }
    }

    /// Refuses a client's key if some store may be unable to say which request it belongs to. Then nothing could ensure
    /// that the rows are written only once.
    pub(crate) fn check_key(&self) -> Result<(), StatementError> {
        let Execution { control, asked, .. } = self.work;
        if asked.call.key.is_none() || control.view().meta.has(Feature::KeyLookup) {
            return Ok(());
        }
        let what = "an Idempotency-Key for computed rows is not supported during this upgrade";
        Err(StatementError::refused(what, "leave the key out, or wait until `raftduck finalise` has ended the upgrade"))
    }

    /// The number of rows, if an earlier attempt has created this table.
    pub(crate) async fn created_in_parts(&self, table: &Table) -> Result<Option<u64>, StatementError> {
        let partitions = self.work.control.view().meta.bucket_count().ok_or(StatementError::NotReady)?;
        match IdempotencyRecord::new(self.work, table, partitions).prior_attempt().await? {
            PriorAttempt::Done(rows) => Ok(Some(rows)),
            // Another attempt has created the table, and may still be filling it.
            PriorAttempt::Begun | PriorAttempt::Forgotten => Err(WriteError::Unfinished.into()),
            PriorAttempt::None => Ok(None),
        }
    }

    /// Writes the query's rows, and only once if the client sent a key. `rows` are those rows, if it has already run.
    pub(crate) async fn write_in_parts(
        &self,
        table: Arc<Table>,
        positions: &[usize],
        rows: Option<RecordBatch>,
    ) -> Result<RowsAnswer, StatementError> {
        let Execution { control, asked, .. } = self.work;
        let partitions = control.view().meta.bucket_count().ok_or(StatementError::NotReady)?;
        let mut record = IdempotencyRecord::new(self.work, &table, partitions);
        let stored = self.stored_rows(&table).await?;
        let before = record.prior_attempt().await?;
        match (before, stored) {
            (PriorAttempt::Done(rows), _) => return Ok(asked.rows_answer(&table, rows, true)),
            (PriorAttempt::Begun | PriorAttempt::None, Some(stored)) => {
                return self.write_stored(&table, &record, stored).await;
            }
            (PriorAttempt::Begun, None) if rows.is_none() && record.noted(SPOOLED).await?.is_some() => {
                return self.write_large(&table, positions).await;
            }
            (PriorAttempt::Begun | PriorAttempt::Forgotten, _) => return Err(WriteError::Unfinished.into()),
            (PriorAttempt::None, None) => {}
        }
        let rows = match rows {
            Some(rows) => rows,
            None => match self.select().typed_rows(&table, positions).await {
                Err(StatementError::TooLarge { .. }) => {
                    record.note(SPOOLED, 0).await?;
                    return self.write_large(&table, positions).await;
                }
                rows => rows?,
            },
        };
        if let Some(written) = self.write_small(&table, &record, &rows).await? {
            return Ok(written);
        }
        record.begin().await?;
        let written = match self.send(&table, &rows).await {
            Ok(written) => written,
            Err(error) => {
                record.mark_failed(&error).await;
                // At the next attempt, the query might find other rows.
                return Err(error.without_key());
            }
        };
        record.mark_done(written.rows, false).await?;
        Ok(written)
    }

    /// Writes rows that have the table's columns. If this fails, some of them may be written.
    async fn send(&self, table: &Arc<Table>, rows: &RecordBatch) -> Result<RowsAnswer, StatementError> {
        let Execution { control, asked, .. } = self.work;
        let read = |splitter: Splitter| {
            let (rows, same) = (rows.clone(), splitter.table.columns == table.columns);
            async move {
                if !same {
                    return Err(StatementError::CatalogChanged("the table was altered meanwhile".to_owned()));
                }
                spawn_blocking(move || Ok(splitter.split(&rows)?)).await.map_err(internal)?
            }
        };
        loop {
            let write = Write {
                target: Target::Table(table.clone()),
                key: None,
                within: None,
                digest: asked.digest(),
                meter: asked.call.meter.clone(),
                deadline: asked.deadline,
            };
            match super::rows::write(control, write, WriteMode::default(), read).await {
                Err(error) => self.check_retry(error)?,
                Ok((written, _)) => return Ok(written),
            }
        }
    }

    /// Checks whether to send rows again after this error: there is time, and certainly none are written, as when no
    /// store has room for them. A client would have to run the whole query again.
    pub(crate) fn check_retry(&self, error: StatementError) -> Result<(), StatementError> {
        let asked = self.work.asked;
        let is_unwritten = |failure: &Failure| matches!(failure, Failure::NotWritten(_));
        let none_written = matches!(&error, StatementError::Write(WriteError::Append { error, .. })
            if !error.may_have_rows() && error.failed.values().all(is_unwritten));
        if !none_written || asked.time_left().is_zero() {
            return Err(error);
        }
        if asked.call.cancelled.is_cancelled() { Err(StatementError::Cancelled) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests;
