//! Rows that a query reads from their log entries, since it should not wait until those are applied.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, UInt32Array, UInt64Array};
use arrow::compute::concat_batches;
use arrow::datatypes::SchemaRef;
use raftduck_model::table::HIDDEN_COLUMNS;
use raftduck_model::{Append, LogIndex, PartitionId, Table};
use raftduck_rows::{arrow_schema, batch};

use crate::arrow_scan::ArrowScan;
use crate::fault::Fault;

/// A committed entry that adds exactly these rows.
pub type UnappliedEntry = (PartitionId, LogIndex, Append);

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
        entries: &[UnappliedEntry],
        applied: &BTreeMap<PartitionId, LogIndex>,
    ) -> Result<(), Fault> {
        let is_missing = |(part, index, append): &&UnappliedEntry| {
            append.table == self.table.id && applied.get(part).is_some_and(|applied| applied < index)
        };
        let mut batches = Vec::new();
        for (part, index, append) in entries.iter().filter(is_missing) {
            let mut first = 0;
            for sent in append.parts.iter().filter(|sent| sent.rows > 0) {
                let rows = batch::decode(sent.data.clone(), &self.sent)
                    .map_err(|error| Fault::Statement(error.to_string()))?;
                batches.push(self.with_ids(&rows, *part, *index, first)?);
                first += sent.rows;
            }
        }
        self.scan.add(&Arc::new(concat_batches(&self.schema, &batches)?));
        Ok(())
    }

    fn with_ids(
        &self,
        rows: &RecordBatch,
        part: PartitionId,
        index: LogIndex,
        first: u32,
    ) -> Result<RecordBatch, Fault> {
        let count = rows.num_rows();
        let hidden = self.table.columns.iter().skip(rows.num_columns()).map(|column| -> ArrayRef {
            match column.name.as_str() {
                "_part" => Arc::new(UInt32Array::from_value(part.0, count)),
                "_idx" => Arc::new(UInt64Array::from_value(index.0, count)),
                _ => Arc::new(UInt32Array::from_iter_values(first..first + count as u32)),
            }
        });
        Ok(RecordBatch::try_new(Arc::clone(&self.schema), rows.columns().iter().cloned().chain(hidden).collect())?)
    }
}
