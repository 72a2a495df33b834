//! The file with an index's filters for one partition: packs of segments, in the order of their rows.
//!
//! It is never synced. What a crash tears off is built again, and what it tears up fails its checksum.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use raftduck_model::LogIndex;

use super::key_set::KeySet;
use super::pack::Pack;
use super::segment::Segment;

/// Smaller packs are merged once they have so many segments together. The last takes 20 MiB.
const PACK_SEGMENTS: [usize; 2] = [6, 36];

/// One version of the file. A reader of an older one finds other checksums in the blocks that were replaced.
#[derive(Debug)]
pub(crate) struct Segments {
    path: PathBuf,
    packs: Vec<Pack>,
    /// The lowest `_idx` whose rows may be in no segment.
    pub next: u64,
    /// Set if all rows were in segments when this entry was the last.
    pub complete_at: Option<LogIndex>,
    pub rows: u64,
    /// The rows of the segments whose bounds do not tell them from a neighbour. DuckDB may skip the others by itself.
    pub scattered_rows: u64,
    pub is_damaged: AtomicBool,
}

impl Segments {
    pub(super) fn empty(path: PathBuf) -> Self {
        Self::new(path, Vec::new())
    }

    fn new(path: PathBuf, packs: Vec<Pack>) -> Self {
        let all = Vec::from_iter(packs.iter().flat_map(|pack| &pack.segments));
        let is_scattered = |at: &usize| {
            let neighbours = [at.checked_sub(1), Some(at + 1)].into_iter().filter_map(|other| all.get(other?));
            neighbours.into_iter().any(|other| other.bounds.overlaps(&all[*at].bounds))
        };
        let scattered_rows = (0..all.len()).filter(is_scattered).map(|at| all[at].rows).sum();
        let (next, rows) = (index_after(&packs), all.iter().map(|segment| segment.rows).sum());
        Self { path, packs, next, complete_at: None, rows, scattered_rows, is_damaged: AtomicBool::new(false) }
    }

    /// Cuts off the packs that are incomplete, or were built after the entry to which a restart has gone back.
    pub(super) fn open(path: &Path, applied: LogIndex) -> io::Result<Self> {
        let file = File::options().read(true).write(true).open(path)?;
        let (length, mut packs) = (file.metadata()?.len(), Vec::new());
        while let Some(pack) = Pack::read(&file, end(&packs))
            && pack.segments[0].first == index_after(&packs)
            && pack.segments.is_sorted_by(|one, next| one.last + 1 == next.first)
            && pack.segments.iter().all(|segment| segment.built_at <= applied)
            && pack.end() <= length
        {
            packs.push(pack);
        }
        if end(&packs) < length {
            file.set_len(end(&packs))?;
            file.sync_all()?;
        }
        Ok(Self::new(path.to_owned(), packs))
    }

    pub(super) fn bytes(&self) -> u64 {
        end(&self.packs)
    }

    /// The rows that DuckDB is not known to skip. An only segment has no neighbour that would show an order.
    pub(super) fn unordered_rows(&self) -> u64 {
        match &self.packs[..] {
            [pack] if pack.segments.len() == 1 => self.rows,
            _ => self.scattered_rows,
        }
    }

    /// Whether the newest keys arrive in order, so that DuckDB finds them without a filter.
    pub(crate) fn is_ordered(&self) -> bool {
        let mut newest = self.packs.iter().flat_map(|pack| &pack.segments).rev();
        newest.next().zip(newest.next()).is_some_and(|(last, before)| !last.bounds.overlaps(&before.bounds))
    }

    /// The last segments that can be replaced, the newest first.
    pub(crate) fn replaceable(&self) -> impl Iterator<Item = &Segment> {
        self.packs.iter().rev().map_while(|pack| if let [only] = &*pack.segments { Some(only) } else { None })
    }

    /// The lowest `_idx` of a segment that replaces so many.
    pub(crate) fn start_of(&self, replaced: usize) -> u64 {
        index_after(&self.packs[..self.packs.len() - replaced])
    }

    /// Replaces so many segments with one that ends at `last`. If that is final, it may be packed with others.
    pub(crate) fn write(&self, new: NewSegment, keys: KeySet) -> io::Result<Self> {
        let NewSegment { replaced, last, rows, built_at, is_final } = new;
        let mut packs = self.packs[..self.packs.len() - replaced].to_vec();
        let file = File::options().read(true).write(true).create(true).truncate(false).open(&self.path)?;
        let mut filters = vec![Segment::build((index_after(&packs), last), rows, built_at, keys)];
        for size in PACK_SEGMENTS.into_iter().filter(|_| is_final) {
            let kept = packs.iter().rposition(|pack| pack.segments.len() >= size).map_or(0, |place| place + 1);
            if packs[kept..].iter().map(|pack| pack.segments.len()).sum::<usize>() + filters.len() >= size {
                for pack in packs.drain(kept..).rev() {
                    filters.splice(..0, pack.filters(&file)?);
                }
            }
        }
        packs.push(Pack::write(&file, end(&packs), filters)?);
        Ok(Self::new(self.path.clone(), packs))
    }

