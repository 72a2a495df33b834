//! Rows that a query reads from their log entries, since it should not wait until those are applied.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use arrow::datatypes::SchemaRef;
use raftduck_duckdb::Fault;
use raftduck_duckdb::appendable::PIECE;
use raftduck_duckdb::arrow_scan::ArrowScan;
use raftduck_model::table::HIDDEN_COLUMNS;
use raftduck_model::{CommittedAppend, LogIndex, Part, PartitionId, Table};
use raftduck_rows::{arrow_schema, batch};

use crate::apply::hidden::HiddenValues;

/// Such rows of one table, with the hidden columns if its definition ends in them.
pub(crate) struct UnappliedRows {
    pub scan: ArrowScan,
    table: Table,
    schema: SchemaRef,
    /// The schema of the rows in entries.
    sent: SchemaRef,
}

impl UnappliedRows {
    pub(crate) fn new(table: &Table) -> Result<Self, Fault> {
        let mut visible = table.clone();
        visible.columns.retain(|column| !HIDDEN_COLUMNS.contains(&column.name.as_str()));
        let (schema, sent) = (arrow_schema::of_table(table), arrow_schema::of_table(&visible));
        Ok(Self { scan: ArrowScan::new(Arc::clone(&schema))?, table: table.clone(), schema, sent })
    }

    /// Adds the rows of the table's entries that follow those which the query's transaction sees.
    pub(crate) fn add(
        &self,
        entries: &[CommittedAppend],
        applied: &BTreeMap<PartitionId, LogIndex>,
    ) -> Result<(), Fault> {
        let is_missing = |entry: &&CommittedAppend| {
            entry.table == self.table.id && applied.get(&entry.partition).is_some_and(|applied| *applied < entry.index)
        };
        // Small parts are merged, since each batch costs a scan as much as a thousand rows.
        let (mut batches, mut rows) = (Vec::new(), 0);
        for entry in entries.iter().filter(is_missing) {
            for (sent, (index, first)) in &entry.parts {
                batches.push(self.decode(sent, HiddenValues::of(entry.partition, *index, *first..first + sent.rows))?);
                rows += sent.rows as usize;
                if rows >= PIECE {
                    self.scan.add(&Arc::new(concat_batches(&self.schema, &take(&mut batches))?));
                    rows = 0;
                }
            }
        }
        self.scan.add(&Arc::new(concat_batches(&self.schema, &batches)?));
        Ok(())
    }

    fn decode(&self, sent: &Part, hidden: HiddenValues) -> Result<RecordBatch, Fault> {
        let rows = batch::decode(sent.data.clone(), &self.sent).map_err(|error| Fault::Statement(error.to_string()))?;
        let hidden: BTreeMap<_, _> = HIDDEN_COLUMNS.into_iter().zip(hidden.finish()).collect();
        let wanted = self.table.columns.iter().filter_map(|column| hidden.get(column.name.as_str()));
        Ok(RecordBatch::try_new(Arc::clone(&self.schema), rows.columns().iter().chain(wanted).cloned().collect())?)
    }
}
