//! Keys and values, which a partition has in addition to its rows: transactions on them, and their binary format.
//!
//! The effect of a transaction depends only on the partition's keys and the entry's position in the log, so it is the
//! same on every replica. It is decided here for everything that stores keys; the stores only keep the result.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::ops::Bound;

use bytes::{BufMut, Bytes, BytesMut};

use crate::codec::{DecodeError, Reader, Write};
use crate::ids::{BodyDigest, KeyDigest, LogIndex, PartitionId};
use crate::partitioning::Partitioning;

mod current;
mod expiry;
mod history;
mod lease;
mod lineage;
mod page;

pub use current::{KeyRange, KeyView, StoredKeys};
pub use expiry::{Expiry, TimePoint};
pub use history::{History, KeyEvent};
pub(crate) use lease::linked_from;
pub use lease::{lease_of, with_lease};
pub use lineage::Lineage;
pub use page::page;

/// The first byte of the cluster's own keys. UTF-8 text never contains it, so these keys cannot collide with users'
/// keys, and are sorted after them.
pub const SYSTEM_PREFIX: u8 = 0xff;

/// Whether gateways keep state in this key. It is valid only in this cluster, so backups leave it out.
pub fn is_gateway_state(key: &[u8]) -> bool {
    key.starts_with(&BACKUPS) || key.starts_with(&VIEWS)
}

/// The partition that had a name before any split. What gateways keep under a name stays there: see [`is_gateway_state`].
pub fn bucket_of(name: &str, buckets: NonZeroU32) -> PartitionId {
    Partitioning::from(buckets).of_name(name)
}

/// A key's current value, and its revision: the entry that wrote it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VersionedValue {
    /// The bytes, as they were sent.
    pub value: Bytes,
    /// The entry's index. Within a partition, the higher revision is the newer one.
    pub revision: LogIndex,
}

/// Conditions, the changes to make if all of them are true, and the changes to make otherwise. All keys belong to one
/// partition.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Transaction {
    /// The request's idempotency key.
    pub request: KeyDigest,
    /// The digest of the request that was sent with this key.
    pub body: BodyDigest,
    pub compare: Vec<Compare>,
    /// The changes to make if all conditions are true, in order.
    pub then: Vec<Change>,
    pub otherwise: Vec<Change>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Compare {
    pub key: Bytes,
    pub expected: Expected,
}

/// The condition for a key's value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Expected {
    Absent,
    Present,
    Revision(LogIndex),
    Value(Bytes),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Change {
    pub key: Bytes,
    /// The new value. None deletes the key.
    pub value: Option<Bytes>,
}

impl Transaction {
    /// Returns whether all conditions are true, and the resulting changes, including the effects on leases.
    pub fn decide(&self, now: KeyView<'_>) -> (bool, Cow<'_, [Change]>) {
        let holds = self.compare.iter().all(|Compare { key, expected }| match (expected, now.get(key)) {
            (Expected::Absent, found) => found.is_none(),
            (Expected::Present, found) => found.is_some(),
            (Expected::Revision(revision), found) => found.is_some_and(|stored| stored.revision == *revision),
            (Expected::Value(value), found) => found.is_some_and(|stored| stored.value == *value),
        });
        // The conditions also fail if a key cannot have its lease.
        match holds.then(|| lease::with_lease_effects(&self.then, now)).flatten() {
            Some(changes) => (true, changes),
            None => (false, lease::with_lease_effects(&self.otherwise, now).unwrap_or_default()),
        }
    }

    /// The size of its keys and values in bytes.
    pub fn bytes(&self) -> usize {
        let compared = |compare: &Compare| {
            compare.key.len() + if let Expected::Value(value) = &compare.expected { value.len() } else { 0 }
        };
        let changed = |change: &Change| change.key.len() + change.value.as_ref().map_or(0, Bytes::len);
        self.compare.iter().map(compared).sum::<usize>()
            + self.then.iter().chain(&self.otherwise).map(changed).sum::<usize>()
    }

    /// Encodes the transaction, as gateways send it.
    pub fn to_bytes(&self) -> Bytes {
        let mut out = BytesMut::new();
        self.encode(&mut out);
        out.freeze()
    }

