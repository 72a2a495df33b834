//! Keeps a snapshot from reading a table that has taken another's place since, and would seem empty.

use raftduck_cluster::write_error::WriteError;
use raftduck_model::Table;
use raftduck_model::catalog::SchemaName;

use crate::Execution;
use crate::hidden_columns::stored_id;
use crate::prepare::Query;

impl Execution<'_> {
    /// Fails at REPEATABLE READ if another transaction has replaced one of the query's tables since the snapshot.
    pub(super) fn check_not_replaced(self, query: &Query) -> Result<(), WriteError> {
        let Some(transaction) = &self.asked.call.transaction else { return Ok(()) };
        let Some(then) = transaction.catalog_of_snapshot() else { return Ok(()) };
        // Without the transaction's own changes.
        let now = self.control.outside().view().meta.clone();
        let is_of_view = |table: &Table| table.schema == SchemaName::STORAGE;
        let is_replacement = |table: &&Table| {
            then.table_named(&table.qualified_name()).map_or(is_of_view(table), |old| old.id != table.id)
        };
        let what = match query.tables().iter().filter_map(|it| now.tables.get(&stored_id(it))).find(is_replacement) {
            None => return Ok(()),
            Some(table) if is_of_view(table) => "the result of a materialized view".to_owned(),
            Some(table) => format!("table {:?}", table.name),
        };
        Err(WriteError::Replaced { what })
    }
}
