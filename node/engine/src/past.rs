//! A table's past table has its deleted rows, for older snapshots and for rollbacks. It has the physical table's columns,
//! and `_del`: what `_idx` would be for a row that the deleting write inserts. It is created for the first such row.

use std::collections::BTreeSet;

use duckdb::Connection;
use raftduck_duckdb::Fault;
use raftduck_model::TableId;

/// The columns before the table's own.
pub(crate) const HIDDEN_COLUMNS: [&str; 4] = ["_part", "_idx", "_ord", "_del"];

pub(crate) fn name(table: TableId) -> String {
    format!("p{}", table.0)
}

/// The SELECT list that makes rows of the physical table `t` those of its past table.
pub(crate) fn columns(deleted_by: &str) -> String {
    format!("t._part, t._idx, t._ord, {deleted_by}::UBIGINT AS _del, t.* SIMILAR TO 'c[0-9]+'")
}

/// Whether so many rows can be [moved](moving), which holds them in memory once more than a copy does.
pub(crate) fn can_move(rows: usize, columns: usize) -> bool {
    rows * columns <= 2 << 20
}

/// A statement that moves the rows of a DELETE to the past table with one scan. It has to go on with `FROM deleted AS t`.
pub(crate) fn moving(table: TableId, delete: &str, deleted_by: &str) -> String {
    format!(
        "WITH deleted AS ({delete} RETURNING *) INSERT INTO store.main.{} SELECT {}",
        name(table),
        columns(deleted_by)
    )
}

pub(crate) fn create(connection: &Connection, table: TableId) -> Result<(), Fault> {
    let (past, columns, live) = (name(table), columns("0"), table.physical_name());
    let sql =
        format!("CREATE TABLE IF NOT EXISTS store.main.{past} AS SELECT {columns} FROM store.main.{live} t LIMIT 0");
    Ok(connection.execute_batch(&sql)?)
}

/// The tables that have a past table.
pub(crate) fn existing(connection: &Connection) -> Result<BTreeSet<TableId>, Fault> {
    let mut statement = connection.prepare(
        "SELECT table_name[2:]::UINTEGER FROM duckdb_tables()
         WHERE database_name = 'store' AND regexp_full_match(table_name, 'p[0-9]+')",
    )?;
    Ok(statement.query_map([], |row| row.get(0).map(TableId))?.collect::<Result<_, _>>()?)
}
