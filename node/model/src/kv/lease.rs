//! Values that are deleted together with the value of another key, their lease.
//!
//! A key's mark ([`Expiry`]) names its lease. State machines also store a link from the lease to the key. The entry
//! that deletes a lease uses these links to find the keys that it has to delete too. A lease cannot have a lease
//! itself, so deleting it deletes only its own keys.
//!
//! All releases have to decide in the same way. If you change a rule or a number here, raise the level.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;

use super::{Change, Expiry, KeyView, SYSTEM_PREFIX};

/// The prefix of the links' keys. It is followed by the lease's length, the lease, and the key.
pub(super) const LINKS: [u8; 2] = [SYSTEM_PREFIX, b'l'];
/// The value of a mark starts with this instead of a time if it names a lease. The lease follows.
const LEASE_MARKER: [u8; 8] = [0; 8];
/// The largest number of keys of a lease. The last transaction may exceed it by a few.
const MAX_KEYS: usize = 1_000;
/// The largest number of keys that one entry deletes with their leases, since watchers get all of them at once.
/// Deleting a single lease always stays below this limit.
const MAX_DELETED: usize = 2 * MAX_KEYS;

/// The values that a transaction writes. If it changes a key several times, the last value.
type WrittenValues<'a> = BTreeMap<&'a [u8], Option<&'a Bytes>>;
/// Additional changes that result from the rules for leases.
type Effects = BTreeMap<Bytes, Option<Bytes>>;

/// The mark that gives a key a lease.
pub fn with_lease(key: &[u8], lease: &[u8]) -> Change {
    Change { key: Expiry::mark(key), value: Some([LEASE_MARKER.as_slice(), lease].concat().into()) }
}

/// The lease that a change names, if it writes a mark with a lease.
pub fn lease_of(change: &Change) -> Option<&[u8]> {
    change.value.as_deref().filter(|_| change.key.starts_with(Expiry::PREFIX)).and_then(lease_in)
}

/// The lease in a mark's value, if it has a lease and not a time.
fn lease_in(mark: &[u8]) -> Option<&[u8]> {
    mark.strip_prefix(&LEASE_MARKER)
}

/// The prefix of the keys of a lease's links.
fn links_of(lease: &[u8]) -> Vec<u8> {
    let length = (lease.len() as u32).to_le_bytes();
    [LINKS.as_slice(), length.as_slice(), lease].concat()
}

/// The key of the link from a lease to one of its keys.
fn link_key(lease: &[u8], key: &[u8]) -> Bytes {
    [links_of(lease).as_slice(), key].concat().into()
}

/// The lease in the key of a link.
pub(crate) fn linked_from(key: &[u8]) -> Option<&[u8]> {
    let (length, rest) = key.strip_prefix(&LINKS)?.split_first_chunk()?;
    rest.get(..u32::from_le_bytes(*length) as usize)
}

fn is_users(key: &[u8]) -> bool {
    key.first() != Some(&SYSTEM_PREFIX)
}

/// Adds the changes that result from leases. None if a key cannot have the lease that it names, or if too many keys
/// would be deleted.
pub(super) fn with_lease_effects<'a>(changes: &'a [Change], now: KeyView<'_>) -> Option<Cow<'a, [Change]>> {
    // Most partitions have no leases, and jobs never use them.
    let may_end = now.may_have(&LINKS) && changes.iter().any(|change| is_users(&change.key));
    if !may_end && !changes.iter().any(|change| lease_of(change).is_some()) {
        return Some(Cow::Borrowed(changes));
    }
    let written: WrittenValues<'_> =
        changes.iter().map(|change| (change.key.as_ref(), change.value.as_ref())).collect();
    let mut effects = end_leases(&written, now)?;
    assign_leases(&written, &mut effects, now)?;
    effects.retain(|key, _| !written.contains_key(&key[..]));
    let effects = effects.into_iter().map(|(key, value)| Change { key, value });
    Some(changes.iter().cloned().chain(effects).collect())
}

