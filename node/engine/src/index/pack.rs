//! The filters of consecutive segments, laid out so that one read answers for all of them.
//!
//! A pack has the number of its segments, their headers, and stripes. A stripe has each filter's blocks for one range of
//! hashes. Without that, a lookup in 100 million rows took 760 reads, and 30 ms unless they were cached.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use super::bloom::{self, BLOCK_BYTES};
use super::key_set::KeySet;
use super::segment::Segment;

const MAX_SEGMENTS: u64 = 1 << 10;
const MAX_STRIPES: u64 = 1 << 10;
/// Reading so many bytes in one piece takes about as long as reading a few blocks among them.
const READ_BYTES: u64 = 64 << 10;

#[derive(Clone, Debug)]
pub(super) struct Pack {
    pub segments: Vec<Segment>,
    /// Where its first stripe begins.
    blocks_start: u64,
    /// It divides the number of each filter's blocks.
    stripes: u64,
}

impl Pack {
    fn new(start: u64, segments: Vec<Segment>) -> Self {
        let headers = segments.iter().map(|segment| segment.header().len()).sum::<usize>();
        let stripes = segments.iter().map(|it| it.blocks & it.blocks.wrapping_neg()).fold(MAX_STRIPES, u64::min);
        Self { segments, blocks_start: start + (size_of::<u64>() + headers) as u64, stripes }
    }

    /// None unless all of its headers are intact.
    pub(super) fn read(file: &File, start: u64) -> Option<Self> {
        let mut count = [0; size_of::<u64>()];
        file.read_exact_at(&mut count, start).ok()?;
        let (mut at, count) = (start + count.len() as u64, u64::from_le_bytes(count));
        let next = |_| Segment::read(file, at).inspect(|segment| at += segment.header().len() as u64);
        let segments = (0..count.clamp(1, MAX_SEGMENTS)).map(next).collect::<Option<_>>()?;
        Some(Self::new(start, segments))
    }

    /// Replaces the rest of the file with segments and their filters.
    pub(super) fn write(file: &File, start: u64, filters: Vec<(Segment, Vec<u8>)>) -> io::Result<Self> {
        let (segments, filters): (Vec<_>, Vec<_>) = filters.into_iter().unzip();
        let pack = Self::new(start, segments);
        let mut bytes = Vec::with_capacity((pack.end() - start) as usize);
        bytes.extend((pack.segments.len() as u64).to_le_bytes());
        bytes.extend(pack.segments.iter().flat_map(Segment::header));
        for stripe in 0..pack.stripes as usize {
            for filter in &filters {
                let width = filter.len() / pack.stripes as usize;
                bytes.extend_from_slice(&filter[stripe * width..][..width]);
            }
        }
        file.write_all_at(&bytes, start)?;
        file.set_len(pack.end())?;
        Ok(pack)
    }

    /// What it was written from.
    pub(super) fn filters(&self, file: &File) -> io::Result<Vec<(Segment, Vec<u8>)>> {
        let mut bytes = vec![0; (self.end() - self.blocks_start) as usize];
        file.read_exact_at(&mut bytes, self.blocks_start)?;
        let filter = |(segment, piece): (&Segment, Range<u64>)| {
            let stripes = bytes.chunks(self.stripe_bytes() as usize);
            let pieces = Vec::from_iter(stripes.map(|stripe| &stripe[piece.start as usize..piece.end as usize]));
            (segment.clone(), pieces.concat())
        };
        Ok(self.pieces().map(filter).collect())
    }

    pub(super) fn end(&self) -> u64 {
        self.blocks_start + self.stripes * self.stripe_bytes()
    }

    fn stripe_bytes(&self) -> u64 {
        self.pieces().last().map_or(0, |(_, piece)| piece.end)
    }

    /// Each segment, with its bytes within a stripe.
    fn pieces(&self) -> impl Iterator<Item = (&Segment, Range<u64>)> {
        self.segments.iter().scan(0, |end, segment| {
            let start = std::mem::replace(end, *end + segment.blocks / self.stripes * BLOCK_BYTES as u64);
            Some((segment, start..*end))
        })
    }

    /// The segments that may have one of the keys. None if a block cannot be read.
    pub(super) fn probe(&self, file: &File, keys: &KeySet) -> Option<Vec<&Segment>> {
        let (mut left, mut found) = (Vec::from_iter(self.pieces().filter(|(it, _)| it.is_near(keys))), Vec::new());
        let (stripe_bytes, end) = (self.stripe_bytes(), self.end());
        let is_dense = keys.hashes.len() as u64 * READ_BYTES >= 8 * (end - self.blocks_start);
        let (mut read, mut bytes) = (0..0, Vec::new());
        // The hashes are sorted, and so are their stripes.
        for hash in &keys.hashes {
            let stripe = self.blocks_start + bloom::block_of(*hash, self.stripes) * stripe_bytes;
            for place in (0..left.len()).rev() {
                let (segment, piece) = &left[place];
                let number = bloom::block_of(*hash, segment.blocks);
                let at = stripe + piece.start + number * BLOCK_BYTES as u64 % (piece.end - piece.start);
                if at < read.start || at + BLOCK_BYTES as u64 > read.end {
                    read = match stripe_bytes {
                        ..=READ_BYTES if is_dense => stripe..end.min(stripe + READ_BYTES / stripe_bytes * stripe_bytes),
                        ..=READ_BYTES => stripe..stripe + stripe_bytes,
                        _ => at..at + BLOCK_BYTES as u64,
                    };
                    bytes.resize((read.end - read.start) as usize, 0);
                    file.read_exact_at(&mut bytes, read.start).ok()?;
                }
                let block = bytes[(at - read.start) as usize..].first_chunk()?;
                if bloom::may_contain(block, segment.seed, number, *hash)? {
                    found.push(left.swap_remove(place).0);
                }
            }
        }
        Some(found)
    }
}
