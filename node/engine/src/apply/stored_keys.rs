//! Finds or deletes a table's rows by their primary keys, with a join. DuckDB's index would have to fit into memory,
//! and is written anew by each checkpoint.
//!
//! The join needs no partition: a key includes the partition key, and padding rows have no key.

use std::sync::Arc;

use arrow::array::{RecordBatch, UInt32Array};
use arrow::datatypes::{DataType, Field, Schema};
use duckdb::Connection;
use raftduck_model::Table;

use crate::apply::catalog::physical_column;
use crate::apply::conflicts::RowId;
use crate::apply::insert::{FUNCTION, local_fault, with_rows};
use crate::fault::Fault;

/// For each of these keys, the row that has it.
pub(super) fn find(connection: &Connection, table: &Table, keys: &RecordBatch) -> Result<Vec<Option<RowId>>, Fault> {
    let (name, last, same_key) = (table.id.physical_name(), keys.num_columns(), same_key(table));
    let sql = format!("SELECT n.c{last}, _idx, _ord FROM store.main.{name} AS t JOIN {FUNCTION}() AS n ON {same_key}");
    let (mut fields, mut columns) = (keys.schema().fields().to_vec(), keys.columns().to_vec());
    fields.push(Arc::new(Field::new("position", DataType::UInt32, false)));
    columns.push(Arc::new(UInt32Array::from_iter_values(0..keys.num_rows() as u32)));
    let mut found = vec![None; keys.num_rows()];
    with_rows(&RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)?, || {
        let mut statement = connection.prepare(&sql)?;
        let mut rows = statement.query([])?;
        while let Some(row) = rows.next()? {
            if let Some(holder) = found.get_mut(row.get::<_, u32>(0)? as usize) {
                *holder = Some((row.get(1)?, row.get(2)?));
            }
        }
        Ok(())
    })?
    .map_err(local_fault)?;
    Ok(found)
}

/// Deletes the rows that have these keys.
pub(super) fn delete(connection: &Connection, table: &Table, keys: &RecordBatch) -> Result<(), Fault> {
    let (name, same_key) = (table.id.physical_name(), same_key(table));
    let sql = format!("DELETE FROM store.main.{name} AS t USING {FUNCTION}() AS n WHERE {same_key}");
    with_rows(keys, || connection.execute(&sql, []).map(drop))?.map_err(local_fault)
}

fn same_key(table: &Table) -> String {
    let equal = |(place, position): (usize, usize)| {
        Some(format!(
            "t.{} = CAST(n.c{place} AS {})",
            physical_column(table, position),
            table.columns.get(position)?.kind
        ))
    };
    table.primary_key_positions().into_iter().enumerate().filter_map(equal).collect::<Vec<_>>().join(" AND ")
}
