//! Which keys of a partition have changed lately, so that a backup need not copy all of them each time.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftduck_model::LogIndex;
use raftduck_model::kv::{self, Changes, Expiry, KeyValues};

/// The names may take this fraction of the memory of the keys and values. Beyond it, a copy of all costs little more.
const MEMORY_FRACTION: usize = 16;
const MIN_BYTES: usize = 16 << 10;
const ENTRY_OVERHEAD: usize = 64;

/// The keys that a backup has to copy of a partition.
#[derive(Debug)]
pub struct KeyCopy {
    /// Whether these are all keys, and not only the changed ones.
    pub is_complete: bool,
    /// Each with its last change, and with its value unless it was deleted.
    pub keys: Vec<(Bytes, LogIndex, Option<Bytes>)>,
}

/// It records nothing until a backup asks, and stops again when it is full.
#[derive(Debug, Default)]
pub(crate) struct ChangedKeys {
    /// All changes after this entry are recorded.
    since: Option<LogIndex>,
    keys: BTreeMap<Bytes, LogIndex>,
    bytes: usize,
}

impl ChangedKeys {
    pub(crate) fn note(&mut self, changes: &Changes, values: &KeyValues) {
        if self.since.is_none() {
            return;
        }
        for (key, (index, _)) in changes.iter().filter(|(key, _)| is_backed_up(key)) {
            // A key may share a large buffer.
            if self.keys.insert(Bytes::copy_from_slice(key), *index).is_none() {
                self.bytes += ENTRY_OVERHEAD + key.len();
            }
        }
        // After a cut, the keys that have moved must not look deleted: `read.sql` takes each key's last change in any partition.
        if self.bytes > MIN_BYTES.max(values.bytes() / MEMORY_FRACTION) || changes.contains_key(kv::Lineage::KEY) {
            *self = Self::default();
        }
    }

    /// The changes after an entry if they are recorded, or else all `values`, which are those at `applied`.
    pub(crate) fn copy(&mut self, after: LogIndex, values: &KeyValues, applied: LogIndex) -> KeyCopy {
        if after < *self.since.get_or_insert(applied) {
            let all = values.range(b"", b"").filter(|(key, _)| is_backed_up(key));
            let keys = all.map(|(key, stored)| (key.clone(), stored.revision, Some(stored.value.clone())));
            return KeyCopy { is_complete: true, keys: keys.collect() };
        }
        let changed = self.keys.iter().filter(|(_, index)| **index > after);
        let keys = changed.map(|(key, index)| (key.clone(), *index, values.get(key).map(|now| now.value.clone())));
        KeyCopy { is_complete: false, keys: keys.collect() }
    }
}

fn is_backed_up(key: &[u8]) -> bool {
    !key.starts_with(&kv::LEDGER) && !kv::is_gateway_state(key.strip_prefix(Expiry::PREFIX).unwrap_or(key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_copied_while_they_are_recorded_and_otherwise_all_keys() {
        let (mut changed, mut values) = (ChangedKeys::default(), KeyValues::default());
        let mut copy_after = |index: u64, key: &[u8], value: Option<&'static str>| {
            let changes = Changes::from([(Bytes::copy_from_slice(key), (LogIndex(index), value.map(Bytes::from)))]);
            values.change(&changes);
            changed.note(&changes, &values);
            let KeyCopy { is_complete, keys } = changed.copy(LogIndex(index - 1), &values, LogIndex(index));
            (is_complete, keys.into_iter().map(|(key, _, value)| (key[0], value.is_some())).collect::<Vec<_>>())
        };
        assert_eq!(copy_after(2, b"a", Some("1")), (true, vec![(b'a', true)]));
        assert_eq!(copy_after(3, b"b", Some("1")), (false, vec![(b'b', true)]));
        assert_eq!(copy_after(4, b"a", None), (false, vec![(b'a', false)]));
        assert_eq!(copy_after(5, &kv::BACKUPS, Some("1")), (false, vec![]));
        assert_eq!(copy_after(6, &[b'c'; MIN_BYTES], None), (true, vec![(b'b', true)]));
        assert_eq!(copy_after(7, b"d", Some("1")), (false, vec![(b'd', true)]));
    }
}
