//! The file with an index's filters for one partition: segments in the order of their rows, each a header and its blocks.
//!
//! It is never synced. What a crash tears off is built again, and what it tears up fails its checksum.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use raftduck_model::LogIndex;
use xxhash_rust::xxh3::xxh3_64;

use super::bloom::{self, BLOCK_BYTES};
use super::key_set::{Bounds, KeySet};

/// The numbers at the start of a header. The bounds and a checksum follow.
const NUMBERS: usize = 6;
const BOUND_BYTES: usize = 2 * size_of::<u128>();
const MAX_COLUMNS: u64 = 4_096;
/// Reading so many blocks in one piece takes as long as reading one of them.
const BLOCKS_PER_READ: u64 = 128;

/// The filter for a partition's rows with an `_idx` from `first` to `last`. Rows never change, so it holds wherever they
/// move.
#[derive(Clone, Debug)]
pub(crate) struct Segment {
    pub first: u64,
    pub last: u64,
    pub rows: u64,
    /// The partition's last applied entry at the time. Before that, it may have had further rows.
    built_at: LogIndex,
    blocks: u64,
    bounds: Bounds,
    /// Where its blocks begin, and the checksum of its header.
    offset: u64,
    seed: u64,
}

impl Segment {
    fn end(&self) -> u64 {
        self.offset + self.blocks * BLOCK_BYTES as u64
    }

    /// Without the checksum.
    fn header(&self) -> Vec<u8> {
        let numbers = [self.first, self.last, self.rows, self.built_at.0, self.blocks, self.bounds.0.len() as u64];
        let bounds = self.bounds.0.iter().flat_map(|(low, high)| [low, high]).flat_map(|bound| bound.to_le_bytes());
        numbers.into_iter().flat_map(u64::to_le_bytes).chain(bounds).collect()
    }

    fn read(file: &File, at: u64) -> Option<Self> {
        let mut numbers = [[0; 8]; NUMBERS];
        file.read_exact_at(numbers.as_flattened_mut(), at).ok()?;
        let [first, last, rows, built_at, blocks, columns] = numbers.map(u64::from_le_bytes);
        let mut rest = vec![0; columns.min(MAX_COLUMNS) as usize * BOUND_BYTES + size_of::<u64>()];
        let start = at + size_of_val(&numbers) as u64;
        file.read_exact_at(&mut rest, start).ok()?;
        let (bounds, seed) = rest.split_last_chunk()?;
        let bounds = bounds.as_chunks().0.chunks(2).map(|it| (u128::from_le_bytes(it[0]), u128::from_le_bytes(it[1])));
        let (bounds, offset, seed) = (Bounds(bounds.collect()), start + rest.len() as u64, u64::from_le_bytes(*seed));
        let segment = Self { first, last, rows, built_at: LogIndex(built_at), blocks, bounds, offset, seed };
        (xxh3_64(&segment.header()) == seed).then_some(segment)
    }

    /// None if its blocks cannot be read.
    fn may_have(&self, file: &File, keys: &KeySet) -> Option<bool> {
        let read = |first: u64, count: u64| {
            let mut blocks = vec![[0; BLOCK_BYTES]; count as usize];
            file.read_exact_at(blocks.as_flattened_mut(), self.offset + first * BLOCK_BYTES as u64)
                .ok()
                .map(|()| blocks)
        };
        let is_dense = keys.hashes.len() as u64 * BLOCKS_PER_READ >= self.blocks;
        let all = if is_dense { read(0, self.blocks)? } else { Vec::new() };
        for hash in &keys.hashes {
            let number = bloom::block_of(*hash, self.blocks);
            let block = all.get(number as usize).copied().or_else(|| read(number, 1)?.pop())?;
            if bloom::may_contain(&block, self.seed, number, *hash)? {
                return Some(true);
            }
        }
        Some(false)
    }
}

