//! Which rows await compaction, and whose turn it is. Pure.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::{Duration, Instant};

use raftduck_model::{LogIndex, PartitionId};

use super::progress::Progress;
use crate::apply::conflicts::RowId;
use crate::store::run_layout::RunLayout;

/// A table with fewer row groups is read fast in any order.
const MIN_TABLE_GROUPS: u64 = 8;
/// After a table has had no new rows for this long, those that do not complete a run are compacted too.
const QUIET: Duration = Duration::from_secs(10);
/// During a load, the write buffer's runs are passed over this long after they were written. After a restart before
/// that, they are compacted like other rows.
const SORTED_AGE: Duration = Duration::from_secs(30);
/// A scan skips no fewer rows than one of DuckDB's vectors has.
const MIN_RUN_ROWS: u64 = 2_048;

#[derive(Clone, Copy)]
pub(super) struct Policy {
    pub group_rows: u64,
    pub is_eager: bool,
}

/// One table's rows. Their numbers may include rows that were deleted since they were counted.
pub(super) struct Backlog {
    pub layout: RunLayout,
    pub rows: Option<u64>,
    pub partitions: BTreeMap<PartitionId, PartitionBacklog>,
    /// The runs that the write buffer has written beyond each partition's progress, oldest first.
    pub sorted: BTreeMap<PartitionId, VecDeque<Sorted>>,
    written: Instant,
    /// Set after a failure.
    pub retry_at: Option<Instant>,
}

#[derive(Clone, Copy)]
pub(super) struct PartitionBacklog {
    pub progress: Progress,
    /// The rows that are in no complete run.
    pub rows: u64,
}

/// Consecutive runs that need not be moved. [`PartitionBacklog::rows`] does not count them.
#[derive(Clone)]
pub(super) struct Sorted {
    pub ids: Range<RowId>,
    pub rows: u64,
    pub since: Instant,
}

impl Sorted {
    pub(super) fn entry_before(&self) -> LogIndex {
        LogIndex(self.ids.start.0.saturating_sub(1))
    }
}

#[derive(Clone, Copy)]
pub(super) enum Task {
    CountTable,
    CountPartition(PartitionId),
    Compact(PartitionId, PartitionBacklog),
}

impl Policy {
    /// The number of rows of which a partition's next complete run has a multiple.
    pub(super) fn unit(self, backlog: PartitionBacklog, run_groups: u64) -> u64 {
        if self.is_eager { (backlog.rows / run_groups).clamp(1, self.group_rows) } else { self.group_rows }
    }

    /// The rows that were never moved, if they are worth a step. An open run is moved again only once it has doubled,
    /// has grown by a row group, or is complete, which bounds write amplification.
    pub(super) fn pending_rows(self, PartitionBacklog { progress, rows }: PartitionBacklog, run_groups: u64) -> u64 {
        let new = rows.saturating_sub(progress.open_rows);
        let has_grown = new >= progress.open_rows.max(MIN_RUN_ROWS).min(self.group_rows);
        if self.is_eager || has_grown || rows >= run_groups * self.group_rows { new } else { 0 }
    }
}

impl Backlog {
    pub(super) fn new(layout: RunLayout, now: Instant) -> Self {
        Self { layout, rows: None, partitions: BTreeMap::new(), sorted: BTreeMap::new(), written: now, retry_at: None }
    }

    pub(super) fn add(&mut self, part: PartitionId, rows: u64, now: Instant) {
        self.written = now;
        self.rows = self.rows.map(|before| before + rows);
        self.partitions.entry(part).and_modify(|backlog| backlog.rows += rows);
    }

    pub(super) fn add_sorted(&mut self, part: PartitionId, new: Sorted, is_adjacent: bool) {
        self.written = new.since;
        self.rows = self.rows.map(|before| before + new.rows);
        let runs = self.sorted.entry(part).or_default();
        match runs.back_mut().filter(|_| is_adjacent) {
            Some(last) => (last.ids.end, last.rows) = (new.ids.end, last.rows + new.rows),
            None => runs.push_back(new),
        }
    }

    pub(super) fn take_sorted(&mut self, part: PartitionId) -> Option<Sorted> {
        self.sorted.get_mut(&part)?.pop_front()
    }

    /// The rows that will be compacted even if no others arrive.
    pub(super) fn pending_rows(&self, policy: Policy) -> u64 {
        self.partitions.values().map(|backlog| policy.pending_rows(*backlog, self.layout.groups)).sum()
    }

    /// The partition with the most rows goes first. So all advance together, and the row groups that they shared
    /// become empty before DuckDB merges what is left of them.
    pub(super) fn next_task(&self, partitions: &[PartitionId], policy: Policy, now: Instant) -> Option<Task> {
        if self.retry_at.is_some_and(|at| now < at) {
            return None;
        }
        let Some(rows) = self.rows else { return Some(Task::CountTable) };
        if rows < if policy.is_eager { 1 } else { MIN_TABLE_GROUPS * policy.group_rows } {
            return None;
        }
        if let Some(part) = partitions.iter().find(|part| !self.partitions.contains_key(part)) {
            return Some(Task::CountPartition(*part));
        }
        let is_quiet = policy.is_eager || now >= self.written + QUIET;
        let least = if is_quiet { 0 } else { self.layout.groups * policy.group_rows };
        let due = self.partitions.iter().filter(|(part, it)| match self.sorted.get(part).and_then(VecDeque::front) {
            Some(sorted) => is_quiet || now >= sorted.since + SORTED_AGE,
            None => it.rows >= least && policy.pending_rows(**it, self.layout.groups) > 0,
        });
        due.max_by_key(|(_, backlog)| backlog.rows).map(|(part, backlog)| Task::Compact(*part, *backlog))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_that_trickle_in_are_moved_four_times_at_most_on_average() {
        const RUN_GROUPS: u64 = 4;
        let policy = Policy { group_rows: 32_768, is_eager: false };
        for write in [1, 700, 3_000, 20_000, 32_000, 43_000] {
            let (mut backlog, mut moved) = (PartitionBacklog { progress: Progress::default(), rows: 0 }, 0);
            while backlog.progress.open_rows < RUN_GROUPS * policy.group_rows {
                backlog.rows += write;
                if policy.pending_rows(backlog, RUN_GROUPS) > 0 {
                    backlog.progress.open_rows = backlog.rows;
                    moved += backlog.rows;
                }
                assert!(backlog.rows - backlog.progress.open_rows < MIN_RUN_ROWS.max(backlog.rows / 2 + 1));
                assert!(moved <= 4 * backlog.rows, "{moved} of {} rows, by {write}", backlog.rows);
            }
        }
    }
}
