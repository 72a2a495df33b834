//! Removes partitions from the store. A first transaction makes the partition invisible to queries. Deleting its rows
//! from tables that others share may take minutes, so it is done in short steps between other work.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use duckdb::Connection;
use raftduck_duckdb::Fault;
use raftduck_model::PartitionId;
use tokio::sync::oneshot;

use super::background::{Pause, Task};
use super::install::INCOMPLETE;
use super::{Applier, CheckpointRequest};
use crate::apply::catalog::Catalog;
use crate::apply::schema_change;
use crate::apply::sweep::Sweep;
use crate::relation::Relation;
use crate::store::shared::Shared;
use crate::system_tables;
use crate::write_buffer::Scope;

/// A partition whose rows are being deleted.
pub(super) struct Removal {
    part: PartitionId,
    /// The index of its last applied entry.
    last: u64,
    sweep: Sweep,
    begun: Instant,
}

/// The removals in progress, oldest first, each with the sender that reports its end.
pub(super) type Removals = VecDeque<(Removal, oneshot::Sender<CheckpointRequest>)>;

impl Applier {
    /// Begins to remove a partition. `finished` learns of the end, unless the caller no longer waits.
    pub(crate) fn begin_removal(
        &mut self,
        part: PartitionId,
        finished: oneshot::Sender<CheckpointRequest>,
    ) -> Option<()> {
        let removed = self.settle(Scope::Partition(part)).and_then(|()| self.remove(part));
        self.compactor.forget(part, &self.shared);
        // If the store has halted, the caller has to find the reason once the sender is dropped.
        match self.or_halt(&format!("removing partition {part}"), removed)? {
            Some(removal) => self.removals.push_back((removal, finished)),
            None => _ = finished.send(self.shared.checkpoints.request()),
        }
        self.background.pause(Task::Removal, Pause::BRIEF);
        Some(())
    }

    /// Makes the partition invisible. Returns None if the store has nothing of it. The first transaction and a
    /// checkpoint exclude each other: the transaction may drop tables, and a checkpoint that ended after it would
    /// report the partition's old position.
    fn remove(&mut self, part: PartitionId) -> Result<Option<Removal>, Fault> {
        self.finish_removal(part)?;
        self.removed.insert(part);
        self.forget_indexes(part)?;
        self.end_stream(part);
        let was_staged = self.shared.schemas.is_staged(part);
        self.shared.failed_entries.forget(part);
        let state = self.shared.partitions.get(part);
        let unsound = self.shared.inconsistent.lock().contains_key(&part);
        let last = match state.applied().last {
            Some(last) => last.index,
            // If the process ended between two transactions of an install, only the partition's tables may be left.
            None if unsound || was_staged || !self.shared.schemas.tables(part).is_empty() => 0,
            // A partition has a position as soon as anything of it is applied.
            None => return Ok(None),
        };
        let begun = Instant::now();
        let shared = Arc::clone(&self.shared);
        let (no_checkpoint, (sweep, committed)) =
            self.write_with_lock(Some(&shared.schema_lock), |connection, catalog, journal| {
                let deleted = shared.commit_spans(connection, || delete(&shared, connection, catalog, part))?;
                journal.forget(part);
                Ok(deleted)
            })?;
        self.catalog.forget_partition(part);
        self.shared.inconsistent.lock().insert(part, INCOMPLETE.into());
        state.clear(self.shared.options.keys_per_partition);
        self.shared.partitions.count_value_bytes();
        drop(committed);
        drop(no_checkpoint);
        if was_staged {
            self.release_staged_tables(part)?;
        }
        Ok(Some(Removal { part, last, sweep, begun }))
    }

    /// Finishes the removal of a partition that is being added again, if there is one.
    pub(super) fn finish_removal(&mut self, part: PartitionId) -> Result<(), Fault> {
        let Some(at) = self.removals.iter().position(|(removal, _)| removal.part == part) else { return Ok(()) };
        let Some(sweep) = self.remaining(at) else { return Ok(()) };
        let sweep = self.sweep(sweep)?;
        self.record_progress(at, sweep);
        Ok(())
    }

    /// Deletes rows of the oldest removal for a short time.
    pub(super) fn removal_step(&mut self) -> Result<Pause, Fault> {
        let Some(sweep) = self.remaining(0) else { return Ok(Pause::IDLE) };
        let sweep = self.sweep_briefly(sweep)?;
        self.record_progress(0, sweep);
        let is_full = self.needs_checkpoint()?;
        Ok(if is_full { Pause::until_checkpoint(self.shared.checkpoints.request()) } else { Pause::BRIEF })
    }

    /// The rows that a removal still has to delete. Tables may have been dropped since it began.
    fn remaining(&self, at: usize) -> Option<Sweep> {
        let mut sweep = self.removals.get(at)?.0.sweep.clone();
        sweep.retain_existing(&self.catalog);
        Some(sweep)
    }

    /// Records the progress of a removal, and reports its end to the caller.
    fn record_progress(&mut self, at: usize, sweep: Sweep) {
        if !sweep.is_done() {
            if let Some((removal, _)) = self.removals.get_mut(at) {
                removal.sweep = sweep;
            }
            return;
        }
        let Some((Removal { part, last, begun, .. }, finished)) = self.removals.remove(at) else { return };
        let rows = sweep.deleted;
        self.forget_division(part);
        self.shared.inconsistent.lock().remove(&part);
        self.shared.stats.lock().applied_transaction(0);
        tracing::info!(%part, last, rows, took = ?begun.elapsed(), "a partition was removed");
        // Sending fails if the caller no longer waits.
        let _ = finished.send(self.shared.checkpoints.request());
    }
}

/// Deletes the partition from the file in the current transaction, and drops the tables that no other partition knows.
/// Returns its rows in the other tables, which are still to be deleted.
fn delete(shared: &Shared, connection: &Connection, catalog: &Catalog, part: PartitionId) -> Result<Sweep, Fault> {
    // Tables that the partition itself has dropped may still contain its rows.
    let (others, own): (Vec<_>, Vec<_>) = catalog.tables().partition(|table| catalog.others_know(part, *table));
    let pasts = catalog.learned.pasts.read().clone();
    let mut sweep = Sweep::of(
        &shared.aliases(),
        part,
        others.into_iter().flat_map(|table| Relation::all_of(table, &pasts)).collect(),
    );
    for table in own {
        schema_change::drop_physical(connection, table)?;
    }
    system_tables::delete_partition(connection, part)?;
    if !shared.may_split() {
        // An older release would not know that these rows are to be deleted.
        sweep.resume(shared, connection, |_| false)?;
    }
    Ok(sweep)
}
