//! Spreads the work that follows a large deletion over several checkpoints.
//!
//! A checkpoint merges row groups that have deleted rows, and no row can be deleted meanwhile. All at once, that stops
//! apply for many seconds.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// DuckDB's default for `max_vacuum_tasks`.
const MAX_TASKS: u64 = 100;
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
    pub(crate) fn next_step(&self, group_rows: u64, threads: usize) -> MergeStep {
        let rows = self.0.load(Relaxed);
        let tasks = (rows / group_rows / MIN_SHARE).max(threads as u64).clamp(1, MAX_TASKS);
        self.0.fetch_sub(rows.min(tasks * group_rows), Relaxed);
        let is_last = rows <= tasks * group_rows;
        MergeStep { tasks: if is_last { MAX_TASKS } else { tasks }, is_last }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_deletion_takes_short_steps_and_the_last_finds_what_is_left() {
        let backlog = MergeBacklog::default();
        backlog.add(7_000);
        let tasks = [(); 5].map(|()| backlog.next_step(1_000, 2).tasks);
        assert_eq!(tasks, [2, 2, 2, MAX_TASKS, MAX_TASKS]);
    }

    #[test]
    fn steady_deletions_leave_a_bounded_backlog() {
        let backlog = MergeBacklog::default();
        for _ in 0..1_000 {
            backlog.add(10_000);
            assert!(!backlog.next_step(1_000, 1).is_last);
        }
        assert!(backlog.0.load(Relaxed) <= MIN_SHARE * 10_000);
    }
}
