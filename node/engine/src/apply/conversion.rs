//! Rows of a version before a column was changed or dropped.
//!
//! All partitions of a store share a physical table, which the first of them to learn of a version migrates. The
//! others' logs and snapshots still have rows of earlier versions. DuckDB converts these as they are inserted, by the
//! expressions that converted the stored rows.

use arrow::array::RecordBatch;
use duckdb::Connection;
use raftduck_duckdb::{Fault, insert};
use raftduck_model::table::Projection;
use raftduck_model::{ColumnType, SchemaVersion, Table};

use crate::apply::catalog::{PhysicalTable, physical_column};
use crate::apply::padding::PADDING;
use crate::relation::Relation;

/// The rows of a physical table with this definition. `from` is its name or what stands for it, and further clauses.
pub(crate) fn stored_rows(table: &Table, from: String) -> Projection {
    Projection { values: (0..table.columns.len()).map(|place| physical_column(table, place)).collect(), from }
}

/// The rows of a batch that has the columns `hidden`, and then those of `table`.
fn batch_rows(table: &Table, hidden: &[&str]) -> Projection {
    // Arrow has other types for some columns, such as text for a UUID.
    let columns = (hidden.len()..).zip(&table.columns);
    let values = columns.map(|(place, column)| format!("CAST(c{place} AS {})", column.kind)).collect();
    let alias = if hidden.is_empty() { String::new() } else { format!(" AS batch({})", hidden.join(", ")) };
    Projection { values, from: format!("{}(){alias}", insert::FUNCTION) }
}

/// A SELECT of `rows` of `version`, with all columns of a relation of `table`.
pub(crate) fn select(relation: Relation, table: &Table, version: SchemaVersion, rows: Projection) -> String {
    let Projection { values, from } = table.convert(version, rows, relation.hidden());
    let values = values.iter().zip(&table.columns).map(|(value, column)| match column.kind {
        // Padding rows have to stay short.
        ColumnType::Varchar => format!(", CASE WHEN _part < {PADDING} THEN {value} END"),
        _ => format!(", {value}"),
    });
    format!("SELECT {}{} FROM {from}", relation.hidden().join(", "), values.collect::<String>())
}

/// Appends rows with the hidden columns and those of `layout` to a relation of `physical`.
pub(crate) fn append(
    connection: &Connection,
    relation: Relation,
    physical: &PhysicalTable,
    layout: &Table,
    rows: &RecordBatch,
) -> Result<(), Fault> {
    let table = &physical.definition;
    let mut select = match layout.version {
        version if version == table.version => format!("FROM {}()", insert::FUNCTION),
        version => select(relation, table, version, batch_rows(layout, relation.hidden())),
    };
    if let Relation::Live(_) = relation {
        select = physical.expressions.completing(table, select);
    }
    insert::append_selected(connection, &relation.name(), &select, std::slice::from_ref(rows))
}

/// Checks that rows of `version` convert to valid rows of `table`.
///
/// # Errors
/// [`Fault::Statement`] if one does not.
pub(crate) fn validate(
    connection: &Connection,
    table: &Table,
    version: SchemaVersion,
    rows: &RecordBatch,
) -> Result<(), Fault> {
    let Some(sql) = table.validation(version, batch_rows(&table.at(version), &[])) else { return Ok(()) };
    Ok(insert::with_rows(rows, || connection.query_row(&sql, [], |_| Ok(())))??)
}
