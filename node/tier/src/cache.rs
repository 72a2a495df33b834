//! The chunks that were read last, each in a file on the volume. Nothing is synced: a wrong hash is a miss.

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::io;
use std::path::PathBuf;

use bytes::Bytes;
use parking_lot::Mutex;
use raftduck_model::tier::{Chunk, File};
use xxhash_rust::xxh3::xxh3_64;

/// A file takes whole blocks of the volume.
const BLOCK_BYTES: u64 = 4 << 10;

/// The hash of the footer of a chunk's file, and its offset there.
type Key = (u64, u64);

pub(crate) struct Cache {
    folder: PathBuf,
    index: Mutex<Index>,
}

#[derive(Default)]
struct Index {
    /// The last use and the size of each chunk.
    chunks: HashMap<Key, (u64, u64)>,
    by_use: BTreeMap<u64, Key>,
    uses: u64,
    bytes: u64,
    limit: u64,
}

impl Index {
    fn touch(&mut self, key: Key, length: u64) {
        let bytes = length.next_multiple_of(BLOCK_BYTES);
        self.uses += 1;
        if let Some((used, bytes)) = self.chunks.insert(key, (self.uses, bytes)) {
            self.by_use.remove(&used);
            self.bytes -= bytes;
        }
        self.by_use.insert(self.uses, key);
        self.bytes += bytes;
    }

    fn evict(&mut self) -> Option<Key> {
        let (_, key) = self.by_use.first_entry().filter(|_| self.bytes > self.limit)?.remove_entry();
        self.bytes -= self.chunks.remove(&key).map_or(0, |(_, bytes)| bytes);
        Some(key)
    }
}

impl Cache {
    /// Keeps what an earlier process has left in the folder.
    pub(crate) fn open(folder: PathBuf, limit: u64) -> io::Result<Self> {
        fs::create_dir_all(&folder)?;
        let mut index = Index::default();
        for entry in fs::read_dir(&folder)? {
            let entry = entry?;
            if let Some(key) = entry.file_name().to_str().and_then(parse_name) {
                index.touch(key, entry.metadata()?.len());
            }
        }
        let cache = Self { folder, index: Mutex::new(index) };
        cache.set_limit(limit);
        Ok(cache)
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.index.lock().bytes
    }

    pub(crate) fn set_limit(&self, limit: u64) {
        self.index.lock().limit = limit;
        self.trim();
    }

    pub(crate) fn get(&self, file: &File, chunk: Chunk) -> Option<Bytes> {
        let key = (file.footer.hash, chunk.offset);
        {
            let mut index = self.index.lock();
            index.chunks.get(&key)?;
            index.touch(key, chunk.length);
        }
        fs::read(self.path(key)).ok().filter(|bytes| xxh3_64(bytes) == chunk.hash).map(Bytes::from)
    }

    pub(crate) fn put(&self, file: &File, chunk: Chunk, bytes: &[u8]) {
        let key = (file.footer.hash, chunk.offset);
        if chunk.length > self.index.lock().limit {
            return;
        }
        if let Err(error) = fs::write(self.path(key), bytes) {
            tracing::debug!(%error, "a chunk of moved rows is not cached");
        }
        // Also after an error, so that what was written is evicted.
        self.index.lock().touch(key, chunk.length);
        self.trim();
    }

    fn trim(&self) {
        for key in std::iter::from_fn(|| self.index.lock().evict()) {
            // If it stays, the next process finds it.
            let _ = fs::remove_file(self.path(key));
        }
    }

    fn path(&self, (file, offset): Key) -> PathBuf {
        self.folder.join(format!("{file:016x}-{offset:x}"))
    }
}

fn parse_name(name: &str) -> Option<Key> {
    let (file, offset) = name.split_once('-')?;
    u64::from_str_radix(file, 16).ok().zip(u64::from_str_radix(offset, 16).ok())
}
