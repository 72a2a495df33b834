//! Deletes the rows that meet a condition of the gateway's own.

use std::sync::Arc;

use raftduck_cluster::view::ClusterView;
use raftduck_model::Table;
use raftduck_query::names::with_named_tables;
use raftduck_query::{Execution, StatementError, StatementRequest};
use raftduck_sql::{ParsedStatement, classify};

use super::RowChange;

/// Deletes from a table of `view`, whichever table has its name by now. The condition may name hidden columns. Returns
/// the number of rows.
pub async fn delete_where(
    work: Execution<'_>,
    view: &ClusterView,
    table: &Table,
    condition: &str,
) -> Result<u64, StatementError> {
    let partitions = view.meta.partition_count().ok_or(StatementError::NotReady)?;
    let sql = format!("DELETE FROM target WHERE {condition}");
    let asked = StatementRequest { head: Arc::new(classify(&sql)?), sql, ..work.asked.derived() };
    let ParsedStatement::Change(head) = &*asked.head else { return Ok(0) };
    let (work, view) = (Execution { asked: &asked, ..work }, with_named_tables(view, &asked.sql));
    Ok(Box::pin(RowChange::new(work, head, &view, table, partitions).run_once()).await?.0)
}