/// Removes the lease of each key that is written, and deletes the keys of each lease that is deleted. None if these are
/// too many.
fn end_leases(written: &WrittenValues<'_>, now: KeyView<'_>) -> Option<Effects> {
    let mut effects = Effects::new();
    let mut deleted = 0;
    for (key, value) in written.iter().filter(|(key, _)| is_users(key)) {
        let mark = Expiry::mark(key);
        if let Some(before) = now.get(&mark)
            && let Some(lease) = lease_in(&before.value)
        {
            effects.extend([(link_key(lease, key), None), (mark, None)]);
        }
        if value.is_none() {
            let links = links_of(key);
            for link in now.keys(&links) {
                let leased = link.slice(links.len()..);
                effects.extend([link.clone(), Expiry::mark(&leased), leased].map(|key| (key, None)));
                deleted += 1;
            }
        }
        if deleted > MAX_DELETED {
            return None;
        }
    }
    Some(effects)
}

/// Adds a link for each mark that names a lease. None if the lease does not exist after all changes, has too many keys
/// or has a lease itself, or if the key is a lease.
fn assign_leases(written: &WrittenValues<'_>, effects: &mut Effects, now: KeyView<'_>) -> Option<()> {
    for (mark, value) in written {
        let (Some(key), Some(lease)) = (mark.strip_prefix(Expiry::PREFIX), value.and_then(|value| lease_in(value)))
        else {
            continue;
        };
        let after = |key: &[u8]| match (written.get(key), effects.get(key)) {
            (Some(value), _) => value.cloned(),
            (None, Some(value)) => value.clone(),
            (None, None) => now.get(key).map(|stored| stored.value),
        };
        let link = link_key(lease, key);
        let has_lease_itself = after(&Expiry::mark(lease)).is_some_and(|mark| lease_in(&mark).is_some());
        let is_lease_itself = now.keys(&links_of(key)).next().is_some();
        let has_room = now.get(&link).is_some() || now.keys(&links_of(lease)).count() < MAX_KEYS;
        if after(lease).is_none() || has_lease_itself || is_lease_itself || !has_room {
            return None;
        }
        effects.insert(link, Some(Bytes::new()));
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::LogIndex;
    use crate::kv::{Changes, Compare, Expected, JOBS, KeyValues, Transaction};

    #[derive(Default)]
    struct Keys {
        before: KeyValues,
        since: Changes,
        /// Whether each transaction is applied separately, and not all together.
        one_by_one: bool,
    }

    impl Keys {
        /// Whether the changes were made.
        fn change(&mut self, changes: &[Vec<Change>]) -> bool {
            let transaction = Transaction { then: changes.concat(), ..Transaction::default() };
            let (held, changes) = transaction.decide(KeyView { before: &self.before, since: &self.since });
            self.since.extend(changes.iter().map(|change| (change.key.clone(), (LogIndex(1), change.value.clone()))));
            if self.one_by_one {
                self.before.change(&std::mem::take(&mut self.since));
            }
            held
        }

        /// Creates this number of keys with a lease.
        fn fill(&mut self, lease: &str, count: usize) {
            for number in 0..count {
                let key = Bytes::from(format!("{lease}{number}"));
                let mark = with_lease(&key, lease.as_bytes());
                assert!(self.change(&[vec![Change { key, value: Some(Bytes::new()) }, mark]]));
            }
        }

        /// The users' keys, and the number of other keys.
        fn left(&mut self) -> (String, usize) {
            self.before.change(&std::mem::take(&mut self.since));
            let users = self.before.range(b"", b"").filter(|(key, _)| key.first() != Some(&SYSTEM_PREFIX));
            let users: Vec<&[u8]> = users.map(|(key, _)| key.as_ref()).collect();
            (String::from_utf8_lossy(&users.concat()).into_owned(), self.before.len() - users.len())
        }
    }

    fn put(key: &'static str) -> Vec<Change> {
        vec![Change { key: key.into(), value: Some("1".into()) }]
    }

    fn leased(key: &'static str, lease: &str) -> Vec<Change> {
        [put(key), vec![with_lease(key.as_bytes(), lease.as_bytes())]].concat()
    }

    fn delete(key: &'static str) -> Vec<Change> {
        vec![Change { key: key.into(), value: None }]
    }

    #[test]
    fn marks_and_links_keep_their_bytes() {
        let mark = with_lease(b"a/b", b"a");
        assert_eq!((&*mark.key, mark.value.as_deref()), (&b"\xffxa/b"[..], Some(&b"\0\0\0\0\0\0\0\0a"[..])));
        assert_eq!(lease_of(&mark), Some(&b"a"[..]));
        assert_eq!(&*link_key(b"a", b"a/b"), b"\xffl\x01\0\0\0aa/b");
    }

    #[test]
    fn a_lease_ends_with_the_keys_that_have_it_then() {
        for one_by_one in [true, false] {
            let mut keys = Keys { one_by_one, ..Keys::default() };
            assert!(keys.change(&[put("l"), leased("a", "l")]));
            assert!(keys.change(&[put("m"), leased("b", "l"), leased("c", "l"), leased("d", "l"), leased("e", "l")]));
            // The lease is renewed. One key loses the lease, one gets another lease, one is deleted, and one gets the
            // same lease again.
            assert!(keys.change(&[put("l")]) && keys.change(&[put("b")]) && keys.change(&[leased("c", "m")]));
            assert!(keys.change(&[delete("d")]) && keys.change(&[leased("e", "l")]));
            assert!(keys.change(&[delete("l")]));
            assert_eq!(keys.left(), ("bcm".to_owned(), 2));
            // A key that the same transaction writes again is not deleted.
            assert!(keys.change(&[delete("m"), put("c")]));
            assert_eq!(keys.left(), ("bc".to_owned(), 0));
        }
    }

    #[test]
    fn what_cannot_have_a_lease_is_not_written() {
        for one_by_one in [true, false] {
            let mut keys = Keys { one_by_one, ..Keys::default() };
            assert!(keys.change(&[put("l"), put("m"), leased("a", "l")]));
            for refused in [
                vec![leased("b", "none")],
                vec![leased("b", "b")],
                vec![leased("b", "a")],
                vec![leased("l", "m")],
                vec![leased("b", "c"), leased("c", "m")],
                vec![delete("m"), leased("b", "m")],
            ] {
                assert!(!keys.change(&refused), "{refused:?}");
            }
            assert_eq!(keys.left(), ("alm".to_owned(), 2));
            keys.fill("l", MAX_KEYS - 1);
            assert!(!keys.change(&[leased("b", "l")]) && keys.change(&[leased("a", "l")]));
            assert!(keys.change(&[delete("l")]));
            assert_eq!(keys.left(), ("m".to_owned(), 0));
        }
    }

    #[test]
    fn leases_end_together_only_where_few_keys_go() {
        let mut keys = Keys::default();
        for (lease, count) in [("l", MAX_KEYS), ("m", MAX_KEYS), ("n", 1)] {
            assert!(keys.change(&[put(lease)]));
            keys.fill(lease, count);
        }
        assert!(!keys.change(&[delete("l"), delete("m"), delete("n")]));
        let compare = vec![Compare { key: "l".into(), expected: Expected::Absent }];
        let otherwise = [put("a"), delete("l"), delete("m"), delete("n")].concat();
        let transaction = Transaction { compare, otherwise, ..Transaction::default() };
        let (held, changes) = transaction.decide(KeyView { before: &keys.before, since: &keys.since });
        assert!(!held && changes.is_empty());
        assert!(keys.change(&[delete("l"), delete("m")]));
        assert_eq!(keys.left(), ("nn0".to_owned(), 2));
    }

    #[test]
    fn jobs_are_left_alone() {
        let mut keys = Keys::default();
        assert!(keys.change(&[put("l"), leased("a", "l")]));
        let job = [Change { key: Bytes::from_static(&JOBS), value: None }];
        let now = KeyView { before: &keys.before, since: &keys.since };
        assert!(matches!(with_lease_effects(&job, now), Some(Cow::Borrowed(_))));
    }
}