    pub fn from_bytes(bytes: Bytes) -> Result<Self, DecodeError> {
        let mut input = Reader::new(bytes);
        let transaction = Self::decode(&mut input)?;
        input.finish()?;
        Ok(transaction)
    }

    pub(crate) fn encode(&self, out: &mut BytesMut) {
        out.reserve(64 + self.bytes());
        out.put_u128_le(self.request.0);
        out.put_u64_le(self.body.0);
        out.put_u32_le(self.compare.len() as u32);
        for Compare { key, expected } in &self.compare {
            out.put_bytes_with_length(key);
            match expected {
                Expected::Absent => out.put_u8(0),
                Expected::Present => out.put_u8(1),
                Expected::Revision(revision) => {
                    out.put_u8(2);
                    out.put_u64_le(revision.0);
                }
                Expected::Value(value) => {
                    out.put_u8(3);
                    out.put_bytes_with_length(value);
                }
            }
        }
        for changes in [&self.then, &self.otherwise] {
            out.put_u32_le(changes.len() as u32);
            for Change { key, value } in changes {
                out.put_bytes_with_length(key);
                out.put_option(value.as_deref(), |out, value| out.put_bytes_with_length(value));
            }
        }
    }

    pub(crate) fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let (request, body) = (KeyDigest(input.u128("request")?), BodyDigest(input.u64("body digest")?));
        let compare = (0..input.count("conditions", 5)?)
            .map(|_| {
                let key = input.bytes("key")?;
                let expected = match input.u8("condition")? {
                    0 => Expected::Absent,
                    1 => Expected::Present,
                    2 => Expected::Revision(LogIndex(input.u64("revision")?)),
                    3 => Expected::Value(input.bytes("value")?),
                    other => return Err(DecodeError::Unknown { what: "condition", value: other.into() }),
                };
                Ok(Compare { key, expected })
            })
            .collect::<Result<_, _>>()?;
        let mut changes = || -> Result<Vec<Change>, DecodeError> {
            let change = |input: &mut Reader| {
                Ok(Change { key: input.bytes("key")?, value: input.option("value", |input| input.bytes("value"))? })
            };
            (0..input.count("changes", 5)?).map(|_| change(input)).collect()
        };
        Ok(Self { request, body, compare, then: changes()?, otherwise: changes()? })
    }
}

/// The changes of several transactions: for each key, the last entry that changed it, and its value. None means
/// deleted.
pub type Changes = BTreeMap<Bytes, (LogIndex, Option<Bytes>)>;

/// A partition's keys and values as of one log entry.
#[derive(Clone, Default, Debug)]
pub struct KeyValues {
    pub(crate) keys: BTreeMap<Bytes, VersionedValue>,
    bytes: usize,
}

/// What a change in the history counts in addition to its key and value, in bytes. `docs/guides/keys.md` documents this
/// number.
const CHANGE_OVERHEAD: usize = 128;
/// The memory that a key takes in addition to its own bytes and its value's: two handles and a revision in a map whose
/// nodes are not full, and the shared state of each handle's clones.
const ENTRY_OVERHEAD: usize = 200;
/// The memory that the partition's leader needs for the timer of each expiring value. Any replica may become leader.
const TIMER_OVERHEAD: usize = 170;

