//! The bytes of a row group's column chunks. Small neighbours are fetched together, and a long chunk block by block, so
//! that a row group of any size needs little memory.

use std::io::{self, Read};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use parquet::errors::ParquetError;
use parquet::file::reader::{ChunkReader, Length};
use raftduck_duckdb::{MAX_RANGE_BYTES, PendingRange, RemoteFiles};

use super::footer::Footer;

/// The size of one block of each chunk, together. Twice as much is in memory, since the next ones are fetched ahead.
const BLOCKS_BYTES: u64 = 8 << 20;
const MIN_BLOCK_BYTES: u64 = 128 << 10;

struct Block {
    range: Range<u64>,
    /// Whether it continues the chunk of the block before.
    is_sequel: bool,
}

#[derive(Default)]
enum Content {
    #[default]
    Absent,
    Pending(PendingRange),
    Here(Bytes),
}

#[derive(Clone)]
pub(super) struct Blocks(Arc<Shared>);

struct Shared {
    remote: RemoteFiles,
    footer: Arc<Footer>,
    /// Sorted.
    blocks: Vec<(Block, Mutex<Content>)>,
}

impl Blocks {
    /// Begins to fetch the first block of each chunk.
    pub(super) fn request(remote: RemoteFiles, footer: &Arc<Footer>, chunks: Vec<Range<u64>>) -> io::Result<Self> {
        let block_bytes = (BLOCKS_BYTES / chunks.len().max(1) as u64).clamp(MIN_BLOCK_BYTES, MAX_RANGE_BYTES);
        let blocks = divide(chunks, block_bytes).into_iter().map(|block| (block, Mutex::default())).collect();
        let shared = Shared { remote, footer: Arc::clone(footer), blocks };
        for (block, content) in shared.blocks.iter().filter(|(block, _)| !block.is_sequel) {
            shared.fetch(block, &mut content.lock())?;
        }
        Ok(Self(Arc::new(shared)))
    }

    /// The size of what [`Self::request`] fetches.
    pub(super) fn first_bytes(&self) -> u64 {
        self.0.blocks.iter().filter(|(it, _)| !it.is_sequel).map(|(it, _)| it.range.end - it.range.start).sum()
    }
}

fn divide(mut chunks: Vec<Range<u64>>, block_bytes: u64) -> Vec<Block> {
    chunks.sort_unstable_by_key(|chunk| chunk.start);
    let mut blocks: Vec<Block> = Vec::new();
    for Range { start, end } in chunks {
        // Only those of a damaged file overlap.
        let start = start.max(blocks.last().map_or(0, |last| last.range.end));
        match blocks.last_mut() {
            _ if start >= end => {}
            Some(Block { range, is_sequel: false })
                if range.end == start && end - start <= block_bytes && end - range.start <= MAX_RANGE_BYTES =>
            {
                range.end = end;
            }
            _ => {
                let block = |from| Block { range: from..end.min(from + block_bytes), is_sequel: from > start };
                blocks.extend((start..end).step_by(block_bytes as usize).map(block));
            }
        }
    }
    blocks
}

impl Shared {
    fn fetch(&self, Block { range, .. }: &Block, content: &mut Content) -> io::Result<()> {
        let Footer { file, size, tail, .. } = &*self.footer;
        if let Content::Absent = content {
            *content = match range.start.checked_sub(size - tail.len() as u64) {
                Some(start) => Content::Here(tail.slice(start as usize..(start + range.end - range.start) as usize)),
                None => Content::Pending(self.remote.request(*file, range.clone())?),
            };
        }
        Ok(())
    }

    /// The bytes from this position to the end of its block. A chunk is read from front to back.
    fn bytes_from(&self, position: u64) -> io::Result<Bytes> {
        let place = self.blocks.partition_point(|(block, _)| block.range.end <= position);
        let found = self.blocks.get(place).filter(|(block, _)| block.range.start <= position);
        let (block, content) = found.ok_or_else(|| io::Error::other("a page lies outside of its column"))?;
        if let Some((_, before)) = place.checked_sub(1).and_then(|it| self.blocks.get(it)).filter(|_| block.is_sequel) {
            *before.lock() = Content::Absent;
        }
        if let Some((next, content)) = self.blocks.get(place + 1).filter(|(next, _)| next.is_sequel) {
            self.fetch(next, &mut content.lock())?;
        }
        let mut content = content.lock();
        self.fetch(block, &mut content)?;
        let bytes = match std::mem::take(&mut *content) {
            Content::Pending(pending) => pending.wait()?,
            Content::Here(bytes) => bytes,
            Content::Absent => return Err(io::Error::other("a block was not fetched")),
        };
        *content = Content::Here(bytes.clone());
        Ok(bytes.slice((position - block.range.start) as usize..))
    }
}

impl Length for Blocks {
    fn len(&self) -> u64 {
        self.0.footer.size
    }
}

impl ChunkReader for Blocks {
    type T = Cursor;

    fn get_read(&self, position: u64) -> Result<Cursor, ParquetError> {
        Ok(Cursor { blocks: self.clone(), position, unread: Bytes::new() })
    }

    fn get_bytes(&self, start: u64, length: usize) -> Result<Bytes, ParquetError> {
        let first = if length == 0 { Bytes::new() } else { self.0.bytes_from(start)? };
        if length <= first.len() {
            return Ok(first.slice(..length));
        }
        let mut bytes = Vec::new();
        self.get_read(start)?.take(length as u64).read_to_end(&mut bytes)?;
        Ok(bytes.into())
    }
}

pub(super) struct Cursor {
    blocks: Blocks,
    position: u64,
    unread: Bytes,
}

impl Read for Cursor {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.unread.is_empty() && !buffer.is_empty() {
            self.unread = self.blocks.0.bytes_from(self.position)?;
        }
        let bytes = self.unread.split_to(buffer.len().min(self.unread.len()));
        self.position += bytes.len() as u64;
        bytes.as_ref().read(buffer)
    }
}
