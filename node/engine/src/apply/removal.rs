//! Removes partitions from the store. A first transaction makes the partition invisible to queries. Deleting its rows
//! from tables that others share may take minutes, so it is done in short steps between other work.

use std::collections::VecDeque;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use duckdb::Connection;
use raftduck_duckdb::Fault;
use raftduck_model::PartitionId;
use tokio::sync::oneshot;

use super::install::INCOMPLETE;
use super::{Applier, CheckpointRequest, Job};
use crate::apply::catalog::Catalog;
use crate::apply::schema_change;
use crate::apply::sweep::Sweep;
use crate::relation::Relation;
use crate::store::shared::Shared;
use crate::system_tables;

/// The time after a step in which other work comes first.
const PAUSE: Duration = Duration::from_millis(60);
/// How often to check whether a checkpoint has freed memory, while there is no other work.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A partition whose rows are being deleted.
pub(super) struct Removal {
    part: PartitionId,
    /// The index of its last applied entry.
    last: u64,
    sweep: Sweep,
    begun: Instant,
}

/// The removals in progress, oldest first, each with the sender that reports its end.
#[derive(Default)]
pub(super) struct Removals {
    all: VecDeque<(Removal, oneshot::Sender<CheckpointRequest>)>,
    /// The request for the checkpoint that has to free memory before the next step.
    checkpoint: Option<u64>,
    /// When the last step ended.
    stepped: Option<Instant>,
}

impl Removals {
    pub(super) fn add(&mut self, removal: Removal, finished: oneshot::Sender<CheckpointRequest>) {
        self.all.push_back((removal, finished));
    }
}

impl Applier {
    /// The next job, or None if no more will come. While there is none, this deletes rows of removed partitions. It
    /// also does so from time to time if there are jobs.
    pub(super) fn wait_for_job(&mut self, jobs: &mpsc::Receiver<Job>) -> Result<Option<Job>, Fault> {
        while !self.removals.all.is_empty() {
            let pause = if self.awaits_checkpoint() { POLL_INTERVAL } else { Duration::ZERO };
            match jobs.recv_timeout(pause) {
                Ok(job) => {
                    if self.removals.stepped.is_none_or(|stepped| stepped.elapsed() >= PAUSE) {
                        self.step()?;
                    }
                    return Ok(Some(job));
                }
                Err(mpsc::RecvTimeoutError::Timeout) => self.step()?,
                Err(mpsc::RecvTimeoutError::Disconnected) => return Ok(None),
            }
        }
        self.compact_until_job(jobs)
    }

    /// Begins to remove the partition. Returns None if the store has nothing of it. The first transaction and a
    /// checkpoint exclude each other: the transaction may drop tables, and a checkpoint that ended after it would
    /// report the partition's old position.
    pub(super) fn remove(&mut self, part: PartitionId) -> Result<Option<Removal>, Fault> {
        self.finish_removal(part)?;
        self.removed.insert(part);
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
                let deleted = shared.commit(connection, || delete(&shared, connection, catalog, part))?;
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
        let Some(at) = self.removals.all.iter().position(|(removal, _)| removal.part == part) else { return Ok(()) };
        let Some(sweep) = self.remaining(at) else { return Ok(()) };
        let sweep = self.sweep(sweep)?;
        self.record_progress(at, sweep);
        Ok(())
    }

    /// Whether the next step has to wait for a checkpoint.
    fn awaits_checkpoint(&mut self) -> bool {
        let completed = *self.shared.checkpoints.completed.borrow();
        if self.removals.checkpoint.is_some_and(|request| completed >= request) {
            self.removals.checkpoint = None;
            // Have DuckDB report how much memory the checkpoint has freed.
            self.shared.force_memory_check();
        }
        self.removals.checkpoint.is_some()
    }

    /// Deletes rows of the oldest removal for a short time. This takes up to a quarter of the memory, and leaves the
    /// rest to other work.
    fn step(&mut self) -> Result<(), Fault> {
        if self.awaits_checkpoint() {
            return Ok(());
        }
        let Some(sweep) = self.remaining(0) else { return Ok(()) };
        let (end, share) = (self.step_end(), self.shared.options.memory_bytes / 4);
        let sweep = self.sweep_step(sweep, |held| held > share || Instant::now() > end)?;
        self.record_progress(0, sweep);
        // Retry this too, since DuckDB needs memory even to report how much it uses.
        if self.shared.with_retries(|| self.shared.add_uncheckpointed(&self.connection, 0))? > share {
            self.removals.checkpoint = Some(self.shared.checkpoints.request());
        }
        self.removals.stepped = Some(Instant::now());
        Ok(())
    }

    /// The rows that a removal still has to delete. Tables may have been dropped since it began.
    fn remaining(&self, at: usize) -> Option<Sweep> {
        let mut sweep = self.removals.all.get(at)?.0.sweep.clone();
        sweep.retain_existing(&self.catalog);
        Some(sweep)
    }

    /// Records the progress of a removal, and reports its end to the caller.
    fn record_progress(&mut self, at: usize, sweep: Sweep) {
        if !sweep.is_done() {
            if let Some((removal, _)) = self.removals.all.get_mut(at) {
                removal.sweep = sweep;
            }
            return;
        }
        let Some((Removal { part, last, begun, .. }, finished)) = self.removals.all.remove(at) else { return };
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
