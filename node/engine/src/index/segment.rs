//! What one filter of an index is about.

use std::fs::File;
use std::os::unix::fs::FileExt;

use raftduck_model::LogIndex;
use xxhash_rust::xxh3::xxh3_64;

use super::bloom;
use super::key_set::{Bounds, KeySet};

/// The numbers at the start of a header. The bounds and a checksum follow.
const NUMBERS: usize = 6;
const BOUND_BYTES: usize = 2 * size_of::<u128>();
const MAX_COLUMNS: u64 = 4_096;

/// A partition's rows with an `_idx` from `first` to `last`. Rows never change, so its filter holds wherever they move.
#[derive(Clone, Debug)]
pub(crate) struct Segment {
    pub first: u64,
    pub last: u64,
    pub rows: u64,
    /// The partition's last applied entry at the time. Before that, it may have had further rows.
    pub(super) built_at: LogIndex,
    pub(super) blocks: u64,
    pub(super) bounds: Bounds,
    /// The checksum of its header.
    pub(super) seed: u64,
}

impl Segment {
    /// It, and its filter.
    pub(super) fn build((first, last): (u64, u64), rows: u64, built_at: LogIndex, keys: KeySet) -> (Self, Vec<u8>) {
        let (blocks, bounds) = (bloom::blocks_for(keys.hashes.len()), keys.bounds);
        let mut segment = Self { first, last, rows, built_at, blocks, bounds, seed: 0 };
        segment.seed = xxh3_64(&segment.fields());
        let filter = bloom::build(&keys.hashes, blocks, segment.seed);
        (segment, filter)
    }

    fn fields(&self) -> Vec<u8> {
        let numbers = [self.first, self.last, self.rows, self.built_at.0, self.blocks, self.bounds.0.len() as u64];
        let bounds = self.bounds.0.iter().flat_map(|(low, high)| [low, high]).flat_map(|bound| bound.to_le_bytes());
        numbers.into_iter().flat_map(u64::to_le_bytes).chain(bounds).collect()
    }

    pub(super) fn header(&self) -> Vec<u8> {
        [&*self.fields(), &self.seed.to_le_bytes()].concat()
    }

    pub(super) fn read(file: &File, at: u64) -> Option<Self> {
        let mut numbers = [[0; 8]; NUMBERS];
        file.read_exact_at(numbers.as_flattened_mut(), at).ok()?;
        let [first, last, rows, built_at, blocks, columns] = numbers.map(u64::from_le_bytes);
        let mut rest = vec![0; columns.min(MAX_COLUMNS) as usize * BOUND_BYTES + size_of::<u64>()];
        file.read_exact_at(&mut rest, at + size_of_val(&numbers) as u64).ok()?;
        let (bounds, seed) = rest.split_last_chunk()?;
        let bounds = bounds.as_chunks().0.chunks(2).map(|it| (u128::from_le_bytes(it[0]), u128::from_le_bytes(it[1])));
        let (bounds, seed) = (Bounds(bounds.collect()), u64::from_le_bytes(*seed));
        let segment = Self { first, last, rows, built_at: LogIndex(built_at), blocks, bounds, seed };
        (xxh3_64(&segment.fields()) == seed).then_some(segment)
    }

    /// Whether its bounds allow one of the keys.
    pub(super) fn is_near(&self, keys: &KeySet) -> bool {
        !keys.is_empty() && self.bounds.overlaps(&keys.bounds)
    }
}
