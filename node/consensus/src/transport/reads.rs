//! Tells the tasks that replicate a group's log which reads are waiting.

use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::watch;
use tokio::time::Instant;

/// The waiting reads of one group.
#[derive(Default)]
pub(crate) struct PendingReads {
    /// The number of reads that wait for a majority to confirm the leader.
    waiting: AtomicUsize,
    /// When a reader last asked for the commit index.
    last_request: watch::Sender<Option<Instant>>,
}

/// A waiting read. Dropping it ends the wait.
pub(crate) struct PendingRead<'a>(&'a PendingReads);

impl PendingReads {
    /// Registers a waiting read. Has to be called before openraft gets the read.
    pub(crate) fn begin(&self) -> PendingRead<'_> {
        self.waiting.fetch_add(1, Ordering::SeqCst);
        self.request_commit_index();
        PendingRead(self)
    }

    pub(crate) fn any_waiting(&self) -> bool {
        self.waiting.load(Ordering::SeqCst) > 0
    }

    /// Records that another store is about to read, so its replica has to learn the commit index.
    pub(crate) fn request_commit_index(&self) {
        self.last_request.send_replace(Some(Instant::now()));
    }

    /// Watches when a reader last asked for the commit index.
    pub(crate) fn last_request(&self) -> watch::Receiver<Option<Instant>> {
        self.last_request.subscribe()
    }
}

impl Drop for PendingRead<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Ordering::SeqCst);
    }
}
