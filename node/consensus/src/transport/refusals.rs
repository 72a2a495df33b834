//! Detects whether a group's entries wait for followers without disk space.
//!
//! Such followers still accept a few entries (`service/refused.rs`), so nothing waits forever. But more rows would fill
//! their disks.

use std::sync::OnceLock;
use std::time::Duration;

use parking_lot::Mutex;
use raftduck_model::LogIndex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::status::Status;

/// Entries normally get a majority sooner than this. If they do not, the followers without disk space are the reason.
/// It is less than the time after which those followers accept an entry anyway.
const BLOCKED_AFTER: Duration = Duration::from_secs(2);
/// How long a leader considers the group blocked after that. Followers do not tell when they have space again.
const BLOCKED_FOR: Duration = Duration::from_secs(60);

/// The refusals of one group's entries for lack of disk space.
#[derive(Default)]
pub(crate) struct Refusals {
    /// The replica's status. Not set until the replica has started.
    status: OnceLock<watch::Receiver<Status>>,
    /// The commit index when an entry without a majority was refused, and when a refusal was first seen at that commit
    /// index.
    waiting: Mutex<Option<(Option<LogIndex>, Instant)>>,
    /// When an entry that had waited for long was last refused.
    late: Mutex<Option<Instant>>,
}

impl Refusals {
    pub(crate) fn follow(&self, status: watch::Receiver<Status>) {
        // A replica starts only once.
        let _ = self.status.set(status);
    }

    /// Records that a follower has refused entries for lack of disk space.
    pub(crate) fn add(&self) {
        if let Some(status) = self.status.get() {
            let (committed, last) = {
                let status = status.borrow();
                (status.committed, status.last)
            };
            self.note(committed, last, Instant::now());
        }
    }

    fn note(&self, committed: Option<LogIndex>, last: Option<LogIndex>, now: Instant) {
        let mut waiting = self.waiting.lock();
        let since = waiting.filter(|(then, _)| *then == committed).map_or(now, |(_, since)| since);
        // If everything is committed, the other followers have all entries.
        let waits = committed < last;
        *waiting = waits.then_some((committed, since));
        if waits && now.duration_since(since) >= BLOCKED_AFTER {
            *self.late.lock() = Some(now);
        }
    }

    /// Whether entries recently could not get a majority because followers lack disk space.
    pub(crate) fn is_blocked(&self, now: Instant) -> bool {
        self.late.lock().is_some_and(|late| now.duration_since(late) < BLOCKED_FOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_count_only_where_nothing_is_committed_without_those_followers() {
        let (refusals, start) = (Refusals::default(), Instant::now());
        let refused = |committed, last, after| {
            refusals.note(Some(LogIndex(committed)), Some(LogIndex(last)), start + after);
            refusals.is_blocked(start + after)
        };
        assert!(!refused(7, 8, Duration::ZERO));
        assert!(!refused(8, 9, BLOCKED_AFTER), "a majority accepted it");
        assert!(!refused(9, 9, 2 * BLOCKED_AFTER) && !refused(9, 10, 3 * BLOCKED_AFTER), "nothing waited in between");
        assert!(refused(9, 10, 4 * BLOCKED_AFTER));
        assert!(refused(10, 10, 5 * BLOCKED_AFTER), "more rows would wait too");
        assert!(!refusals.is_blocked(start + 4 * BLOCKED_AFTER + BLOCKED_FOR));
    }
}
