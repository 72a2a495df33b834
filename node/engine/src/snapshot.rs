//! A partition's state as a folder of files. [`export`] writes it from a read transaction, while the store continues
//! its work. [`install`] replaces the state of another store's replica with it.
//!
//! The folder has Parquet files, each with rows of one table or with idempotency keys, and a [`manifest`] with their
//! contents, lengths and hashes. The store's own DuckDB instance has no access to files, so a second one writes and
//! reads them ([`parquet`]).
//!
//! From level 9 on, the files are streamed as [`piece`]s while they are written, and leave out what the receiver's
//! [`inventory`] has.

pub(crate) mod export;
pub(crate) mod folder;
pub(crate) mod incoming;
pub(crate) mod install;
pub(crate) mod inventory;
pub(crate) mod manifest;
mod parquet;
pub(crate) mod piece;
pub(crate) mod source;
mod writer;

pub use export::Exported;
pub use install::InstallError;
pub use writer::ExportError;

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use xxhash_rust::xxh3::Xxh3;

/// Returns a file's length and its hash (xxh3-64).
fn measure(path: &Path) -> io::Result<(u64, u64)> {
    let mut file = File::open(path)?;
    let (mut hash, mut length) = (Xxh3::new(), 0);
    let mut piece = vec![0; 256 << 10];
    loop {
        let read = match file.read(&mut piece) {
            Ok(0) => return Ok((length, hash.digest())),
            Ok(read) => read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(error),
        };
        hash.update(piece.get(..read).unwrap_or_default());
        length += read as u64;
    }
}
