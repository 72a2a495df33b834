//! Hashes partition keys to partitions, and computes the digests for idempotency.
//!
//! All of this is an on-disk format. Rows stay where they were stored, so the hash of a key must never change.
//! `tests/golden.rs` has test vectors.
//!
//! A key's hash is the xxh3-64 hash of its canonical bytes. The seed is the key's class, so that equal bytes of
//! different classes have different hashes, and text need not be copied ([`key_hash`]).

use std::num::NonZeroU32;

use uuid::Uuid;
use xxhash_rust::xxh3::{Xxh3, xxh3_64, xxh3_64_with_seed, xxh3_128_with_seed};

use crate::ids::{BodyDigest, KeyDigest, PartitionId, TableId};

/// A value of a partition key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum KeyValue<'a> {
    /// NULL of any type.
    Null,
    Boolean(bool),
    /// An integer of any width, signed or not.
    Integer(i128),
    /// VARCHAR.
    Text(&'a str),
    Uuid(Uuid),
    /// DATE, days since 1970-01-01.
    Date(i32),
    /// TIMESTAMP, microseconds since 1970-01-01 00:00:00 UTC.
    Timestamp(i64),
}

/// The hash that decides the key's partition.
pub fn key_hash(key: KeyValue<'_>) -> u64 {
    match key {
        KeyValue::Null => xxh3_64_with_seed(&[], 0),
        KeyValue::Boolean(value) => xxh3_64_with_seed(&[value.into()], 1),
        KeyValue::Integer(value) => xxh3_64_with_seed(&value.to_le_bytes(), 2),
        KeyValue::Text(value) => xxh3_64_with_seed(value.as_bytes(), 3),
        KeyValue::Uuid(value) => xxh3_64_with_seed(value.as_bytes(), 4),
        KeyValue::Date(value) => xxh3_64_with_seed(&value.to_le_bytes(), 5),
        KeyValue::Timestamp(value) => xxh3_64_with_seed(&value.to_le_bytes(), 6),
    }
}

/// The partition of the rows with this key.
pub fn partition_of(key: KeyValue<'_>, partitions: NonZeroU32) -> PartitionId {
    partition_of_hash(key_hash(key), partitions)
}

/// Like [`partition_of`], for the key's [hash](key_hash).
pub fn partition_of_hash(hash: u64, partitions: NonZeroU32) -> PartitionId {
    PartitionId(jump_consistent_hash(hash, partitions) + 1)
}

/// A bucket from 0 to `buckets - 1`: Lamping and Veach, "A Fast, Minimal Memory, Consistent Hash
/// Algorithm" (2014), figure 1.
fn jump_consistent_hash(mut key: u64, buckets: NonZeroU32) -> u32 {
    let buckets = i64::from(buckets.get());
    let (mut bucket, mut next) = (0_i64, 0_i64);
    while next < buckets {
        bucket = next;
        key = key.wrapping_mul(2_862_933_555_777_941_757).wrapping_add(1);
        // Both operands are exact in a double (2^31, and at most 31 bits), and IEEE division and multiplication round
        // in the same way everywhere. So the result is the same on every machine.
        next = ((bucket + 1) as f64 * ((1_i64 << 31) as f64 / ((key >> 33) + 1) as f64)) as i64;
    }
    bucket as u32
}

/// The digest of an idempotency key. The same text gives another digest for another table.
pub fn key_digest(table: TableId, key: &str) -> KeyDigest {
    KeyDigest(xxh3_128_with_seed(key.as_bytes(), table.0.into()))
}

pub fn body_digest(body: &[u8]) -> BodyDigest {
    BodyDigest(xxh3_64(body))
}

/// Computes [`body_digest`] of a body that arrives in pieces. The sizes of the pieces do not matter.
#[derive(Clone, Default)]
pub struct BodyHasher(Xxh3);

impl BodyHasher {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn update(&mut self, piece: &[u8]) {
        self.0.update(piece);
    }

    /// The digest of all pieces so far.
    pub fn finish(&self) -> BodyDigest {
        BodyDigest(self.0.digest())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn partitions(count: u32) -> NonZeroU32 {
        NonZeroU32::new(count).unwrap_or(NonZeroU32::MIN)
    }

    #[test]
    fn keys_spread_evenly_over_partitions() {
        let mut counts = [0_u32; 12];
        for key in 0..120_000 {
            counts[partition_of(KeyValue::Integer(key), partitions(12)).0 as usize - 1] += 1;
        }
        assert!(counts.iter().all(|count| (9_500..10_500).contains(count)), "{counts:?}");
    }

    proptest! {
        #[test]
        fn every_partition_is_between_one_and_the_count(key in any::<i128>(), count in 1..10_000_u32) {
            let partition = partition_of(KeyValue::Integer(key), partitions(count));
            prop_assert!((1..=count).contains(&partition.0));
        }

        /// The property that makes the hash consistent.
        #[test]
        fn one_more_bucket_moves_keys_only_into_it(key in any::<u64>(), count in 1..5_000_u32) {
            let before = jump_consistent_hash(key, partitions(count));
            let after = jump_consistent_hash(key, partitions(count + 1));
            prop_assert!(after == before || after == count);
        }

        #[test]
        fn a_body_in_pieces_has_the_digest_of_the_whole(body in any::<Vec<u8>>(), cut in any::<prop::sample::Index>()) {
            let cut = if body.is_empty() { 0 } else { cut.index(body.len()) };
            let mut hasher = BodyHasher::new();
            hasher.update(&body[..cut]);
            hasher.update(&body[cut..]);
            prop_assert_eq!(hasher.finish(), body_digest(&body));
        }
    }
}
