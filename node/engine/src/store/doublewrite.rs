//! Copies the blocks that a checkpoint overwrites, to restore them if the process is killed meanwhile.
//!
//! DuckDB writes a checkpoint's data to free blocks, and finally the header that refers to them. Only metadata blocks
//! with free space are overwritten (`MetadataManager::Flush` in its `metadata_manager.cpp`). They also contain parts
//! that the previous checkpoint needs, under the same checksum. If the process is killed or the power fails during such
//! a write, DuckDB cannot open the file any more. So these blocks are copied first, as in InnoDB's doublewrite buffer.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufReader, Read, Seek};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use duckdb::Connection;
use parking_lot::Mutex;
use raftduck_duckdb::Fault;
use rustix::fs::{FlockOperation, fcntl_lock};
use xxhash_rust::xxh3::{Xxh3Default, xxh3_128};

/// The file begins with its main header and two database headers, of which each checkpoint writes one. The blocks
/// follow (`storage_info.hpp`).
const HEADER_BYTES: usize = 3 * 4_096;
const BLOCK_BYTES: usize = 256 << 10;

/// The start of a copy: a name, and the version of the format. Then come the number of blocks, the headers, each block
/// after its number, and the XXH3 hash of all that. Numbers are little-endian.
const MAGIC: [u8; 8] = *b"rdkdblw\x01";
const NUMBER_BYTES: usize = 8;

/// A block with free space is overwritten in place.
const WRITTEN_IN_PLACE: &str = "SELECT block_id::UBIGINT FROM pragma_metadata_info('store') WHERE free_blocks > 0";

type Headers = [u8; HEADER_BYTES];

/// The copied blocks of an open store's file.
pub(crate) struct Doublewrite {
    /// This stays open as long as the store, since closing it would release DuckDB's lock on the file.
    file: File,
    copy: File,
    /// The file's headers at the time of the last copy.
    copied: Mutex<Option<Box<Headers>>>,
    /// The number and the hash of each block in the copy, as far as that is known to be on the disk.
    slots: Mutex<Vec<(u64, u128)>>,
}

fn copy_path(file: &Path) -> PathBuf {
    file.with_extension("doublewrite")
}

impl Doublewrite {
    /// Prepares the copy for a file that is attached.
    pub(crate) fn new(file: &Path) -> Result<Self, Fault> {
        let open = || -> io::Result<Self> {
            let copy = File::options().create(true).truncate(false).write(true).open(copy_path(file))?;
            File::open(file.parent().unwrap_or(Path::new(".")))?.sync_all()?;
            Ok(Self { file: File::open(file)?, copy, copied: Mutex::default(), slots: Mutex::default() })
        };
        open().map_err(copy_failed)
    }

    /// Copies the blocks that the next checkpoint overwrites, unless that was done since the last one.
    pub(crate) fn copy(&self, connection: &Connection) -> Result<(), Fault> {
        let mut copied = self.copied.lock();
        let headers = read_headers(&self.file, 0).map_err(copy_failed)?;
        if copied.as_ref() == Some(&headers) {
            return Ok(());
        }
        // Prepare this each time. A cached statement would always return the same blocks, since the function reads them
        // when the statement is bound.
        let mut statement = connection.prepare(WRITTEN_IN_PLACE)?;
        let blocks = statement.query_map([], |row| row.get(0))?.collect::<Result<Vec<u64>, _>>()?;
        self.write(&headers, &blocks).map_err(copy_failed)?;
        *copied = Some(headers);
        Ok(())
    }

    /// A large file has many such blocks, of which a checkpoint changes few. The others are in the copy already.
    fn write(&self, headers: &Headers, blocks: &[u64]) -> io::Result<()> {
        let (before, mut slots) = (std::mem::take(&mut *self.slots.lock()), Vec::new());
        let (mut at, mut hash) = (0, Xxh3Default::new());
        let mut put = |bytes: &[u8], is_there: bool| {
            hash.update(bytes);
            if !is_there {
                self.copy.write_all_at(bytes, at)?;
            }
            at += bytes.len() as u64;
            io::Result::Ok(hash.digest())
        };
        put(&MAGIC, false)?;
        put(&(blocks.len() as u64).to_le_bytes(), false)?;
        let mut digest = put(headers, false)?;
        let mut block = vec![0; NUMBER_BYTES + BLOCK_BYTES];
        for (place, number) in in_their_places(blocks, &before).into_iter().enumerate() {
            let (name, bytes) = block.split_at_mut(NUMBER_BYTES);
            name.copy_from_slice(&number.to_le_bytes());
            self.file.read_exact_at(bytes, block_offset(number))?;
            slots.push((number, xxh3_128(bytes)));
            digest = put(&block, before.get(place) == slots.last())?;
        }
        // Older bytes after this stay. They reserve space for a longer copy when the disk is full.
        put(&digest.to_le_bytes(), false)?;
        self.copy.sync_data()?;
        *self.slots.lock() = slots;
        Ok(())
    }
}

