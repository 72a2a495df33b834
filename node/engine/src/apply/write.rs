//! Writes a planned transaction.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, RecordBatch};
use arrow::compute::concat;
use arrow::datatypes::SchemaRef;
use duckdb::Connection;
use raftduck_duckdb::fault::catch_panic;
use raftduck_duckdb::{Fault, transaction};
use raftduck_model::PartitionId;
use raftduck_model::table::{HIDDEN_BYTES, HIDDEN_COLUMNS};
use raftduck_rows::arrow_schema;

use crate::apply::catalog::{Catalog, PhysicalTable, physical_columns};
use crate::apply::conversion;
use crate::apply::hidden::HiddenValues;
use crate::apply::plan::{PlacedRows, TransactionPlan};
use crate::relation::Relation;

/// How many bytes of rows are unpacked at once. A larger part is unpacked alone.
const UNPACKED_BYTES: usize = 8 << 20;
/// How many rows of a partition stay together. A scan of other partitions skips whole vectors of 2,048 rows, and a row
/// group has room for 15 such runs.
const RUN_ROWS: u64 = 8_192;

/// Writes rows again at the end of their table, in the current transaction, and returns their number. `rows` are the
/// clauses FROM and WHERE, which must not select the copies.
pub(super) fn move_to_end(
    connection: &Connection,
    table: &str,
    columns: &str,
    rows: &str,
    order: &str,
) -> Result<u64, Fault> {
    // With this LIMIT, one thread writes all rows. Several would each end with a row group that is not full.
    let copy = format!("INSERT INTO store.main.{table} SELECT {columns} {rows} ORDER BY {order} LIMIT 100%");
    let (copied, deleted) = (connection.execute(&copy, [])?, connection.execute(&format!("DELETE {rows}"), [])?);
    if copied != deleted {
        return Err(Fault::Statement(format!("{copied} rows were copied and {deleted} deleted")));
    }
    Ok(copied as u64)
}

/// Inserts the plan's rows in the current transaction.
pub(crate) fn insert(connection: &Connection, catalog: &Catalog, plan: &TransactionPlan) -> Result<(), Fault> {
    for (table, placed) in &plan.rows {
        let damaged = || Fault::Storage(format!("table {table} is missing from the file, which is damaged"));
        let physical = catalog.physical(*table).ok_or_else(damaged)?;
        let stored = &*physical.definition;
        let mut layouts: BTreeMap<_, Vec<&PlacedRows>> = BTreeMap::new();
        for placed in interleaved(placed) {
            let version = placed.rows.version;
            layouts
                .entry(if stored.is_revised_since(version) { version } else { stored.version })
                .or_default()
                .push(placed);
        }
        for (version, parts) in layouts {
            let layout = physical.layout(version);
            let mut writer = RowWriter::begin(connection, catalog, physical, &layout);
            parts.into_iter().try_for_each(|placed| writer.add(placed))?;
            writer.flush()?;
        }
    }
    Ok(())
}

/// The parts in about the order in which clients sent them: each partition's are spread evenly over the whole, in runs
/// of [`RUN_ROWS`].
///
/// After a large load, each partition brings the entries of many seconds. If it came whole, every row group would have
/// rows of all that time, and a condition on times or ids could skip none of them.
fn interleaved(placed: &[PlacedRows]) -> impl Iterator<Item = &PlacedRows> {
    let mut partitions: BTreeMap<PartitionId, Vec<&PlacedRows>> = BTreeMap::new();
    for placed in placed {
        partitions.entry(placed.part).or_default().push(placed);
    }
    let mut positions = Vec::with_capacity(placed.len());
    for parts in partitions.values() {
        let total: f64 = parts.iter().map(|part| f64::from(part.rows.count)).sum();
        let mut before = 0;
        for part in parts {
            positions.push(((before - before % RUN_ROWS) as f64 / total.max(1.0), *part));
            before += u64::from(part.rows.count);
        }
    }
    positions.sort_by(|(one, _), (other, _)| one.total_cmp(other));
    positions.into_iter().map(|(_, part)| part)
}

/// Does the work in one transaction, which commits all of it or nothing.
pub(crate) fn atomically<T>(connection: &Connection, work: impl FnOnce() -> Result<T, Fault>) -> Result<T, Fault> {
    commit_with(connection, || (), work).map(|(done, ())| done)
}

