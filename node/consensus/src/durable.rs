//! Tracks how much of a group's log is on this store's disk.
//!
//! A new leader may truncate the log while its end is still being written, and append other entries in its place. Those
//! may be of an older term than what they replace. So neither terms nor indexes alone tell what is on disk.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

/// Waits until the entry with this index is on disk. Returns false if the log closes before. If it takes longer than
/// `limit`, `hangs` is set until the entry is on disk, since a disk may hang without reporting an error.
pub(crate) async fn wait_flushed(
    log: &mut watch::Receiver<FlushState>,
    index: Option<u64>,
    limit: Duration,
    hangs: &AtomicBool,
) -> bool {
    let has = |log: &FlushState| index.is_none_or(|index| log.has(index));
    let soon = timeout(limit, log.wait_for(has)).await.map(|seen| seen.is_ok());
    if let Ok(reached) = soon {
        return reached;
    }
    hangs.store(true, Ordering::Relaxed);
    let reached = log.wait_for(has).await.is_ok();
    hangs.store(false, Ordering::Relaxed);
    reached
}

/// Up to which index the log's current entries are on disk.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct FlushState {
    /// The first index that is not on disk.
    next: u64,
    /// The number of appends that were requested. The log completes them in this order.
    requested: u64,
    /// Truncations that happened while appends were being written.
    truncations: Vec<Truncation>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Truncation {
    /// The number of appends that were requested before it.
    requested: u64,
    /// The first index that was removed.
    next: u64,
}

impl FlushState {
    /// The state of a log that was just opened. `next` is its first free index.
    pub(crate) fn opened(next: u64) -> Self {
        Self { next, ..Self::default() }
    }

    /// Whether the entry with this index is on disk.
    pub(crate) fn has(&self, index: u64) -> bool {
        index < self.next
    }

    /// Records that an append was requested. Returns its number, for [`FlushState::finish_append`].
    pub(crate) fn begin_append(&mut self) -> u64 {
        self.requested += 1;
        self.requested
    }

    /// Records that an append is on disk. `next` is the index after its last entry.
    pub(crate) fn finish_append(&mut self, number: u64, next: u64) {
        // A truncation before this append was requested cannot affect this or later appends.
        self.truncations.retain(|truncation| truncation.requested >= number);
        let kept = self.truncations.iter().map(|truncation| truncation.next).min().unwrap_or(u64::MAX);
        self.next = self.next.max(next.min(kept));
    }

    /// Records that the log was truncated: the entries from `next` on are removed.
    pub(crate) fn truncate(&mut self, next: u64) {
        self.next = self.next.min(next);
        self.truncations.push(Truncation { requested: self.requested, next });
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::poll;
    use tokio::task::yield_now;

    use super::*;

    #[tokio::test]
    async fn a_disk_hangs_until_it_has_what_is_waited_for() {
        let (disk, mut log) = watch::channel(FlushState::opened(5));
        let hangs = AtomicBool::new(false);
        assert!(wait_flushed(&mut log, Some(4), Duration::ZERO, &hangs).await);
        let mut waiting = pin!(wait_flushed(&mut log, Some(5), Duration::ZERO, &hangs));
        while !hangs.load(Ordering::Relaxed) {
            assert!(poll!(waiting.as_mut()).is_pending());
            yield_now().await;
        }
        disk.send_replace(FlushState::opened(6));
        assert!(waiting.await && !hangs.load(Ordering::Relaxed));
    }

    #[test]
    fn what_replaces_an_end_is_on_disk_only_once_it_was_written_itself() {
        let mut durable = FlushState::opened(5);
        let first = durable.begin_append();
        durable.finish_append(first, 8);
        assert!(durable.has(7) && !durable.has(8));
        durable.truncate(6);
        assert!(durable.has(5) && !durable.has(6));
        let second = durable.begin_append();
        assert!(!durable.has(6));
        durable.finish_append(second, 7);
        assert!(durable.has(6) && !durable.has(7));
    }

    #[test]
    fn an_append_that_was_cut_while_it_was_written_counts_up_to_the_cut() {
        let mut durable = FlushState::opened(0);
        let (old, older) = (durable.begin_append(), durable.begin_append());
        durable.truncate(3);
        let new = durable.begin_append();
        durable.finish_append(old, 4);
        assert!(durable.has(2) && !durable.has(3));
        durable.finish_append(older, 9);
        assert!(!durable.has(3));
        durable.finish_append(new, 5);
        assert!(durable.has(4) && !durable.has(5));
        assert!(durable.truncations.is_empty());
    }
}
