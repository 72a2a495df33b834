//! The file for rows that the table refuses.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use parking_lot::Mutex;

use super::chunk::Chunk;

pub(super) struct BadRows {
    pub path: PathBuf,
    /// The file, the number of rows in it, and its header.
    file: Mutex<(File, u64, Vec<u8>)>,
}

impl BadRows {
    /// Creates or empties the file.
    ///
    /// # Errors
    /// If it is one of `inputs`, whose rows would be lost.
    pub(super) fn create(path: &Path, inputs: &[PathBuf]) -> anyhow::Result<Self> {
        let full = path.canonicalize().ok();
        let is_input = full.is_some() && inputs.iter().any(|input| input.canonicalize().ok() == full);
        ensure!(!is_input, "{} is to be loaded: give the rows that are refused another file", path.display());
        let file = File::create(path).with_context(|| format!("cannot write {}", path.display()))?;
        Ok(Self { path: path.to_owned(), file: Mutex::new((file, 0, Vec::new())) })
    }

    pub(super) fn add(&self, rows: &Chunk) -> anyhow::Result<()> {
        let text = rows.to_text()?;
        let (file, count, header) = &mut *self.file.lock();
        if *count == 0 {
            *header = rows.header().to_vec();
            file.write_all(header)?;
        }
        // Below a different header, the values would belong to other columns.
        let is_alike = header.trim_ascii_end() == rows.header().trim_ascii_end();
        ensure!(is_alike, "{} has refused rows with other columns: load this file by itself", self.path.display());
        *count += rows.count();
        file.write_all(&text).with_context(|| format!("cannot write {}", self.path.display()))
    }

    pub(super) fn count(&self) -> u64 {
        self.file.lock().1
    }
}