/// The same, but calls `commit` right before the commit, and also returns its result.
pub(crate) fn commit_with<T, G>(
    connection: &Connection,
    commit: impl FnOnce() -> G,
    work: impl FnOnce() -> Result<T, Fault>,
) -> Result<(T, G), Fault> {
    transaction::begin(connection)?;
    let result = catch_panic(work).and_then(|done| {
        let committed = commit();
        transaction::commit(connection)?;
        Ok((done, committed))
    });
    if result.is_err() {
        // If the commit failed, DuckDB has already rolled back, and this returns an error. In both cases nothing of the
        // transaction is left.
        let _ = connection.execute_batch("ROLLBACK");
    }
    result
}

/// Writes rows of one table to the file. Only a few rows are unpacked at a time. So only DuckDB holds all of them, and
/// it can spill.
struct RowWriter<'a> {
    catalog: &'a Catalog,
    /// The physical table, and its [`PhysicalTable::layout`] for the rows.
    stored: &'a PhysicalTable,
    physical: &'a PhysicalTable,
    schema: SchemaRef,
    connection: &'a Connection,
    /// The rows that are not written yet, and their size.
    hidden: HiddenValues,
    columns: Vec<Vec<ArrayRef>>,
    bytes: usize,
}

impl<'a> RowWriter<'a> {
    fn begin(
        connection: &'a Connection,
        catalog: &'a Catalog,
        stored: &'a PhysicalTable,
        physical: &'a PhysicalTable,
    ) -> Self {
        let schema = arrow_schema::of_table(&physical_columns(&physical.definition));
        let (hidden, columns) = (HiddenValues::default(), vec![Vec::new(); physical.schema.fields().len()]);
        Self { catalog, stored, physical, schema, connection, hidden, columns, bytes: 0 }
    }

    fn add(&mut self, placed: &PlacedRows) -> Result<(), Fault> {
        let table = self.physical.definition.id;
        if !self.catalog.learned.knows(placed.part, table, placed.rows.version) {
            return Err(Fault::Statement(format!("table {table} was dropped")));
        }
        let rows = placed.rows.read(self.physical).map_err(Fault::Statement)?;
        // Add the hidden columns, and the columns that an older version lacks, to a few rows at a time. These columns
        // can take a hundred times as much memory as the rows themselves.
        let added = HIDDEN_BYTES + self.physical.missing_bytes(rows.num_columns());
        let run = (UNPACKED_BYTES / added).max(1);
        let mut from = 0;
        while from < rows.num_rows() {
            let count = run.min(rows.num_rows() - from);
            let first = placed.first + from as u32;
            self.hidden.push(placed.part, placed.index, first..first + count as u32);
            let slice = (count < rows.num_rows()).then(|| rows.slice(from, count));
            let arrays = self.physical.widen(slice.as_ref().unwrap_or(&rows))?;
            self.columns.iter_mut().zip(arrays).for_each(|(column, array)| column.push(array));
            self.bytes += (placed.rows.bytes / rows.num_rows() + HIDDEN_BYTES) * count;
            if self.bytes >= UNPACKED_BYTES {
                self.flush()?;
            }
            from += count;
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), Fault> {
        if self.hidden.is_empty() {
            return Ok(());
        }
        self.bytes = 0;
        let mut arrays = Vec::from(take(&mut self.hidden).finish());
        for column in self.columns.iter_mut().map(take) {
            arrays.push(concat(&column.iter().map(AsRef::as_ref).collect::<Vec<&dyn Array>>())?);
        }
        let (table, rows) = (self.physical.definition.id, RecordBatch::try_new(Arc::clone(&self.schema), arrays)?);
        conversion::append(
            self.connection,
            Relation::Live(table),
            self.stored,
            &self.physical.definition,
            &self.catalog.learned.pads.pad(table, rows, HIDDEN_COLUMNS.len())?,
        )
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use raftduck_model::{LogId, SchemaVersion};

    use super::*;
    use crate::apply::decode::EncodedRows;

    #[test]
    fn partitions_take_turns_in_runs_and_keep_their_order() {
        let parts = |partition, count| {
            (1..=count).map(move |index| {
                let count = RUN_ROWS as u32 / 2;
                let rows = EncodedRows { version: SchemaVersion(1), count, data: Bytes::new(), bytes: 0 };
                PlacedRows {
                    part: PartitionId(partition),
                    entry: LogId { index, ..LogId::default() },
                    index,
                    first: 0,
                    rows,
                }
            })
        };
        let placed: Vec<_> = parts(1, 8).chain(parts(2, 4)).chain(parts(3, 1)).collect();
        let order: Vec<u64> = interleaved(&placed).map(|rows| u64::from(rows.part.0) * 10 + rows.entry.index).collect();
        assert_eq!(order, [11, 12, 21, 22, 31, 13, 14, 15, 16, 23, 24, 17, 18]);
    }
}
