//! Which partition has a hash, after any number of splits. This is an on-disk format.
//!
//! It is linear hashing (Litwin, 1980) on top of the jump hash. That chooses one of the *buckets*: the partitions with which
//! the cluster began. Each round of splits then halves all partitions in turn, by one more bit of a second hash. So two
//! numbers describe the whole map, and it is the same for all tables.

use std::iter::successors;
use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::hash::{self, KeyValue};
use crate::ids::PartitionId;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Partitioning {
    pub buckets: NonZeroU32,
    /// The version of the map.
    pub splits: u32,
}

/// One partition gives half of what it has to a new one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Split {
    /// The version of the map that it leads to.
    pub number: u32,
    pub parent: PartitionId,
    pub child: PartitionId,
    /// The bit of the second hash that decides.
    pub bit: u8,
}

impl Split {
    /// Whether what the parent has under this hash goes to the child.
    pub fn moves(self, hash: u64) -> bool {
        Self::moves_by(self.bit, hash)
    }

    pub(crate) fn moves_by(bit: u8, hash: u64) -> bool {
        second_hash(hash).unbounded_shr(bit.into()) & 1 == 1
    }
}

fn second_hash(hash: u64) -> u64 {
    xxh3_64(&hash.to_le_bytes())
}

/// The hash of a key or a queue. All with the same text before the first `/` are in one partition, so that one
/// transaction can use them together.
pub(crate) fn name_hash(name: &str) -> u64 {
    hash::key_hash(KeyValue::Text(name.split('/').next().unwrap_or(name)))
}

impl From<NonZeroU32> for Partitioning {
    fn from(buckets: NonZeroU32) -> Self {
        Self { buckets, splits: 0 }
    }
}

impl Partitioning {
    /// The same cluster's map after so many splits.
    pub fn at(self, splits: u32) -> Self {
        Self { splits, ..self }
    }

    pub fn count(self) -> u32 {
        self.buckets.get() + self.splits
    }

    /// The number of partitions with which the current round of splits began.
    pub fn round_size(self) -> u32 {
        self.buckets.get() << self.round_of(self.count())
    }

    /// The partition of the replicated tables, which has no hashes and never splits. Its number follows the buckets'.
    pub fn replicated(self) -> PartitionId {
        PartitionId(self.buckets.get() + 1)
    }

    /// In order, without the replicated one.
    pub fn partitions(self) -> impl Iterator<Item = PartitionId> {
        (0..self.count()).map(move |position| self.nth(position))
    }

    /// The one at this position of [`Self::partitions`].
    pub fn nth(self, position: u32) -> PartitionId {
        PartitionId(position + 1 + u32::from(position >= self.buckets.get()))
    }

    /// The reverse of [`Self::nth`], also for partitions of later maps.
    pub fn position(self, partition: PartitionId) -> Option<u32> {
        let skipped = u32::from(partition > self.replicated());
        partition.0.checked_sub(1 + skipped).filter(|_| partition != self.replicated())
    }

    pub fn of_hash(self, hash: u64) -> PartitionId {
        let bucket = hash::partition_of_hash(hash, self.buckets);
        if self.splits == 0 {
            return bucket;
        }
        let bits = second_hash(hash) as u32 % (2 << self.round_of(self.count()));
        let position = bucket.0 - 1 + self.buckets.get() * bits;
        self.nth(if position < self.count() { position } else { position - self.round_size() })
    }

    /// The partition of a key or a queue.
    pub fn of_name(self, name: &str) -> PartitionId {
        self.of_hash(name_hash(name))
    }

    /// The split that leads to the next map.
    pub fn next_split(self) -> Split {
        let (parent, child) = (self.nth(self.count() - self.round_size()), self.nth(self.count()));
        Split { number: self.splits + 1, parent, child, bit: self.round_of(self.count()) as u8 }
    }

    /// The splits from an earlier map to this one, in order.
    pub fn splits_since(self, splits: u32) -> impl Iterator<Item = Split> {
        (splits..self.splits).map(move |before| self.at(before).next_split())
    }

    /// The split that creates a partition. None for a bucket.
    pub fn origin(self, partition: PartitionId) -> Option<Split> {
        Some(self.at(self.position(partition)?.checked_sub(self.buckets.get())?).next_split())
    }

