//! Spreads the work that follows a large deletion over several checkpoints.
//!
//! A checkpoint merges row groups that have deleted rows, and no row can be deleted meanwhile. All at once, that stops
//! apply for many seconds. And it writes the merged groups before it frees the old ones, so it may fill the volume.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// DuckDB's default for `max_vacuum_tasks`.
const MAX_TASKS: u64 = 100;
/// The most row groups that a task writes (`MAX_MERGE_COUNT` in DuckDB's `row_group_collection.cpp`).
const GROUPS_PER_TASK: u64 = 3;
/// A checkpoint does at least this share of the work, so that steady deletions cannot outrun it.
const MIN_SHARE: u64 = 32;

/// The deleted rows that no checkpoint has had the time to remove.
#[derive(Default)]
pub(crate) struct MergeBacklog(AtomicU64);

/// The merges that one checkpoint may do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct MergeStep {
    pub tasks: u64,
    pub is_last: bool,
}

impl MergeBacklog {
    pub(crate) fn add(&self, rows: u64) {
        self.0.fetch_add(rows, Relaxed);
    }

    /// Each task saves at least one row group, and each thread runs one. Only the checkpoint thread may call this.
    ///
    /// The volume has room for copies of `room_rows` rows. If that is too few for a task, the backlog waits.
    pub(crate) fn next_step(&self, group_rows: u64, threads: usize, room_rows: u64) -> MergeStep {
        let (rows, most) = (self.0.load(Relaxed), MAX_TASKS.min(room_rows / (GROUPS_PER_TASK * group_rows)));
        let tasks = (rows / group_rows / MIN_SHARE).max(threads as u64).max(1).min(most);
        self.0.fetch_sub(rows.min(tasks * group_rows), Relaxed);
        let is_last = tasks == 0 || rows <= tasks * group_rows;
        MergeStep { tasks: if is_last { most } else { tasks }, is_last }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_deletion_takes_short_steps_and_the_last_finds_what_is_left() {
        let backlog = MergeBacklog::default();
        backlog.add(7_000);
        let tasks = [(); 5].map(|()| backlog.next_step(1_000, 2, u64::MAX).tasks);
        assert_eq!(tasks, [2, 2, 2, MAX_TASKS, MAX_TASKS]);
    }

    #[test]
    fn merges_take_no_more_than_the_room_and_wait_for_it() {
        let backlog = MergeBacklog::default();
        backlog.add(3_000);
        let steps = [2_999, 3_000, 30_000].map(|room| backlog.next_step(1_000, 2, room));
        assert_eq!(steps.map(|step| (step.tasks, step.is_last)), [(0, true), (1, false), (10, true)]);
    }

    #[test]
    fn steady_deletions_leave_a_bounded_backlog() {
        let backlog = MergeBacklog::default();
        for _ in 0..1_000 {
            backlog.add(10_000);
            assert!(!backlog.next_step(1_000, 1, u64::MAX).is_last);
        }
        assert!(backlog.0.load(Relaxed) <= MIN_SHARE * 10_000);
    }
}
