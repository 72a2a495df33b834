//! The idempotency keys that a partition remembers.
//!
//! This depends only on the log: the last `limit` keys that were written, except those older than [`limits::KEY_AGE`]
//! by log time. Both rules forget the oldest keys first. So the remembered keys are always the end of the sequence of
//! all keys ever written. Forgotten keys that are still in memory or in the file affect no result.

use std::collections::{HashMap, VecDeque};

use raftduck_model::{BodyDigest, KeyDigest, LogIndex, LogTime, limits};

/// What was written under an idempotency key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeyRecord {
    pub body: BodyDigest,
    pub rows: u32,
    /// The entry that wrote the rows.
    pub index: LogIndex,
}

/// A key's record, with the data that determines when it is forgotten.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct RememberedKey {
    pub record: KeyRecord,
    pub time: LogTime,
    /// The number of keys that the partition had written before this one, counted from an arbitrary start.
    pub sequence: u64,
}

#[derive(Debug)]
pub(crate) struct KeyIndex {
    limit: u64,
    keys: HashMap<KeyDigest, RememberedKey>,
    order: VecDeque<KeyDigest>,
    next: u64,
}

impl KeyIndex {
    /// An empty index that remembers at most `limit` keys.
    pub(crate) fn new(limit: usize) -> Self {
        Self { limit: limit as u64, keys: HashMap::new(), order: VecDeque::new(), next: 0 }
    }

    pub(crate) fn next_sequence(&self) -> u64 {
        self.next
    }

    /// Whether the key is still remembered after `written` keys in total, at log time `now`.
    pub(crate) fn is_live(&self, key: &RememberedKey, written: u64, now: LogTime) -> bool {
        let age = limits::KEY_AGE.as_micros() as u64;
        key.sequence + self.limit >= written && key.time.0.saturating_add(age) >= now.0
    }

    /// What was written under the key. None if the key is forgotten. `now` is the log time of the last applied entry.
    pub(crate) fn get(&self, key: KeyDigest, now: LogTime) -> Option<KeyRecord> {
        self.find(key).filter(|found| self.is_live(found, self.next, now)).map(|found| found.record)
    }

    /// The key's entry, even if it counts as forgotten: [`Self::is_live`] decides that.
    pub(crate) fn find(&self, key: KeyDigest) -> Option<&RememberedKey> {
        self.keys.get(&key)
    }

    /// Adds a key that is not remembered.
    pub(crate) fn insert(&mut self, key: KeyDigest, record: KeyRecord, time: LogTime) {
        self.keys.insert(key, RememberedKey { record, time, sequence: self.next });
        self.next += 1;
        self.order.push_back(key);
    }

    /// Frees the memory of keys that are forgotten at log time `now`. Returns their number.
    pub(crate) fn trim(&mut self, now: LogTime) -> usize {
        let mut gone = 0;
        while let Some(oldest) = self.order.front().copied() {
            let sequence = self.next - self.order.len() as u64;
            // If a key was written again after it was forgotten, it is in `order` twice. The map has only the later
            // one.
            if let Some(found) = self.keys.get(&oldest).filter(|found| found.sequence == sequence) {
                if self.is_live(found, self.next, now) {
                    break;
                }
                self.keys.remove(&oldest);
            }
            self.order.pop_front();
            gone += 1;
        }
        gone
    }

    /// The index of the entry that wrote the oldest key in memory. The file needs no keys of earlier entries.
    pub(crate) fn oldest_index(&self) -> Option<LogIndex> {
        self.order.front().and_then(|key| self.keys.get(key)).map(|found| found.record.index)
    }

    pub(crate) fn oldest_first(&self) -> impl Iterator<Item = (KeyDigest, &RememberedKey)> {
        let sequences = self.next - self.order.len() as u64..;
        self.order
            .iter()
            .zip(sequences)
            .filter_map(|(key, sequence)| Some((*key, self.find(*key).filter(|found| found.sequence == sequence)?)))
    }

    pub(crate) fn len(&self) -> usize {
        self.keys.len()
    }
}

#[cfg(test)]
mod tests;
