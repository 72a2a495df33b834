//! Leaves the rows of a large query to the workers that find them: see [`crate::loader`].

use std::sync::Arc;
use std::time::Duration;

use arrow::array::RecordBatch;
use raftduck_cluster::transaction::Delegation;
use raftduck_cluster::write_error::WriteError;
use raftduck_model::Table;
use raftduck_query::error::internal;
use raftduck_query::gather::reserve;
use raftduck_query::{DelegatedQuery, Execution, StatementError};
use raftduck_wire::proto::store::LoadRequest;
use tokio::time::sleep;

use super::InsertSelect;
use crate::dml::columns::casts_around;
use crate::dml::load::Load;

/// The gateway writes the rows that it has gathered by then. A large table says little about the size of a result, and
/// delegating takes several calls and log entries more.
pub(in crate::dml) const HEAD_START: Duration = Duration::from_millis(100);

pub(in crate::dml) enum Found {
    Rows(RecordBatch),
    /// The query has not run to its end.
    Delegable(Box<DelegatedQuery>),
}

impl InsertSelect<'_> {
    /// The plan by which workers write the query's rows. None if the query or the table needs the gateway.
    pub(in crate::dml) async fn delegated(&self, table: &Table, positions: &[usize]) -> Option<DelegatedQuery> {
        // A resumed transaction cannot undo a failed attempt.
        let is_resumed = self.work.asked.call.transaction.as_ref().is_some_and(|open| open.is_resumed());
        if is_resumed || table.has_expressions() || !table.primary_key.is_empty() || table.has_unique_constraints() {
            return None;
        }
        let (before, after) = casts_around(table, positions, self.work.asked.column_cast());
        let sql = format!("{before}{}{after}", self.query);
        self.work.plan_delegated(&sql, table.id).await
    }

    /// Like [`Self::typed_rows`], but stops if the query outlasts its [`HEAD_START`] and can be delegated.
    pub(in crate::dml) async fn find(&self, table: &Arc<Table>, positions: &[usize]) -> Result<Found, StatementError> {
        let gathered = if self.work.control.limits.min_delegated_bytes == 0 {
            None
        } else {
            let planned = async {
                sleep(HEAD_START).await;
                self.delegated(table, positions).await
            };
            tokio::select! {
                rows = self.typed_rows(table, positions) => Some(rows),
                Some(query) = planned => return Ok(Found::Delegable(Box::new(query))),
            }
        };
        if matches!(gathered, None | Some(Err(StatementError::TooLarge { .. })))
            && let Some(query) = self.delegated(table, positions).await
        {
            return Ok(Found::Delegable(Box::new(query)));
        }
        match gathered {
            Some(rows) => rows.map(Found::Rows),
            None => self.typed_rows(table, positions).await.map(Found::Rows),
        }
    }

    /// Has the workers write the rows. Returns false if one has failed: the writes of all are undone then. So whatever the
    /// cause, the gateway's own attempt waits for it or reports it as usual.
    pub(super) async fn delegate(&self, load: &mut Load<'_>, query: &DelegatedQuery) -> Result<bool, StatementError> {
        let (Execution { control, asked, .. }, table, atomic) = (self.work, load.table, load.atomic);
        let transaction = &atomic.transaction;
        reserve(asked, 0)?;
        atomic.advance();
        // The stores have to create the table before the query begins: see `announce`.
        control.router.write_nothing(table, asked.deadline).await.map_err(WriteError::Unwritten)?;
        let before = transaction.savepoint();
        let delegation = transaction.delegate(table, control.waiter().planned_at(), asked.deadline).await?;
        let Delegation { writer, after, planned_at } = delegation;
        let target = LoadRequest {
            query: None,
            table: table.to_json().map_err(internal)?.into(),
            txn: Some(writer.txn.into()),
            epoch: writer.epoch,
            after: after.0,
            planned_at,
        };
        let loaded = tokio::select! {
            loaded = asked.in_time(self.work.run_delegated(query, &target)) => loaded?,
            () = transaction.ended() => return Err(WriteError::Aborted.into()),
        };
        match loaded {
            Ok((rows, stamp)) => {
                transaction.end_delegation(delegation, stamp)?;
                load.rows += rows;
                Ok(true)
            }
            Err(refusal) => {
                tracing::info!(?refusal, "workers could not write the rows of a query, so the gateway does");
                asked.in_time(transaction.roll_back_to(before, asked.deadline)).await??;
                Ok(false)
            }
        }
    }
}
