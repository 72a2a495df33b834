//! Finds or deletes a table's rows by their primary keys, with a join. DuckDB's index would have to fit into memory,
//! and is written anew by each checkpoint.
//!
//! The join needs no partition: a key includes the partition key, and padding rows have no key.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, UInt32Array, UInt64Array};
use arrow::datatypes::{Field, Schema};
use duckdb::Connection;
use raftduck_duckdb::Fault;
use raftduck_duckdb::insert::{FUNCTION, local_fault, with_rows};
use raftduck_model::{Slot, Stamp, Table};

use crate::apply::catalog::physical_column;
use crate::apply::conflicts::RowId;
use crate::past;

/// For each of these keys, the row that has it.
pub(super) fn find(connection: &Connection, table: &Table, keys: &RecordBatch) -> Result<Vec<Option<RowId>>, Fault> {
    let mut found = vec![None; keys.num_rows()];
    for (position, row) in join(connection, table, keys, "_idx", &table.id.physical_name(), "true")? {
        found[position] = Some(row);
    }
    Ok(found)
}

/// The positions of the keys whose rows were deleted from a stamp on, each with the `_idx` of that write.
pub(super) fn find_deleted(
    connection: &Connection,
    table: &Table,
    keys: &RecordBatch,
    since: Stamp,
) -> Result<Vec<(usize, u64)>, Fault> {
    let condition = format!("_del >= {}", since.row_index(Slot::NONE));
    let found = join(connection, table, keys, "_del", &past::name(table.id), &condition)?;
    Ok(found.into_iter().map(|(position, (deleted_by, _))| (position, deleted_by)).collect())
}

/// The position of each key that a row has, with that row's `column` and `_ord`.
fn join(
    connection: &Connection,
    table: &Table,
    keys: &RecordBatch,
    column: &str,
    relation: &str,
    condition: &str,
) -> Result<Vec<(usize, RowId)>, Fault> {
    let (last, same_key) = (keys.num_columns(), same_key(table));
    let sql = format!(
        "SELECT n.c{last}, {column}, _ord FROM store.main.{relation} AS t JOIN {FUNCTION}() AS n ON {same_key}
         WHERE {condition}"
    );
    let positions = Arc::new(UInt32Array::from_iter_values(0..keys.num_rows() as u32));
    with_rows(&with_column(keys, positions)?, || {
        let mut statement = connection.prepare(&sql)?;
        statement.query_map([], |row| Ok((row.get::<_, u32>(0)? as usize, (row.get(1)?, row.get(2)?))))?.collect()
    })?
    .map_err(local_fault)
}

/// Deletes the rows that have these keys, and returns their number. With the `_idx` of each key's write, they move to the
/// past table.
pub(super) fn delete(
    connection: &Connection,
    table: &Table,
    keys: &RecordBatch,
    writes: Option<&[u64]>,
) -> Result<usize, Fault> {
    let (name, same_key) = (table.id.physical_name(), same_key(table));
    let delete = format!("DELETE FROM store.main.{name} AS t USING {FUNCTION}() AS n WHERE {same_key}");
    let Some(writes) = writes else { return with_rows(keys, || connection.execute(&delete, []))?.map_err(local_fault) };
    // Of several writes of a key, the first deletes the stored row.
    let write = format!("c{}", keys.num_columns());
    let firsts = format!("SELECT * EXCLUDE ({write}), min({write}) AS write FROM {FUNCTION}() GROUP BY ALL");
    let sql =
        format!("{} FROM deleted AS t JOIN ({firsts}) AS n ON {same_key}", past::moving(table.id, &delete, "n.write"));
    let keys = with_column(keys, Arc::new(UInt64Array::from(writes.to_vec())))?;
    with_rows(&keys, || connection.execute(&sql, []))?.map_err(local_fault)
}

fn with_column(keys: &RecordBatch, column: ArrayRef) -> Result<RecordBatch, Fault> {
    let (mut fields, mut columns) = (keys.schema().fields().to_vec(), keys.columns().to_vec());
    fields.push(Arc::new(Field::new("", column.data_type().clone(), false)));
    columns.push(column);
    Ok(RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)?)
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
