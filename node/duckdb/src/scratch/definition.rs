//! Reads the columns of a CREATE TABLE, and refuses what a replicated table cannot have.

use arrow::array::Array as _;
use duckdb::Connection;
use raftduck_model::table::HIDDEN_COLUMNS;
use raftduck_model::{Column, ColumnId, ColumnType, Table};

use super::literal::{self, LiteralError};
use raftduck_rows::size::bytes_of;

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

/// The columns and constraints that a `CREATE TABLE name (…)` creates in an empty instance.
pub(super) fn read(connection: &Connection, sql: &str) -> Result<Table, CreateError> {
    // The sequences are the catalog's. DuckDB only needs the type of their values.
    connection.execute_batch("CREATE TEMP MACRO nextval(name) AS CAST(1 AS BIGINT)")?;
    connection.execute_batch(sql)?;
    check_constraints(connection)?;
    let key = "SELECT CAST(unnest(constraint_column_indexes) AS UINTEGER) FROM duckdb_constraints()
               WHERE constraint_type = 'PRIMARY KEY'";
    let checks =
        "SELECT expression FROM duckdb_constraints() WHERE constraint_type = 'CHECK' ORDER BY constraint_index";
    Ok(Table {
        columns: columns(connection)?,
        primary_key: connection
            .prepare(key)?
            .query_map([], |row| row.get(0).map(ColumnId))?
            .collect::<Result<_, _>>()?,
        checks: connection.prepare(checks)?.query_map([], |row| row.get(0))?.collect::<Result<_, _>>()?,
        ..Table::default()
    })
}

fn columns(connection: &Connection) -> Result<Vec<Column>, CreateError> {
    let mut statement = connection.prepare(
        "SELECT column_name, data_type, is_nullable, column_default, generation_expression FROM duckdb_columns()
         WHERE database_name = 'memory' AND NOT internal ORDER BY table_oid, column_index",
    )?;
    let rows =
        statement.query_map([], |row| <(String, String, bool, Option<String>, Option<String>)>::try_from(row))?;
    let mut columns = Vec::new();
    for row in rows {
        let (name, kind, nullable, default, generated) = row?;
        if HIDDEN_COLUMNS.iter().any(|hidden| hidden.eq_ignore_ascii_case(&name)) {
            return Err(CreateError::Refused {
                what: format!("a column {name:?}"),
                advice: "the name is Raftduck's own, take another".into(),
            });
        }
        let kind: ColumnType = kind.parse().map_err(|error: raftduck_model::column::TypeError| {
            CreateError::Statement(format!("column {name:?}: {error}"))
        })?;
        let mut default = default.filter(|text| generated.is_none() && !text.eq_ignore_ascii_case("NULL"));
        let default_expression =
            default.take_if(|text| matches!(literal::constant(connection, text), Err(LiteralError::NotConstant(_))));
        // DuckDB has added a cast, and would add one more each time that the definition is dumped and restored.
        let generated = generated.map(|sql| {
            let bare = sql.strip_prefix("CAST(").and_then(|sql| sql.strip_suffix(&format!(" AS {kind})")));
            bare.unwrap_or(&sql).to_owned()
        });
        if let Some(text) = &default {
            let value = literal::value(connection, text, &kind).map_err(|error| default_error(&name, error))?;
            literal::check_offset(connection, text, &kind).map_err(|error| default_error(&name, error))?;
            literal::check_exportable(connection, text, &kind).map_err(|error| default_error(&name, error))?;
            // Adding a column writes its default into every existing row, without padding rows between them.
            if bytes_of(&value, 0..1) > DEFAULT_BYTES {
                return Err(CreateError::Refused {
                    what: format!("a default of more than {} KiB for column {name:?}", DEFAULT_BYTES >> 10),
                    advice: "send the value with the row".into(),
                });
            }
            if value.is_null(0) {
                default = None;
            }
        }
        columns.push(Column { nullable, default, default_expression, generated, ..Column::new(name, kind) });
    }
    Ok(columns)
}

/// Checks that DuckDB takes the columns' types and constant defaults.
pub(super) fn try_columns(connection: &Connection, table: &Table) -> Result<(), CreateError> {
    for Column { name, kind, default, .. } in &table.columns {
        literal::value(connection, default.as_deref().unwrap_or("NULL"), kind)
            .map_err(|error| default_error(name, error))?;
    }
    Ok(())
}

fn default_error(column: &str, error: LiteralError) -> CreateError {
    CreateError::Statement(format!("the default of column {column:?}: {error}"))
}

/// Refuses what a partition could not enforce by itself, and anything but one empty table.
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
    let unwanted = "SELECT min(constraint_type) FROM duckdb_constraints() WHERE constraint_type NOT IN ('NOT NULL', 'CHECK', 'PRIMARY KEY')";
    let constraint: Option<String> = connection.query_row(unwanted, [], |row| row.get(0))?;
    match constraint.as_deref() {
        None => {}
        Some(kind @ "UNIQUE") => {
            return refused(kind, "make these columns the PRIMARY KEY, or leave it out");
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
    if unquoted(&sql).contains(" COLLATE ") {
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
