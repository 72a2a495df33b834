//! What a transaction that holds rows needs to know about a statement.

use std::sync::Arc;

use arrow::array::RecordBatch;
use futures::future::BoxFuture;
use raftduck_cluster::catalog::{newest_view, with_current_catalog};
use raftduck_cluster::control::Control;
use raftduck_model::{Table, TableId};
use raftduck_query::{Execution, StatementError, StatementRequest, Statements, offset_of};
use raftduck_request::answer::Answer;
use raftduck_sql::ParsedStatement;

use crate::dml::{insert, returning};

/// The table and the rows of INSERT … VALUES. Writes nothing.
pub fn rows_of<'a>(
    control: &'a Control,
    statements: &'a Statements,
    asked: &'a StatementRequest,
) -> BoxFuture<'a, Result<(Arc<Table>, RecordBatch), StatementError>> {
    Box::pin(async move {
        let ParsedStatement::InsertValues(head) = &*asked.head else {
            return Err(StatementError::Internal("only the rows of VALUES are held".to_owned()));
        };
        let work = Execution { statements, control, asked };
        work.check_temporary_schema().await?;
        let needs_newest = head.columns.is_none() || work.depends_on_names();
        if needs_newest {
            newest_view(control, asked.deadline).await?;
        }
        let evaluate = || async {
            let asked = &*work.begin_attempt().await?;
            let head = if let ParsedStatement::InsertValues(current) = &*asked.head { current } else { head };
            let values = if head.is_plain() { asked } else { &asked.for_part(&head.rows) };
            insert::evaluate(Execution { asked: values, ..work }, head).await
        };
        let rows =
            with_current_catalog(control, asked.deadline, needs_newest, StatementError::staleness, evaluate).await;
        let rows = rows.map_err(|error| error.shifted(offset_of(&asked.sql, &head.rows)).with_offset_in(&asked.sql))?;
        asked.record_plan(control, "insert");
        Ok(rows)
    })
}

/// The result of the INSERT's RETURNING clause, if it has one.
pub async fn returned(
    control: &Control,
    statements: &Statements,
    asked: &StatementRequest,
    table: &Table,
    rows: &RecordBatch,
) -> Result<Option<Answer>, StatementError> {
    returning::of_unwritten(Execution { statements, control, asked }, Some((table, rows))).await
}

/// Whether a statement that writes nothing may read one of these tables.
pub async fn may_read(
    control: &Control,
    statements: &Statements,
    asked: &StatementRequest,
    tables: &[TableId],
) -> Result<bool, StatementError> {
    let ParsedStatement::Select { text, .. } = &*asked.head else { return Ok(false) };
    let work = Execution { statements, control, asked };
    let prepare = || async { work.prepare(text, &work.view_for(text).meta).await };
    match with_current_catalog(control, asked.deadline, false, StatementError::staleness, prepare).await {
        Ok(query) => Ok(tables.iter().any(|table| query.reads(*table))),
        // A PIVOT can be prepared only after its values were read.
        Err(_) if text.to_ascii_uppercase().contains("PIVOT") => Ok(true),
        Err(error) => Err(error.shifted(offset_of(&asked.sql, text)).with_offset_in(&asked.sql)),
    }
}
