//! CREATE TABLE … AS. The table is filled under another name, and renamed at the end.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::RecordBatch;
use futures::future::BoxFuture;
use raftduck_cluster::catalog::{self, CatalogStaleness, ChangeError};
use raftduck_cluster::route::{AppendError, Failure, PermanentFailure};
use raftduck_cluster::transaction::{Commit, CommitKey, Transaction};
use raftduck_cluster::write_error::WriteError;
use raftduck_model::access::Access;
use raftduck_model::catalog::{CatalogOp, ObjectKind, QualifiedName};
use raftduck_model::meta::{MetaError, MetaReply};
use raftduck_model::{Column, Feature, SchemaVersion, Table};
use raftduck_query::names::with_named_tables;
use raftduck_query::{Execution, StatementError};
use raftduck_request::meter::Stage;
use raftduck_sql::head::{CreateTable, Existing};
use raftduck_wire::http::RowsAnswer;
use tokio::time::Instant;
use uuid::Uuid;

use super::insert_select::delegation::Found;
use super::insert_select::{InsertSelect, table_columns};
use super::statement::WriteStatement;
use crate::{ddl, definition, key};

/// The least time for renaming or dropping a new table once its rows were written, or could not be.
const CLEANUP_TIME: Duration = Duration::from_secs(10);
const NOT_MADE: &str = "the query's rows could not all be written, so there is no table: it may need more time";
const NOT_FILLED: &str =
    "may have been made and has not all of the query's rows: drop it if it is there, and send the statement again";

/// How a new table gets its rows.
pub trait Filling: Sync {
    /// Whether the table can be created and filled in one transaction.
    fn is_atomic(&self) -> bool;

    /// The number of rows, if an earlier attempt under the statement's key has filled this table.
    fn earlier<'a>(
        &'a self,
        insert: &'a InsertSelect<'a>,
        table: &'a Table,
    ) -> BoxFuture<'a, Result<Option<u64>, StatementError>>;

    /// Writes the query's rows. `rows` are those rows, if they fit into memory.
    fn fill<'a>(
        &'a self,
        insert: &'a InsertSelect<'a>,
        table: Arc<Table>,
        positions: &'a [usize],
        rows: Option<RecordBatch>,
    ) -> BoxFuture<'a, Result<RowsAnswer, StatementError>>;
}

/// Fills a table in a transaction.
pub struct Atomically;

impl Filling for Atomically {
    fn is_atomic(&self) -> bool {
        true
    }

    fn earlier<'a>(
        &'a self,
        insert: &'a InsertSelect<'a>,
        table: &'a Table,
    ) -> BoxFuture<'a, Result<Option<u64>, StatementError>> {
        Box::pin(async move {
            if insert.work.asked.call.transaction.is_some() {
                return Ok(None);
            }
            let table = Arc::new(table.clone());
            Ok(WriteStatement::new(insert.work, &table).begin().await?.earlier().await?.map(|done| done.rows))
        })
    }

    fn fill<'a>(
        &'a self,
        insert: &'a InsertSelect<'a>,
        table: Arc<Table>,
        positions: &'a [usize],
        rows: Option<RecordBatch>,
    ) -> BoxFuture<'a, Result<RowsAnswer, StatementError>> {
        insert.write(table, positions, rows)
    }
}

/// CREATE TABLE … AS. If it fails, the table does not exist.
pub fn create<'a>(
    work: Execution<'a>,
    head: &'a CreateTable,
    filling: &'a dyn Filling,
) -> BoxFuture<'a, Result<RowsAnswer, StatementError>> {
    Box::pin(async move {
        let insert = InsertSelect { work, query: &head.sql };
        let name = work.new_name(&head.name).await?;
        if let Some(answer) = insert.existing(head, &name, filling).await? {
            return Ok(answer);
        }
        let start = work.asked.call.transaction.as_ref().map(|transaction| (transaction, transaction.savepoint()));
        let made = match work.asked.call.transaction {
            None if filling.is_atomic() => Box::pin(insert.make_atomically(head, &name)).await,
            _ => insert.make(head, &name, filling).await,
        };
        // Another request has taken the name, perhaps an attempt under the same key.
        let is_taken =
            matches!(&made, Err(StatementError::Change(ChangeError::Refused(MetaError::TableExists { .. }))));
        let begins_again = made.as_ref().is_err_and(|error| error.staleness() == CatalogStaleness::Certain);
        if let Some((transaction, start)) = start.filter(|_| is_taken || begins_again) {
            // The statement may still succeed, and its transaction would then commit this attempt's table too.
            transaction.roll_back_to(start, work.asked.deadline).await?;
        }
        let found = if is_taken { insert.existing(head, &name, filling).await? } else { None };
        found.map_or(made, Ok)
    })
}