    /// The splits that lead from its bucket to a partition, the last one first.
    pub fn ancestry(self, partition: PartitionId) -> impl Iterator<Item = Split> {
        successors(self.origin(partition), move |split| self.origin(split.parent))
    }

    /// The partition that has, in this map, all that one of a later map has.
    pub fn ancestor(self, partition: PartitionId) -> PartitionId {
        let later = self.ancestry(partition).take_while(|split| split.number > self.splits);
        later.last().map_or(partition, |split| split.parent)
    }

    /// The splits of a partition so far, in order.
    pub fn splits_of(self, partition: PartitionId) -> impl Iterator<Item = Split> {
        let sizes = (0..=self.round_of(self.count())).map(move |round| self.buckets.get() << round);
        let children = sizes.filter_map(move |size| Some(self.position(partition).filter(|own| *own < size)? + size));
        children.filter(move |child| *child < self.count()).filter_map(move |child| self.origin(self.nth(child)))
    }

    /// The first map in which the partition has the hashes that it has in this one.
    pub fn generation(self, partition: PartitionId) -> u32 {
        self.splits_of(partition).last().or(self.origin(partition)).map_or(0, |split| split.number)
    }

    /// The partitions that have what one had after so many `splits`. It is the first of them.
    pub fn descendants(self, partition: PartitionId, splits: u32) -> Vec<PartitionId> {
        let children = self.splits_of(partition).filter(|split| split.number > splits);
        std::iter::once(partition).chain(children.flat_map(|split| self.descendants(split.child, splits))).collect()
    }

    /// The one of them to which the splits lead a hash, which need not be of the partition's own.
    pub fn descendant(self, partition: PartitionId, splits: u32, hash: u64) -> PartitionId {
        let moved = self.splits_of(partition).find(|split| split.number > splits && split.moves(hash));
        moved.map_or(partition, |split| self.descendant(split.child, splits, hash))
    }

    /// The SQL for the bucket of a row's partition, in any map with so many buckets.
    pub fn bucket_sql(buckets: usize) -> String {
        format!("CASE WHEN _part <= {buckets} THEN _part ELSE (_part - 2) % {buckets} + 1 END")
    }

    /// How many rounds are complete with so many partitions.
    fn round_of(self, count: u32) -> u32 {
        (count / self.buckets).ilog2()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn map(buckets: u32, splits: u32) -> Partitioning {
        Partitioning { buckets: buckets.try_into().unwrap(), splits }
    }

    #[test]
    fn partitions_split_in_turn_and_skip_the_replicated_one() {
        let splits: Vec<_> = map(3, 7).splits_since(0).map(|it| (it.parent.0, it.child.0, it.bit)).collect();
        assert_eq!(splits, [(1, 5, 0), (2, 6, 0), (3, 7, 0), (1, 8, 1), (2, 9, 1), (3, 10, 1), (5, 11, 1)]);
        assert_eq!(map(3, 7).descendants(PartitionId(4), 0), [PartitionId(4)]);
    }

    #[test]
    fn complete_rounds_are_even() {
        let mut counts = std::collections::BTreeMap::<_, u32>::new();
        (0..48_000).for_each(|key| *counts.entry(map(3, 21).of_name(&key.to_string())).or_default() += 1);
        assert!(counts.keys().copied().eq(map(3, 21).partitions()));
        assert!(counts.values().all(|count| (1_800..2_200).contains(count)), "{counts:?}");
    }

    proptest! {
        #[test]
        fn splits_lead_a_hash_to_its_partition(buckets in 1..20_u32, early in 0..50_u32, more in 0..200_u32, hash: u64) {
            let (before, after) = (map(buckets, early), map(buckets, early + more));
            let (from, to) = (before.of_hash(hash), after.of_hash(hash));
            let step = |at, split: Split| if at == split.parent && split.moves(hash) { split.child } else { at };
            prop_assert_eq!(after.splits_since(early).fold(from, step), to);
            prop_assert_eq!(after.descendant(from, early, hash), to);
            prop_assert_eq!(before.ancestor(to), from);
            let descendants = after.descendants(from, early);
            prop_assert!(after.partitions().all(|it| descendants.contains(&it) == (before.ancestor(it) == from)));
            prop_assert_eq!(after.generation(from) > early, descendants.len() > 1);
        }
    }
}
