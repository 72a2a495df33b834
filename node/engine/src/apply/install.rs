//! Replaces a partition's state with a snapshot.

use std::collections::BTreeMap;
use std::sync::Arc;

use raftduck_duckdb::Fault;
use raftduck_model::kv::History;
use raftduck_model::{PartitionId, TableId};

use super::catalog::{PhysicalTable, staging_id};
use super::{Applier, CheckpointRequest};
use crate::snapshot::install::{self, Installed, Progress, Step, VerifiedSnapshot};
use crate::snapshot::manifest::Manifest;
use crate::store::state::LastChanges;
use crate::write_buffer::Scope;

/// Why a partition counts as inconsistent while it is being removed or installed.
pub(super) const INCOMPLETE: &str = "a part of it is missing: it was being removed, or replaced with a snapshot";

impl Applier {
    /// Goes on with an install, and returns the request for the checkpoint that completes it. Only a streamed snapshot
    /// pauses for other work, with None. No checkpoint begins during a transaction, since the first may change tables.
    pub(crate) fn install(
        &mut self,
        snapshot: &VerifiedSnapshot,
        before: &mut Option<Progress>,
    ) -> Result<Option<CheckpointRequest>, Fault> {
        let (shared, part) = (Arc::clone(&self.shared), snapshot.manifest.partition);
        self.finish_removal(part)?;
        match &snapshot.incoming {
            Some(incoming) => self.check_current(incoming)?,
            None => self.discard_staged(part)?,
        }
        self.settle_for(&snapshot.manifest)?;
        self.compactor.forget(part, &shared);
        self.forget_indexes(part)?;
        let state = shared.partitions.get(part);
        let (installed, committed, _no_checkpoint) = loop {
            let (no_checkpoint, (step, committed)) =
                self.write_with_lock(Some(&shared.schema_lock), |connection, catalog, journal| {
                    let written = install::write(&shared, connection, catalog, snapshot, before.as_ref())?;
                    journal.forget(part);
                    Ok(written)
                })?;
            let Step { progress, physical, pasts, installed } = step;
            if let Some(physical) = physical {
                self.learn_tables(part, &snapshot.manifest, physical);
                self.catalog.forget_partition(staging_id(part));
            }
            *shared.schemas.pasts.write() = pasts;
            if let Some(installed) = installed {
                break (installed, committed, no_checkpoint);
            }
            self.shared.inconsistent.lock().insert(part, INCOMPLETE.into());
            state.clear(self.shared.options.keys_per_partition);
            self.shared.partitions.count_value_bytes();
            *before = Some(progress);
            if snapshot.incoming.is_some() {
                return Ok(None);
            }
        };
        let Installed { keys, values, applied, rows } = installed;
        let last = applied.index();
        self.forget_division(part);
        *state.0.keys.lock() = keys;
        state.replace_values(values);
        self.shared.partitions.count_value_bytes();
        *state.0.history.lock() = History::since(last);
        *state.0.changes.lock() = LastChanges::since(last);
        state.0.applied.send_replace(applied);
        self.shared.inconsistent.lock().remove(&part);
        drop(committed);
        // The partition may have been blocked by an entry that the snapshot includes.
        self.shared.failed_entries.applied(part, last.0);
        self.shared.stats.lock().applied_transaction(rows);
        self.shared.attachment.count_written(snapshot.manifest.values());
        self.end_stream(part);
        Ok(Some(self.shared.checkpoints.request()))
    }

    /// Settles the rows of the manifest's partition, and of the tables that it changes.
    pub(super) fn settle_for(&mut self, manifest: &Manifest) -> Result<(), Fault> {
        self.settle(Scope::Partition(manifest.partition))?;
        for table in &manifest.tables {
            if self.shared.schemas.stored_version(table.id).is_some_and(|stored| stored < table.version) {
                self.flush(Scope::Table(table.id))?;
            }
        }
        Ok(())
    }

    /// Brings the catalog in line with [`install::replace_tables`]. Otherwise, another partition that drops one of
    /// these tables could delete its physical table.
    pub(super) fn learn_tables(
        &mut self,
        part: PartitionId,
        manifest: &Manifest,
        physical: BTreeMap<TableId, PhysicalTable>,
    ) {
        self.shared.force_memory_check();
        self.catalog.forget_partition(part);
        physical.into_values().for_each(|physical| self.catalog.set_physical(physical));
        manifest.versions.iter().for_each(|(table, version)| self.catalog.learn(part, *table, *version));
    }
}
