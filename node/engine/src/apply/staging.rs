//! Writes the rows of a streamed snapshot to their tables while it arrives.
//!
//! Only rows beyond the partition's applied position are staged, so deleting them restores its state. That happens
//! before its next entry is applied. Until then, or until the install, no query sees the partition.

use std::sync::Arc;
use std::time::Instant;

use arrow::array::RecordBatch;
use raftduck_duckdb::Fault;
use raftduck_model::{PartitionId, TableId};

use super::catalog::staging_id;
use super::sweep::Sweep;
use super::{Applier, schema_change, write};
use crate::past;
use crate::relation::Relation;
use crate::snapshot::folder::TemporaryFolder;
use crate::snapshot::incoming::Incoming;
use crate::snapshot::inventory::Differences;
use crate::snapshot::manifest::Manifest;
use crate::snapshot::{InstallError, install};

impl Applier {
    /// Ends the partition's earlier stream, but keeps its rows.
    pub(crate) fn begin_stream(
        &mut self,
        part: PartitionId,
        stream: u64,
        folder: TemporaryFolder,
    ) -> Result<Arc<Incoming>, Fault> {
        self.finish_removal(part)?;
        self.end_stream(part);
        let incoming = Arc::new(Incoming::new(part, stream, self.first_new(part), folder));
        self.shared.incoming.lock().insert(part, Arc::clone(&incoming));
        Ok(incoming)
    }

    pub(super) fn end_stream(&self, part: PartitionId) {
        // Its files are deleted without the lock.
        let _ended = self.shared.incoming.lock().remove(&part);
    }

    pub(super) fn check_current(&self, incoming: &Incoming) -> Result<(), Fault> {
        let is_current =
            self.shared.incoming.lock().get(&incoming.part).is_some_and(|known| known.stream == incoming.stream);
        is_current.then_some(()).ok_or_else(|| Fault::Statement(InstallError::Superseded.to_string()))
    }

    /// A step towards deleting the staged rows that the snapshot sends again or lacks. The last one prepares its
    /// tables.
    pub(crate) fn follow_plan(&mut self, incoming: &Incoming, sweep: &mut Option<Sweep>) -> Result<Option<()>, Fault> {
        self.check_current(incoming)?;
        let (part, plan) = (incoming.part, incoming.plan()?);
        if !self.sweep_staged(part, &plan.differences, sweep)? {
            return Ok(None);
        }
        // Nothing might ever come for a replica that is not behind, so it must not be hidden.
        let [sent, applied] =
            [plan.manifest.last, self.shared.partitions.get(part).applied().last].map(|id| id.map(|id| id.index));
        if sent > applied {
            self.set_staged_tables(&plan.manifest, &plan.pasts).map(Some)
        } else {
            self.release_staged_tables(part).map(Some)
        }
    }

    /// Writes and removes the first of the batches. None while some are left.
    pub(crate) fn stage_rows(
        &mut self,
        incoming: &Incoming,
        batches: &mut Vec<(Relation, RecordBatch)>,
    ) -> Result<Option<()>, Fault> {
        self.check_current(incoming)?;
        let (shared, manifest) = (&self.shared, &incoming.plan()?.manifest);
        let (count, bytes) = self.write(|connection, catalog, _| {
            write::atomically(connection, || {
                let (end, mut count, mut bytes) = (self.step_end(), 0, 0);
                while let Some((relation, batch)) = batches.get(count).filter(|_| count == 0 || Instant::now() < end) {
                    let physical =
                        catalog.physical(relation.table()).filter(|_| shared.schemas.is_staged(incoming.part));
                    install::append_rows(shared, connection, manifest, *relation, physical, batch)?;
                    (count, bytes) = (count + 1, bytes + batch.get_array_memory_size() as u64);
                }
                shared.check_memory(connection, bytes).map(|()| (count, bytes))
            })
        })?;
        let values = batches.drain(..count).map(|(_, batch)| (batch.num_rows() * batch.num_columns()) as u64);
        shared.attachment.count_written(values.sum());
        shared.checkpoints.note_unlogged(&shared.options, bytes);
        Ok(batches.is_empty().then_some(()))
    }

    /// Restores the partition's state from before any stream.
    pub(super) fn discard_staged(&mut self, part: PartitionId) -> Result<(), Fault> {
        let mut sweep = None;
        while self.discard_step(part, &mut sweep)?.is_none() {}
        Ok(())
    }

    pub(crate) fn discard_step(&mut self, part: PartitionId, sweep: &mut Option<Sweep>) -> Result<Option<()>, Fault> {
        // A stream that began between two steps may have written to tables that are swept already.
        if self.shared.incoming.lock().contains_key(&part) {
            *sweep = None;
        }
        self.end_stream(part);
        if self.shared.schemas.is_staged(part) && !self.sweep_staged(part, &Differences::default(), sweep)? {
            return Ok(None);
        }
        self.release_staged_tables(part).map(Some)
    }

    pub(super) fn release_staged_tables(&mut self, part: PartitionId) -> Result<(), Fault> {
        if self.shared.schemas.is_staged(part) { self.set_staged_tables(&Manifest::empty(part), &[]) } else { Ok(()) }
    }

    fn first_new(&self, part: PartitionId) -> u64 {
        let state = self.shared.partitions.get(part);
        state.applied().last.map_or(0, |_| state.last_row_index(part) + 1)
    }

    /// Deletes some of the staged rows that differ. True once none is left.
    fn sweep_staged(
        &mut self,
        part: PartitionId,
        differences: &Differences,
        sweep: &mut Option<Sweep>,
    ) -> Result<bool, Fault> {
        self.finish_relocation()?;
        let mut left = sweep.take().unwrap_or_else(|| {
            let relations =
                self.catalog.tables().flat_map(|table| Relation::all_of(table, &self.shared.schemas.pasts.read()));
            install::stale_rows(
                &self.shared.aliases(),
                part,
                relations.collect(),
                differences,
                self.first_new(part)..u64::MAX,
            )
        });
        left.retain_existing(&self.catalog);
        let end = self.step_end();
        Ok(sweep.insert(self.sweep_step(left, |held| self.shared.is_full(held) || Instant::now() > end)?).is_done())
    }

    fn set_staged_tables(&mut self, manifest: &Manifest, pasts: &[TableId]) -> Result<(), Fault> {
        self.settle_for(manifest)?;
        let (shared, id) = (Arc::clone(&self.shared), staging_id(manifest.partition));
        let (_no_checkpoint, ((physical, pasts), _committed)) =
            self.write_with_lock(Some(&shared.schema_lock), |connection, catalog, _| {
                let most = shared.attachment.max_group_rows();
                let sizes = schema_change::prepare_migration(connection, catalog, &manifest.tables, most)?;
                shared.commit(connection, || {
                    let physical = install::replace_tables(connection, catalog, id, manifest, &sizes)?;
                    pasts.iter().try_for_each(|table| past::create(connection, *table))?;
                    Ok((physical, past::existing(connection)?))
                })
            })?;
        self.learn_tables(id, manifest, physical);
        *shared.schemas.pasts.write() = pasts;
        Ok(())
    }
}