/// The blocks in an order in which those of the last copy stay where they were.
fn in_their_places(blocks: &[u64], before: &[(u64, u128)]) -> Vec<u64> {
    let mut left = BTreeSet::from_iter(blocks.iter().copied());
    let kept = Vec::from_iter((0..blocks.len()).map(|place| left.take(&before.get(place)?.0)));
    kept.into_iter().filter_map(|number| number.or_else(|| left.pop_first())).collect()
}

fn block_offset(block: u64) -> u64 {
    (HEADER_BYTES as u64).saturating_add(block.saturating_mul(BLOCK_BYTES as u64))
}

fn copy_failed(error: io::Error) -> Fault {
    Fault::Storage(format!("the blocks that a checkpoint writes in place cannot be copied: {error}"))
}

fn read_headers(file: &File, at: usize) -> io::Result<Box<Headers>> {
    let mut headers = Box::new([0; HEADER_BYTES]);
    file.read_exact_at(headers.as_mut_slice(), at as u64)?;
    Ok(headers)
}

/// Restores the copied blocks if the checkpoint after the copy did not write its header, which it does once everything
/// else is on the disk. Removes a file that was killed before it had headers, since DuckDB cannot open it. No other
/// process may have the file open.
///
/// # Errors
/// [`io::ErrorKind::WouldBlock`] if another process has it open.
pub(crate) fn restore(path: &Path) -> io::Result<()> {
    let open = |path: &Path, write| match File::options().read(true).write(write).open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some),
    };
    let Some(file) = open(path, true)? else { return Ok(()) };
    // The same kind of lock that DuckDB uses.
    fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive).map_err(|_| io::ErrorKind::WouldBlock)?;
    if file.metadata()?.len() < HEADER_BYTES as u64 {
        return fs::remove_file(path);
    }
    // Write the headers again: if a sync failed or was interrupted, they may exist only in memory. The log is purged
    // according to them.
    file.write_all_at(read_headers(&file, 0)?.as_slice(), 0)?;
    file.sync_data()?;
    let Some(copy) = open(&copy_path(path), false)? else { return Ok(()) };
    let copied = match read_headers(&copy, MAGIC.len() + NUMBER_BYTES) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
        copied => copied?,
    };
    // Different headers mean that the checkpoint was completed. If the copy is incomplete, the process was killed
    // before the checkpoint had written anything.
    if read_headers(&file, 0)? == copied && read_copy(&copy, |_, _| Ok(()))? {
        read_copy(&copy, |number, block| file.write_all_at(block, block_offset(number)))?;
        file.sync_data()?;
    }
    Ok(())
}

/// Calls `each` for every block of the copy. Returns whether the copy is complete.
fn read_copy(copy: &File, mut each: impl FnMut(u64, &[u8]) -> io::Result<()>) -> io::Result<bool> {
    let mut from = copy;
    from.rewind()?;
    let mut reader = HashingReader { copy: BufReader::new(from), hash: Xxh3Default::new() };
    let mut read = || -> io::Result<bool> {
        if reader.number()? != u64::from_le_bytes(MAGIC) {
            return Ok(false);
        }
        let blocks = reader.number()?;
        reader.fill(&mut [0; HEADER_BYTES])?;
        let mut block = vec![0; BLOCK_BYTES];
        for _ in 0..blocks {
            let number = reader.number()?;
            reader.fill(&mut block)?;
            each(number, &block)?;
        }
        let digest = reader.hash.digest();
        Ok(reader.number()? == digest)
    };
    match read() {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
        read => read,
    }
}

struct HashingReader<'a> {
    copy: BufReader<&'a File>,
    hash: Xxh3Default,
}

impl HashingReader<'_> {
    fn fill(&mut self, into: &mut [u8]) -> io::Result<()> {
        self.copy.read_exact(into)?;
        self.hash.update(into);
        Ok(())
    }

    fn number(&mut self) -> io::Result<u64> {
        let mut bytes = [0; NUMBER_BYTES];
        self.fill(&mut bytes)?;
        Ok(u64::from_le_bytes(bytes))
    }
}

#[cfg(test)]
mod tests;
