//! Shows a query the rows in the write buffer, as if they were in their physical table.

use std::collections::BTreeMap;

use raftduck_duckdb::Fault;
use raftduck_duckdb::arrow_scan::ArrowScan;
use raftduck_model::{LogIndex, PartitionId, Table, TableId};
use raftduck_rows::arrow_schema;

use crate::apply::catalog::physical_columns;
use crate::write_buffer::WriteBuffer;

/// The `rowid` of all buffered rows: above those in the file, where they will be.
pub(super) const ROWID: i64 = 1 << 62;

/// The buffered rows of one table.
pub(crate) struct BufferedRows {
    pub scan: ArrowScan,
    columns: Table,
}

impl BufferedRows {
    /// No rows yet, for a physical table with this definition.
    pub(crate) fn new(definition: &Table) -> Result<Self, Fault> {
        let columns = physical_columns(definition);
        Ok(Self { scan: ArrowScan::new(arrow_schema::of_table(&columns))?, columns })
    }

    /// Takes the rows of these partitions. Call it between the same two commits as the transaction's first read.
    pub(crate) fn fill(&self, buffer: &WriteBuffer, partitions: &BTreeMap<PartitionId, LogIndex>) {
        buffer.rows(self.columns.id, |part| partitions.contains_key(&part)).iter().for_each(|rows| self.scan.add(rows));
    }
}

/// The SQL for all rows of a physical table. `buffered` may have some of them.
pub(crate) fn relation(table: TableId, buffered: &[BufferedRows]) -> String {
    let name = format!("store.main.{}", table.physical_name());
    match buffered.iter().find(|rows| rows.columns.id == table) {
        Some(BufferedRows { scan, columns }) => {
            format!("(SELECT *, rowid FROM {name} UNION ALL SELECT *, {ROWID} FROM ({}))", scan.select(columns))
        }
        None => name,
    }
}
