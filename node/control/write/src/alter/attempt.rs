//! Changes one version of a table while it takes rows.
//!
//! Applying a log entry cannot fail, so a change that rows may violate is validated first:
//! 1. It becomes pending in the catalog. From then on, leaders abort it before they accept a row that violates it.
//! 2. An empty write to each partition follows all rows that were accepted without that check.
//! 3. A linearizable query converts the stored rows, and those that open transactions may leave. If that fails, it runs
//!    again when these have ended.
//! 4. The change is committed, unless it was aborted.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use futures::TryStreamExt;
use raftduck_cluster::catalog::{self, ChangeError};
use raftduck_cluster::transaction;
use raftduck_cluster::view::ClusterView;
use raftduck_cluster::write_error::WriteError;
use raftduck_model::catalog::{CatalogOp, TableChange};
use raftduck_model::ident::quote;
use raftduck_model::meta::MetaCommand;
use raftduck_model::table::{ColumnChange, PendingChange, Projection};
use raftduck_model::{Feature, Table};
use raftduck_query::{Execution, RequestContext, Snapshot, StatementError, StatementRequest, prepare};
use raftduck_sql::Params;
use raftduck_wire::http::{Consistency, DdlAnswer, Partial};
use rand::RngExt;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::{DONE, refused};
use crate::ddl;

/// How long a change stays pending after its statement's deadline, since leaders' clocks may be ahead.
const CLOCK_SLACK: Duration = Duration::from_secs(60);
/// The time for work that would also get done without this gateway.
const CLEANUP_TIME: Duration = Duration::from_secs(2);
/// The longest pause before another attempt.
const BACKOFF: Duration = Duration::from_millis(100);

/// Its methods return None if the table has changed meanwhile, so that the change has to be planned again.
#[derive(Clone, Copy)]
pub(super) struct Attempt<'a> {
    pub work: Execution<'a>,
    pub view: &'a Arc<ClusterView>,
    /// The table in `view`.
    pub table: &'a Table,
}

