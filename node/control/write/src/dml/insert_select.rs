//! INSERT INTO … SELECT and CREATE TABLE … AS: writes a query's rows as if a client had sent them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use raftduck_cluster::catalog::{self, ChangeError};
use raftduck_cluster::route::{AppendError, Failure, PermanentFailure};
use raftduck_cluster::write_error::WriteError;
use raftduck_formats::names::distinct;
use raftduck_model::catalog::{CatalogOp, ObjectKind, QualifiedName};
use raftduck_model::meta::{MetaError, MetaReply};
use raftduck_model::{Column, Feature, SchemaVersion, Table};
use raftduck_query::error::internal;
use raftduck_query::gather::gather;
use raftduck_query::prepare::spliced::SplicedSql;
use raftduck_query::{Execution, StatementError, StatementRequest, offset_of};
use raftduck_request::meter::Stage;
use raftduck_rows::arrow_schema;
use raftduck_sql::Insert;
use raftduck_sql::head::{CreateTable, Existing};
use raftduck_wire::http::{Partial, RowsAnswer};
use tokio::task::spawn_blocking;
use tokio::time::Instant;
use uuid::Uuid;

use super::columns::{casts_around, inserted, positions};
use super::load::Load;
use super::statement::{Source, WriteStatement};
use crate::atomic::Extent;
use crate::computed::Evaluator;
use crate::{ddl, legacy};

mod large_result;

/// The least time for renaming or dropping a new table once its rows were written, or could not be.
const CLEANUP_TIME: Duration = Duration::from_secs(10);
const NOT_MADE: &str = "the query's rows could not all be written, so there is no table: it may need more time";
const NOT_FILLED: &str =
    "may have been made and has not all of the query's rows: drop it if it is there, and send the statement again";

/// CREATE TABLE … AS. If it fails, the table does not exist.
pub(crate) async fn create(work: Execution<'_>, head: &CreateTable) -> Result<RowsAnswer, StatementError> {
    let insert = InsertSelect { work, query: &head.sql };
    insert.check_key()?;
    let name = work.new_name(&head.name).await?;
    if let Some(answer) = insert.existing(head, &name).await? {
        return Ok(answer);
    }
    let made = insert.make(head, &name).await;
    // Another request has taken the name, perhaps an attempt under the same key.
    let is_taken = matches!(&made, Err(StatementError::Change(ChangeError::Refused(MetaError::TableExists { .. }))));
    let found = if is_taken { insert.existing(head, &name).await? } else { None };
    found.map_or(made, Ok)
}

pub struct InsertSelect<'a> {
    pub work: Execution<'a>,
    /// The text of the query. It may begin with the WITH clause from before the INSERT.
    pub query: &'a str,
}

