//! Decides when a store with little disk space accepts entries that are too large for it.
//!
//! Normally it refuses them, and all later entries wait. That is harmless while the group has a majority without this
//! replica. If it has none, nothing more would be committed, not even commands that free disk space. So such entries
//! are accepted once nothing has been committed for a while. They are few: a frame has at most about 2 MiB.

use std::collections::HashMap;
use std::time::Duration;

use raftduck_model::GroupId;
use tokio::time::Instant;

use crate::types::RaftLogId;

const ACCEPT_AFTER: Duration = Duration::from_secs(5);

/// For each group whose entries were refused: the commit index at that time, and when it was first seen.
#[derive(Default)]
pub(super) struct RefusedEntries(HashMap<GroupId, (Option<RaftLogId>, Instant)>);

impl RefusedEntries {
    /// Whether to accept entries that are too large. After that, the next ones have to wait for as long again.
    pub(crate) fn must_accept(&mut self, group: GroupId, committed: Option<RaftLogId>, now: Instant) -> bool {
        let (then, since) = *self.0.entry(group).or_insert((committed, now));
        let must_accept = then == committed && now.duration_since(since) >= ACCEPT_AFTER;
        if then != committed || must_accept {
            self.0.insert(group, (committed, now));
        }
        must_accept
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::tests::{GROUP, at};
    use crate::types::to_raft;

    #[test]
    fn large_entries_are_taken_only_where_nothing_is_committed_without_them() {
        let (mut refused, start) = (RefusedEntries::default(), Instant::now());
        let mut must_accept =
            |committed, after| refused.must_accept(GROUP, Some(to_raft(at(committed))), start + after);
        for round in 0..9 {
            assert!(
                !must_accept(u64::from(round), round * ACCEPT_AFTER),
                "a majority commits entries without this replica"
            );
        }
        assert!(!must_accept(8, 9 * ACCEPT_AFTER - Duration::from_millis(1)));
        assert!(must_accept(8, 9 * ACCEPT_AFTER));
        assert!(!must_accept(8, 9 * ACCEPT_AFTER), "one at a time");
    }
}
