//! Tables that are sent with a query. They are temporary tables of its connection.

use bytes::Bytes;
use duckdb::Connection;
use raftduck_model::Table;
use raftduck_rows::{arrow_schema, batch};

use crate::fault::Fault;
use crate::insert::{FUNCTION, with_batches};
use crate::sql::{definition, quoted};
use crate::transaction;

/// The size of the rows that are decoded for one INSERT.
const INSERT_BYTES: usize = 4 << 20;

/// A table that is sent with a query.
#[derive(Clone, Debug, PartialEq)]
pub struct QueryTable {
    pub table: Table,
    /// Its rows, encoded by [`batch::encode`], with the schema in which a store returns them.
    pub rows: Vec<Bytes>,
}

/// The size of the tables. Fails if it is more than `most_bytes`.
pub fn bytes_within(given: &[QueryTable], most_bytes: u64) -> Result<u64, Fault> {
    let mut left = most_bytes;
    for rows in given.iter().flat_map(|given| &given.rows) {
        let bytes = batch::unpacked_bytes(rows).map_err(|error| Fault::Storage(error.to_string()))?;
        let beyond = || Fault::Memory(format!("the tables that come with it take more than {most_bytes} bytes"));
        left = left.checked_sub(bytes as u64).ok_or_else(beyond)?;
    }
    Ok(most_bytes - left)
}

/// Creates or replaces the tables on a connection that has no transaction. Fails once `are_wanted` returns false.
pub fn replace(connection: &Connection, given: &[&QueryTable], are_wanted: &dyn Fn() -> bool) -> Result<(), Fault> {
    // If anything fails, the connection is closed, and the transaction with it.
    transaction::begin(connection)?;
    for QueryTable { table, rows } in given {
        if !are_wanted() {
            return Err(Fault::Interrupted);
        }
        connection.execute_batch(&format!("CREATE OR REPLACE TEMP TABLE {}", definition(table)))?;
        append(connection, table, Some("temp"), rows)?;
    }
    transaction::commit(connection).map_err(Fault::of_disposable)
}

/// Appends rows to a table of `database`, or of the connection's default database.
pub(crate) fn append(
    connection: &Connection,
    table: &Table,
    database: Option<&str>,
    rows: &[Bytes],
) -> Result<(), Fault> {
    let (schema, name) = (arrow_schema::of_answer(table), quoted(&table.name));
    let target = database.map_or_else(|| name.to_string(), |database| format!("{database}.main.{name}"));
    let insert = format!("INSERT INTO {target} FROM {FUNCTION}()");
    let (mut batches, mut bytes) = (Vec::new(), 0);
    for (left, rows) in (0..rows.len()).rev().zip(rows) {
        let rows = batch::decode(rows.clone(), &schema).map_err(|error| Fault::Storage(error.to_string()))?;
        bytes += batch::value_bytes(&rows);
        batches.extend(Some(rows).filter(|rows| rows.num_rows() > 0));
        if (left == 0 || bytes >= INSERT_BYTES) && !batches.is_empty() {
            let inserted = with_batches(&std::mem::take(&mut batches), || connection.execute(&insert, []))?;
            inserted.map_err(|error| Fault::from(error).of_disposable())?;
            bytes = 0;
        }
    }
    Ok(())
}
