//! Statements that write rows: INSERT, UPDATE, DELETE, MERGE, COPY and CREATE TABLE … AS.

pub mod assignments;
pub(crate) mod blocking;
pub mod change;
pub mod columns;
pub mod copy;
pub mod create_table_as;
pub(crate) mod deleters;
pub mod explain;
pub mod for_update;
pub mod found;
pub mod insert;
pub mod insert_select;
mod joined;
pub mod load;
pub mod on_conflict;
pub mod permit;
pub mod points;
pub mod replace;
pub mod returning;
pub mod spool;
pub(crate) mod statement;
mod truncate;
pub mod upsert;
mod with_writes;

use std::sync::Arc;

use futures::future::BoxFuture;
use raftduck_cluster::view::ClusterView;
use raftduck_model::Table;
pub use raftduck_query::files::{files_below, refuse_lake_tables};
use raftduck_query::names::with_named_tables;
use raftduck_query::{Execution, Snapshot, StatementError, StatementOutcome, StatementRequest};
use raftduck_sql::head::CopyStatement;
use raftduck_sql::{Change, ParsedStatement};
use raftduck_wire::http::RowsAnswer;

pub use self::copy::import::{CHECKSUM_NOTICE, check_import_option};
use self::create_table_as::Atomically;
use self::permit::without_hidden_values;
use self::statement::{Source, WriteStatement};
use crate::{ddl, truncation};

/// Runs the statement with the catalog that this gateway has.
pub fn run(work: Execution<'_>) -> BoxFuture<'_, Result<StatementOutcome, StatementError>> {
    // With the future's own type, every caller would compile all of this crate again.
    Box::pin(dispatch(work))
}

/// Runs an UPDATE or DELETE on a table of `view`, whichever table it names. Returns the number of rows.
pub fn change_table<'a>(
    work: Execution<'a>,
    head: &'a Change,
    view: &'a ClusterView,
    table: &'a Arc<Table>,
) -> BoxFuture<'a, Result<u64, StatementError>> {
    Box::pin(async move { Ok(WriteStatement::new(work, table).run(Source::Change(head, view)).await?.0.rows) })
}

async fn dispatch(work: Execution<'_>) -> Result<StatementOutcome, StatementError> {
    let asked = work.asked;
    if let ParsedStatement::Copy(_) = &*asked.head {
        copy::authorize(work)?;
    }
    // Large futures are boxed, since each small INSERT would copy their bytes.
    match &*asked.head {
        ParsedStatement::CreateTableAs(head) => {
            create_table_as::create(work, head, &Atomically).await.map(StatementOutcome::Written)
        }
        ParsedStatement::Copy(CopyStatement::To { query, files }) => {
            copy::export(work, query, files).await.map(StatementOutcome::Written)
        }
        ParsedStatement::WithWrites(head) => Box::pin(with_writes::run(work, head)).await,
        ParsedStatement::Truncate { tables, restarts_identity } => {
            Box::pin(truncate::run(work, tables, *restarts_identity)).await.map(StatementOutcome::Done)
        }
        _ => write(work).await,
    }
}

async fn write(work: Execution<'_>) -> Result<StatementOutcome, StatementError> {
    let meta = work.control.view().meta.clone();
    let (table, source) = match &*work.asked.head {
        ParsedStatement::Change(head) => return Box::pin(change(work, head)).await,
        ParsedStatement::InsertValues(head) => (insert::target(work, &meta, head)?, Source::Values(head)),
        ParsedStatement::InsertSelect(head) => (insert::target(work, &meta, head)?, Source::Select(head)),
        ParsedStatement::Copy(CopyStatement::From { table, files }) => {
            (Arc::new(work.target(&meta, table)?.clone()), Source::Files(files))
        }
        _ => return Err(StatementError::Internal("the statement writes no rows".to_owned())),
    };
    let is_upsert = matches!(source, Source::Values(head) | Source::Select(head) if head.conflict.is_some());
    let written = WriteStatement::new(work, &table).run(source).await;
    let (done, returning) =
        written.map_err(|error| if is_upsert { without_hidden_values(work, &table, error) } else { error })?;
    work.asked.record_plan(work.control, "insert");
    returning.finish(work, work.asked.rows_answer(&table, done.rows, done.is_duplicate)).await
}

async fn change(work: Execution<'_>, head: &Change) -> Result<StatementOutcome, StatementError> {
    let Execution { control, asked, .. } = work;
    if head.is_truncate && asked.call.transaction.is_some() {
        // Otherwise two reloads could each keep the other's rows.
        ddl::lock(work, std::slice::from_ref(&head.table)).await?;
    }
    let (view, table) = changed_table(work, head)?;
    let written = WriteStatement::new(work, &table).run(Source::Change(head, &view)).await;
    let (mut done, returning) = written.map_err(|error| without_hidden_values(work, &table, error))?;
    if head.is_truncate && asked.snapshot != Snapshot::Newest {
        // Later rows go too. Deleting only the newest would leave the transaction seeing those that others have changed.
        let asked = &StatementRequest { snapshot: Snapshot::Newest, ..asked.clone() };
        done.rows += change_table(Execution { asked, ..work }, head, &view, &table).await?;
    }
    let deletes = head.set.is_none() && head.merge.is_none();
    if deletes && head.filter.is_none() && done.rows > 0 && asked.call.transaction.is_none() {
        truncation::record(work, &table).await;
    }
    asked.record_plan(control, if deletes { "delete" } else { "update" });
    let written = asked.rows_answer(&table, done.rows, done.is_duplicate);
    returning.finish(work, RowsAnswer { change: Some(head.tag().to_owned()), ..written }).await
}

/// The cluster with the tables that the statement names, and the one that it changes.
fn changed_table(work: Execution<'_>, head: &Change) -> Result<(ClusterView, Arc<Table>), StatementError> {
    let asked = work.asked;
    let view = with_named_tables(&work.view_for(&asked.sql), &asked.sql);
    let table = Arc::new(work.target(&view.meta, &head.table)?.clone());
    let set: Vec<_> = head.set.iter().flatten().map(|(column, _)| column.clone()).collect();
    columns::positions(&table, Some(&set))?;
    change::search::check_names(&asked.sql)?;
    Ok((view, table))
}
