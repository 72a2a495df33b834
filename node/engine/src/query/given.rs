//! Tables that are sent with a query. They are temporary tables of its connection.

use bytes::Bytes;
use duckdb::Connection;
use raftduck_model::Table;
use raftduck_rows::{arrow_schema, batch};

use crate::apply::insert;
use crate::fault::Fault;
use crate::query::view::{definition, quoted};

/// Rows are inserted once this many bytes are unpacked. DuckDB plans each insert, and does not count this memory.
const UNPACKED_BYTES: usize = 1 << 20;

/// A table that is sent with a query.
#[derive(Clone, Debug, PartialEq)]
pub struct QueryTable {
    pub table: Table,
    /// Its rows, encoded by [`batch::encode`], with the schema in which a store returns them.
    pub rows: Vec<Bytes>,
}

/// Creates the tables on a connection that has no transaction, and returns their size in bytes. Fails if they take more
/// than `most_bytes`, or once `are_wanted` returns false.
pub(crate) fn create(
    connection: &Connection,
    given: &[QueryTable],
    most_bytes: u64,
    are_wanted: &dyn Fn() -> bool,
) -> Result<u64, Fault> {
    if given.is_empty() {
        return Ok(0);
    }
    // If anything fails, the connection is closed, and the transaction with it.
    connection.execute_batch("BEGIN TRANSACTION")?;
    let mut left = most_bytes;
    for QueryTable { table, rows } in given {
        if !are_wanted() {
            return Err(Fault::Interrupted);
        }
        connection.execute_batch(&format!("CREATE TEMP TABLE {}", definition(table)))?;
        for rows in rows {
            let bytes = batch::unpacked_bytes(rows).map_err(|error| Fault::Storage(error.to_string()))?;
            let beyond = || Fault::Memory(format!("the tables that come with it take more than {most_bytes} bytes"));
            left = left.checked_sub(bytes as u64).ok_or_else(beyond)?;
        }
        append(connection, table, rows)?;
    }
    connection.execute_batch("COMMIT")?;
    Ok(most_bytes - left)
}

pub(crate) fn drop_all(connection: &Connection, given: &[QueryTable]) -> Result<(), Fault> {
    if given.is_empty() {
        return Ok(());
    }
    let drop = |given: &QueryTable| format!("DROP TABLE temp.main.{}", quoted(&given.table.name));
    let drops: Vec<String> = given.iter().map(drop).collect();
    Ok(connection.execute_batch(&drops.join("; "))?)
}

/// Appends rows to the table of this name that the connection's statements see.
pub(crate) fn append(connection: &Connection, table: &Table, rows: &[Bytes]) -> Result<(), Fault> {
    let (schema, name) = (arrow_schema::of_answer(table), quoted(&table.name));
    let (mut batches, mut bytes) = (Vec::new(), 0);
    for rows in rows {
        let rows = batch::decode(rows.clone(), &schema).map_err(|error| Fault::Storage(error.to_string()))?;
        bytes += batch::held_bytes(&rows);
        batches.push(rows);
        if bytes >= UNPACKED_BYTES {
            insert::append_all(connection, &name, &std::mem::take(&mut batches))?;
            bytes = 0;
        }
    }
    insert::append_all(connection, &name, &batches)
}