impl InsertSelect<'_> {
    /// The answer if a table of this name exists already; none if there is no such table.
    async fn existing(
        &self,
        head: &CreateTable,
        name: &QualifiedName,
        filling: &dyn Filling,
    ) -> Result<Option<RowsAnswer>, StatementError> {
        let meta = self.work.control.view().meta.clone();
        meta.bucket_count().ok_or(StatementError::NotReady)?;
        let Some(there) = meta.table_named(name) else {
            meta.check_vacant(ObjectKind::Table, name)?;
            return Ok(None);
        };
        match filling.earlier(self, there).await? {
            Some(rows) => Ok(Some(RowsAnswer { created: true, ..self.work.asked.rows_answer(there, rows, true) })),
            None if head.existing == Existing::Keep => Ok(Some(self.work.asked.rows_answer(there, 0, false))),
            None if head.existing == Existing::Replace => Ok(meta.require(Feature::Catalog).map(|()| None)?),
            None => Err(ChangeError::Refused(MetaError::TableExists { name: there.name.clone() }).into()),
        }
    }

    /// In a transaction of its own, nobody sees the table before it is complete, and a dead gateway leaves none.
    async fn make_atomically(&self, head: &CreateTable, full: &QualifiedName) -> Result<RowsAnswer, StatementError> {
        let Execution { control, asked, .. } = self.work;
        let (key, mut asked) = (asked.call.key.as_deref(), asked.clone());
        let home = key.map_or_else(|| Ok(key::spread(control, None)?.home), |key| key::home_of(control, key))?;
        let transaction = Arc::new(Transaction::new(control, asked.call.caller.number(), Some(home)));
        asked.call.transaction = Some(transaction.clone());
        let work = Execution { control: &control.within(Some(transaction.clone())), asked: &asked, ..self.work };
        let made = InsertSelect { work, query: self.query }.make(head, full, &Atomically).await?;
        let table = work.control.view().meta.table_named(full).cloned().ok_or(WriteError::Aborted)?;
        let name = key.map_or_else(|| key::generate(home), str::to_owned);
        let key = CommitKey { home, key: key::registered_as(&name, &table), body: key::committed_body(asked.digest()) };
        match transaction.commit(key, made.rows, asked.deadline).await? {
            Commit::Done | Commit::Duplicate => Ok(made),
            Commit::Unknown => Err(WriteError::CommitUnknown { key: name }.into()),
        }
    }

    async fn make(
        &self,
        head: &CreateTable,
        full: &QualifiedName,
        filling: &dyn Filling,
    ) -> Result<RowsAnswer, StatementError> {
        let Execution { control, asked, .. } = self.work;
        let reads_old = with_named_tables(&control.view(), self.query).meta.table_named(full).is_some();
        if reads_old && head.existing == Existing::Replace && asked.call.transaction.is_some() {
            // Otherwise the copy would lack what others write until it takes the old table's place.
            self.work.authorize_owner(ObjectKind::Table, full, Access::check_drop)?;
            ddl::apply(self.work, vec![CatalogOp::Lock { table: full.clone() }], "LOCK TABLE").await?;
        }
        let earlier = self.work.view_for(self.query);
        let (planned, name) = (Arc::new(self.new_table(head, full).await?), full.name.clone());
        let positions: Vec<usize> = (0..planned.columns.len()).collect();
        // The table gets its final name only when it has all rows. So if it has to be dropped, nobody else has written
        // to it.
        let is_renamed = control.view().meta.has(Feature::RenameTable);
        let rows = match self.find(&planned, &positions).await {
            Ok(Found::Rows(rows)) => Some(rows),
            Ok(Found::Delegable(_)) => None,
            Err(StatementError::TooLarge { .. }) if is_renamed => None,
            Err(error) => return Err(error),
        };
        let first = if is_renamed { temporary_name(&name) } else { name.clone() };
        let table = Box::new(Table { name: first.clone(), ..Table::clone(&planned) });
        let command = control.view().meta.command(vec![CatalogOp::CreateTable { table, if_not_exists: false }])?;
        asked.call.meter.enter(Stage::Run);
        let written = match catalog::change(control, None, command, asked.deadline).await {
            Ok(MetaReply::Table { table }) => {
                let table = Arc::new(Table { name: name.clone(), ..table });
                let checked = if rows.is_none() { self.check_columns(&earlier).await } else { Ok(()) };
                match checked {
                    Ok(()) => filling.fill(self, table, &positions, rows).await,
                    Err(error) => Err(error),
                }
            }
            Ok(_) => return Err(StatementError::Internal("the catalog did not return the new table".to_owned())),
            Err(error @ (ChangeError::Unsettled(_) | ChangeError::Unknown)) => Err(error.into()),
            Err(error) => return Err(error.into()),
        };
        let written = if is_renamed {
            self.rename(first, full, head.existing, written, CLEANUP_TIME).await?
        } else {
            written.map_err(|_| StatementError::Request(format!("table {name:?} {NOT_FILLED}")))?
        };
        asked.record_plan(control, "create");
        Ok(RowsAnswer { created: true, ..written })
    }

    /// The definition of the table for the query's rows.
    pub(super) async fn new_table(&self, head: &CreateTable, full: &QualifiedName) -> Result<Table, StatementError> {
        let Execution { control, asked, .. } = self.work;
        let mut found = self.known_columns().await?;
        if head.aliases.len() > found.len() {
            return Err(StatementError::statement("the table names more columns than its query has"));
        }
        found.iter_mut().zip(&head.aliases).for_each(|((name, _), alias)| name.clone_from(alias));
        for (name, kind) in &mut found {
            // Later divisions go by these types: a sum of integers is one, and a year is not.
            match (asked.column_types.get(&name.to_ascii_lowercase()).copied(), kind.as_str()) {
                (Some("bigint"), "HUGEINT") => *kind = "BIGINT".to_owned(),
                (Some("numeric"), "BIGINT") => *kind = "DECIMAL(19,0)".to_owned(),
                _ => {}
            }
        }
        // In another zone than UTC, a cast to TIMESTAMP would store the local time.
        let keeps_zones = asked.call.settings.time_zone() != "UTC" || self.reads_time_zones().await?;
        let mut columns = table_columns(found, keeps_zones)?;
        for column in &mut columns {
            column.declared.type_name =
                definition::is_jsonb(self.work, &column.name, &column.kind.to_string()).then(|| "jsonb".to_owned());
        }
        let key = ddl::partition_key(control, &head.placement, &columns)?;
        let QualifiedName { schema, name } = full.clone();
        let (version, distribution) = (SchemaVersion(1), key.into());
        let planned = Table { schema, name, version, columns, distribution, ..Table::default() };
        ddl::check_location(self.work, &head.options)?;
        Ok(planned.with_options(&head.options)?)
    }

    /// Renames the table to its final name if all rows were written, and otherwise drops it. Both are retried until the
    /// statement's deadline, and for at least the time `least`.
    async fn rename(
        &self,
        table: String,
        to: &QualifiedName,
        existing: Existing,
        written: Result<RowsAnswer, StatementError>,
        least: Duration,
    ) -> Result<RowsAnswer, StatementError> {
        let Execution { control, asked, .. } = self.work;
        let change = |ops| async move {
            let command = control.view().meta.command(ops).map_err(ChangeError::Refused)?;
            catalog::change(control, None, command, asked.deadline.max(Instant::now() + least)).await
        };
        let (kind, name) = (ObjectKind::Table, QualifiedName::new(to.schema.clone(), table));
        let mut swap = Vec::from_iter(self.work.replacing(kind, to, existing));
        swap.push(CatalogOp::Rename { kind, name: name.clone(), to: to.name.clone() });
        let failed: StatementError = match written {
            Ok(written) => match change(swap).await {
                Ok(_) => return Ok(written),
                // The table is renamed, but some partitions' leaders do not know it yet.
                Err(error @ ChangeError::Unsettled(_)) => return Err(error.into()),
                Err(error) => error.into(),
            },
            Err(error) => creation_error(error),
        };
        if asked.call.transaction.is_some() {
            return Err(failed);
        }
        // If the table was renamed after all, this drops nothing.
        match change(vec![CatalogOp::Drop { kind, name, if_exists: true, keep_until: None }]).await {
            Ok(_) | Err(ChangeError::Unsettled(_)) => Err(failed),
            Err(_) => Err(ChangeError::Unknown.into()),
        }
    }

    /// Whether the query reads a table that has a TIMESTAMPTZ.
    async fn reads_time_zones(&self) -> Result<bool, StatementError> {
        let query = self.work.prepare(self.query, &self.work.view_for(self.query).meta).await?;
        let is_zoned = |column: &Column| column.kind.contains(&|kind| *kind == raftduck_model::ColumnType::TimestampTz);
        Ok(query.tables().iter().flat_map(|table| &table.columns).any(is_zoned))
    }
}

