//! Moves rows from the write buffer to the file, one partition's in each transaction.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::{UInt32Type, UInt64Type};
use duckdb::Connection;
use raftduck_duckdb::Fault;
use raftduck_model::table::HIDDEN_COLUMNS;
use raftduck_model::{LogId, PartitionId, Table};
use raftduck_rows::batch::value_bytes;

use super::partition::{NextRun, RunLimits};
use super::{Flushed, FlushedRun, Scope, sort};
use crate::apply::conflicts::RowId;
use crate::apply::failed_entries::Attempt;
use crate::apply::journal::Journal;
use crate::store::shared::Shared;

/// A shorter run is left to compaction. A scan of other partitions skips the vectors of a quarter of a row group, but a
/// condition on a sort key skips only whole ones.
const MIN_UNSORTED_GROUPS: f64 = 0.25;
const MIN_SORTED_GROUPS: f64 = 2.0;

/// The oldest buffered rows of a partition.
struct Front {
    definition: Arc<Table>,
    part: PartitionId,
    /// The entries with the first and the last row, or wider bounds.
    first: LogId,
    last: LogId,
    batches: Vec<RecordBatch>,
    run: NextRun,
    follows_run: bool,
}

impl Shared {
    pub(crate) fn run_limits(&self) -> RunLimits {
        RunLimits { group_rows: self.attachment.max_group_rows() as usize, bytes: self.options.run_bytes() as usize }
    }

    /// Flushes all rows in the scope. The journal's lock keeps other writers out.
    pub(crate) fn flush_buffer(&self, connection: &Connection, journal: &Journal, scope: Scope) -> Result<(), Fault> {
        while self.flush_run(connection, journal, scope)? {}
        Ok(())
    }

    /// Flushes the next run in the scope. Returns false if there is none.
    ///
    /// # Errors
    /// [`Fault::Memory`] if it can be tried again. After other faults, the store has halted.
    pub(crate) fn flush_run(&self, connection: &Connection, _: &Journal, scope: Scope) -> Result<bool, Fault> {
        let Some(front) = self.front(scope) else { return Ok(false) };
        self.check_halted()?;
        let (table, last) = (front.definition.id, front.last);
        let entries = [front.first, last];
        let attempt = Attempt::of(entries.map(|entry| (front.part, entry, Some(table))));
        self.failed_entries.begin(&attempt);
        let written = self.write_front(connection, &front);
        self.failed_entries.end();
        match written {
            // It is too late to refuse these entries. The next process applies them without the buffer, and can.
            Err(Fault::Statement(reason) | Fault::Storage(reason)) => {
                let has_room = !self.checkpoints.lacks_room();
                let fault = self.failed_entries.failed(&attempt, Fault::Storage(reason), has_room);
                self.halt(&format!("writing buffered rows failed: {fault}"));
                Err(fault)
            }
            written => written.map(|()| true),
        }
    }

    fn front(&self, scope: Scope) -> Option<Front> {
        let (limits, state) = (self.run_limits(), self.buffer.0.lock());
        let (definition, part, buffer) = state.next_to_flush(scope, limits)?;
        let (definition, run, follows_run) = (Arc::clone(definition), buffer.next_run(limits), buffer.follows_run);
        Some(Front {
            definition,
            part,
            first: buffer.first_entry()?,
            last: buffer.last_entry(run.rows)?,
            batches: buffer.front(run.rows),
            run,
            follows_run,
        })
    }

    fn write_front(&self, connection: &Connection, front: &Front) -> Result<(), Fault> {
        let Front { ref definition, part, ref batches, ref run, follows_run, .. } = *front;
        let layout = self.layout(definition);
        let key: Vec<usize> = layout.key.iter().map(|place| HIDDEN_COLUMNS.len() + place).collect();
        // Arrow cannot sort every type. Compaction can.
        let sorted = sort::sort(batches, &key).ok();
        let groups = run.rows as f64 / self.run_limits().group_rows as f64;
        let is_long = run.is_complete || groups >= if key.is_empty() { MIN_UNSORTED_GROUPS } else { MIN_SORTED_GROUPS };
        let bytes: usize = batches.iter().map(value_bytes).sum();
        let (first, (index, place)) = front.ids();
        let flushed_run = (sorted.is_some() && (is_long || follows_run)).then_some(FlushedRun {
            ids: first..(index, place + 1),
            layout,
            is_adjacent: follows_run,
        });

        tracing::debug!(table = %definition.id, %part, rows = run.rows, is_final = flushed_run.is_some(), "flushing");
        let _early = EarlyCompression::begin(connection)?;
        let ((), committed) = self.commit(connection, || {
            self.schemas.expressions(definition.id).append(
                connection,
                definition,
                sorted.as_ref().unwrap_or(batches),
            )?;
            self.check_memory(connection, bytes as u64)
        })?;
        self.buffer.remove(Flushed { table: definition.id, part, rows: run.rows as u64, run: flushed_run });
        drop(committed);
        // Whole row groups go straight to the file. Others stay in DuckDB's memory until a checkpoint.
        let in_memory = if groups < 1.0 { bytes as u64 } else { 0 };
        self.uncheckpointed.fetch_add(2 * in_memory + self.table_bytes(definition.id), Relaxed);
        self.checkpoints.note(&self.options, in_memory, 0);
        Ok(())
    }
}

impl Front {
    /// The ids of the first and the last row.
    fn ids(&self) -> (RowId, RowId) {
        let id = |batch: &RecordBatch, row: usize| {
            let (index, place) = (batch.column(1), batch.column(2));
            (index.as_primitive::<UInt64Type>().value(row), place.as_primitive::<UInt32Type>().value(row))
        };
        let first = self.batches.first().map(|batch| id(batch, 0));
        let last = self.batches.last().map(|batch| id(batch, batch.num_rows() - 1));
        first.zip(last).unwrap_or_default()
    }
}

/// While this exists, DuckDB compresses new row groups within the INSERT. Otherwise it does so in the commit, during
/// which no query can begin. The rows keep their order despite the setting, since one thread reads them.
struct EarlyCompression<'a>(&'a Connection);

impl<'a> EarlyCompression<'a> {
    fn begin(connection: &'a Connection) -> Result<Self, Fault> {
        connection.execute_batch("SET SESSION preserve_insertion_order = false")?;
        Ok(Self(connection))
    }
}

impl Drop for EarlyCompression<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.0.execute_batch("SET SESSION preserve_insertion_order = true") {
            tracing::error!(%error, "rows may be stored out of order until the store is restarted");
        }
    }
}
