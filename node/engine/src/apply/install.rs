//! Replaces a partition's state with a snapshot.

use std::sync::Arc;

use raftduck_model::PartitionId;
use raftduck_model::kv::History;

use super::{Applier, CheckpointRequest};
use crate::fault::Fault;
use crate::snapshot::InstallError;
use crate::snapshot::install::{self, Installed, Step, VerifiedSnapshot};
use crate::store::state::LastChanges;

/// Why a partition counts as inconsistent while it is being removed or installed.
pub(super) const INCOMPLETE: &str = "a part of it is missing: it was being removed, or replaced with a snapshot";

impl Applier {
    /// Replaces the partition's state with a snapshot, in as many transactions as the memory requires. No checkpoint
    /// begins during them, since the first one may change tables.
    pub(super) fn install(
        &mut self,
        part: PartitionId,
        snapshot: &VerifiedSnapshot,
    ) -> Result<Result<CheckpointRequest, InstallError>, Fault> {
        self.finish_removal(part)?;
        let state = self.shared.partitions.get(part);
        if let Some(applied) = state.applied().last
            && snapshot.manifest.last.is_none_or(|last| last.index < applied.index)
        {
            return Ok(Err(InstallError::Behind(applied)));
        }
        let shared = Arc::clone(&self.shared);
        let mut before = None;
        let (installed, committed, _no_checkpoint) = loop {
            let written = self.write_with_lock(Some(&shared.schema_lock), |connection, catalog, journal| {
                let written = install::write(&shared, connection, catalog, snapshot, before.as_ref())?;
                journal.forget(part);
                Ok(written)
            });
            let (no_checkpoint, (step, committed)) = match written {
                Ok(written) => written,
                Err(Fault::Statement(reason)) => return Ok(Err(InstallError::Rows(reason))),
                Err(fault) => return Err(fault),
            };
            let Step { progress, physical, pasts, installed } = step;
            if let Some(physical) = physical {
                shared.force_memory_check();
                self.catalog.forget_partition(part);
                physical.into_values().for_each(|physical| self.catalog.set_physical(physical));
                // The file already has these versions. If the catalog did not, another partition that drops one of
                // these tables could delete its physical table.
                let versions = &snapshot.manifest.versions;
                versions.iter().for_each(|(table, version)| self.catalog.learn(part, *table, *version));
            }
            *shared.schemas.pasts.write() = pasts;
            if let Some(installed) = installed {
                break (installed, committed, no_checkpoint);
            }
            self.shared.inconsistent.lock().insert(part, INCOMPLETE.into());
            state.clear(self.shared.options.keys_per_partition);
            self.shared.partitions.count_value_bytes();
            before = Some(progress);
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
        Ok(Ok(self.shared.checkpoints.request()))
    }
}
