//! The keys of one scope in the order of their writes, with an index by digest. A worker may have millions, so the
//! index has only their numbers.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};

use hashbrown::HashTable;
use raftduck_model::{KeyDigest, LogTime};

use super::{KeyRecord, KeyScope, RememberedKey};

#[derive(Debug)]
pub(super) struct KeyQueue {
    scope: KeyScope,
    entries: Entries,
    /// The number of each digest's newest entry.
    index: HashTable<u32>,
    /// Clients choose their keys, and so could choose digests that collide.
    hasher: RandomState,
}

/// An entry's number is the lower half of its sequence number.
#[derive(Debug, Default)]
struct Entries {
    first_sequence: u64,
    list: VecDeque<(KeyDigest, KeyRecord, LogTime)>,
}

impl Entries {
    fn position(&self, number: u32) -> usize {
        number.wrapping_sub(self.first_sequence as u32) as usize
    }

    fn digest(&self, number: u32) -> KeyDigest {
        self.list[self.position(number)].0
    }
}

impl KeyQueue {
    pub(super) fn new(scope: KeyScope) -> Self {
        Self { scope, entries: Entries::default(), index: HashTable::new(), hasher: RandomState::new() }
    }

    pub(super) fn len(&self) -> usize {
        self.index.len()
    }

    pub(super) fn next_sequence(&self) -> u64 {
        self.entries.first_sequence + self.entries.list.len() as u64
    }

    pub(super) fn find(&self, key: KeyDigest) -> Option<RememberedKey> {
        let number = self.index.find(self.hasher.hash_one(key), |number| self.entries.digest(*number) == key)?;
        Some(self.at(self.entries.position(*number)).1)
    }

    /// A key that was written again after it was forgotten comes twice.
    pub(super) fn iter(&self) -> impl Iterator<Item = (KeyDigest, RememberedKey)> {
        (0..self.entries.list.len()).map(|position| self.at(position))
    }

    fn at(&self, position: usize) -> (KeyDigest, RememberedKey) {
        let (key, record, time) = self.entries.list[position];
        let sequence = self.entries.first_sequence + position as u64;
        (key, RememberedKey { record, time, scope: self.scope, sequence })
    }

    pub(super) fn push(&mut self, key: KeyDigest, record: KeyRecord, time: LogTime) {
        let number = self.next_sequence() as u32;
        let Self { entries, index, hasher, .. } = self;
        entries.list.push_back((key, record, time));
        let rehash = |other: &u32| hasher.hash_one(entries.digest(*other));
        index.entry(hasher.hash_one(key), |other| entries.digest(*other) == key, rehash).insert(number);
    }

    pub(super) fn remove_oldest(&mut self, count: usize) {
        let Self { entries, index, hasher, .. } = self;
        for (key, ..) in entries.list.drain(..count) {
            if let Ok(found) = index.find_entry(hasher.hash_one(key), |number| *number == entries.first_sequence as u32)
            {
                found.remove();
            }
            entries.first_sequence += 1;
        }
        let capacity = 2 * entries.list.len();
        if count > 0 && entries.list.capacity() > 2 * capacity {
            entries.list.shrink_to(capacity);
            index.shrink_to(capacity, |number| hasher.hash_one(entries.digest(*number)));
        }
    }
}

#[cfg(test)]
mod tests {
    use raftduck_model::{BodyDigest, LogIndex};

    use super::*;

    #[test]
    fn keys_are_found_after_their_numbers_wrap_and_the_queue_shrinks() {
        let (mut queue, first) = (KeyQueue::new(KeyScope::Request), u64::from(u32::MAX) - 950);
        queue.entries.first_sequence = first;
        let record = KeyRecord { body: BodyDigest(0), rows: 0, index: LogIndex(0) };
        (0..1_000).for_each(|key| queue.push(KeyDigest(key), record, LogTime(0)));
        queue.remove_oldest(900);
        let found = (0..1_000).filter_map(|key| queue.find(KeyDigest(key)));
        assert!(found.map(|key| key.sequence - first).eq(900..1_000));
        assert!(queue.entries.list.capacity().max(queue.index.capacity()) < 400);
    }
}
