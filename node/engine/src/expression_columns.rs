//! The columns of a physical table that keep the values of indexed expressions.
//!
//! They are one store's cache, which no log, snapshot or past table has. Each is a STRUCT around the value, so that NULL can
//! mean "not computed yet". Whatever writes a row computes all of them: if a row has one, it has all that were added before.

use std::sync::Arc;

use arrow::array::RecordBatch;
use duckdb::Connection;
use raftduck_duckdb::sql::quoted;
use raftduck_duckdb::{Fault, insert};
use raftduck_model::indexed_expression::IndexedExpression;
use raftduck_model::table::HIDDEN_COLUMNS;
use raftduck_model::{ColumnId, Table, TableId};
use xxhash_rust::xxh3::xxh3_64;

/// Its name is `source:hash:SQL`. So a store can compute it while it replays its logs, before it knows any index.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ExpressionColumn(String);

impl ExpressionColumn {
    pub(crate) fn of(expression: &IndexedExpression) -> Self {
        let source = format!("c{}", expression.column.0);
        let sql = expression.sql(&source);
        // Names ignore case, and JSON does not. Another DuckDB may compute other values.
        let hash = xxh3_64(format!("{} {sql}", raftduck_duckdb::library_version()).as_bytes());
        Self(format!("{source}:{hash:016x}:{sql}"))
    }

    /// The column from which it is computed.
    pub(crate) fn source(&self) -> Option<ColumnId> {
        self.0.strip_prefix('c')?.split_once(':')?.0.parse().ok().map(ColumnId)
    }

    /// The expression, over the physical table's columns.
    pub(crate) fn sql(&self) -> &str {
        self.0.splitn(3, ':').last().unwrap_or_default()
    }

    pub(crate) fn is_json(&self) -> bool {
        self.sql().starts_with("json_extract(")
    }

    /// In quotes.
    pub(crate) fn name(&self) -> String {
        quoted(&self.0)
    }

    pub(crate) fn kind(&self) -> &'static str {
        if self.is_json() { "STRUCT(value JSON)" } else { "STRUCT(value VARCHAR)" }
    }

    pub(crate) fn computed(&self) -> String {
        format!("{{'value': TRY({})}}", self.sql())
    }
}

/// Those of one table, the oldest first.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct ExpressionColumns(pub Arc<[ExpressionColumn]>);

impl ExpressionColumns {
    pub(crate) fn read(connection: &Connection, table: TableId) -> Result<Self, Fault> {
        let columns = format!("pragma_table_info('store.main.{}')", table.physical_name());
        let mut names = connection.prepare(&format!("SELECT name FROM {columns} WHERE contains(name, ':')"))?;
        Ok(Self(names.query_map([], |row| row.get(0).map(ExpressionColumn))?.collect::<Result<_, _>>()?))
    }

    /// Drops those that are not kept, and returns the others.
    pub(crate) fn retain(
        &self,
        connection: &Connection,
        table: TableId,
        is_kept: impl Fn(&ExpressionColumn) -> bool,
    ) -> Result<Self, Fault> {
        let (kept, dropped): (Vec<_>, Vec<_>) = self.0.iter().cloned().partition(is_kept);
        for column in dropped {
            let (table, column) = (table.physical_name(), column.name());
            connection.execute_batch(&format!("ALTER TABLE store.main.{table} DROP COLUMN {column}"))?;
        }
        Ok(Self(kept.into()))
    }

    /// What follows `INSERT INTO` a physical table, for a SELECT of its other columns in their order.
    pub(crate) fn completing(&self, table: &Table, select: String) -> String {
        if self.0.is_empty() {
            return select;
        }
        let own = (0..table.columns.len()).map(|place| format!("c{}", table.column_id(place).0));
        let names = Vec::from_iter(HIDDEN_COLUMNS.map(str::to_owned).into_iter().chain(own)).join(", ");
        let values = String::from_iter(self.0.iter().map(|it| format!(", {} AS {}", it.computed(), it.name())));
        format!("BY NAME SELECT *{values} FROM ({select}) AS new({names})")
    }

    /// Appends batches with these other columns.
    pub(crate) fn append(&self, connection: &Connection, table: &Table, rows: &[RecordBatch]) -> Result<(), Fault> {
        let select = self.completing(table, format!("FROM {}()", insert::FUNCTION));
        insert::append_selected(connection, &table.id.physical_name(), &select, rows)
    }

    /// The SELECT list for rows that move within the table.
    pub(crate) fn moved(&self) -> String {
        let value = |column: &ExpressionColumn| format!("coalesce({0}, {1}) AS {0}", column.name(), column.computed());
        let values = Vec::from_iter(self.0.iter().map(value));
        if values.is_empty() { "*".to_owned() } else { format!("* REPLACE ({})", values.join(", ")) }
    }
}
