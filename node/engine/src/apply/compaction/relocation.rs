//! Moves one run on a thread and a connection of its own, so that rows can be appended and keys changed meanwhile.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use duckdb::Connection;
use raftduck_duckdb::Fault;
use raftduck_duckdb::instance::BLOCK_BYTES;
use raftduck_duckdb::nice::{self, Priority};
use raftduck_model::{LogIndex, PartitionId, Table};

use super::backlog::{PartitionBacklog, Policy, Sorted};
use super::progress::Progress;
use super::run::{NextRun, Run, Tail};
use crate::apply::write;
use crate::store::run_layout::RunLayout;
use crate::store::shared::Shared;

/// The next run of a partition. Until it is moved, the table must not be altered, and none of its rows deleted.
pub(super) struct Relocation {
    pub table: Arc<Table>,
    pub part: PartitionId,
    /// Rows of later entries are no part of the run. So `is_padded` and `before` hold, whatever is appended.
    pub applied: LogIndex,
    pub is_padded: bool,
    pub before: PartitionBacklog,
    /// The runs that follow `applied`. The progress passes them once it has reached them.
    pub sorted: Option<Sorted>,
    pub layout: RunLayout,
    pub policy: Policy,
}

pub(super) struct Relocated {
    /// What is left of [`Relocation::before`].
    pub after: PartitionBacklog,
    pub rows: u64,
    pub took: Duration,
}

/// Dropping it waits for the thread.
pub(super) struct Running {
    pub relocation: Arc<Relocation>,
    thread: Option<JoinHandle<Result<Option<Relocated>, Fault>>>,
}

impl Running {
    pub(super) fn is_finished(&self) -> bool {
        self.thread.as_ref().is_none_or(JoinHandle::is_finished)
    }

    /// None if a checkpoint came first, and nothing was done.
    pub(super) fn wait(mut self) -> Result<Option<Relocated>, Fault> {
        let Some(thread) = self.thread.take() else { return Ok(None) };
        thread.join().map_err(|_| Fault::Storage("compaction has panicked".into()))?
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        drop(self.thread.take().map(JoinHandle::join));
    }
}

impl Relocation {
    pub(super) fn start(self, shared: Arc<Shared>, connection: Connection) -> Result<Running, Fault> {
        let relocation = Arc::new(self);
        let own = Arc::clone(&relocation);
        let thread = nice::spawn_for_statements("compaction", move || {
            nice::lower_this_thread(Priority::Engine);
            // A checkpoint would change row ids, and may detach the file.
            let Some(_no_checkpoint) = shared.schema_lock.try_lock() else { return Ok(None) };
            shared.check_halted()?;
            own.run(&shared, &connection).map(Some)
        });
        Ok(Running { relocation, thread: Some(thread.map_err(|error| Fault::Memory(error.to_string()))?) })
    }

    fn run(&self, shared: &Shared, connection: &Connection) -> Result<Relocated, Fault> {
        let Self { ref table, part, applied, is_padded, before, ref sorted, ref layout, policy } = *self;
        let RunLayout { ref order, groups: run_groups, .. } = *layout;
        let tail = Tail {
            connection,
            table,
            part,
            first: before.progress.next,
            applied,
            stored_group_rows: policy.group_rows,
            run_groups,
        };
        let (begun, memory) = (Instant::now(), shared.options.memory_bytes);
        let found = tail.next_run(policy.unit(before, run_groups), shared.options.run_bytes(), is_padded)?;
        let after = |next, done: Option<Run>| PartitionBacklog {
            progress: Progress { next, open_rows: 0 },
            rows: before.rows.saturating_sub(done.map_or(0, |run| run.rows)),
        };
        let (moved, after) = match (found, sorted) {
            (Some(NextRun::Complete(run)), _) => (Some(run), after(run.next(), Some(run))),
            (Some(NextRun::Immovable(run)), _) => (None, after(run.next(), Some(run))),
            // No more rows can join these, and less than a row group would be mixed with others again.
            (Some(NextRun::Open(run)), Some(sorted)) => {
                let is_worth = run.rows >= before.progress.open_rows + policy.group_rows;
                (is_worth.then_some(run), after(sorted.ids.end, Some(run)))
            }
            (None, Some(sorted)) => (None, after(sorted.ids.end.max(before.progress.next), None)),
            (Some(NextRun::Open(run)), None)
                if policy.pending_rows(PartitionBacklog { rows: run.rows, ..before }, run_groups) > 0 =>
            {
                let progress = Progress { open_rows: run.rows, ..before.progress };
                (Some(run), PartitionBacklog { progress, rows: run.rows })
            }
            // Rows were deleted since they were counted.
            _ => {
                let after = PartitionBacklog { rows: tail.count()?, ..before };
                return Ok(Relocated { after, rows: 0, took: begun.elapsed() });
            }
        };
        // DuckDB holds a block for each row group with a deleted row.
        let moved = moved.filter(|run| run.source_groups * BLOCK_BYTES <= memory / 4);
        let mut is_committing = false;
        let written = write::atomically(connection, || {
            if let Some(run) = moved {
                tail.relocate(run, &shared.schemas.expressions(table.id).moved(), order)?;
            }
            after.progress.write(connection, table.id, part, order)?;
            // No other transaction may take the memory between the check and the commit.
            let alone = shared.checkpoints.journal();
            shared.check_memory(connection, moved.map_or(0, |run| run.bytes))?;
            is_committing = true;
            Ok(alone)
        });
        if is_committing && let Err(fault) = &written {
            // DuckDB may have appended only some columns, which no checkpoint must write.
            shared.halt(&format!("compacting table {} failed: {fault}", table.id));
        }
        let _alone = written?;
        let (rows, took) = (moved.map_or(0, |run| run.rows), begun.elapsed());
        shared.force_memory_check();
        shared.attachment.count_written(rows * table.columns.len() as u64);
        // A restart does not have to repeat this, so it makes no checkpoint urgent.
        shared.checkpoints.note(&shared.options, 0, 0);
        shared.stats.lock().compacted_rows += rows;
        tracing::debug!(table = %table.id, %part, rows, ?took, "a run was compacted");
        Ok(Relocated { after, rows, took })
    }
}
