//! A disk in memory that fails as real disks do, to test the log and the crates above it.
//!
//! Writes are visible at once, and durable after a sync. A crash keeps any subset of the sectors that were not synced.
//! After a failed sync, the bytes stay visible and count as clean, but a crash may lose them, as on Linux.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::disk::{Disk, DiskFile};
use crate::format::sectors::SECTOR;
use crate::{OpenError, Options, RealDisk, Wal, abort_process};

/// A disk in memory. Clones are the same disk.
#[derive(Clone, Debug)]
pub struct MemDisk(Arc<Mutex<Inner>>);

#[derive(Debug, Default)]
struct Inner {
    files: BTreeMap<PathBuf, Content>,
    /// The files as of the last sync of their folder.
    durable: BTreeMap<PathBuf, Content>,
    capacity: u64,
    locked: BTreeSet<PathBuf>,
    writes: u64,
    syncs: u64,
    fail_write: Option<u64>,
    fail_sync: Option<u64>,
    fail_reads: bool,
    refuse_allocation: bool,
}

type Content = Arc<Mutex<FileContent>>;

#[derive(Debug, Default)]
struct FileContent {
    visible: Vec<u8>,
    durable: Vec<u8>,
    dirty: BTreeSet<u64>,
    /// Sectors whose sync has failed. They count as clean, but a crash may lose them.
    doubtful: BTreeSet<u64>,
}

#[derive(Debug)]
struct MemFile {
    disk: MemDisk,
    content: Content,
}

struct MemLock(MemDisk, PathBuf);

impl Drop for MemLock {
    fn drop(&mut self) {
        self.0.0.lock().locked.remove(&self.1);
    }
}

impl Default for MemDisk {
    fn default() -> Self {
        Self::new()
    }
}

impl MemDisk {
    /// An empty disk of unlimited size.
    pub fn new() -> Self {
        Self::with(BTreeMap::new(), u64::MAX)
    }

    fn with(files: BTreeMap<PathBuf, Content>, capacity: u64) -> Self {
        Self(Arc::new(Mutex::new(Inner { durable: files.clone(), files, capacity, ..Inner::default() })))
    }

    /// Limits the total size of all files. Only creating a file checks this limit.
    pub fn set_capacity(&self, bytes: u64) {
        self.0.lock().capacity = bytes;
    }

    /// Makes the `nth` write from now (0 is the next) and all later ones fail after half of the bytes.
    pub fn fail_write(&self, nth: u64) {
        let mut inner = self.0.lock();
        inner.fail_write = Some(inner.writes + nth);
    }

    /// Makes the `nth` sync of a file from now (0 is the next) fail. Later ones succeed, as if nothing had happened.
    pub fn fail_sync(&self, nth: u64) {
        let mut inner = self.0.lock();
        inner.fail_sync = Some(inner.syncs + nth);
    }

    /// Makes every read fail, or stops that.
    pub fn fail_reads(&self, fail: bool) {
        self.0.lock().fail_reads = fail;
    }

    /// Makes new files empty, as on a file system that cannot allocate blocks. They grow when they are written.
    #[cfg(test)]
    pub(crate) fn refuse_allocation(&self) {
        self.0.lock().refuse_allocation = true;
    }

    /// The number of writes to files so far.
    pub fn writes(&self) -> u64 {
        self.0.lock().writes
    }

    /// The number of file syncs so far.
    pub fn syncs(&self) -> u64 {
        self.0.lock().syncs
    }

    /// The disk after a power cut: everything that was synced, and a part of the rest. `keep` is asked for each
    /// unsynced sector, and for each file that was created or removed without a sync. The result has no locks. This
    /// disk does not change.
    pub fn crash(&self, mut keep: impl FnMut() -> bool) -> MemDisk {
        let inner = self.0.lock();
        let mut files = BTreeMap::new();
        let paths: BTreeSet<&PathBuf> = inner.files.keys().chain(inner.durable.keys()).collect();
        for path in paths {
            let (visible, durable) = (inner.files.get(path), inner.durable.get(path));
            let are_one = visible.zip(durable).is_some_and(|(visible, durable)| Arc::ptr_eq(visible, durable));
            let survivor = if are_one || keep() { visible } else { durable };
            if let Some(content) = survivor {
                files.insert(path.clone(), synced(content.lock().crash(&mut keep)));
            }
        }
        Self::with(files, inner.capacity)
    }

    /// A copy of the disk on which all visible files are durable.
    pub fn copy(&self) -> MemDisk {
        let inner = self.0.lock();
        let copy = |(path, content): (&PathBuf, &Content)| (path.clone(), synced(content.lock().visible.clone()));
        Self::with(inner.files.iter().map(copy).collect(), inner.capacity)
    }

    pub fn paths(&self) -> Vec<PathBuf> {
        self.0.lock().files.keys().cloned().collect()
    }

    /// The content of a file, or nothing if it does not exist.
    pub fn contents(&self, path: &Path) -> Vec<u8> {
        self.0.lock().files.get(path).map(|content| content.lock().visible.clone()).unwrap_or_default()
    }

    /// Writes a durable file, regardless of the capacity.
    pub fn put(&self, path: &Path, bytes: Vec<u8>) {
        let content = synced(bytes);
        let mut inner = self.0.lock();
        inner.files.insert(path.to_owned(), content.clone());
        inner.durable.insert(path.to_owned(), content);
    }
}

