//! Applies the entries that move rows to files and back. See [`raftduck_model::tier`].

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use arrow::array::{ArrayRef, RecordBatch, UInt32Array};
use bytes::Bytes;
use duckdb::Connection;
use raftduck_duckdb::Fault;
use raftduck_model::table::HIDDEN_COLUMNS;
use raftduck_model::tier::TierChange;
use raftduck_model::{LogIndex, PartitionId, SchemaVersion, TableId};
use raftduck_rows::{arrow_schema, batch};
use raftduck_tier::Layout;

use super::catalog::{Catalog, physical_columns};
use super::decode::Action;
use super::plan::DecodedEntry;
use super::reply::ApplyOutcome;
use super::rewrite::OVERTAKEN;
use super::{Applier, conversion, no_outcome};
use crate::relation::Relation;
use crate::write_buffer::Scope;

impl Applier {
    pub(super) fn change_tier(&mut self, entry: DecodedEntry, change: TierChange) -> Result<ApplyOutcome, Fault> {
        match self
            .try_change_tier(DecodedEntry { action: Action::Maintenance(change.keys.clone()), ..entry.clone() }, change)
        {
            Err(Fault::Statement(reason)) => self.refuse(&entry, reason),
            outcome => outcome,
        }
    }

    fn try_change_tier(&mut self, entry: DecodedEntry, change: TierChange) -> Result<ApplyOutcome, Fault> {
        let (shared, part, table, index) =
            (Arc::clone(&self.shared), entry.part, change.table, LogIndex(entry.id.index));
        let entries = [entry];
        let mut plan = self.plan(&entries);
        // Nobody watches these keys.
        plan.changed.clear();
        let is_held = matches!(plan.outcomes[..], [ApplyOutcome::KeyTransaction { held: true, .. }]);
        if !is_held || change.moves_rows() && !self.catalog.knows(part, table) {
            return Err(Fault::Statement(OVERTAKEN.into()));
        }
        if change.moves_rows() {
            self.settle(Scope::Rows(table, part))?;
        }
        let offload = (change.offloaded.rows() > 0).then(|| self.offload(&entries[0], &change)).transpose()?;
        if change.recalled.is_some() {
            self.expect_old_rows(table, part)?;
        }
        let (_, (recalled, committed)) = self.write_entries(&entries, None, |connection, catalog, journal| {
            let committed = shared.commit(connection, || {
                offload.iter().try_for_each(|offload| offload.delete_by_id(connection, catalog))?;
                let recalled = change.recalled.as_ref().map(|rows| insert(connection, catalog, table, part, rows));
                let (rows, bytes) = recalled.transpose()?.unwrap_or_default();
                shared.check_memory(connection, bytes).map(|()| (rows, bytes))
            })?;
            journal.note(&plan);
            Ok(committed)
        })?;
        offload.iter().for_each(|offload| offload.publish(&shared));
        if let (rows @ 1.., bytes) = recalled {
            shared.recalls.fetch_add(1, Relaxed);
            shared.partitions.get(part).0.changes.lock().note(table, index);
            shared.uncheckpointed.fetch_add(2 * bytes + shared.table_bytes(table), Relaxed);
            shared.checkpoints.note_new_rows(bytes);
            shared.checkpoints.note(&shared.options, bytes, rows);
            self.indexer.note(table, part, rows);
        }
        let outcome = self.publish(plan).pop();
        drop(committed);
        if let Some(offload) = offload {
            offload.count_deleted(&shared);
            self.sweep_tombstones()?;
            self.compactor.recount(table);
            // Writers may be waiting for the space, which only a checkpoint frees.
            if !shared.checkpoints.has_spare_room() {
                shared.checkpoints.request();
            }
        }
        outcome.ok_or_else(no_outcome)
    }

    /// Forgets the progress of all that goes through a partition's rows in the order of their `_idx`.
    fn expect_old_rows(&mut self, table: TableId, part: PartitionId) -> Result<(), Fault> {
        self.divisions.entry(part).and_modify(|division| _ = division.remove(&table));
        self.forget_indexes_of(table, part)
    }
}

/// Inserts recalled rows, and returns their number and size.
fn insert(
    connection: &Connection,
    catalog: &Catalog,
    table: TableId,
    part: PartitionId,
    (version, data): &(SchemaVersion, Bytes),
) -> Result<(u64, u64), Fault> {
    let physical = catalog.physical(table).filter(|it| *version <= it.definition.version);
    let physical = physical.ok_or_else(|| Fault::Statement(format!("table {table} has no version {version}")))?;
    let stored = physical.definition.at(*version);
    let rows = batch::decode(data.clone(), &arrow_schema::of_table(&Layout::with_ids(&stored)));
    let rows = rows.map_err(|error| Fault::Statement(error.to_string()))?;
    let parts: ArrayRef = Arc::new(UInt32Array::from_value(part.0, rows.num_rows()));
    let columns = [&[parts], rows.columns()].concat();
    let rows = RecordBatch::try_new(arrow_schema::of_table(&physical_columns(&stored)), columns)?;
    let size = (rows.num_rows() as u64, batch::value_bytes(&rows) as u64);
    let rows = catalog.learned.pads.pad(table, rows, HIDDEN_COLUMNS.len())?;
    conversion::append(connection, Relation::Live(table), physical, &stored, &rows).map(|()| size)
}