/// A unique name for a table that does not have all of its rows yet.
pub(crate) fn temporary_name(name: &str) -> String {
    // With the rest of the name, this is at most 250 bytes.
    let name: String = name.chars().take(50).collect();
    format!("{name} being filled {}", Uuid::new_v4())
}

/// The error if a table could not be created and filled. Of writing, only errors that a repetition would not solve keep
/// their reason. The rows that were written are gone with the table.
fn creation_error(error: StatementError) -> StatementError {
    let failed = match error {
        error @ StatementError::Write(WriteError::Aborted | WriteError::Killed | WriteError::Deadlock { .. }) => {
            return error;
        }
        StatementError::Write(WriteError::Unwritten(error) | WriteError::Append { error, .. }) => error.failed,
        StatementError::Write(_) | StatementError::Change(_) => BTreeMap::new(),
        error => return error,
    };
    let lasts = |failure: &Failure| {
        matches!(failure, Failure::Final(PermanentFailure::DiskFull(_) | PermanentFailure::Invalid(_)))
    };
    let lasting: BTreeMap<_, _> = failed.into_iter().filter(|(_, failure)| lasts(failure)).collect();
    if lasting.is_empty() {
        return StatementError::NoQuorum(NOT_MADE.to_owned());
    }
    WriteError::Unwritten(AppendError { failed: lasting, ..AppendError::default() }).into()
}

#[cfg(test)]
mod tests;
