//! Tells the tasks that replicate a group's log which entries are about to be purged, and tracks the followers that are
//! catching up after a snapshot and need the log.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use raftduck_model::{LogIndex, ReplicaId};

/// The purges that were requested. Openraft delays a purge while a stream may still send one of its entries.
#[derive(Default)]
pub(crate) struct Purges {
    /// The first index that stays in the log.
    next: AtomicU64,
    /// The same for purges that were requested again, because openraft had delayed them.
    repeated: AtomicU64,
    copies: Mutex<BTreeMap<ReplicaId, CatchUp>>,
}

/// A follower that is receiving a snapshot, or has installed one and is receiving the entries after it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CatchUp {
    /// The last entry that the leader assumes it to have once the snapshot is installed.
    pub last: LogIndex,
    /// Whether the snapshot is still to be installed.
    pub under_way: bool,
}

/// A snapshot that is being sent. If this is dropped before the snapshot is installed, the follower is removed from the
/// copies.
pub(super) struct SnapshotInFlight<'a> {
    purges: &'a Purges,
    to: ReplicaId,
}

impl Purges {
    /// Requests that the log be purged up to and including `upto`.
    pub(crate) fn request(&self, upto: LogIndex) {
        let next = upto.0.saturating_add(1);
        let before = self.next.fetch_max(next, Ordering::Relaxed);
        if next >= before {
            self.repeated.fetch_max(before, Ordering::Relaxed);
        }
    }

    /// Whether the entry is about to be purged. If a follower lacks it, as far as openraft knows, the follower gets a
    /// snapshot.
    pub(crate) fn covers(&self, entry: u64) -> bool {
        entry < self.next.load(Ordering::Relaxed)
    }

    /// Whether the purge of this entry was requested more than once. A follower that was only a moment behind has the
    /// entry by then, and needs no snapshot.
    pub(crate) fn is_overdue(&self, entry: u64) -> bool {
        entry < self.repeated.load(Ordering::Relaxed)
    }

    /// Records that a snapshot is being sent, with which the follower will have the log up to `last`.
    pub(super) fn begin_copy(&self, to: ReplicaId, last: LogIndex) -> SnapshotInFlight<'_> {
        self.copies.lock().insert(to, CatchUp { last, under_way: true });
        SnapshotInFlight { purges: self, to }
    }

    pub(crate) fn copies(&self) -> BTreeMap<ReplicaId, CatchUp> {
        self.copies.lock().clone()
    }

    /// Removes a follower that has caught up or is given up, unless another snapshot is being sent to it.
    pub(crate) fn end_copy(&self, of: ReplicaId) {
        self.copies.lock().retain(|replica, copy| *replica != of || copy.under_way);
    }
}

impl SnapshotInFlight<'_> {
    /// Records that the follower has installed the snapshot, and needs the log after it.
    pub(crate) fn installed(self) {
        self.purges.copies.lock().entry(self.to).and_modify(|copy| copy.under_way = false);
    }
}

impl Drop for SnapshotInFlight<'_> {
    fn drop(&mut self) {
        self.purges.copies.lock().retain(|replica, copy| *replica != self.to || !copy.under_way);
    }
}
