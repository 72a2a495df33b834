//! Keeps a replica's state still while a streamed snapshot, which builds on it, arrives. Once openraft has accepted a
//! snapshot, the replica halts if that cannot be installed.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;

use crate::types::{Types, Vote};

#[derive(Default)]
pub(crate) struct Incoming {
    sender: Mutex<Weak<Vote>>,
    received: Mutex<Weak<AtomicU64>>,
    /// Held for an inventory, and from the verification of a snapshot until it is installed.
    pub turn: Arc<tokio::sync::Mutex<()>>,
}

impl Incoming {
    /// Until the result is dropped, this leader commits nothing here. A later one makes openraft ignore the snapshot.
    pub(crate) fn hold_commits(&self, leader: Vote) -> Arc<Vote> {
        let mut sender = self.sender.lock();
        let held = sender.upgrade().filter(|known| **known >= leader).unwrap_or_else(|| Arc::new(leader));
        *sender = Arc::downgrade(&held);
        held
    }

    /// The counter of a new snapshot's bytes, which [`Self::received_bytes`] reports until it is dropped.
    pub(crate) fn count_bytes(&self) -> Arc<AtomicU64> {
        let counter = Arc::default();
        *self.received.lock() = Arc::downgrade(&counter);
        counter
    }

    pub(crate) fn received_bytes(&self) -> Option<u64> {
        self.received.lock().upgrade().map(|counter| counter.load(Ordering::Relaxed))
    }

    pub(crate) fn remove_held_commit(&self, request: &mut AppendEntriesRequest<Types>) {
        if self.sender.lock().upgrade().is_some_and(|sender| *sender == request.vote) {
            request.leader_commit = None;
        }
    }
}
