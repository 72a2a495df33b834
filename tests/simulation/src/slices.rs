//! Clients and checks think in *slices*: the partitions after all splits that a run can make. A slice is never divided.

use std::num::NonZeroU32;

use raftduck_model::hash::{KeyValue, key_hash};
use raftduck_model::{PartitionId, Partitioning};

/// Some partitions split twice, and so does a child.
pub const SLICES: Partitioning = Partitioning { buckets: NonZeroU32::new(2).unwrap(), splits: 5 };

pub fn row_hash(row: u64) -> u64 {
    key_hash(KeyValue::Integer(row.into()))
}

pub fn slice_of(row: u64) -> PartitionId {
    SLICES.of_hash(row_hash(row))
}

/// The name of a key or a queue in the slice.
pub fn name_in(slice: u32) -> String {
    (0..u32::MAX).map(|number| format!("n{number}")).find(|name| SLICES.of_name(name).0 == slice).unwrap_or_default()
}

pub fn slices_of(map: Partitioning, partition: PartitionId) -> Vec<PartitionId> {
    SLICES.descendants(partition, map.splits)
}
