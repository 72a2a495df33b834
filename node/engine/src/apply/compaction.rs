//! Rewrites rows into row groups of one partition, sorted by their table's sort key.
//!
//! The apply thread decides between two jobs what is due, and a `relocation` moves one `run` in one transaction. Rows
//! keep their hidden columns, so no reader, log or other replica can tell, and a crash loses only the work since the
//! last checkpoint. Runs that the write buffer has written are passed over.

mod backlog;
mod progress;
mod relocation;
mod run;

pub(super) use self::run::row_bytes;

use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use duckdb::Connection;
use raftduck_duckdb::Fault;
use raftduck_model::{Feature, LogIndex, PartitionId, TableId};

use self::backlog::{Backlog, PartitionBacklog, Policy, Sorted, Task};
use self::progress::Progress;
use self::relocation::{Relocated, Relocation, Running};
use self::run::Tail;
use super::{Applier, Job};
use crate::store::layout::Compaction;
use crate::store::run_layout::RunLayout;
use crate::store::shared::Shared;
use crate::write_buffer::{Flushed, FlushedRun};

/// How often to look for work while there is none, and while a checkpoint or a relocation runs.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const RETRY_PAUSE: Duration = Duration::from_secs(60);
/// The pause after a step is as long as the step. Other work extends it by so many times its own duration...
const YIELD_FACTOR: u32 = 4;
/// ...up to so many times the step's. So compaction takes between a half and a twentieth of a thread's time.
const MAX_PAUSE_FACTOR: u32 = 19;
/// Work delays a step until at most this long after its own end. On an overloaded machine, both take many seconds, and
/// the pause would otherwise outlast the load by minutes.
const MAX_DELAY: Duration = Duration::from_secs(5);
/// No rows move while a query or an export is older than this. DuckDB would hold memory for them until its end.
const LONG_READ: Duration = Duration::from_secs(2);
/// Only a checkpoint frees the space that moved rows had. One follows so many rows, and the end of all work.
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
    running: Option<Running>,
}

impl Compactor {
    pub(super) fn new() -> Self {
        let (tables, now) = (BTreeMap::new(), Instant::now());
        Self { tables, last: TableId(0), due: now, latest: now, moved: 0, running: None }
    }

    pub(super) fn note(&mut self, table: TableId, part: PartitionId, rows: u64) {
        self.tables.entry(table).and_modify(|backlog| backlog.add(part, rows, Instant::now()));
    }

    fn note_flushes(&mut self, shared: &Shared) {
        for Flushed { table, part, rows, run } in shared.buffer.take_flushed() {
            let Some(backlog) = self.tables.get_mut(&table) else { continue };
            match run.filter(|run| run.layout == backlog.layout) {
                Some(FlushedRun { ids, is_adjacent, .. }) => {
                    backlog.add_sorted(part, Sorted { ids, rows, since: Instant::now() }, is_adjacent);
                }
                None => backlog.add(part, rows, Instant::now()),
            }
        }
    }

    /// Has the rows counted again, after a partition was installed or removed.
    pub(super) fn forget(&mut self, part: PartitionId, shared: &Shared) {
        self.note_flushes(shared);
        for backlog in self.tables.values_mut() {
            backlog.rows = None;
            backlog.partitions.remove(&part);
            backlog.sorted.remove(&part);
        }
    }

    fn pause(&mut self, least: Duration, most: Duration) {
        (self.due, self.latest) = (Instant::now() + least, Instant::now() + most);
    }

    fn pause_after(&mut self, step: Duration) {
        self.pause(step, step * MAX_PAUSE_FACTOR);
    }

    /// Requests a checkpoint if at least so many rows were moved since the last request.
    fn checkpoint_from(&mut self, rows: u64, shared: &Shared) {
        if self.moved >= rows {
            self.moved = 0;
            shared.checkpoints.request();
        }
    }

    /// Whether rows of this table are being moved.
    pub(super) fn is_moving(&self, table: TableId) -> bool {
        self.running.as_ref().is_some_and(|running| running.relocation.table.id == table)
    }

    pub(super) fn yield_to(&mut self, work: Duration) {
        self.delay_until(self.due + work * YIELD_FACTOR);
    }

    fn delay_until(&mut self, wanted: Instant) {
        self.due = self.due.max(wanted.min(self.latest).min(Instant::now() + MAX_DELAY));
    }
}

