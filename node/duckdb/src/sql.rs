//! Checks and writes the SQL that every kind of instance needs.

use std::collections::HashMap;

use duckdb::Connection;
use raftduck_model::{Column, Table};
use serde_json::Value;

use crate::error::QueryError;
use crate::fault::Fault;

/// Refuses a text that is not exactly one SELECT. `duckdb`'s `prepare` would run all but the last of several
/// statements. Returns its syntax tree as JSON.
pub fn check_one_select(connection: &Connection, sql: &str) -> Result<String, QueryError> {
    let json: String = connection
        .query_row("SELECT json_serialize_sql(?)", [sql], |row| row.get(0))
        .map_err(|error| QueryError::Statement(error.to_string()))?;
    // Only the outermost fields matter, so the statements remain unparsed text, however deeply they nest.
    let tree: HashMap<String, Box<serde_json::value::RawValue>> =
        serde_json::from_str(&json).map_err(|error| QueryError::NotOneSelect(error.to_string()))?;
    let field = |name: &str| tree.get(name).map(|value| value.get()).unwrap_or_default();
    if field("error") != "false" {
        let message: Value = serde_json::from_str(field("error_message")).unwrap_or_default();
        return Err(QueryError::NotOneSelect(message.as_str().unwrap_or("it cannot be parsed").to_owned()));
    }
    match serde_json::from_str::<Vec<&serde_json::value::RawValue>>(field("statements")) {
        Ok(statements) if statements.len() == 1 => Ok(json),
        _ => Err(QueryError::NotOneSelect("there are none or several".into())),
    }
}

/// The text of a syntax tree.
pub fn unparse(connection: &Connection, tree: &str) -> Result<String, Fault> {
    Ok(connection.query_row("SELECT json_deserialize_sql(?::VARCHAR::JSON)", [tree], |row| row.get(0))?)
}

/// Creates empty temporary tables, for a DuckDB that does not have the physical ones.
pub(crate) fn create_empty(connection: &Connection, tables: &[Table]) -> Result<(), Fault> {
    for table in tables {
        connection.execute_batch(&format!("CREATE TEMP TABLE {}", definition(table)))?;
    }
    Ok(())
}

/// `"name" ("column" TYPE, …)`.
pub(crate) fn definition(table: &Table) -> String {
    let column = |column: &Column| format!("{} {}", quoted(&column.name), column.kind);
    let columns: Vec<String> = table.columns.iter().map(column).collect();
    format!("{} ({})", quoted(&table.name), columns.join(", "))
}

pub fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}