/// One version of the file. A reader of an older one finds other checksums in the segments that were replaced.
#[derive(Debug)]
pub(crate) struct Segments {
    path: PathBuf,
    pub all: Vec<Segment>,
    /// The lowest `_idx` whose rows may be in no segment.
    pub next: u64,
    /// Set if all rows were in segments when this entry was the last.
    pub complete_at: Option<LogIndex>,
    /// The rows of the segments whose bounds do not tell them from a neighbour. DuckDB skips the others by itself.
    pub scattered_rows: u64,
    pub is_damaged: AtomicBool,
}

impl Segments {
    pub(super) fn new(path: PathBuf, all: Vec<Segment>) -> Self {
        let is_scattered = |at: &usize| {
            let neighbours = [at.checked_sub(1), Some(at + 1)].into_iter().filter_map(|other| all.get(other?));
            neighbours.into_iter().any(|other| other.bounds.overlaps(&all[*at].bounds))
        };
        let scattered_rows = (0..all.len()).filter(is_scattered).map(|at| all[at].rows).sum();
        let next = all.last().map_or(0, |segment| segment.last + 1);
        Self { path, all, next, complete_at: None, scattered_rows, is_damaged: AtomicBool::new(false) }
    }

    /// Cuts off the segments that are incomplete, or were built after the entry to which a restart has gone back.
    pub(super) fn open(path: &Path, applied: LogIndex) -> io::Result<Self> {
        let file = File::options().read(true).write(true).open(path)?;
        let (length, mut all) = (file.metadata()?.len(), Vec::<Segment>::new());
        while let Some(segment) = Segment::read(&file, all.last().map_or(0, Segment::end))
            && segment.first == all.last().map_or(0, |before| before.last + 1)
            && segment.built_at <= applied
            && segment.end() <= length
        {
            all.push(segment);
        }
        let end = all.last().map_or(0, Segment::end);
        if end < length {
            file.set_len(end)?;
            file.sync_all()?;
        }
        Ok(Self::new(path.to_owned(), all))
    }

    pub(super) fn bytes(&self) -> u64 {
        self.all.last().map_or(0, Segment::end)
    }

    /// The lowest `_idx` of a segment that follows the first `kept` ones.
    pub(crate) fn start_after(&self, kept: usize) -> u64 {
        self.all[..kept].last().map_or(0, |segment| segment.last + 1)
    }

    /// Replaces all but the first `kept` segments with one that ends at `last`.
    pub(crate) fn write(
        &self,
        kept: usize,
        last: u64,
        rows: u64,
        built_at: LogIndex,
        keys: KeySet,
    ) -> io::Result<Self> {
        let (mut all, KeySet { hashes, bounds }) = (self.all[..kept].to_vec(), keys);
        let (first, at, blocks) =
            (self.start_after(kept), all.last().map_or(0, Segment::end), bloom::blocks_for(hashes.len()));
        let mut segment = Segment { first, last, rows, built_at, blocks, bounds, offset: 0, seed: 0 };
        let mut bytes = segment.header();
        segment.seed = xxh3_64(&bytes);
        bytes.extend(segment.seed.to_le_bytes());
        segment.offset = at + bytes.len() as u64;
        bytes.extend(bloom::build(&hashes, blocks, segment.seed));
        let file = File::options().write(true).create(true).truncate(false).open(&self.path)?;
        file.write_all_at(&bytes, at)?;
        file.set_len(segment.end())?;
        all.push(segment);
        Ok(Self::new(self.path.clone(), all))
    }

    /// The same segments, for a partition that has no further rows.
    pub(crate) fn completed(&self, next: u64, complete_at: Option<LogIndex>) -> Self {
        Self { next, complete_at, ..Self::new(self.path.clone(), self.all.clone()) }
    }

    /// Those that may have one of the keys.
    pub(super) fn probe(&self, keys: &KeySet) -> Vec<&Segment> {
        let mut file = None;
        let may_have = |segment: &&Segment| {
            let file = file.get_or_insert_with(|| File::open(&self.path)).as_ref().ok();
            let answer = file.and_then(|file| segment.may_have(file, keys));
            self.is_damaged.fetch_or(answer.is_none(), Relaxed);
            answer.unwrap_or(true)
        };
        let near = self.all.iter().filter(|segment| !keys.is_empty() && segment.bounds.overlaps(&keys.bounds));
        near.filter(may_have).collect()
    }
}
