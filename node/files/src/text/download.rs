//! Fetches a text, or its beginning. Detection reads a text twice, so a large one is copied to the spill folder.

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use raftduck_duckdb::{MAX_RANGE_BYTES, RemoteFiles};
use raftduck_formats::{Content, DataFile, Input, ReadOptions, Storage, unpack};
use raftduck_model::limits;
use serde::de::IgnoredAny;
use tempfile::NamedTempFile;

use crate::set::Failure;

/// The beginning of a file from which its columns are inferred.
pub(super) const SAMPLE_BYTES: u64 = 2 << 20;
/// The most that is taken of a compressed sample.
const INFLATED_SAMPLE_BYTES: u64 = 4 * SAMPLE_BYTES;
/// A file up to this size stays in memory.
const MEMORY_BYTES: u64 = 8 << 20;
const CONCURRENT_RANGES: usize = 3;

pub(super) struct Download<'a> {
    pub remote: &'a RemoteFiles,
    pub file: usize,
    pub size: u64,
    pub dialect: &'a ReadOptions,
    /// The bytes of all copies.
    pub spilled: &'a Arc<AtomicU64>,
}

/// The texts that a file is or contains, without blank ones.
pub(super) struct Texts {
    pub files: Vec<DataFile>,
    pub is_partial: bool,
    _room: Option<Room>,
}

/// Space in the spill folder.
struct Room(Arc<AtomicU64>, u64);

impl Drop for Room {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Ordering::Relaxed);
    }
}

impl Download<'_> {
    pub(super) fn sample(&self) -> Result<Texts, Failure> {
        if self.size <= SAMPLE_BYTES {
            return self.whole();
        }
        let head = Input::Memory(self.remote.request(self.file, 0..SAMPLE_BYTES)?.wait()?);
        let mut text = Vec::new();
        // A compressed stream breaks off. If it is damaged instead, reading all of it says so.
        let _ = head.reader()?.take(INFLATED_SAMPLE_BYTES).read_to_end(&mut text);
        let mut values = serde_json::Deserializer::from_slice(&text).into_iter::<IgnoredAny>();
        // The head of one large JSON object has no complete row.
        let is_one_object =
            text.trim_ascii_start().starts_with(b"{") && values.next().is_some_and(|first| first.is_err());
        let head = Input::Memory(text.into());
        if head.size() == 0 || is_one_object || matches!(head.content()?, Content::Zip | Content::Tar) {
            return self.whole();
        }
        Ok(Texts { files: self.texts(head)?, is_partial: true, _room: None })
    }

    pub(super) fn whole(&self) -> Result<Texts, Failure> {
        if self.size <= MEMORY_BYTES {
            let mut bytes = Vec::with_capacity(self.size as usize);
            self.copy_to(&mut bytes)?;
            return Ok(Texts { files: self.texts(Input::Memory(bytes.into()))?, is_partial: false, _room: None });
        }
        let no_room = |why: &str| format!("this gateway cannot keep the file in its spill directory: {why}");
        let (folder, most) = self.remote.spill().ok_or_else(|| no_room("it has none on a disk; set --spill-folder"))?;
        let (taken, room) =
            (self.spilled.fetch_add(self.size, Ordering::Relaxed), Room(self.spilled.clone(), self.size));
        if taken.saturating_add(self.size) > most {
            return Err(no_room(&format!("the limit is {most} bytes, for the files that are read at a time")).into());
        }
        let mut copy = NamedTempFile::new_in(folder).map_err(|error| no_room(&error.to_string()))?;
        self.copy_to(&mut copy).map_err(|error| no_room(&error.to_string()))?;
        let files = self.texts(Input::Temporary(Arc::new(copy.into_temp_path())))?;
        Ok(Texts { files, is_partial: false, _room: Some(room) })
    }

    fn copy_to(&self, output: &mut impl Write) -> io::Result<()> {
        let (mut starts, mut pending) = ((0..self.size).step_by(MAX_RANGE_BYTES as usize), VecDeque::new());
        loop {
            for start in starts.by_ref().take(CONCURRENT_RANGES - pending.len()) {
                pending.push_back(self.remote.request(self.file, start..self.size.min(start + MAX_RANGE_BYTES))?);
            }
            let Some(range) = pending.pop_front() else { return Ok(()) };
            output.write_all(&range.wait()?)?;
        }
    }

    /// Archives and workbooks are unpacked in memory, within the limits of a request's body.
    fn texts(&self, input: Input) -> Result<Vec<DataFile>, Failure> {
        let files = match input.content()? {
            Content::Zip | Content::Tar => {
                let mut storage = Storage::in_memory(limits::INFLATED_BODY_BYTES as u64, Arc::new(|_| Ok(())));
                unpack(storage.copy(input.reader()?)?, self.dialect, &mut storage)?
            }
            content => vec![DataFile::new(input, content)],
        };
        let mut texts = Vec::new();
        for file in files {
            if file.content != Content::Text {
                return Err("it has Parquet or Arrow, and no text: use read_parquet, or COPY".into());
            }
            if !file.input.is_blank()? {
                texts.push(file);
            }
        }
        Ok(texts)
    }
}
