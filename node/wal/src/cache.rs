//! Which payloads are in memory, and in which order they are evicted.

use std::collections::VecDeque;

use crate::queue::EntryRef;

/// The cached payloads, the oldest first.
#[derive(Debug, Default)]
pub(crate) struct Cache {
    pub order: VecDeque<EntryRef>,
    pub bytes: u64,
    pub entries: usize,
}

impl Cache {
    pub(crate) fn add(&mut self, entry: EntryRef, length: u32) {
        self.order.push_back(entry);
        self.bytes += u64::from(length);
        self.entries += 1;
    }

    pub(crate) fn remove(&mut self, length: u32) {
        self.bytes = self.bytes.saturating_sub(length.into());
        self.entries = self.entries.saturating_sub(1);
    }

    /// Whether most entries of `order` were already purged or truncated.
    pub(crate) fn is_mostly_stale(&self) -> bool {
        self.order.len() > 2 * self.entries + 1024
    }
}