impl Applier {
    /// The next job, or None if no more will come. Takes the steps that are due until then.
    pub(super) fn compact_until_job(&mut self, jobs: &mpsc::Receiver<Job>) -> Result<Option<Job>, Fault> {
        if self.shared.options.compaction == Compaction::Off {
            return Ok(jobs.recv().ok());
        }
        loop {
            if self.compactor.running.as_ref().is_some_and(Running::is_finished) {
                self.finish_relocation()?;
            }
            if self.compactor.due <= Instant::now() && self.shared.running.count() > 0 {
                self.compactor.delay_until(self.compactor.latest);
            }
            if self.compactor.due <= Instant::now() && self.compactor.running.is_none() {
                self.compaction_step()?;
            }
            let pause = match self.compactor.running {
                Some(_) => POLL_INTERVAL,
                None => self.compactor.due.saturating_duration_since(Instant::now()),
            };
            match jobs.recv_timeout(pause) {
                Err(mpsc::RecvTimeoutError::Timeout) => {}
                job => return Ok(job.ok()),
            }
        }
    }

    /// Waits for the run that is being moved, if any. Call it before anything but an append changes a table.
    pub(super) fn finish_relocation(&mut self) -> Result<(), Fault> {
        let Some(running) = self.compactor.running.take() else { return Ok(()) };
        let Relocation { ref table, part, before, ref sorted, .. } = *running.relocation;
        let (table, sorted) = (table.id, sorted.clone());
        let relocated = running.wait();
        let reached = relocated.as_ref().ok().and_then(|done| Some(done.as_ref()?.after.progress.next));
        if let Some(sorted) = sorted.filter(|sorted| reached < Some(sorted.ids.end))
            && let Some(backlog) = self.compactor.tables.get_mut(&table)
        {
            backlog.sorted.entry(part).or_default().push_front(sorted);
        }
        match relocated {
            Ok(Some(Relocated { after, rows, took })) => {
                let backlog = self.compactor.tables.get_mut(&table).and_then(|it| it.partitions.get_mut(&part));
                if let Some(backlog) = backlog {
                    let appended = backlog.rows.saturating_sub(before.rows);
                    *backlog = PartitionBacklog { rows: after.rows + appended, ..after };
                }
                self.compactor.moved += rows;
                self.compactor.pause_after(took);
            }
            Ok(None) => self.compactor.pause(POLL_INTERVAL, POLL_INTERVAL),
            Err(fault) => self.postpone(table, fault)?,
        }
        Ok(())
    }

    /// Begins the next task if there is one, and sets the time of the next step.
    fn compaction_step(&mut self) -> Result<(), Fault> {
        let shared = Arc::clone(&self.shared);
        let is_eager = shared.options.compaction == Compaction::Eager;
        let policy = Policy { group_rows: shared.attachment.max_group_rows(), is_eager };
        let idle = if is_eager { POLL_INTERVAL } else { IDLE_INTERVAL };
        self.compactor.pause(idle, idle);
        if !Feature::Compaction.is_at(shared.schemas.level()) || shared.checkpoints.is_held() {
            return Ok(());
        }
        let Some((table, task)) = self.next_task(policy) else {
            if shared.stats.lock().pending_compaction_rows == 0 {
                self.compactor.checkpoint_from(policy.group_rows, &shared);
            }
            return Ok(());
        };
        // A checkpoint may detach the file.
        let Some(no_checkpoint) = shared.schema_lock.try_lock() else {
            self.compactor.pause(POLL_INTERVAL, POLL_INTERVAL);
            return Ok(());
        };
        shared.check_halted()?;
        self.compactor.last = table;
        let relocation = match self.prepare_task(table, task, policy) {
            Ok(Some(relocation)) => relocation,
            Ok(None) => return Ok(()),
            Err(fault) => return self.postpone(table, fault),
        };
        drop(no_checkpoint);
        match self.connection.try_clone().map_err(Fault::from).and_then(|own| relocation.start(shared, own)) {
            Ok(running) => self.compactor.running = Some(running),
            Err(fault) => self.postpone(table, fault)?,
        }
        // A small store does one thing at a time.
        if self.shared.options.applies_during_checkpoints { Ok(()) } else { self.finish_relocation() }
    }

    /// Leaves the table alone for a while after a failure, unless the whole file is unusable. Queries report a damaged
    /// block, and the store goes on serving what it can read.
    fn postpone(&mut self, table: TableId, fault: Fault) -> Result<(), Fault> {
        let _attached = self.shared.attachment.keep_attached();
        self.shared.check_halted()?;
        if matches!(fault, Fault::Storage(_)) && self.connection.execute_batch("FROM store.main.format").is_err() {
            return Err(fault);
        }
        tracing::warn!(%table, %fault, "a table cannot be compacted now");
        self.compactor.tables.entry(table).and_modify(|backlog| backlog.retry_at = Some(Instant::now() + RETRY_PAUSE));
        Ok(())
    }

