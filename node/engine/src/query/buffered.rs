//! Shows a query the rows in the write buffer, as if they were in their physical table.

use std::collections::BTreeMap;

use raftduck_duckdb::Fault;
use raftduck_duckdb::arrow_scan::ArrowScan;
use raftduck_model::{LogIndex, PartitionId, Table, TableId};
use raftduck_rows::arrow_schema;

use crate::apply::catalog::physical_columns;
use crate::table_rows::NO_ROWID;
use crate::write_buffer::WriteBuffer;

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

    /// A SELECT of them with the columns of the physical table and a `rowid`, if they are this table's.
    pub(crate) fn select(&self, table: TableId) -> Option<String> {
        (self.columns.id == table).then(|| format!("SELECT *, {NO_ROWID} FROM ({})", self.scan.select(&self.columns)))
    }
}