impl InsertSelect<'_> {
    /// The table columns that the query's columns are written to.
    pub(crate) async fn positions(&self, table: &Table, head: &Insert) -> Result<Vec<usize>, StatementError> {
        if head.by_name {
            let names: Vec<String> = self.known_columns().await?.into_iter().map(|(name, _)| name).collect();
            return positions(table, Some(&names));
        }
        let positions = positions(table, head.columns.as_deref())?;
        let found = self.columns().await?.map_or(positions.len(), |found| found.len());
        if found != positions.len() {
            let detail =
                format!("the query has {found} columns, and {} of {:?} are to get them", positions.len(), table.name);
            return Err(StatementError::statement(detail));
        }
        Ok(positions)
    }

    /// The answer if a table of this name exists already; none if there is no such table.
    async fn existing(&self, head: &CreateTable, name: &QualifiedName) -> Result<Option<RowsAnswer>, StatementError> {
        let meta = self.work.control.view().meta.clone();
        meta.partition_count().ok_or(StatementError::NotReady)?;
        let Some(there) = meta.table_named(name) else {
            meta.check_vacant(ObjectKind::Table, name)?;
            return Ok(None);
        };
        match self.created(there).await? {
            Some(rows) => Ok(Some(RowsAnswer { created: true, ..self.work.asked.rows_answer(there, rows, true) })),
            None if head.existing == Existing::Keep => Ok(Some(self.work.asked.rows_answer(there, 0, false))),
            None if head.existing == Existing::Replace => Ok(meta.require(Feature::Catalog).map(|()| None)?),
            None => Err(ChangeError::Refused(MetaError::TableExists { name: there.name.clone() }).into()),
        }
    }

    async fn make(&self, head: &CreateTable, full: &QualifiedName) -> Result<RowsAnswer, StatementError> {
        let Execution { control, asked, .. } = self.work;
        let mut found = self.known_columns().await?;
        if head.aliases.len() > found.len() {
            return Err(StatementError::statement("the table names more columns than its query has"));
        }
        found.iter_mut().zip(&head.aliases).for_each(|((name, _), alias)| name.clone_from(alias));
        // In another zone than UTC, a cast to TIMESTAMP would store the local time.
        let keeps_zones = asked.call.settings.time_zone() != "UTC" || self.reads_time_zones().await?;
        let columns = table_columns(found, keeps_zones)?;
        let key = ddl::partition_key(control, &head.placement, &columns)?;
        let positions: Vec<usize> = (0..columns.len()).collect();
        let QualifiedName { schema, name } = full.clone();
        let (version, distribution) = (SchemaVersion(1), key.into());
        let planned = Table { schema, name: name.clone(), version, columns, distribution, ..Table::default() };
        let planned = Arc::new(planned.with_options(&head.options)?);
        // The table gets its final name only when it has all rows. So if it has to be dropped, nobody else has written
        // to it.
        let is_renamed = control.view().meta.has(Feature::RenameTable);
        let rows = match self.typed_rows(&planned, &positions).await {
            Err(StatementError::TooLarge { .. }) if is_renamed => None,
            rows => Some(rows?),
        };
        let first = if is_renamed { temporary_name(&name) } else { name.clone() };
        let table = Box::new(Table { name: first.clone(), ..Table::clone(&planned) });
        let command = control.view().meta.command(vec![CatalogOp::CreateTable { table, if_not_exists: false }])?;
        asked.call.meter.enter(Stage::Run);
        let written = match catalog::change(control, None, command, asked.deadline).await {
            Ok(MetaReply::Table { table }) => {
                let table = Arc::new(Table { name: name.clone(), ..table });
                match rows {
                    // The table is dropped if this is cancelled.
                    None if legacy::is_needed(control, None) => {
                        asked.unless_cancelled(self.stream(table, &positions)).await.unwrap_or_else(Err)
                    }
                    rows => self.write(table, &positions, rows).await,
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
        // If the table was renamed after all, this drops nothing.
        match change(vec![CatalogOp::Drop { kind, name, if_exists: true, keep_until: None }]).await {
            Ok(_) | Err(ChangeError::Unsettled(_)) => Err(failed),
            Err(_) => Err(ChangeError::Unknown.into()),
        }
    }

    /// Writes the query's rows in a transaction of their own. `rows` are those rows, if it has already run.
    pub async fn write(
        &self,
        table: Arc<Table>,
        positions: &[usize],
        rows: Option<RecordBatch>,
    ) -> Result<RowsAnswer, StatementError> {
        if legacy::is_needed(self.work.control, None) {
            return Box::pin(self.write_in_parts(table, positions, rows)).await;
        }
        let statement = WriteStatement { work: self.work, table: &table, within: None };
        let (done, _) = statement.run(Source::Query(self.query, positions, rows.as_ref())).await?;
        Ok(self.work.asked.rows_answer(&table, done.rows, done.is_duplicate))
    }

    /// Runs the query, whose columns are those at `positions`, and writes its rows.
    pub(super) async fn load(&self, load: &mut Load<'_>, positions: &[usize]) -> Result<(), StatementError> {
        match self.typed_rows(load.table, positions).await {
            Err(StatementError::TooLarge { .. }) => self.load_large(load, positions).await,
            rows => load.write(rows?, Extent::Whole).await,
        }
    }

    /// The number of rows, if an earlier attempt under the statement's key has created this table.
    async fn created(&self, table: &Table) -> Result<Option<u64>, StatementError> {
        if !legacy::is_needed(self.work.control, None) {
            let table = Arc::new(table.clone());
            match (WriteStatement { work: self.work, table: &table, within: None }).begin().await?.earlier().await {
                Err(WriteError::KeyOfEarlierLevel) => {}
                earlier => return Ok(earlier?.map(|done| done.rows)),
            }
        }
        self.created_in_parts(table).await
    }

    /// The names and types of the query's columns. Fails with DuckDB's error if DuckDB refuses the query.
    pub async fn known_columns(&self) -> Result<Vec<(String, String)>, StatementError> {
        if let Some(columns) = self.columns().await? {
            return Ok(columns);
        }
        // Running the query gives the error.
        self.rows("SELECT * FROM (", "\n)").await?;
        Err(StatementError::statement("the query's columns are unknown"))
    }

    /// The names and types of the query's columns; none if DuckDB refuses the query.
    pub async fn columns(&self) -> Result<Option<Vec<(String, String)>>, StatementError> {
        let view = self.work.view_for(self.query);
        let query = self.work.prepare(self.query, &view.meta).await;
        let query = query.map_err(|error| error.shifted(self.offset()))?;
        self.work.result_columns(query).await
    }

    /// Runs the query and converts its rows to the table's columns. `positions` has the table column of each query
    /// column.
    pub(crate) async fn typed_rows(
        &self,
        table: &Arc<Table>,
        positions: &[usize],
    ) -> Result<RecordBatch, StatementError> {
        let (before, after) = casts_around(table, positions, self.work.asked.column_cast());
        conformed(self.work, self.rows(&before, &after).await?, table, positions).await
    }

    /// Runs the query within a larger statement.
    async fn rows(&self, before: &str, after: &str) -> Result<Vec<RecordBatch>, StatementError> {
        let mut sql = SplicedSql::default();
        sql.push(before).push_user(self.query, &(0..self.query.len())).push(after);
        let asked = StatementRequest { partial: Partial::Deny, max_rows: None, ..self.work.asked.clone() };
        let work = Execution { asked: &asked, ..self.work };
        let found = gather(work, || work.view_for(&sql.text), &sql.text).await;
        Ok(found.map_err(|error| error.map_offset(|offset| sql.user_offset(offset)).shifted(self.offset()))?.0)
    }

    /// Whether the query reads a table that has a TIMESTAMPTZ.
    async fn reads_time_zones(&self) -> Result<bool, StatementError> {
        let query = self.work.prepare(self.query, &self.work.view_for(self.query).meta).await?;
        let is_zoned = |column: &Column| column.kind.contains(&|kind| *kind == raftduck_model::ColumnType::TimestampTz);
        Ok(query.tables().iter().flat_map(|table| &table.columns).any(is_zoned))
    }

    /// The offset of the query in the statement.
    fn offset(&self) -> usize {
        offset_of(&self.work.asked.sql, self.query)
    }
}

/// Converts a query's rows to the table's columns.
pub(crate) async fn conformed(
    work: Execution<'_>,
    rows: Vec<RecordBatch>,
    table: &Arc<Table>,
    positions: &[usize],
) -> Result<RecordBatch, StatementError> {
    let Some(schema) = rows.first().map(RecordBatch::schema) else {
        return Ok(RecordBatch::new_empty(arrow_schema::of_table(table)));
    };
    let (target, given) = (table.clone(), positions.to_vec());
    let convert = move || {
        inserted(&concat_batches(&schema, &rows).map_err(internal)?, &target, |position, _| !given.contains(&position))
    };
    Evaluator::new(work, table).complete(spawn_blocking(convert).await.map_err(internal)??).await
}

/// A unique name for a table that does not have all of its rows yet.
fn temporary_name(name: &str) -> String {
    // With the rest of the name, this is at most 250 bytes.
    let name: String = name.chars().take(50).collect();
    format!("{name} being filled {}", Uuid::new_v4())
}

/// The error if a table could not be created and filled. Of writing, only errors that a repetition would not solve keep
/// their reason. The rows that were written are gone with the table.
fn creation_error(error: StatementError) -> StatementError {
    let failed = match error {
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

/// Table columns for the query's names and types. The names are made distinct, as a join may have equal ones.
pub fn table_columns(found: Vec<(String, String)>, keeps_zones: bool) -> Result<Vec<Column>, StatementError> {
    let names = distinct(found.iter().map(|(name, _)| name.as_str()));
    names.into_iter().zip(found).map(|(name, (_, kind))| column(name, &kind, keeps_zones)).collect()
}

fn column(name: String, kind: &str, keeps_zones: bool) -> Result<Column, StatementError> {
    let kind = match kind {
        // DuckDB does the same with a column that has only NULLs.
        "\"NULL\"" => "INTEGER",
        // A statement that earlier releases could run makes the same table as there, with the rows in UTC.
        "TIMESTAMP WITH TIME ZONE" if !keeps_zones => "TIMESTAMP",
        kind => kind,
    };
    let kind = kind.parse().map_err(|error| {
        StatementError::statement(format!("column {name:?}: {error}; cast it to a type that tables have"))
    })?;
    Ok(Column::new(name, kind))
}

#[cfg(test)]
mod tests;
