//! Deletes the rows that meet a condition of the gateway's own.

use std::sync::Arc;

use raftduck_cluster::view::ClusterView;
use raftduck_model::Table;
use raftduck_query::names::with_named_tables;
use raftduck_query::{Execution, StatementError, StatementRequest};
use raftduck_sql::{ParsedStatement, classify};

use crate::dml::statement::{Source, WriteStatement};
use crate::legacy;

/// Deletes from a table of `view`, whichever table has its name by now. The condition may name hidden columns. Returns
/// the number of rows.
pub async fn delete_where(
    work: Execution<'_>,
    view: &ClusterView,
    table: &Table,
    condition: &str,
) -> Result<u64, StatementError> {
    let sql = format!("DELETE FROM target WHERE {condition}");
    let asked = StatementRequest { head: Arc::new(classify(&sql)?), sql, ..work.asked.derived() };
    let ParsedStatement::Change(head) = &*asked.head else { return Ok(0) };
    let (work, view) = (Execution { asked: &asked, ..work }, with_named_tables(view, &asked.sql));
    let table = Arc::new(table.clone());
    if legacy::is_needed(work.control, None) {
        return Ok(Box::pin(legacy::change::RowChange::new(work, head, &view, &table)?.run_once()).await?.0);
    }
    Ok(WriteStatement::new(work, &table).run(Source::Change(head, &view)).await?.0.rows)
}
