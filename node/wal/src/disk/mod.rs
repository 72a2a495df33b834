//! The file operations that the log needs. [`RealDisk`] uses the operating system; [`crate::testing`] has a disk in
//! memory that can lose what was not synced.

mod real;

use std::fmt::Debug;
use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

pub use real::RealDisk;

pub trait Disk: Send + Sync + Debug + 'static {
    /// Creates the folder and its parents if they do not exist.
    fn create_folder(&self, folder: &Path) -> io::Result<()>;
    /// Locks the folder against other processes until the result is dropped. Fails with [`io::ErrorKind::WouldBlock`]
    /// if another process has the lock.
    fn lock(&self, folder: &Path) -> io::Result<Box<dyn Send>>;
    fn list(&self, folder: &Path) -> io::Result<Vec<String>>;
    /// Creates a file of this length that reads as zeros. Its blocks are allocated, so writing into it later takes no
    /// space. If the file system cannot allocate blocks, the file is empty instead, and zeros have to be written. The
    /// file is durable after the folder was synced. After an error, no file exists.
    fn create(&self, path: &Path, bytes: u64) -> io::Result<Arc<dyn DiskFile>>;
    /// Opens a file for reading and writing.
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;
    /// Removes a file. This is durable after the folder was synced.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Makes the folder's list of files durable.
    fn sync_folder(&self, folder: &Path) -> io::Result<()>;
    /// The free space on the folder's volume, or `u64::MAX` if the file system does not report its size.
    fn free_bytes(&self, folder: &Path) -> io::Result<u64>;
}

pub trait DiskFile: Send + Sync + Debug {
    fn length(&self) -> io::Result<u64>;
    /// Writes all parts, one after the other. The file grows if they go beyond its end.
    fn write(&self, offset: u64, parts: &[IoSlice<'_>]) -> io::Result<()>;
    /// Fills the buffer. Fails with [`io::ErrorKind::UnexpectedEof`] if the file ends before.
    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;
    /// Makes everything written so far durable. After an error, it is unknown what is durable.
    fn sync(&self) -> io::Result<()>;
}

/// Writes zeros at the end of a file that is shorter than this, and syncs them.
pub(crate) fn extend(file: &dyn DiskFile, bytes: u64) -> io::Result<()> {
    let mut length = file.length()?;
    if length >= bytes {
        return Ok(());
    }
    let zeros = vec![0; 1 << 20];
    while length < bytes {
        let part = (bytes - length).min(zeros.len() as u64);
        file.write(length, &[IoSlice::new(zeros.get(..part as usize).unwrap_or_default())])?;
        length += part;
    }
    file.sync()
}
