//! The only place that chooses how a request's rows are written.

use std::sync::Arc;

use arrow::array::RecordBatch;
use futures::future::BoxFuture;
use raftduck_cluster::control::Control;
use raftduck_cluster::route::WriteMode;
use raftduck_cluster::transaction::Transaction;
use raftduck_cluster::view::ClusterView;
use raftduck_cluster::write_error::WriteError;
use raftduck_model::{BodyDigest, Feature, LogIndex, PartitionId, Table};
use raftduck_query::names::with_named_tables;
use raftduck_query::{Execution, StatementError, StatementOutcome, StatementRequest, Statements, WrittenRows};
use raftduck_request::problem::Problem;
use raftduck_sql::head::CopyStatement;
use raftduck_sql::{ParsedStatement, classify};
use raftduck_wire::http::RowsAnswer;
use raftduck_write::dml;
use raftduck_write::dml::create_table_as::{Atomically, Filling, create};
use raftduck_write::dml::insert_select::InsertSelect;
use raftduck_write::dml::points::{Append, append_atomically};
use raftduck_write::key::fingerprint_in;
use raftduck_write::rows::{ReadRows, Refusal, Write};
use tokio::time::Instant;

use crate::change::RowChange;
use crate::insert_select::InsertInParts;
use crate::{points, rows, statement};

/// How a cluster's rows are written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WritePath {
    /// By `raftduck-write`, except for retries of requests from before the upgrade.
    Atomic,
    /// By this crate.
    InParts,
}

impl WritePath {
    /// The path for the cluster's level.
    pub fn of(control: &Control) -> Self {
        if control.view().meta.has(Feature::Transactions) { Self::Atomic } else { Self::InParts }
    }

    /// A key that a gateway has generated shows its level. Of a client's own, only its partition knows that.
    fn for_key(self, key: Option<&str>) -> Self {
        if key.and_then(fingerprint_in).is_some() { Self::InParts } else { self }
    }

    /// Runs a statement that writes rows.
    pub fn run(self, work: Execution<'_>) -> BoxFuture<'_, Result<StatementOutcome, StatementError>> {
        Box::pin(async move {
            let call = &work.asked.call;
            match &*work.asked.head {
                ParsedStatement::CreateTableAs(head) => {
                    InsertInParts { work, query: &head.sql }.check_key()?;
                    return create(work, head, &self).await.map(StatementOutcome::Written);
                }
                ParsedStatement::InsertValues(_)
                | ParsedStatement::InsertSelect(_)
                | ParsedStatement::Change(_)
                | ParsedStatement::Copy(CopyStatement::From { .. }) => {}
                _ => return dml::run(work).await,
            }
            if call.transaction.is_some() || self.for_key(call.key.as_deref()) == Self::Atomic {
                match dml::run(work).await {
                    Err(StatementError::Write(WriteError::KeyOfEarlierLevel)) => {}
                    outcome => return outcome,
                }
            }
            Box::pin(statement::run(work)).await
        })
    }

    /// See [`raftduck_write::rows::write`].
    pub fn write_rows<'a>(
        self,
        control: &'a Control,
        statements: &'a Statements,
        request: Write<'a>,
        mode: WriteMode,
        read: &'a ReadRows<'_>,
    ) -> BoxFuture<'a, Result<(RowsAnswer, Vec<WrittenRows>), Problem>> {
        Box::pin(async move {
            // The same body with another action is another request.
            let request =
                Write { digest: BodyDigest(request.digest.0.rotate_left(mode.on_conflict as u32)), ..request };
            if request.within.is_some() || self.for_key(request.key) == Self::Atomic {
                match raftduck_write::rows::write(control, statements, &request, mode, read).await {
                    Err(Refusal::Write(WriteError::KeyOfEarlierLevel)) => {}
                    Err(Refusal::Write(error)) => return Err(error.into()),
                    Err(Refusal::Rows(problem)) => return Err(problem),
                    Ok(written) => return Ok(written),
                }
            }
            Box::pin(rows::write(control, request, mode, read)).await
        })
    }

    /// The log entry that has registered a client's key, if there is one.
    pub fn registering_entry<'a>(
        self,
        control: &'a Control,
        table: &'a Table,
        key: &'a str,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Option<(PartitionId, LogIndex)>, WriteError>> {
        match self.for_key(Some(key)) {
            Self::Atomic => Box::pin(raftduck_write::rows::registering_entry(control, table, key, deadline)),
            Self::InParts => Box::pin(rows::registering_entry(control, table, key, deadline)),
        }
    }

    /// Writes a query's rows to the columns at these positions.
    pub fn insert<'a>(
        self,
        insert: &'a InsertSelect<'a>,
        table: Arc<Table>,
        positions: &'a [usize],
    ) -> BoxFuture<'a, Result<RowsAnswer, StatementError>> {
        match self {
            Self::Atomic => insert.write(table, positions, None),
            Self::InParts => {
                Box::pin(async move { InsertInParts::of(insert).write_in_parts(table, positions, None).await })
            }
        }
    }

    /// Deletes from a table of `view`, whichever table has its name by now. The condition may name hidden columns.
    /// Returns the number of rows.
    pub fn delete_where<'a>(
        self,
        work: Execution<'a>,
        view: &'a ClusterView,
        table: &'a Table,
        condition: &'a str,
        within: Option<&'a Arc<Transaction>>,
    ) -> BoxFuture<'a, Result<u64, StatementError>> {
        Box::pin(async move {
            let sql = format!("DELETE FROM target WHERE {condition}");
            let mut asked = StatementRequest { head: Arc::new(classify(&sql)?), sql, ..work.asked.derived() };
            asked.call.transaction = within.cloned();
            let ParsedStatement::Change(head) = &*asked.head else { return Ok(0) };
            let (work, view) = (Execution { asked: &asked, ..work }, with_named_tables(view, &asked.sql));
            let table = Arc::new(table.clone());
            match self {
                Self::Atomic => dml::change_table(work, head, &view, &table).await,
                Self::InParts => Ok(Box::pin(RowChange::new(work, head, &view, &table)?.run_once()).await?.0),
            }
        })
    }

    /// How merged points are written.
    pub fn append_points(self) -> Append {
        match self {
            Self::Atomic => append_atomically,
            Self::InParts => points::append,
        }
    }
}

impl Filling for WritePath {
    fn is_atomic(&self) -> bool {
        *self == Self::Atomic
    }

    fn earlier<'a>(
        &'a self,
        insert: &'a InsertSelect<'a>,
        table: &'a Table,
    ) -> BoxFuture<'a, Result<Option<u64>, StatementError>> {
        Box::pin(async move {
            if self.is_atomic() {
                match Atomically.earlier(insert, table).await {
                    Err(StatementError::Write(WriteError::KeyOfEarlierLevel)) => {}
                    rows => return rows,
                }
            }
            InsertInParts::of(insert).created_in_parts(table).await
        })
    }

    fn fill<'a>(
        &'a self,
        insert: &'a InsertSelect<'a>,
        table: Arc<Table>,
        positions: &'a [usize],
        rows: Option<RecordBatch>,
    ) -> BoxFuture<'a, Result<RowsAnswer, StatementError>> {
        if self.is_atomic() {
            return Atomically.fill(insert, table, positions, rows);
        }
        let insert = InsertInParts::of(insert);
        Box::pin(async move {
            match rows {
                // The table is dropped if this is cancelled.
                None => insert.work.asked.unless_cancelled(insert.stream(table, positions)).await?,
                rows => insert.write_in_parts(table, positions, rows).await,
            }
        })
    }
}
