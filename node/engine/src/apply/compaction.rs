//! Rewrites rows into row groups of one partition, sorted by their table's sort key.
//!
//! A step moves one `run` in one transaction, between two jobs of the apply thread. Rows keep their hidden columns, so
//! no reader, log or other replica can tell, and a crash loses only the work since the last checkpoint.

mod backlog;
mod progress;
pub(super) mod run;

use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use duckdb::Connection;
use raftduck_model::{ColumnId, Feature, PartitionId, Table, TableId};

use self::backlog::{Backlog, PartitionBacklog, Policy, Task};
use self::progress::Progress;
use self::run::{NextRun, Tail};
use super::{Applier, Job};
use crate::apply::catalog::physical_column;
use crate::apply::write;
use crate::fault::Fault;
use crate::store::layout::Compaction;
use crate::store::options::BLOCK_BYTES;
use crate::store::shared::Shared;

/// How often to look for work while there is none, and while it has to wait for a checkpoint.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const RETRY_PAUSE: Duration = Duration::from_secs(60);
/// The pause after a step is as long as the step. Other work extends it by so many times its own duration...
const YIELD_FACTOR: u32 = 4;
/// ...up to so many times the step's. So compaction takes between a half and a twentieth of the thread's time.
const MAX_PAUSE_FACTOR: u32 = 19;
/// The most bytes of a run, which bounds how long a step holds up entries.
const MAX_RUN_BYTES: u64 = 64 << 20;
/// No rows move while a query or an export is older than this. DuckDB would hold memory for them until its end.
const LONG_READ: Duration = Duration::from_secs(2);
/// Only a checkpoint frees the space that moved rows had.
const CHECKPOINT_ROWS: u64 = 1 << 21;

pub(super) struct Compactor {
    tables: BTreeMap<TableId, Backlog>,
    /// The table of the last step. Tables take turns.
    last: TableId,
    /// When the next step begins, and how long other work can delay it.
    due: Instant,
    latest: Instant,
    /// The rows that were moved since a checkpoint was last requested.
    moved: u64,
}

impl Compactor {
    pub(super) fn new() -> Self {
        let (tables, now) = (BTreeMap::new(), Instant::now());
        Self { tables, last: TableId(0), due: now, latest: now, moved: 0 }
    }

    pub(super) fn note(&mut self, table: TableId, part: PartitionId, rows: u32) {
        self.tables.entry(table).and_modify(|backlog| backlog.add(part, rows.into(), Instant::now()));
    }

    /// Has the rows counted again, after a partition was installed or removed.
    pub(super) fn forget(&mut self, part: PartitionId) {
        for backlog in self.tables.values_mut() {
            backlog.rows = None;
            backlog.partitions.remove(&part);
        }
    }

    fn pause(&mut self, least: Duration, most: Duration) {
        (self.due, self.latest) = (Instant::now() + least, Instant::now() + most);
    }

    pub(super) fn yield_to(&mut self, work: Duration) {
        self.due = self.latest.min(self.due + work * YIELD_FACTOR);
    }
}

impl Applier {
    /// The next job, or None if no more will come. Takes the steps that are due until then.
    pub(super) fn compact_until_job(&mut self, jobs: &mpsc::Receiver<Job>) -> Result<Option<Job>, Fault> {
        if self.shared.options.compaction == Compaction::Off {
            return Ok(jobs.recv().ok());
        }
        loop {
            if self.compactor.due <= Instant::now() && self.shared.running.count() > 0 {
                self.compactor.due = self.compactor.latest;
            }
            if self.compactor.due <= Instant::now() {
                self.compaction_step()?;
            }
            match jobs.recv_timeout(self.compactor.due.saturating_duration_since(Instant::now())) {
                Err(mpsc::RecvTimeoutError::Timeout) => {}
                job => return Ok(job.ok()),
            }
        }
    }

    /// Does the next task if there is one, and sets the time of the next step.
    fn compaction_step(&mut self) -> Result<(), Fault> {
        let (shared, begun) = (Arc::clone(&self.shared), Instant::now());
        let is_eager = shared.options.compaction == Compaction::Eager;
        let policy = Policy { group_rows: shared.attachment.max_group_rows(), is_eager };
        let idle = if is_eager { POLL_INTERVAL } else { IDLE_INTERVAL };
        self.compactor.pause(idle, idle);
        if !Feature::Compaction.is_at(shared.schemas.level()) {
            return Ok(());
        }
        let Some((table, task)) = self.next_task(policy) else { return Ok(()) };
        // A checkpoint would change row ids, and may detach the file.
        let Some(_no_checkpoint) = shared.schema_lock.try_lock() else {
            self.compactor.pause(POLL_INTERVAL, POLL_INTERVAL);
            return Ok(());
        };
        shared.check_halted()?;
        self.compactor.last = table;
        match self.run_task(table, task, policy) {
            Ok(true) => self.compactor.pause(begun.elapsed(), begun.elapsed() * MAX_PAUSE_FACTOR),
            Ok(false) => {}
            // Queries report a damaged block, and the store goes on serving what it can read.
            Err(fault @ Fault::Storage(_)) if self.connection.execute_batch("FROM store.main.format").is_err() => {
                return Err(fault);
            }
            Err(fault) => {
                tracing::warn!(%table, %fault, "a table cannot be compacted now");
                self.compactor.tables.entry(table).and_modify(|backlog| backlog.retry_at = Some(begun + RETRY_PAUSE));
            }
        }
        Ok(())
    }

