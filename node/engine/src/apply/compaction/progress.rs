//! How far each partition's rows are compacted. It is stored in the transaction that moves them. It is only a hint: if
//! it is lost or wrong, rows are moved again or stay where they are.

use duckdb::{Connection, OptionalExt, params};
use raftduck_duckdb::Fault;
use raftduck_model::{PartitionId, TableId};

use crate::apply::conflicts::RowId;

#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Progress {
    /// Rows before this one are in complete runs, which are not moved again.
    pub next: RowId,
    /// The number of rows from `next` on that are in a shorter run. They are moved again when it grows.
    pub open_rows: u64,
}

impl Progress {
    /// Progress under another sort key does not count.
    pub(super) fn read(connection: &Connection, table: TableId, part: PartitionId, order: &str) -> Result<Self, Fault> {
        let found = connection.query_row(
            "SELECT idx, ord, open_rows FROM store.main.compacted WHERE part = ? AND table_id = ? AND sort_key = ?",
            params![part.0, table.0, order],
            |row| Ok(Self { next: (row.get(0)?, row.get(1)?), open_rows: row.get(2)? }),
        );
        Ok(found.optional()?.unwrap_or_default())
    }

    /// Takes all partitions that are beyond an `_idx` back to it.
    pub(super) fn rewind(connection: &Connection, table: TableId, index: u64) -> Result<(), Fault> {
        let beyond = format!("FROM store.main.compacted WHERE table_id = {} AND idx > {index}", table.0);
        let rewound = format!("SELECT part, table_id, sort_key, {index}, 0, 0 {beyond}");
        Ok(connection.execute_batch(&format!("INSERT INTO store.main.compacted {rewound}; DELETE {beyond}"))?)
    }

    pub(super) fn write(
        self,
        connection: &Connection,
        table: TableId,
        part: PartitionId,
        order: &str,
    ) -> Result<(), Fault> {
        connection.execute("DELETE FROM store.main.compacted WHERE part = ? AND table_id = ?", [part.0, table.0])?;
        connection.execute(
            "INSERT INTO store.main.compacted VALUES (?, ?, ?, ?, ?, ?)",
            params![part.0, table.0, order, self.next.0, self.next.1, self.open_rows],
        )?;
        Ok(())
    }
}