    /// The same segments, for a partition that has no further rows.
    pub(crate) fn completed(&self, next: u64, complete_at: Option<LogIndex>) -> Self {
        Self { next, complete_at, ..Self::new(self.path.clone(), self.packs.clone()) }
    }

    /// Those that may have one of the keys.
    pub(super) fn probe(&self, keys: &KeySet) -> Vec<&Segment> {
        let (mut file, mut found) = (None, Vec::new());
        for pack in self.packs.iter().filter(|pack| pack.segments.iter().any(|segment| segment.is_near(keys))) {
            let file = file.get_or_insert_with(|| File::open(&self.path)).as_ref().ok();
            let answer = file.and_then(|file| pack.probe(file, keys));
            self.is_damaged.fetch_or(answer.is_none(), Relaxed);
            found.extend(answer.unwrap_or_else(|| pack.segments.iter().collect()));
        }
        found
    }
}

#[derive(Clone, Copy)]
pub(crate) struct NewSegment {
    pub replaced: usize,
    pub last: u64,
    pub rows: u64,
    pub built_at: LogIndex,
    pub is_final: bool,
}

fn end(packs: &[Pack]) -> u64 {
    packs.last().map_or(0, Pack::end)
}

fn index_after(packs: &[Pack]) -> u64 {
    packs.last().and_then(|pack| pack.segments.last()).map_or(0, |segment| segment.last + 1)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use xxhash_rust::xxh3::xxh3_64;

    use super::*;
    use crate::index::key_set::Bounds;

    fn keys(numbers: impl Iterator<Item = u64>) -> KeySet {
        let mut hashes = Vec::from_iter(numbers.map(|number| xxh3_64(&number.to_le_bytes())));
        hashes.sort_unstable();
        KeySet { hashes, ..KeySet::default() }
    }

    #[test]
    fn only_the_newest_segments_say_whether_keys_arrive_in_order() {
        let folder = tempfile::tempdir().unwrap();
        let mut segments = Segments::empty(folder.path().join("index"));
        let steps = [((0, 9), false), ((10, 19), true), ((3, 15), false), ((20, 29), true)];
        for (last, (bounds, is_ordered)) in (0..).zip(steps) {
            let new = NewSegment { replaced: 0, last, rows: 1, built_at: LogIndex(last), is_final: true };
            segments = segments.write(new, KeySet { hashes: vec![last], bounds: Bounds(vec![bounds]) }).unwrap();
            assert_eq!(segments.is_ordered(), is_ordered, "{bounds:?}");
        }
    }

    #[test]
    fn packs_of_any_sizes_find_their_keys_after_a_restart_and_deny_none_when_damaged() {
        let folder = tempfile::tempdir().unwrap();
        let (path, count) = (folder.path().join("index"), 45);
        let own = |segment: u64| {
            (0..[3_000, 4_500, 1][(segment % 2 + segment / 44 * 2) as usize]).map(move |it| it * count + segment)
        };
        let mut segments = Segments::empty(path.clone());
        for last in 0..count {
            let new = NewSegment { replaced: 0, last, rows: 1, built_at: LogIndex(last), is_final: true };
            segments = segments.write(new, keys(own(last))).unwrap();
        }
        let segments = Segments::open(&path, LogIndex(count)).unwrap();
        assert_eq!(Vec::from_iter(segments.packs.iter().map(|pack| pack.segments.len())), [36, 6, 1, 1, 1]);
        let found = |keys: &KeySet| Vec::from_iter(segments.probe(keys).into_iter().map(|segment| segment.first));
        let mut others = 0;
        for segment in 0..count {
            for number in own(segment).step_by(97) {
                let found = found(&keys([number].into_iter()));
                assert!(found.contains(&segment));
                others += found.len() - 1;
            }
            assert!(found(&keys(own(segment))).contains(&segment));
        }
        assert!(others < 10 && !segments.is_damaged.load(Relaxed), "{others}");

        let file = File::options().write(true).open(&path).unwrap();
        file.write_all_at(&vec![0; 200_000], 20_000).unwrap();
        assert!(own(3).all(|number| found(&keys([number].into_iter())).contains(&3)));
        assert!(segments.is_damaged.load(Relaxed));
        assert_eq!(Segments::open(&path, LogIndex(40)).unwrap().next, 36);
    }
}
