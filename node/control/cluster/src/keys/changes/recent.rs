//! The last changes of a partition's keys, which all watchers of the partition on this gateway share. Pure.

use bytes::Bytes;
use raftduck_model::LogIndex;
use raftduck_model::kv::{History, KeyEvent, page};

/// The size from which on no further revisions are returned at once.
const TOLD_BYTES: usize = 64 << 10;

/// The keys that a client watches.
#[derive(Clone)]
pub struct KeyFilter {
    pub prefix: Bytes,
    /// Whether it watches only the key that equals the prefix.
    pub exact: bool,
}

impl KeyFilter {
    pub fn prefix(prefix: impl Into<Bytes>) -> Self {
        Self { prefix: prefix.into(), exact: false }
    }

    pub(crate) fn matches(&self, key: &[u8]) -> bool {
        if self.exact { *key == self.prefix[..] } else { key.starts_with(&self.prefix) }
    }
}

/// All changes between two revisions.
pub(super) struct RecentChanges {
    changes: History,
    upto: LogIndex,
}

impl RecentChanges {
    /// An empty buffer, which begins after this revision.
    pub(crate) fn since(revision: LogIndex) -> Self {
        Self { changes: History::since(revision), upto: revision }
    }

    /// Adds all changes up to a revision. The oldest ones are removed if the buffer exceeds `most` bytes.
    pub(crate) fn extend(&mut self, changes: Vec<KeyEvent>, upto: LogIndex, most: usize) {
        // The history uses half of its memory for users' keys and half for internal ones, and this one has only one
        // kind.
        self.changes.extend(changes, 2 * most);
        self.upto = upto;
    }

    /// The next changes after `after` to these keys, in whole revisions, and the revision up to which they are
    /// complete. `None` if some of them were removed.
    pub(crate) fn next(&self, after: LogIndex, keys: &KeyFilter) -> Option<(Vec<KeyEvent>, LogIndex)> {
        let wanted = self.changes.after(after, &keys.prefix)?.filter(|change| keys.matches(&change.key));
        let (changes, cut) = page(wanted, TOLD_BYTES);
        Some((changes, cut.unwrap_or(self.upto.max(after))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_returned_in_whole_revisions_and_missing_history_is_detected() {
        let change = |revision, key: &'static str| KeyEvent {
            revision: LogIndex(revision),
            key: key.into(),
            value: Some(vec![0; TOLD_BYTES].into()),
        };
        let next = |recent: &RecentChanges, after, prefix: &'static str| {
            let (changes, upto) = recent.next(LogIndex(after), &KeyFilter::prefix(prefix))?;
            Some((changes.iter().map(|change| change.revision.0).collect::<Vec<_>>(), upto.0))
        };
        let (mut recent, room) = (RecentChanges::since(LogIndex(4)), 3 * TOLD_BYTES);
        recent.extend(vec![change(5, "a/1"), change(5, "b/1")], LogIndex(6), room);
        recent.extend(vec![change(7, "a/2")], LogIndex(8), room + TOLD_BYTES);
        assert_eq!(next(&recent, 3, "c/"), None);
        assert_eq!(next(&recent, 4, ""), Some((vec![5, 5], 5)));
        assert_eq!(next(&recent, 5, ""), Some((vec![7], 8)));
        assert_eq!(next(&recent, 4, "b/"), Some((vec![5], 8)));
        // Another store may have sent more changes already.
        assert_eq!(next(&recent, 9, ""), Some((vec![], 9)));
        recent.extend(vec![change(9, "b/1")], LogIndex(9), room);
        assert_eq!((next(&recent, 4, "a/"), next(&recent, 5, "")), (None, Some((vec![7], 7))));
    }

    #[test]
    fn a_watcher_of_one_key_is_not_told_of_longer_keys() {
        let change =
            |revision, key: &'static str| KeyEvent { revision: LogIndex(revision), key: key.into(), value: None };
        let mut recent = RecentChanges::since(LogIndex(0));
        recent.extend(vec![change(1, "a"), change(2, "ab"), change(3, "a")], LogIndex(4), TOLD_BYTES);
        let (changes, upto) = recent.next(LogIndex(0), &KeyFilter { prefix: "a".into(), exact: true }).unwrap();
        assert_eq!((changes, upto), (vec![change(1, "a"), change(3, "a")], LogIndex(4)));
    }
}
