//! Decides which of a transaction's rows go to the write buffer, and flushes that when it is due.

use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use bytes::Bytes;
use raftduck_duckdb::Fault;
use raftduck_model::table::HIDDEN_BYTES;
use raftduck_model::{Feature, PartitionId, Table, TableId};
use raftduck_rows::arrow_schema;

use super::Applier;
use crate::apply::catalog::{PhysicalTable, physical_columns};
use crate::apply::decode::EncodedRows;
use crate::apply::hidden::HiddenValues;
use crate::apply::padding;
use crate::apply::plan::{PlacedRows, TransactionPlan};
use crate::store::layout::Compaction;
use crate::write_buffer::{Chunk, Scope};

/// A load is over after this long without rows. A checkpoint then flushes the buffer.
const LOAD_PAUSE: Duration = Duration::from_secs(3);
/// So many buffered bytes bring the next checkpoint as much closer as one other. They take none of DuckDB's memory, and
/// each checkpoint cuts runs short.
const CHECKPOINT_DISCOUNT: u64 = 16;

/// Decoded rows that go to the buffer once their transaction is committed.
#[derive(Default)]
pub(super) struct NewChunks {
    /// Each with its table, the row groups of a complete run, and its partition.
    chunks: Vec<(Arc<Table>, u64, PartitionId, Chunk)>,
    bytes: u64,
    /// Whether some are of a table that is being loaded. Others only join the rest of an earlier load.
    is_load: bool,
}

impl Applier {
    /// Moves rows from [`TransactionPlan::rows`] to [`TransactionPlan::buffered`], and decodes them. Rows that
    /// the transaction may delete have to be in the file.
    pub(super) fn divert_to_buffer(
        &self,
        plan: &mut TransactionPlan,
        is_rewritten: impl Fn(TableId, PartitionId) -> bool,
    ) -> Result<NewChunks, Fault> {
        let (shared, mut new) = (&self.shared, NewChunks::default());
        for (table, placed) in &mut plan.rows {
            let appended = placed.iter().filter(|placed| !is_rewritten(*table, placed.part));
            let rows = appended.map(|placed| u64::from(placed.rows.count)).sum();
            if rows == 0 {
                continue;
            }
            let is_load = shared.options.compaction == Compaction::Eager
                || shared.buffer.is_loaded(*table, rows, shared.attachment.max_group_rows());
            let is_wanted = (is_load || shared.buffer.definition(*table).is_some()) && self.may_buffer(*table);
            let Some(physical) = self.catalog.physical(*table).filter(|_| is_wanted) else { continue };
            let schema = arrow_schema::of_table(&physical_columns(&physical.definition));
            let run_groups = shared.layout(&physical.definition).groups;
            for one in take(placed) {
                let chunk = if is_rewritten(*table, one.part) { None } else { self.chunk(physical, &schema, &one)? };
                let Some(chunk) = chunk else {
                    placed.push(one);
                    continue;
                };
                new.chunks.push((Arc::clone(&physical.definition), run_groups, one.part, chunk));
                new.bytes += (one.rows.bytes + HIDDEN_BYTES * one.rows.count as usize) as u64;
                new.is_load |= is_load;
                plan.buffered.entry(*table).or_default().push(one);
            }
        }
        plan.rows.retain(|_, placed| !placed.is_empty());
        Ok(new)
    }

    fn may_buffer(&self, table: TableId) -> bool {
        let shared = &self.shared;
        let has_room = match shared.options.compaction {
            Compaction::Off => false,
            // Rare checkpoints make long logs.
            Compaction::On => shared.checkpoints.has_spare_room(),
            Compaction::Eager => true,
        };
        has_room
            && shared.options.buffer_bytes > 0
            && Feature::Compaction.is_at(shared.schemas.level())
            && shared.sort_keys.lock().contains_key(&table)
            // Readers can only hold what was buffered. So this bounds their sum, and nobody waits or is ended.
            && shared.buffer.held_bytes() <= shared.options.buffer_bytes
    }

    /// None if the rows have to be converted or padded, or may have made an earlier process fail.
    fn chunk(&self, physical: &PhysicalTable, schema: &SchemaRef, placed: &PlacedRows) -> Result<Option<Chunk>, Fault> {
        let PlacedRows { part, entry, index, first, ref rows } = *placed;
        if physical.definition.is_revised_since(rows.version)
            || self.shared.failed_entries.piece(part, entry.index).is_some()
        {
            return Ok(None);
        }
        // Arrays that are not compressed would keep the whole message in which the entry came.
        let own = EncodedRows { data: Bytes::copy_from_slice(&rows.data), ..rows.clone() };
        let values = physical.widen(&own.read(physical).map_err(Fault::Statement)?)?;
        let ids = HiddenValues::of(part, index, first..first + rows.count).finish();
        let rows = RecordBatch::try_new(Arc::clone(schema), ids.into_iter().chain(values).collect())?;
        Ok((!padding::has_long_rows(&rows)).then(|| Chunk::new(entry, rows)))
    }

    /// Call it with the locks of the journal and of `commits`.
    pub(super) fn buffer(&self, NewChunks { chunks, bytes, is_load }: NewChunks) {
        let shared = &self.shared;
        for (definition, run_groups, part, chunk) in chunks {
            shared.buffer.push(&definition, run_groups, part, chunk);
        }
        if bytes > 0 {
            shared.checkpoints.note_new_rows(bytes);
            shared.checkpoints.note(&shared.options, bytes / CHECKPOINT_DISCOUNT, 0);
        }
        if is_load {
            shared.checkpoints.begin_after(LOAD_PAUSE);
        }
    }

    /// Flushes what exceeds the buffer's memory, or else one complete run. All partitions of a table tend to complete
    /// theirs at once, and entries should not wait for all of them.
    pub(super) fn flush_due(&mut self) -> Result<(), Fault> {
        let excess = self.shared.buffer.excess(self.shared.options.buffer_bytes);
        if !self.flush_run(excess)? && !self.flush_run(Scope::Complete)? {
            return Ok(());
        }
        self.flush(excess)?;
        let Self { cache, shared, connection, .. } = self;
        shared.with_retries(|| cache.trim(shared, connection, &shared.checkpoints.journal()))
    }

    pub(super) fn flush(&self, scope: Scope) -> Result<(), Fault> {
        while self.flush_run(scope)? {}
        Ok(())
    }

    fn flush_run(&self, scope: Scope) -> Result<bool, Fault> {
        if !self.shared.buffer.has(scope, self.shared.run_limits()) {
            return Ok(false);
        }
        let flushed = self.write(|connection, _, journal| self.shared.flush_run(connection, journal, scope));
        self.shared.checkpoints.postpone(LOAD_PAUSE);
        flushed
    }
}