/// The prefix of the keys in which gateways keep the state of backups and restores.
pub const BACKUPS: [u8; 2] = [SYSTEM_PREFIX, b'b'];
/// The prefix of those with the state of materialized views.
pub const VIEWS: [u8; 2] = [SYSTEM_PREFIX, b'v'];
/// The prefix of those with the state of sessions. It extends [`VIEWS`], since stores of level 8 refuse a new one.
pub const SESSIONS: [u8; 3] = [SYSTEM_PREFIX, b'v', b'S'];
/// The prefix of those with the holders of locks.
pub const LOCKS: [u8; 3] = [SYSTEM_PREFIX, b'v', b'L'];
/// The prefix of the keys of the partition's ledger of transactions. Only [`crate::ledger`]'s commands change them.
pub const LEDGER: [u8; 2] = [SYSTEM_PREFIX, b'g'];
/// The prefix of those with the transactions whose home the partition is.
pub const HOME_RECORDS: [u8; 3] = [SYSTEM_PREFIX, b'g', b'h'];
/// The prefix of all keys of queues. A byte for the kind follows, then the queue's name and a zero.
pub const QUEUES: [u8; 2] = [SYSTEM_PREFIX, b'q'];
/// The prefix of the keys of a queue's jobs.
pub const JOBS: [u8; 3] = [SYSTEM_PREFIX, b'q', b'j'];
/// The prefix of the keys of its schedules.
pub const SCHEDULES: [u8; 3] = [SYSTEM_PREFIX, b'q', b't'];
/// The prefix of the keys of the answers to requests.
pub const ANSWERS: [u8; 3] = [SYSTEM_PREFIX, b'q', b'v'];
/// The memory that the partition's leader needs for a second copy of each of these values: all of its texts, and about
/// 1 KiB in addition. Any replica may become leader. The same amount is reserved for each key with a lease, since very
/// many may expire at once.
const LEADER_OVERHEAD: usize = 1 << 10;

/// The memory that a store needs for a key with this value.
pub fn memory_bytes(key: &Bytes, value: &Bytes) -> usize {
    let is_led = [&JOBS[..], &SCHEDULES, &ANSWERS, &lease::LINKS].iter().any(|prefix| key.starts_with(prefix));
    let led = if is_led { LEADER_OVERHEAD + value.len() } else { 0 };
    let timer = if Expiry::read(key, value).is_some() { TIMER_OVERHEAD } else { 0 };
    ENTRY_OVERHEAD + led + timer + key.len() + value.len()
}

impl KeyValues {
    pub fn get(&self, key: &[u8]) -> Option<&VersionedValue> {
        self.keys.get(key)
    }

