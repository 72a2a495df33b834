//! Rows whose computed defaults and generated columns are not evaluated yet. Such values are NULL.
//!
//! A NULL may also be what the client wants. So the table's columns are followed by a BOOLEAN for each computed default,
//! which says whether the row leaves the column out. For most tables, a draft is the same as the finished rows.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, BooleanArray, RecordBatch};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use arrow::error::ArrowError;
use raftduck_model::Table;

use crate::arrow_schema::field;

/// The positions of the columns with computed defaults.
pub fn positions(table: &Table) -> impl Iterator<Item = usize> {
    table
        .columns
        .iter()
        .enumerate()
        .filter_map(|(position, column)| column.default_expression.as_ref().and(Some(position)))
}

pub fn schema(table: &Table) -> SchemaRef {
    let columns = table.columns.iter().map(|column| field(&column.name, &column.kind));
    let marks = positions(table).map(|_| Field::new("", DataType::Boolean, false));
    Arc::new(Schema::new(columns.chain(marks).collect::<Vec<_>>()))
}

/// The marks that follow the columns of `count` rows. `is_omitted` gets the position of a column, and a row.
pub fn marks(table: &Table, count: usize, is_omitted: impl Fn(usize, usize) -> bool) -> Vec<ArrayRef> {
    let mark = |position| (0..count).map(|row| Some(is_omitted(position, row))).collect::<BooleanArray>();
    positions(table).map(|position| Arc::new(mark(position)) as ArrayRef).collect()
}

/// Adds the [`marks`] to rows that have the table's columns.
pub fn new(
    rows: RecordBatch,
    table: &Table,
    is_omitted: impl Fn(usize, usize) -> bool,
) -> Result<RecordBatch, ArrowError> {
    let marks = marks(table, rows.num_rows(), is_omitted);
    if marks.is_empty() { Ok(rows) } else { RecordBatch::try_new(schema(table), [rows.columns(), &marks].concat()) }
}

/// The position of each column with a computed default, and which rows leave it out. Rows without marks leave none out.
pub fn omitted(rows: &RecordBatch, table: &Table) -> Vec<(usize, BooleanArray)> {
    let marks = rows.columns().iter().skip(table.columns.len()).filter_map(|mark| mark.as_boolean_opt());
    positions(table).zip(marks.cloned()).collect()
}