    /// Brings the backlogs in line with the catalog, publishes their state, and chooses a task.
    fn next_task(&mut self, policy: Policy) -> Option<(TableId, Task)> {
        let (sort_keys, now) = (Arc::clone(&self.shared.sort_keys.lock()), Instant::now());
        let tables = &mut self.compactor.tables;
        let current = sort_keys.iter().filter_map(|(table, key)| {
            let layout = RunLayout::new(&self.catalog.physical(*table)?.definition, key);
            let known = tables.remove(table).filter(|backlog| backlog.layout == layout);
            Some((*table, known.unwrap_or_else(|| Backlog::new(layout, now))))
        });
        *tables = current.collect();
        self.compactor.note_flushes(&self.shared);

        let Compactor { tables, last, .. } = &self.compactor;
        let mut partitions: Vec<PartitionId> = self.shared.partitions.indexes().into_keys().collect();
        partitions.retain(|part| !self.shared.schemas.is_staged(*part));
        self.shared.stats.lock().pending_compaction_rows = tables.values().map(|it| it.pending_rows(policy)).sum();
        let mut in_turn = tables.iter().filter(|(table, _)| **table > *last).chain(tables.range(..=*last));
        in_turn.find_map(|(table, backlog)| Some((*table, backlog.next_task(&partitions, policy, now)?)))
    }

    /// Counts rows at once, and returns the work of moving some. That has to wait for readers, memory and space.
    fn prepare_task(&mut self, id: TableId, task: Task, policy: Policy) -> Result<Option<Relocation>, Fault> {
        let (Self { connection, catalog, shared, compactor, .. }, begun) = (self, Instant::now());
        let Some((physical, backlog)) = catalog.physical(id).zip(compactor.tables.get_mut(&id)) else {
            return Ok(None);
        };
        let table = &physical.definition;
        let applied = |part| match shared.buffer.first_row_index(id, part) {
            Some(buffered) => LogIndex(buffered.0.saturating_sub(1)),
            None => LogIndex(shared.partitions.get(part).last_row_index(part)),
        };
        match task {
            Task::CountTable => {
                let count = format!("SELECT count(*) FROM store.main.{}", id.physical_name());
                backlog.rows = Some(connection.query_row(&count, [], |row| row.get(0))?);
            }
            Task::CountPartition(part) => {
                let progress = Progress::read(connection, id, part, &backlog.layout.order)?;
                let (first, applied, stored_group_rows) = (progress.next, LogIndex(u64::MAX), policy.group_rows);
                let run_groups = backlog.layout.groups;
                let rows = Tail { connection, table, part, first, applied, stored_group_rows, run_groups }.count()?;
                let rows = rows.saturating_sub(backlog.sorted.get(&part).into_iter().flatten().map(|it| it.rows).sum());
                backlog.partitions.insert(part, PartitionBacklog { progress, rows });
            }
            Task::Compact(..) if !policy.is_eager && shared.running.reads_for(LONG_READ) => return Ok(None),
            Task::Compact(part, before) => {
                let has_room = has_room(shared, connection)?;
                let (table, layout) = (Arc::clone(table), backlog.layout.clone());
                let sorted = if has_room { backlog.take_sorted(part) } else { None };
                compactor.checkpoint_from(if has_room { CHECKPOINT_ROWS } else { 1 }, shared);
                let applied = sorted.as_ref().map_or_else(|| applied(part), Sorted::entry_before);
                let is_padded = shared.schemas.pads.are_in(id);
                let relocation = Relocation { table, part, applied, is_padded, before, sorted, layout, policy };
                return Ok(has_room.then_some(relocation));
            }
        }
        compactor.pause_after(begun.elapsed());
        Ok(None)
    }
}

/// Whether a step leaves enough for entries, so that neither a query is ended nor a row refused because of it.
fn has_room(shared: &Shared, connection: &Connection) -> Result<bool, Fault> {
    Ok(!shared.needs_checkpoint(connection)?
        && (shared.options.compaction == Compaction::Eager || shared.checkpoints.has_spare_room()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_delays_a_step_within_bounds_and_not_for_long_after_its_end() {
        let (mut compactor, minute) = (Compactor::new(), Duration::from_secs(60));
        compactor.pause_after(Duration::from_millis(100));
        compactor.yield_to(minute);
        assert_eq!(compactor.due, compactor.latest);

        let before = Instant::now();
        compactor.pause(Duration::ZERO, 60 * minute);
        compactor.yield_to(minute);
        assert!((before + MAX_DELAY..=Instant::now() + MAX_DELAY).contains(&compactor.due));

        compactor.pause_after(60 * minute);
        let due = compactor.due;
        compactor.yield_to(minute);
        assert_eq!(compactor.due, due);
    }
}