    /// The keys with this prefix that follow `after`, in the order of their bytes.
    pub fn range<'a>(
        &'a self,
        prefix: &'a [u8],
        after: &[u8],
    ) -> impl Iterator<Item = (&'a Bytes, &'a VersionedValue)> {
        let from = current::range_start(prefix, after);
        self.keys.range::<[u8], _>((from, Bound::Unbounded)).take_while(move |(key, _)| key.starts_with(prefix))
    }

    /// Applies the changes of transactions.
    pub fn change(&mut self, changes: &Changes) {
        for (key, (revision, value)) in changes {
            let before = match value {
                Some(value) => {
                    self.bytes += memory_bytes(key, value);
                    self.keys.insert(key.clone(), VersionedValue { value: value.clone(), revision: *revision })
                }
                None => self.keys.remove(key),
            };
            if let Some(before) = before {
                self.bytes -= memory_bytes(key, &before.value);
            }
        }
    }

    /// The memory that all keys and values take, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn len(&self) -> usize {
        self.keys.len()
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(text: &str) -> Bytes {
        Bytes::copy_from_slice(text.as_bytes())
    }

    fn put(key: &str, value: &str) -> Change {
        Change { key: bytes(key), value: Some(bytes(value)) }
    }

    fn transaction(compare: &[(&str, Expected)], then: Vec<Change>, otherwise: Vec<Change>) -> Transaction {
        let compare = compare.iter().map(|(key, expected)| Compare { key: bytes(key), expected: expected.clone() });
        Transaction { request: KeyDigest(7), body: BodyDigest(8), compare: compare.collect(), then, otherwise }
    }

    fn decide<'a>(keys: &KeyValues, transaction: &'a Transaction) -> (bool, Cow<'a, [Change]>) {
        transaction.decide(KeyView { before: keys, since: &Changes::new() })
    }

    fn run(keys: &mut KeyValues, index: u64, transaction: &Transaction) -> bool {
        let (held, changes) = decide(keys, transaction);
        let changes = changes.iter().map(|change| (change.key.clone(), (LogIndex(index), change.value.clone())));
        let changes = changes.collect();
        keys.change(&changes);
        held
    }

    #[test]
    fn a_transaction_writes_what_its_conditions_say() {
        let mut keys = KeyValues::default();
        let lock = transaction(&[("a", Expected::Absent)], vec![put("a", "1")], vec![put("b", "late")]);
        assert!(run(&mut keys, 3, &lock));
        assert!(!run(&mut keys, 4, &lock));
        assert_eq!(keys.get(b"a").unwrap(), &VersionedValue { value: bytes("1"), revision: LogIndex(3) });
        assert_eq!(keys.get(b"b").unwrap().value, "late");

        let delete = vec![Change { key: bytes("a"), value: None }];
        for (expected, holds) in [
            (Expected::Revision(LogIndex(4)), false),
            (Expected::Value(bytes("2")), false),
            (Expected::Present, true),
            (Expected::Revision(LogIndex(3)), true),
            (Expected::Value(bytes("1")), true),
        ] {
            assert_eq!(decide(&keys, &transaction(&[("a", expected)], delete.clone(), vec![])).0, holds);
        }
        run(&mut keys, 5, &transaction(&[("a", Expected::Value(bytes("1")))], delete, vec![]));
        assert_eq!(keys.get(b"a"), None);
    }

    #[test]
    fn what_is_held_is_counted() {
        let mut keys = KeyValues::default();
        assert_eq!(keys.bytes(), 0);
        run(&mut keys, 1, &transaction(&[], vec![put("a", "12345"), put("b", "")], vec![]));
        run(&mut keys, 2, &transaction(&[], vec![put("a", "1")], vec![]));
        assert_eq!(keys.bytes(), 2 * ENTRY_OVERHEAD + 3);
        let delete = |key: &str| Change { key: bytes(key), value: None };
        run(&mut keys, 3, &transaction(&[], vec![delete("a"), delete("b"), delete("c")], vec![]));
        assert_eq!((keys.bytes(), keys.is_empty()), (0, true));
    }

    #[test]
    fn what_a_leader_has_once_more_is_counted_twice() {
        let counted = |key: &[u8]| memory_bytes(&Bytes::copy_from_slice(key), &vec![0; 5_000].into());
        let payload = counted(&[SYSTEM_PREFIX, b'q', b'p']);
        for key in [JOBS, SCHEDULES, ANSWERS] {
            assert_eq!(counted(&key), payload + LEADER_OVERHEAD + 5_000);
        }
    }

    #[test]
    fn the_timer_of_a_value_that_ends_is_counted() {
        let beside = |Change { key, value }: Change| {
            let value = value.unwrap();
            memory_bytes(&key, &value) - key.len() - value.len()
        };
        let expiry = Expiry { key: bytes("a"), after: std::time::Duration::from_secs(1) };
        assert_eq!(beside(expiry.change()), ENTRY_OVERHEAD + TIMER_OVERHEAD);
        assert_eq!(beside(with_lease(b"a", b"lease")), ENTRY_OVERHEAD);
    }

    #[test]
    fn a_remembered_change_counts_what_the_documentation_says() {
        let change = KeyEvent { revision: LogIndex(1), key: bytes("a"), value: Some(bytes("12")) };
        assert_eq!(history::size(&change), 3 + 128);
    }

    #[test]
    fn keys_come_in_order_and_from_where_the_last_answer_ended() {
        let mut keys = KeyValues::default();
        let names = ["b", "a/2", "a/1", "a", "a/10", "ab"];
        run(&mut keys, 1, &transaction(&[], names.map(|name| put(name, "")).to_vec(), vec![]));
        let range = |prefix: &str, after: &str| {
            let found = keys.range(prefix.as_bytes(), after.as_bytes());
            found.map(|(key, _)| String::from_utf8(key.to_vec()).unwrap()).collect::<Vec<_>>()
        };
        assert_eq!(range("", ""), ["a", "a/1", "a/10", "a/2", "ab", "b"]);
        assert_eq!(range("a/", ""), ["a/1", "a/10", "a/2"]);
        assert_eq!(range("a/", "a/1"), ["a/10", "a/2"]);
        assert_eq!(range("a/", "a/2"), Vec::<String>::new());
        assert_eq!(range("a/", "A"), ["a/1", "a/10", "a/2"]);
    }
}