/// A file with these bytes, all of them durable.
fn synced(bytes: Vec<u8>) -> Content {
    Arc::new(Mutex::new(FileContent { visible: bytes.clone(), durable: bytes, ..FileContent::default() }))
}

fn copy_sector(sector: u64, from: &[u8], to: &mut [u8]) {
    let start = (sector * SECTOR) as usize;
    let end = (start + SECTOR as usize).min(from.len());
    if let (Some(new), Some(old)) = (from.get(start..end), to.get_mut(start..end)) {
        old.copy_from_slice(new);
    }
}

impl Inner {
    fn used(&self) -> u64 {
        self.files.values().map(|content| content.lock().visible.len() as u64).sum()
    }
}

impl FileContent {
    fn crash(&self, keep: &mut impl FnMut() -> bool) -> Vec<u8> {
        let mut bytes = self.durable.clone();
        for sector in self.dirty.union(&self.doubtful) {
            if keep() {
                copy_sector(*sector, &self.visible, &mut bytes);
            }
        }
        bytes
    }
}

impl Disk for MemDisk {
    fn create_folder(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn lock(&self, folder: &Path) -> io::Result<Box<dyn Send>> {
        if self.0.lock().locked.insert(folder.to_owned()) {
            Ok(Box::new(MemLock(self.clone(), folder.to_owned())))
        } else {
            Err(io::ErrorKind::WouldBlock.into())
        }
    }

    fn list(&self, folder: &Path) -> io::Result<Vec<String>> {
        let inner = self.0.lock();
        let inside = inner.files.keys().filter(|path| path.parent() == Some(folder));
        Ok(inside.filter_map(|path| Some(path.file_name()?.to_string_lossy().into_owned())).collect())
    }

    fn create(&self, path: &Path, bytes: u64) -> io::Result<Arc<dyn DiskFile>> {
        let mut inner = self.0.lock();
        if inner.files.contains_key(path) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        if inner.used().saturating_add(bytes) > inner.capacity {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let allocated = if inner.refuse_allocation { 0 } else { bytes as usize };
        let content = synced(vec![0; allocated]);
        inner.files.insert(path.to_owned(), content.clone());
        Ok(Arc::new(MemFile { disk: self.clone(), content }))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let content = self.0.lock().files.get(path).cloned().ok_or(io::ErrorKind::NotFound)?;
        Ok(Arc::new(MemFile { disk: self.clone(), content }))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.0.lock().files.remove(path).map(drop).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn sync_folder(&self, folder: &Path) -> io::Result<()> {
        let mut inner = self.0.lock();
        let inner = &mut *inner;
        inner.durable.retain(|path, _| path.parent() != Some(folder));
        let inside = inner.files.iter().filter(|(path, _)| path.parent() == Some(folder));
        inner.durable.extend(inside.map(|(path, content)| (path.clone(), content.clone())));
        Ok(())
    }

    fn free_bytes(&self, _: &Path) -> io::Result<u64> {
        let inner = self.0.lock();
        Ok(inner.capacity.saturating_sub(inner.used()))
    }
}

impl DiskFile for MemFile {
    fn length(&self) -> io::Result<u64> {
        Ok(self.content.lock().visible.len() as u64)
    }

    fn write(&self, offset: u64, parts: &[IoSlice<'_>]) -> io::Result<()> {
        let mut bytes: Vec<u8> = parts.iter().flat_map(|part| part.iter().copied()).collect();
        let mut inner = self.disk.0.lock();
        let failing = inner.fail_write.is_some_and(|at| inner.writes >= at);
        inner.writes += 1;
        if failing {
            bytes.truncate(bytes.len() / 2);
        }
        let mut content = self.content.lock();
        let range = offset as usize..offset as usize + bytes.len();
        if inner.refuse_allocation && range.end > content.visible.len() {
            content.visible.resize(range.end, 0);
        }
        content.visible.get_mut(range).ok_or(io::ErrorKind::StorageFull)?.copy_from_slice(&bytes);
        if !bytes.is_empty() {
            content.dirty.extend(offset / SECTOR..=(offset + bytes.len() as u64 - 1) / SECTOR);
        }
        if failing { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        if self.disk.0.lock().fail_reads {
            return Err(io::Error::other("the device reports an error"));
        }
        let content = self.content.lock();
        let bytes = content.visible.get(offset as usize..offset as usize + buffer.len());
        buffer.copy_from_slice(bytes.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        let mut inner = self.disk.0.lock();
        let failing = inner.fail_sync == Some(inner.syncs);
        inner.syncs += 1;
        let mut content = self.content.lock();
        let content = &mut *content;
        let dirty = std::mem::take(&mut content.dirty);
        if failing {
            content.doubtful.extend(dirty);
            return Err(io::Error::other("the device reports an error"));
        }
        content.durable.resize(content.visible.len(), 0);
        for sector in dirty {
            content.doubtful.remove(&sector);
            copy_sector(sector, &content.visible, &mut content.durable);
        }
        Ok(())
    }
}

/// Opens a log on the machine's own disk. If another test starts a process at this moment, that process inherits the
/// lock of a log that was just closed, until it executes its own program. This function waits for that.
///
/// # Errors
/// As [`Wal::open`].
pub fn open_folder(folder: &Path, options: Options) -> Result<Wal, OpenError> {
    let patient = Instant::now() + Duration::from_secs(10);
    loop {
        match Wal::open(Arc::new(RealDisk), folder, options, abort_process()) {
            Err(OpenError::InUse(_)) if Instant::now() < patient => std::thread::yield_now(),
            opened => return opened,
        }
    }
}
