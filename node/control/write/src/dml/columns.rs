//! From the values that a statement inserts to the columns of its table.

use arrow::array::{Array, RecordBatch};
use raftduck_model::ident::quote;
use raftduck_model::{Column, Table};
use raftduck_query::StatementError;
use raftduck_query::error::internal;
use raftduck_query::request::ColumnCast;
use raftduck_rows::{arrow_schema, draft};

/// The position of the table column for each value of a row.
pub fn positions(table: &Table, named: Option<&[String]>) -> Result<Vec<usize>, StatementError> {
    let Some(named) = named else {
        return Ok((0..table.columns.len()).filter(|at| table.columns[*at].generated.is_none()).collect());
    };
    let mut positions = Vec::with_capacity(named.len());
    for name in named {
        let unknown = || StatementError::NoSuchColumn { table: table.name.clone(), column: name.clone() };
        let (position, column) = table.column(name).ok_or_else(unknown)?;
        if positions.contains(&position) {
            return Err(StatementError::statement(format!("column {:?} is named twice", column.name)));
        }
        if column.generated.is_some() {
            return Err(StatementError::statement(format!("column {:?} is generated, and cannot be set", column.name)));
        }
        positions.push(position);
    }
    Ok(positions)
}

/// The SQL before and after the rows that makes them the table's columns, in its order. DuckDB casts the values, and
/// columns that are not named get their literal defaults.
pub fn casts_around(table: &Table, positions: &[usize], cast: ColumnCast) -> (String, String) {
    let given = |position: usize| positions.iter().position(|named| *named == position);
    let column = |(position, column): (usize, &Column)| {
        let value = match (given(position), &column.default) {
            (Some(value), _) => format!("c{value}"),
            (None, Some(default)) => format!("({default}\n)"),
            (None, None) => "NULL".to_owned(),
        };
        format!("{} AS {}", cast(&value, &column.kind), quote(&column.name))
    };
    let columns: Vec<String> = table.columns.iter().enumerate().map(column).collect();
    let names: Vec<String> = (0..positions.len()).map(|value| format!("c{value}")).collect();
    (format!("SELECT {} FROM (", columns.join(", ")), format!("\n) AS v({})", names.join(", ")))
}

/// Refuses a statement's own value for a column that accepts none.
pub(crate) fn check_settable(column: &Column) -> Result<(), StatementError> {
    if column.is_always_default && column.is_computed() {
        return Err(StatementError::statement(format!(
            "column {:?} is GENERATED ALWAYS: leave it out, or write DEFAULT",
            column.name
        )));
    }
    Ok(())
}

/// The [`draft`] of inserted rows. `is_omitted` gets the position of a column, and a row.
pub(crate) fn inserted(
    rows: &RecordBatch,
    table: &Table,
    is_omitted: impl Fn(usize, usize) -> bool,
) -> Result<RecordBatch, StatementError> {
    let mut given = draft::positions(table).filter(|at| (0..rows.num_rows()).any(|row| !is_omitted(*at, row)));
    given.try_for_each(|at| check_settable(&table.columns[at]))?;
    draft::new(conform(rows, table)?, table, is_omitted).map_err(internal)
}

/// Converts the rows to the format in which the table's rows are written. The marks of a [`draft`] may follow them.
pub(crate) fn conform(rows: &RecordBatch, table: &Table) -> Result<RecordBatch, StatementError> {
    let mut arrays = Vec::with_capacity(table.columns.len());
    for (column, array) in table.columns.iter().zip(rows.columns()) {
        let wrong = |detail: String| StatementError::Value {
            detail,
            row: None,
            rows: Vec::new(),
            column: Some(column.name.clone()),
        };
        if !column.nullable && !column.is_computed() && array.null_count() > 0 {
            let row = (0..array.len()).find(|row| array.is_null(*row)).map_or(1, |row| row as u64 + 1);
            return Err(StatementError::Null { row, column: column.name.clone() });
        }
        let array = arrow_schema::conform(array, &column.kind);
        arrays.push(array.map_err(|error| wrong(format!("column {:?}: {error}", column.name)))?);
    }
    let schema = if rows.num_columns() > arrays.len() { draft::schema(table) } else { arrow_schema::of_table(table) };
    arrays.extend(rows.columns().iter().skip(table.columns.len()).cloned());
    let rows = RecordBatch::try_new(schema, arrays).map_err(internal)?;
    raftduck_formats::check(&rows, table).map_err(|error| StatementError::Value {
        detail: error.to_string(),
        row: Some(error.row),
        rows: Vec::new(),
        column: Some(error.column.clone()),
    })?;
    Ok(rows)
}
