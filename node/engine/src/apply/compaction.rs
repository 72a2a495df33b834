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
pub(crate) use self::run::row_bytes_of;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use duckdb::Connection;
use raftduck_duckdb::Fault;
use raftduck_model::{Feature, LogIndex, PartitionId, TableId};

use self::backlog::{Backlog, PartitionBacklog, Policy, Sorted, Task};
use self::progress::Progress;
use self::relocation::{Relocated, Relocation, Running};
use self::run::Tail;
use super::background::{self, Pause};
use super::{Applier, write};
use crate::ranges::Ranges;
use crate::store::layout::Compaction;
use crate::store::run_layout::RunLayout;
use crate::store::shared::Shared;
use crate::write_buffer::{Flushed, FlushedRun};

const RETRY_PAUSE: Duration = Duration::from_secs(60);
/// On a busy store, compaction takes the so manyth part of a thread's time.
const SHARE: u32 = 20;
/// No rows move while a query or an export is older than this. DuckDB would hold memory for them until its end.
pub(super) const LONG_READ: Duration = Duration::from_secs(2);
/// Only a checkpoint frees the space that moved rows had. One follows so many rows, and the end of all work.
const CHECKPOINT_ROWS: u64 = 1 << 21;

#[derive(Default)]
pub(super) struct Compactor {
    tables: BTreeMap<TableId, Backlog>,
    /// The table of the last step. Tables take turns.
    last: TableId,
    /// The rows that were moved since a checkpoint was last requested.
    moved: u64,
    running: Option<Running>,
    /// The table of [`Applier::compact_again`], which goes first, and its rows that are left. It ends sooner if a step finds
    /// nothing that it can do there.
    redo: Option<(TableId, u64)>,
}

impl Compactor {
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

    /// Has a table's rows counted again, after many were deleted.
    pub(super) fn recount(&mut self, table: TableId) {
        if let Some(backlog) = self.tables.get_mut(&table) {
            backlog.rows = None;
            backlog.partitions.clear();
        }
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

    /// Whether the table is compacted, as far as is known.
    pub(super) fn has_runs(&self, table: TableId) -> bool {
        self.tables.get(&table).is_some_and(|backlog| !backlog.partitions.is_empty() || backlog.rows.is_none())
    }

    pub(super) fn is_redoing(&self) -> bool {
        self.redo.is_some()
    }

    /// Whether a run is being moved, or was and awaits [`Applier::finish_relocation`].
    pub(super) fn is_busy(&self) -> bool {
        self.running.is_some()
    }

    pub(super) fn has_moved(&self) -> bool {
        self.running.as_ref().is_some_and(Running::is_finished)
    }
}

impl Applier {
    /// Has a table's rows compacted again from this `_idx` on. There are about so many.
    pub(super) fn compact_again(&mut self, table: TableId, index: u64, rows: u64) -> Result<(), Fault> {
        self.write(|connection, _, _| write::atomically(connection, || Progress::rewind(connection, table, index)))?;
        self.compactor.note_flushes(&self.shared);
        self.compactor.tables.remove(&table);
        self.compactor.redo = Some((table, rows));
        self.background.pause(background::Task::Compaction, Pause::BRIEF);
        Ok(())
    }

    /// The pause after a step that has moved rows. A VACUUM waits for these.
    pub(super) fn pause_after_moving(&self, step: Duration) -> Pause {
        if self.vacuum.is_awaited() { Pause::BRIEF } else { Pause::after(step, SHARE) }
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
        let pause = match relocated {
            Ok(Some(Relocated { after, rows, took })) => {
                let backlog = self.compactor.tables.get_mut(&table).and_then(|it| it.partitions.get_mut(&part));
                if let Some(backlog) = backlog {
                    let appended = backlog.rows.saturating_sub(before.rows);
                    *backlog = PartitionBacklog { rows: after.rows + appended, ..after };
                }
                self.compactor.moved += rows;
                self.compactor.redo = self.compactor.redo.and_then(|(id, left)| Some((id, left.checked_sub(rows)?)));
                self.pause_after_moving(took)
            }
            Ok(None) => Pause::POLL,
            Err(fault) => self.postpone(table, fault)?,
        };
        self.background.pause(background::Task::Compaction, pause);
        Ok(())
    }

