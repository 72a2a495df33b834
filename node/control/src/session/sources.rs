//! The statements about sources, and the writes that only sources make.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use futures::future::BoxFuture;
use futures::{FutureExt, stream};
use raftduck_cluster::route::split::slices;
use raftduck_cluster::write_error::WriteError;
use raftduck_formats::{Body, MemoryReserver};
use raftduck_model::catalog::{ObjectKind, QualifiedName};
use raftduck_model::ident::quote;
use raftduck_model::meta::Meta;
use raftduck_model::{Feature, Table, limits};
use raftduck_query::gather::next_rows;
use raftduck_query::prepare::spliced::SplicedSql;
use raftduck_query::ship::local::{LocalQuery, encode_local, local_table};
use raftduck_query::{Execution, Params, Statement, StatementError};
use raftduck_request::caller::{Caller, Role};
use raftduck_request::problem::{Code, Problem};
use raftduck_write::row_changes::RowChanges;

use super::prepared::PreparedRows;
use super::{Session, TransactionStatus};
use crate::statement::take_turn;

/// Rows go to a query process in pieces of this size.
const PIECE_BYTES: usize = 1 << 20;

/// Runs CREATE, ALTER and DROP SOURCE. Sources are clients of this crate, so it cannot call them.
pub trait SourceCommands: Send + Sync {
    /// Checks the session's rights. Returns warnings.
    fn run<'a>(&'a self, session: &'a Session, sql: &'a str) -> BoxFuture<'a, Result<Vec<String>, Problem>>;

    /// The warnings for a session that has dropped these tables, if sources fill them.
    fn warnings_of_drop<'a>(&'a self, session: &'a Session, tables: &'a [QualifiedName]) -> BoxFuture<'a, Vec<String>>;
}

impl Session {
    /// Warns of each source that has lost a table between these catalogs.
    pub(super) async fn warn_of_dropped_targets(&self, before: Arc<Meta>, now: Arc<Meta>) {
        let Some(commands) = self.gateway().source_commands.get() else { return };
        let path = self.search_path();
        let gone = before.tables.values().filter(|it| it.schema.is_permanent() && !now.tables.contains_key(&it.id));
        let mut names = Vec::from_iter(gone.map(|table| table.qualified_name()));
        names.retain(|name| now.table_named(name).is_none() && before.lists(&path, ObjectKind::Table, name));
        if names.is_empty() || matches!(self.0.bearer.caller, Caller::Sources) {
            return;
        }
        for warning in commands.warnings_of_drop(self, &names).await {
            self.0.notices.warn(warning);
        }
    }

    pub(super) async fn run_source_command(&self, tag: &str, sql: &str) -> Result<(), Problem> {
        self.require(Role::Admin)?;
        self.control().view().meta.require(Feature::Transactions).map_err(StatementError::from)?;
        if self.transaction_status() != TransactionStatus::Idle {
            return Err(
                Problem::new(Code::BadStatement, format!("{tag} cannot run in a transaction")).with_sqlstate("25001")
            );
        }
        let commands = self.gateway().source_commands.get().cloned();
        let commands = commands.ok_or_else(|| Problem::new(Code::NotSupported, "this gateway runs no sources"))?;
        // Its script may have created the table.
        if self.in_transaction(|_| ()).is_some() {
            self.commit(None).await?;
            self.begin_implicit();
        }
        let (session, sql) = (self.clone(), sql.to_owned());
        for warning in self.to_end(async move { commands.run(&session, &sql).await }).await? {
            self.0.notices.warn(warning);
        }
        Ok(())
    }

    /// Reads rows for [`RowChanges`]. Like those of the calls below, its errors leave the transaction usable.
    pub fn read_rows<'a>(
        &'a self,
        table: &'a Arc<Table>,
        body: Body,
    ) -> BoxFuture<'a, Result<(RecordBatch, MemoryReserver), Problem>> {
        Box::pin(self.read_draft(table, body))
    }

    /// Applies all of the changes in the open transaction, or none.
    pub fn apply_changes<'a>(&'a self, table: &Arc<Table>, changes: RowChanges) -> BoxFuture<'a, Result<(), Problem>> {
        let (session, table) = (self.clone(), table.clone());
        Box::pin(self.to_end(async move {
            let statement = Statement::parse(&format!("DELETE FROM {}", table.qualified_name().sql()))?;
            let asked =
                &session.join(session.read_request(&statement, Params::default(), limits::INTERNAL_TIME)?).await?;
            asked.call.bearer.check_name(&table.qualified_name())?;
            let work = Execution { control: &session.control(), statements: &session.gateway().statements, asked };
            let transaction = asked.call.transaction.as_ref().ok_or(WriteError::Aborted)?;
            session.store_held(None, false).await?;
            let (_turn, start) = (take_turn(work).await?, transaction.savepoint());
            let changes = &changes;
            let apply = move |control, table| {
                async move { Ok(changes.clone().apply(Execution { control: &control, ..work }, &table).await?) }.boxed()
            };
            let replace = !changes.key.is_empty();
            let rows = PreparedRows { table: &table, replace, within: Some(transaction), deadline: asked.deadline };
            let applied = session.write_prepared(rows, &apply).await;
            if applied.is_err() {
                transaction.roll_back_to(start, asked.deadline).await?;
            }
            applied
        }))
    }

    /// Runs a query that reads only these rows, under the table's name.
    pub fn select_over<'a>(
        &'a self,
        table: &'a Table,
        rows: RecordBatch,
        sql: &'a str,
    ) -> BoxFuture<'a, Result<RecordBatch, Problem>> {
        Box::pin(async move {
            let mut asked = self.read_request(&Statement::parse(sql)?, Params::default(), limits::INTERNAL_TIME)?;
            asked.max_rows = None;
            let work = Execution { control: &self.control(), statements: &self.gateway().statements, asked: &asked };
            let (local, mut whole) = (local_table(&table.columns), SplicedSql::numbering(sql));
            whole.push(&format!("WITH {} AS (FROM {}) FROM (", quote(&table.name), quote(&local.name)));
            whole.push(sql).push("\n)");
            let query = LocalQuery::prepare(work, &whole, local, "a source").await?;
            let pieces =
                Vec::from_iter(slices(&rows, PIECE_BYTES).iter().map(|it| encode_local(it.columns(), &query.table)));
            let mut answer = query.run(work, stream::iter(pieces)).await?;
            let (all, _) = next_rows(&asked, &mut answer.pieces, usize::MAX).await?;
            concat_batches(&answer.schema, &all).map_err(|error| Problem::internal(&error))
        })
    }
}