    /// Brings the backlogs in line with the catalog, publishes their state, and chooses a task.
    fn next_task(&mut self, policy: Policy) -> Option<(TableId, Task)> {
        let (sort_keys, now) = (Arc::clone(&self.shared.sort_keys.lock()), Instant::now());
        let Compactor { tables, last, .. } = &mut self.compactor;
        let current = sort_keys.iter().filter_map(|(table, key)| {
            let order = order_by(&self.catalog.physical(*table)?.definition, key);
            let known = tables.remove(table).filter(|backlog| backlog.order == order);
            Some((*table, known.unwrap_or_else(|| Backlog::new(order, now))))
        });
        *tables = current.collect();

        let partitions: Vec<PartitionId> = self.shared.partitions.indexes().into_keys().collect();
        self.shared.stats.lock().pending_compaction_rows = tables.values().map(|it| it.pending_rows(policy)).sum();
        let mut in_turn = tables.iter().filter(|(table, _)| **table > *last).chain(tables.range(..=*last));
        in_turn.find_map(|(table, backlog)| Some((*table, backlog.next_task(&partitions, policy, now)?)))
    }

    /// Returns false if the task has to wait for readers, memory or space.
    fn run_task(&mut self, id: TableId, task: Task, policy: Policy) -> Result<bool, Fault> {
        let Self { connection, catalog, shared, compactor, .. } = self;
        let Some((physical, backlog)) = catalog.physical(id).zip(compactor.tables.get_mut(&id)) else {
            return Ok(true);
        };
        let tail =
            |part, progress: Progress| Tail { connection, table: &physical.definition, part, first: progress.next };
        match task {
            Task::CountTable => {
                let count = format!("SELECT count(*) FROM store.main.{}", id.physical_name());
                backlog.rows = Some(connection.query_row(&count, [], |row| row.get(0))?);
            }
            Task::CountPartition(part) => {
                let progress = Progress::read(connection, id, part, &backlog.order)?;
                backlog.partitions.insert(part, PartitionBacklog { progress, rows: tail(part, progress).count()? });
            }
            Task::Compact(..) if !policy.is_eager && shared.running.reads_for(LONG_READ) => return Ok(false),
            Task::Compact(part, before) => {
                let has_room = has_room(shared, connection)?;
                if compactor.moved >= if has_room { CHECKPOINT_ROWS } else { 1 } {
                    compactor.moved = 0;
                    shared.checkpoints.request();
                }
                if !has_room {
                    return Ok(false);
                }
                let (after, moved) = compact(shared, &tail(part, before.progress), &backlog.order, before, policy)?;
                backlog.partitions.insert(part, after);
                compactor.moved += moved;
            }
        }
        Ok(true)
    }
}

/// The physical table lacks a column that no log here has named yet. All of its rows have the same value then.
fn order_by(table: &Table, key: &[ColumnId]) -> String {
    let columns = key.iter().filter_map(|id| table.position_of(*id)).map(|place| physical_column(table, place) + ", ");
    columns.collect::<String>() + "_idx, _ord"
}

/// Whether a step leaves enough for entries, so that neither a query is ended nor a row refused because of it.
fn has_room(shared: &Shared, connection: &Connection) -> Result<bool, Fault> {
    shared.force_memory_check();
    Ok(shared.add_uncheckpointed(connection, 0)? <= shared.options.memory_bytes / 4
        && !shared.attachment.is_too_wide(shared.schemas.widest())
        && (shared.options.compaction == Compaction::Eager || shared.checkpoints.has_spare_room()))
}

/// Moves the partition's next run. Returns what is left, and the number of rows that were moved.
fn compact(
    shared: &Shared,
    tail: &Tail<'_>,
    order: &str,
    before: PartitionBacklog,
    policy: Policy,
) -> Result<(PartitionBacklog, u64), Fault> {
    let Tail { connection, table, part, .. } = *tail;
    let (begun, memory) = (Instant::now(), shared.options.memory_bytes);
    let found =
        tail.next_run(policy.unit(before), MAX_RUN_BYTES.min(memory / 16), shared.schemas.pads.are_in(table.id))?;
    let (run, after) = match found {
        Some(NextRun::Complete(run) | NextRun::Immovable(run)) => {
            let progress = Progress { next: run.next(), open_rows: 0 };
            (run, PartitionBacklog { progress, rows: before.rows.saturating_sub(run.rows) })
        }
        Some(NextRun::Open(run)) if run.rows > before.progress.open_rows => {
            (run, PartitionBacklog { progress: Progress { open_rows: run.rows, ..before.progress }, ..before })
        }
        // Rows were deleted since they were counted.
        _ => return Ok((PartitionBacklog { rows: tail.count()?, ..before }, 0)),
    };
    // DuckDB holds a block for each row group with a deleted row.
    let moves = !matches!(found, Some(NextRun::Immovable(_)))
        && tail.groups_of(run, policy.group_rows)? * BLOCK_BYTES <= memory / 4;
    let _journal = shared.checkpoints.journal();
    let mut is_committing = false;
    let written = write::atomically(connection, || {
        if moves {
            tail.relocate(run, order)?;
            shared.check_memory(connection, run.bytes)?;
        }
        after.progress.write(connection, table.id, part, order)?;
        is_committing = true;
        Ok(())
    });
    if is_committing && let Err(fault) = &written {
        // DuckDB may have appended only some columns, which no checkpoint must write.
        shared.halt(&format!("compacting table {} failed: {fault}", table.id));
    }
    written?;
    let moved = if moves { run.rows } else { 0 };
    shared.force_memory_check();
    shared.attachment.count_written(moved * table.columns.len() as u64);
    // A restart does not have to repeat this, so it makes no checkpoint urgent.
    shared.checkpoints.note(&shared.options, 0, 0);
    shared.stats.lock().compacted_rows += moved;
    tracing::debug!(table = %table.id, %part, moved, took = ?begun.elapsed(), "a run was compacted");
    Ok((after, moved))
}