    /// Begins the next task if there is one.
    pub(super) fn compaction_step(&mut self) -> Result<Pause, Fault> {
        let shared = Arc::clone(&self.shared);
        let is_eager = shared.options.compaction == Compaction::Eager;
        let policy = Policy { group_rows: shared.attachment.max_group_rows(), is_eager };
        let idle = if is_eager { Pause::POLL } else { Pause::IDLE };
        let redo = self.compactor.redo.take();
        if shared.options.compaction == Compaction::Off
            || !Feature::Compaction.is_at(shared.schemas.level())
            || shared.checkpoints.is_held()
            || !self.removals.is_empty()
        {
            return Ok(idle);
        }
        let Some((table, task)) = self.next_task(policy, redo.map(|(table, _)| table)) else {
            if shared.stats.lock().pending_compaction_rows == 0 {
                self.compactor.checkpoint_from(policy.group_rows, &shared);
            }
            return Ok(idle);
        };
        self.compactor.redo = redo.filter(|(redone, _)| *redone == table && shared.checkpoints.has_spare_room());
        // A checkpoint may detach the file.
        let Some(no_checkpoint) = shared.schema_lock.try_lock() else { return Ok(Pause::POLL) };
        shared.check_halted()?;
        self.compactor.last = table;
        let begun = Instant::now();
        let relocation = match self.prepare_task(table, task, policy) {
            Ok(Some(relocation)) => relocation,
            Ok(None) if matches!(task, Task::Compact(..)) => return Ok(idle),
            Ok(None) => return Ok(self.pause_after_moving(begun.elapsed())),
            Err(fault) => return self.postpone(table, fault),
        };
        drop(no_checkpoint);
        match self.connection.try_clone().map_err(Fault::from).and_then(|own| relocation.start(shared, own)) {
            Ok(running) => self.compactor.running = Some(running),
            Err(fault) => return self.postpone(table, fault),
        }
        if self.shared.options.applies_during_checkpoints {
            return Ok(idle);
        }
        // A small store does one thing at a time.
        self.finish_relocation().map(|()| self.pause_after_moving(begun.elapsed()))
    }

    /// Leaves the table alone for a while after a failure.
    fn postpone(&mut self, table: TableId, fault: Fault) -> Result<Pause, Fault> {
        self.tolerate(&format!("compacting table {table}"), fault)?;
        self.compactor.tables.entry(table).and_modify(|backlog| backlog.retry_at = Some(Instant::now() + RETRY_PAUSE));
        Ok(Pause::IDLE)
    }

    /// Brings the backlogs in line with the catalog, publishes their state, and chooses a task.
    fn next_task(&mut self, policy: Policy, first: Option<TableId>) -> Option<(TableId, Task)> {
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
        let in_turn = tables.iter().filter(|(table, _)| **table > *last).chain(tables.range(..=*last));
        let mut in_turn = first.and_then(|table| tables.get_key_value(&table)).into_iter().chain(in_turn);
        in_turn.find_map(|(table, backlog)| Some((*table, backlog.next_task(&partitions, policy, now)?)))
    }

    /// Counts rows at once, and returns the work of moving some. That has to wait for readers, memory and space.
    fn prepare_task(&mut self, id: TableId, task: Task, policy: Policy) -> Result<Option<Relocation>, Fault> {
        let Self { connection, catalog, shared, compactor, .. } = self;
        let Some((physical, backlog)) = catalog.physical(id).zip(compactor.tables.get_mut(&id)) else {
            return Ok(None);
        };
        let table = &physical.definition;
        let applied = |part| match shared.buffer.first_row_index(id, part) {
            Some(buffered) => LogIndex(buffered.0.saturating_sub(1)),
            None => LogIndex(shared.partitions.get(part).last_row_index(part)),
        };
        // Hidden rows are not worth moving.
        let visible = |part, progress: Progress| {
            let floor = shared.table_rows(id, [part]).hidden().values().map(Ranges::floor).sum();
            if progress.next < (floor, 0) { Progress { next: (floor, 0), open_rows: 0 } } else { progress }
        };
        match task {
            Task::CountTable => {
                let count = format!("SELECT count(*) FROM store.main.{}", id.physical_name());
                backlog.rows = Some(connection.query_row(&count, [], |row| row.get(0))?);
            }
            Task::CountPartition(part) => {
                let progress = visible(part, Progress::read(connection, id, part, &backlog.layout.order)?);
                let (first, applied, stored_group_rows) = (progress.next, LogIndex(u64::MAX), policy.group_rows);
                let run_groups = backlog.layout.groups;
                let rows = Tail { connection, table, part, first, applied, stored_group_rows, run_groups }.count()?;
                let rows = rows.saturating_sub(backlog.sorted.get(&part).into_iter().flatten().map(|it| it.rows).sum());
                backlog.partitions.insert(part, PartitionBacklog { progress, rows });
            }
            Task::Compact(..) if !policy.is_eager && shared.running.reads_for(LONG_READ) => return Ok(None),
            Task::Compact(part, before) => {
                let before = PartitionBacklog { progress: visible(part, before.progress), ..before };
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
        Ok(None)
    }
}

/// Whether a step leaves enough for entries, so that neither a query is ended nor a row refused because of it.
fn has_room(shared: &Shared, connection: &Connection) -> Result<bool, Fault> {
    Ok(!shared.needs_checkpoint(connection)?
        && (shared.options.compaction == Compaction::Eager || shared.checkpoints.has_spare_room()))
}