impl Attempt<'_> {
    pub(super) async fn change(self, column: &str, change: ColumnChange) -> Result<Option<DdlAnswer>, StatementError> {
        crate::definition::check_change(self.table, column, &change)?;
        let changes_storage = matches!(change, ColumnChange::Drop | ColumnChange::SetType { .. });
        let answer = if change.needs_validation(self.table.require_column(column).map_err(refused)?.1) {
            self.validate_and_commit(column, change).await?
        } else {
            self.apply(vec![TableChange::AlterColumn { column: column.to_owned(), change }]).await?
        };
        let view = self.work.control.view();
        let is_final = answer.is_some() && self.work.asked.call.transaction.is_none();
        if let Some(table) = view.meta.tables.get(&self.table.id).filter(|_| is_final && changes_storage) {
            // Stores migrate the table when a log names the new version. Until then, each query converts what it reads.
            let _ = self.work.control.router.write_nothing(table, Instant::now() + CLEANUP_TIME).await;
        }
        Ok(answer)
    }

    /// Makes changes that need no validation.
    pub(super) async fn apply(self, changes: Vec<TableChange>) -> Result<Option<DdlAnswer>, StatementError> {
        self.unless_overtaken(ddl::apply(self.work, self.ops(changes), DONE).await, None).await
    }

    async fn validate_and_commit(
        self,
        column: &str,
        change: ColumnChange,
    ) -> Result<Option<DdlAnswer>, StatementError> {
        let Execution { control, asked, .. } = self.work;
        let next = self.table.clone().with_change(column, change.clone()).map_err(refused)?;
        let tried = next.clone();
        self.work.scratch(move |scratch| scratch.try_table(&tried)).await??;
        let Some(id) = self.unless_overtaken(self.prepare(column, change).await, None).await? else { return Ok(None) };
        let committed = async {
            asked.in_time(self.validate(&next)).await??;
            ddl::apply(self.work, vec![self.op(TableChange::Commit { id })], DONE).await
        };
        let outcome = self.unless_overtaken(committed.await, Some(id)).await;
        if outcome.is_err() && asked.call.transaction.is_none() {
            let abort = MetaCommand::ChangeCatalog { ops: vec![self.op(TableChange::Abort { id })] };
            let _ = catalog::change(control, None, abort, Instant::now() + CLEANUP_TIME).await;
        }
        outcome
    }

    /// Returns the id of the pending change, once all leaders know it. Statements with the same change share it.
    async fn prepare(self, column: &str, change: ColumnChange) -> Result<Uuid, StatementError> {
        let Execution { control, asked, .. } = self.work;
        let pending = self.table.history.pending.as_ref().filter(|_| asked.call.transaction.is_none());
        if let Some(same) = pending.filter(|pending| pending.column == column && pending.change == change) {
            let settled = catalog::settle(control, self.view.meta.catalog_version, asked.deadline).await;
            return settled.map(|()| same.id).map_err(|_| asked.timeout_error());
        }
        let expires = UNIX_EPOCH.elapsed().unwrap_or_default() + asked.time_left() + CLOCK_SLACK;
        let (id, expires) = (Uuid::new_v4(), expires.as_micros() as u64);
        let ops =
            self.ops(vec![TableChange::Prepare(PendingChange { id, column: column.to_owned(), change, expires })]);
        match catalog::change(control, None, MetaCommand::ChangeCatalog { ops }, asked.deadline).await {
            Ok(_) => Ok(id),
            // The columns are certainly unchanged.
            Err(ChangeError::Unknown | ChangeError::Unsettled(_)) => Err(asked.timeout_error()),
            Err(error) => Err(error.into()),
        }
    }

    /// Checks that all rows that leaders have not checked are valid in the `next` version.
    async fn validate(self, next: &Table) -> Result<(), StatementError> {
        let values = self.table.columns.iter().map(|column| quote(&column.name).into_owned()).collect();
        let rows = Projection { values, from: self.table.qualified_name().sql() };
        let Some(sql) = next.validation(self.table.version, rows) else { return Ok(()) };
        let Execution { control, asked, .. } = self.work;
        control.router.write_nothing(self.table, asked.deadline).await.map_err(WriteError::Unwritten)?;
        // A transaction has locked the table, and has waited for its other writers.
        if self.view.meta.has(Feature::Transactions) && asked.call.transaction.is_none() {
            match self.check_rows(&sql, Snapshot::Speculative).await {
                // The row may be one that a transaction has deleted, or that its rollback will remove.
                Err(StatementError::Statement { .. }) => {
                    transaction::wait_for_writers(control, self.table.id, asked.deadline).await?;
                }
                checked => return checked,
            }
        }
        self.check_rows(&sql, Snapshot::Newest).await
    }

    async fn check_rows(self, sql: &str, snapshot: Snapshot) -> Result<(), StatementError> {
        let asked = StatementRequest {
            consistency: Consistency::Linearizable,
            snapshot,
            partial: Partial::Deny,
            params: Params::default(),
            // Stores convert without the session's settings.
            clock: prepare::clock(),
            call: RequestContext { settings: Arc::default(), ..self.work.asked.call.clone() },
            ..self.work.asked.clone()
        };
        let answer = Execution { asked: &asked, ..self.work }.select(self.view.clone(), sql, None).await;
        let mut pieces = answer.map_err(|error| error.map_offset(|_| None))?.pieces;
        while pieces.try_next().await.map_err(|error| asked.answer_error(error))?.is_some() {}
        Ok(())
    }

    /// Replaces a refusal by None if the table has changed, or if the change `own` is no longer pending.
    async fn unless_overtaken<T>(
        self,
        outcome: Result<T, StatementError>,
        own: Option<Uuid>,
    ) -> Result<Option<T>, StatementError> {
        let Execution { control, asked, .. } = self.work;
        let pending = |view: &ClusterView| Some(view.meta.tables.get(&self.table.id)?.history.pending.as_ref()?.id);
        match &outcome {
            Err(StatementError::CatalogChanged(_)) => {}
            Err(StatementError::Change(ChangeError::Refused(_))) => {
                let view = catalog::newest_view(control, asked.deadline).await?;
                let now = view.meta.table_named(&self.table.qualified_name());
                let is_same = now.is_some_and(|now| (now.id, now.version) == (self.table.id, self.table.version));
                if is_same && (own.is_none() || own == pending(&view)) {
                    return outcome.map(Some);
                }
            }
            _ => return outcome.map(Some),
        }
        // A change that has replaced this one goes first. Otherwise the two could replace each other for ever.
        let (mut view, pause) = (control.watch(), BACKOFF.mul_f64(rand::rng().random_range(0.0..1.0)));
        let turn = async {
            sleep(pause).await;
            view.wait_for(|view| own.is_none() || pending(view).is_none_or(|id| Some(id) == own)).await.is_ok()
        };
        asked.in_time(turn).await.map(|_| None)
    }

    /// A batch that changes this version of the table, and no other.
    fn ops(self, changes: Vec<TableChange>) -> Vec<CatalogOp> {
        let expect = self.op(TableChange::Expect { id: self.table.id, version: self.table.version });
        std::iter::once(expect).chain(changes.into_iter().map(|change| self.op(change))).collect()
    }

    fn op(self, change: TableChange) -> CatalogOp {
        CatalogOp::AlterTable { table: self.table.qualified_name(), change }
    }
}
