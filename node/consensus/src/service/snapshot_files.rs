//! Writes the files of a snapshot that is being received.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;

use xxhash_rust::xxh3::Xxh3;

use crate::codec::{FileHead, Refusal, RefusalCode, SnapshotChunk};

/// Writes the pieces, which must arrive without gaps, and hashes them.
pub(super) struct Writer {
    files: Vec<FileHead>,
    folder: PathBuf,
    /// The file that is being written, its hash so far, and its length so far.
    current: Option<(File, Xxh3, u64)>,
    hashes: Vec<u64>,
    pub written: u64,
}

fn unwritable(error: io::Error) -> Refusal {
    Refusal::new(RefusalCode::NoRoom, format!("the snapshot cannot be written: {error}"))
}

pub(super) fn damaged(what: impl Into<String>) -> Refusal {
    Refusal::new(RefusalCode::Damaged, what)
}

impl Writer {
    pub(super) fn begin(files: Vec<FileHead>, folder: PathBuf) -> Result<Self, Refusal> {
        fs::create_dir_all(&folder).map_err(unwritable)?;
        let mut writer = Self { files, folder, current: None, hashes: Vec::new(), written: 0 };
        writer.open_next()?;
        Ok(writer)
    }

    /// Opens the next file that has content, and creates the empty files before it.
    fn open_next(&mut self) -> Result<(), Refusal> {
        while let Some(next) = self.files.get(self.hashes.len()) {
            let path = self.folder.join(&next.name);
            let file = File::options().write(true).create_new(true).open(path).map_err(unwritable)?;
            if next.size > 0 {
                self.current = Some((file, Xxh3::new(), 0));
                return Ok(());
            }
            self.hashes.push(Xxh3::new().digest());
        }
        Ok(())
    }

    pub(super) fn write(mut self, chunk: &SnapshotChunk) -> Result<Self, Refusal> {
        let number = self.hashes.len();
        let size = self.files.get(number).map_or(0, |file| file.size);
        let Some((file, hash, length)) = &mut self.current else {
            return Err(damaged("more pieces than files"));
        };
        let fits = size.checked_sub(*length).is_some_and(|left| chunk.data.len() as u64 <= left);
        if chunk.file as usize != number || chunk.offset != *length || !fits || chunk.data.is_empty() {
            return Err(damaged("a piece that does not follow the one before it"));
        }
        file.write_all(&chunk.data).map_err(unwritable)?;
        hash.update(&chunk.data);
        *length += chunk.data.len() as u64;
        self.written += chunk.data.len() as u64;
        if *length == size {
            self.hashes.push(hash.digest());
            self.current = None;
            self.open_next()?;
        }
        Ok(self)
    }

    pub(super) fn finish(self, hashes: &[u64]) -> Result<(), Refusal> {
        if self.hashes.len() != self.files.len() {
            return Err(damaged("the snapshot ends inside a file"));
        }
        if self.hashes == hashes { Ok(()) } else { Err(damaged("a file is not what was sent: its hash differs")) }
    }
}
