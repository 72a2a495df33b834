//! Reads the columns of a CREATE TABLE, and refuses what a replicated table cannot have.

use arrow::array::Array as _;
use duckdb::Connection;
use raftduck_model::table::HIDDEN_COLUMNS;
use raftduck_model::{Column, ColumnType};

use super::literal::{self, LiteralError};
use crate::apply::padding;
use crate::error::{CreateError, ScratchError};
use crate::fault::Fault;

/// The longest default value.
const DEFAULT_BYTES: usize = 16 << 10;

impl From<duckdb::Error> for CreateError {
    fn from(error: duckdb::Error) -> Self {
        match Fault::from(error) {
            Fault::Statement(text) | Fault::Memory(text) => Self::Statement(text),
            Fault::Interrupted => Self::Statement("it takes too long".into()),
            fault => ScratchError(fault).into(),
        }
    }
}

/// The columns that a `CREATE TABLE name (…)` creates in an empty instance.
pub(super) fn columns(connection: &Connection, sql: &str) -> Result<Vec<Column>, CreateError> {
    connection.execute_batch(sql)?;
    check_constraints(connection)?;

    let mut statement = connection.prepare(
        "SELECT column_name, data_type, is_nullable, column_default FROM duckdb_columns()
         WHERE database_name = 'memory' AND NOT internal ORDER BY table_oid, column_index",
    )?;
    let rows = statement.query_map([], |row| {
        Ok((row.get::<_, String>(0)?, row.get::<_, String>(1)?, row.get(2)?, row.get::<_, Option<String>>(3)?))
    })?;
    let mut columns = Vec::new();
    for row in rows {
        let (name, kind, nullable, default) = row?;
        if HIDDEN_COLUMNS.iter().any(|hidden| hidden.eq_ignore_ascii_case(&name)) {
            return Err(CreateError::Refused {
                what: format!("a column {name:?}"),
                advice: "the name is Raftduck's own, take another".into(),
            });
        }
        let kind: ColumnType = kind.parse().map_err(|error: raftduck_model::column::TypeError| {
            CreateError::Statement(format!("column {name:?}: {error}"))
        })?;
        let mut default = default.filter(|text| !text.eq_ignore_ascii_case("NULL"));
        if let Some(text) = &default {
            let value = literal::value(connection, text, &kind).map_err(|error| default_error(&name, error))?;
            literal::check_offset(connection, text, &kind).map_err(|error| default_error(&name, error))?;
            literal::check_exportable(connection, text, &kind).map_err(|error| default_error(&name, error))?;
            // Adding a column writes its default into every existing row, without padding rows between them.
            if padding::bytes_of(&value, 0..1) > DEFAULT_BYTES {
                return Err(CreateError::Refused {
                    what: format!("a default of more than {} KiB for column {name:?}", DEFAULT_BYTES >> 10),
                    advice: "send the value with the row".into(),
                });
            }
            if value.is_null(0) {
                default = None;
            }
        }
        columns.push(Column { nullable, default, ..Column::new(name, kind) });
    }
    Ok(columns)
}

fn default_error(column: &str, error: LiteralError) -> CreateError {
    match error {
        LiteralError::NotConstant(text) => CreateError::Refused {
            what: format!("DEFAULT {text} of column {column:?}"),
            advice: "a default must be a constant, as every replica evaluates it; send the value with the row".into(),
        },
        error => CreateError::Statement(format!("the default of column {column:?}: {error}")),
    }
}

/// Refuses everything that would make a row depend on other rows or on when it is read.
fn check_constraints(connection: &Connection) -> Result<(), CreateError> {
    let refused =
        |what: &str, advice: &'static str| Err(CreateError::Refused { what: what.to_owned(), advice: advice.into() });
    let (tables, others): (u64, u64) = connection.query_row(
        "SELECT (SELECT count(*) FROM duckdb_tables() WHERE NOT internal),
                (SELECT count(*) FROM duckdb_views() WHERE NOT internal) + (SELECT count(*) FROM duckdb_sequences())
                + (SELECT count(*) FROM duckdb_indexes()) + (SELECT count(*) FROM duckdb_types() WHERE NOT internal)",
        [],
        |row| Ok((row.get(0)?, row.get(1)?)),
    )?;
    if tables != 1 || others != 0 {
        return refused("more than one CREATE TABLE", "write one table in one statement");
    }
    let unwanted = "SELECT min(constraint_type) FROM duckdb_constraints() WHERE constraint_type <> 'NOT NULL'";
    let constraint: Option<String> = connection.query_row(unwanted, [], |row| row.get(0))?;
    match constraint.as_deref() {
        None => {}
        Some(kind @ ("PRIMARY KEY" | "UNIQUE")) => {
            return refused(
                kind,
                "leave it out; send an Idempotency-Key with your rows, and a retry writes nothing twice",
            );
        }
        Some(kind) => return refused(kind, "leave it out and check the rows before you send them"),
    }
    let (sql, rows): (String, u64) =
        connection.query_row("SELECT sql, estimated_size FROM duckdb_tables() WHERE NOT internal", [], |row| {
            Ok((row.get(0)?, row.get(1)?))
        })?;
    if rows > 0 {
        return refused("CREATE TABLE … AS SELECT", "create the table, then insert the rows");
    }
    let words = unquoted(&sql);
    if words.contains("GENERATED ALWAYS AS") {
        return refused("a generated column", "compute it in your queries, or send its value with the row");
    }
    if words.contains(" COLLATE ") {
        return refused(
            "a column's COLLATE",
            "leave it out, and write it in your queries: WHERE name = 'x' COLLATE NOCASE",
        );
    }
    Ok(())
}

/// The part of the statement outside of quoted names and texts.
fn unquoted(sql: &str) -> String {
    let mut within = None;
    let outside = |letter: &char| match within {
        Some(quote) => {
            within = within.filter(|_| *letter != quote);
            false
        }
        None => {
            within = Some(*letter).filter(|letter| matches!(letter, '\'' | '"'));
            within.is_none()
        }
    };
    sql.chars().filter(outside).collect()
}
