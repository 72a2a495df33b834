//! Keeps a snapshot from reading a table or column that has taken another's place since, and would seem empty or changed.

use raftduck_cluster::write_error::WriteError;
use raftduck_model::Table;
use raftduck_model::catalog::SchemaName;
use raftduck_model::meta::Meta;
use raftduck_sql::Columns;

use crate::Execution;
use crate::hidden_columns::stored_id;
use crate::prepare::Query;

impl Execution<'_> {
    /// Fails at REPEATABLE READ if another transaction has replaced one of the query's tables or columns since the snapshot.
    pub(super) fn check_not_replaced(self, query: &Query) -> Result<(), WriteError> {
        let Some(transaction) = &self.asked.call.transaction else { return Ok(()) };
        let Some(then) = transaction.catalog_of_snapshot() else { return Ok(()) };
        // Without the transaction's own changes.
        let now = self.control.outside().view().meta.clone();
        for (id, columns) in &query.facts.tables {
            let table = query.catalog.tables.get(id).and_then(|table| now.tables.get(&stored_id(table)));
            if let Some(what) = table.and_then(|table| replaced_part(table, columns, then)) {
                return Err(WriteError::Replaced { what });
            }
        }
        Ok(())
    }
}

fn replaced_part(table: &Table, read: &Columns, then: &Meta) -> Option<String> {
    let named = then.table_named(&table.qualified_name()).map(|old| old.id);
    if table.schema == SchemaName::STORAGE && named != Some(table.id) {
        return Some("the result of a materialized view".to_owned());
    } else if named.is_some_and(|old| old != table.id) {
        return Some(format!("table {:?}", table.name));
    }
    let old = then.tables.get(&table.id).filter(|old| old.version != table.version)?;
    let is_read = |name: &&String| match read {
        Columns::All => true,
        Columns::Named(names) => names.contains(&name.to_ascii_lowercase()),
    };
    let name = table
        .columns
        .iter()
        .map(|column| &column.name)
        .filter(is_read)
        .find(|name| table.has_replaced_column(old, name))?;
    Some(format!("column {name:?} of table {:?}", table.name))
}
