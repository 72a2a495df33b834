//! The keys as stored, together with the changes of later entries.

use std::iter::from_fn;
use std::ops::Bound;

use bytes::Bytes;

use super::{Changes, KeyValues, VersionedValue};
use crate::ids::LogIndex;

/// Keys with their values, in the order of the keys' bytes.
pub type KeyRange<'a> = Box<dyn Iterator<Item = (Bytes, VersionedValue)> + 'a>;

/// Where the keys of a [`KeyView`] are stored.
pub trait StoredKeys {
    fn value(&self, key: &[u8]) -> Option<VersionedValue>;

    /// The keys with this prefix that follow `after`.
    fn scan<'a>(&'a self, prefix: &'a [u8], after: &'a [u8]) -> KeyRange<'a>;
}

impl StoredKeys for KeyValues {
    fn value(&self, key: &[u8]) -> Option<VersionedValue> {
        self.get(key).cloned()
    }

    fn scan<'a>(&'a self, prefix: &'a [u8], after: &'a [u8]) -> KeyRange<'a> {
        Box::new(self.range(prefix, after).map(|(key, stored)| (key.clone(), stored.clone())))
    }
}

/// The current keys and values.
#[derive(Clone, Copy)]
pub struct KeyView<'a> {
    /// The keys as of an earlier entry.
    pub before: &'a dyn StoredKeys,
    /// The changes of all transactions since then.
    pub since: &'a Changes,
}

impl<'a> KeyView<'a> {
    pub fn get(self, key: &[u8]) -> Option<VersionedValue> {
        match self.since.get(key) {
            Some(change) => changed_value(change),
            None => self.before.value(key),
        }
    }

    /// The keys with this prefix that follow `after`, in order, with their values.
    pub fn range(self, prefix: &'a [u8], after: &'a [u8]) -> impl Iterator<Item = (Bytes, VersionedValue)> {
        let mut stored =
            self.before.scan(prefix, after).filter(move |(key, _)| !self.since.contains_key(key)).peekable();
        let changed = self.changed(prefix, after);
        let mut changed = changed.filter_map(|(key, change)| Some((key.clone(), changed_value(change)?))).peekable();
        from_fn(move || match (stored.peek(), changed.peek()) {
            (Some((old, _)), Some((new, _))) if old < new => stored.next(),
            (_, Some(_)) => changed.next(),
            (_, None) => stored.next(),
        })
    }

    /// The keys with this prefix.
    pub(super) fn keys(self, prefix: &'a [u8]) -> impl Iterator<Item = Bytes> {
        self.range(prefix, &[]).map(|(key, _)| key)
    }

    /// Whether there may be keys with this prefix. This is cheap even if very many were deleted since, because it does
    /// not skip each of them.
    pub(super) fn may_have(self, prefix: &'a [u8]) -> bool {
        self.before.scan(prefix, &[]).next().is_some() || self.changed(prefix, &[]).next().is_some()
    }

    fn changed(
        self,
        prefix: &'a [u8],
        after: &'a [u8],
    ) -> impl Iterator<Item = (&'a Bytes, &'a (LogIndex, Option<Bytes>))> {
        let since = self.since.range::<[u8], _>((range_start(prefix, after), Bound::Unbounded));
        since.take_while(move |(key, _)| key.starts_with(prefix))
    }
}

fn changed_value((revision, value): &(LogIndex, Option<Bytes>)) -> Option<VersionedValue> {
    Some(VersionedValue { value: value.clone()?, revision: *revision })
}

/// Where the keys with this prefix begin that follow `after`.
pub(super) fn range_start<'a>(prefix: &'a [u8], after: &'a [u8]) -> Bound<&'a [u8]> {
    if after >= prefix && !after.is_empty() { Bound::Excluded(after) } else { Bound::Included(prefix) }
}

#[cfg(test)]
mod tests {
    use proptest::collection::btree_map;
    use proptest::prelude::*;

    use super::*;

    fn changes(index: u64) -> impl Strategy<Value = Changes> {
        let value = prop::option::of("[xy]".prop_map(Bytes::from));
        btree_map("[ab]{1,3}".prop_map(Bytes::from), value.prop_map(move |value| (LogIndex(index), value)), 0..12)
    }

    proptest! {
        #[test]
        fn a_view_has_the_keys_that_result_from_its_changes(
            stored in changes(1), since in changes(2), prefix in "[ab]{0,2}", after in "[ab]{0,3}",
        ) {
            let mut before = KeyValues::default();
            before.change(&stored);
            let mut now = before.clone();
            now.change(&since);
            let (view, prefix, after) = (KeyView { before: &before, since: &since }, prefix.as_bytes(), after.as_bytes());
            prop_assert_eq!(view.range(prefix, after).collect::<Vec<_>>(), now.scan(prefix, after).collect::<Vec<_>>());
            prop_assert_eq!(view.get(after), now.value(after));
        }
    }
}
