//! Keeps the rows of a large statement on the gateway's disk until its query has ended.
//!
//! Nothing is written before that. So an invalid value in the last row changes nothing, and no open query keeps the
//! stores from freeing the memory of the changes.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use bytes::Bytes;
use raftduck_duckdb::{ProcessFolder, SpillFolder};
use raftduck_query::error::internal;
use raftduck_query::{Execution, StatementError};
use tokio::task::spawn_blocking;

/// The size of the rows that a large statement handles at once. With the usual number of partitions, each gets one or
/// two log entries.
pub const PIECE_BYTES: usize = 16 << 20;
/// So much stays in memory, and needs no file.
const MEMORY_BYTES: usize = 1 << 20;

pub struct Spool {
    spill: Option<SpillFolder>,
    file: Option<(Arc<File>, ProcessFolder)>,
    in_memory: usize,
    in_file: u64,
}

#[derive(Clone)]
pub enum Spooled {
    Memory(Bytes),
    File { file: Arc<File>, offset: u64, length: usize },
}

impl Spool {
    pub fn new(work: Execution<'_>) -> Self {
        Self { spill: work.control.spill.clone(), file: None, in_memory: 0, in_file: 0 }
    }

    pub async fn push(&mut self, bytes: Bytes) -> Result<Spooled, StatementError> {
        let (offset, length) = (self.in_file, bytes.len());
        if self.in_memory + length <= MEMORY_BYTES {
            self.in_memory += length;
            return Ok(Spooled::Memory(bytes));
        }
        if let (None, Some(spill)) = (&self.file, &self.spill) {
            let folder = spill.for_process().map_err(unusable)?;
            self.file = Some((Arc::new(File::create_new(folder.path.join("rows")).map_err(unusable)?), folder));
        }
        self.in_file += length as u64;
        let Some((file, _)) = self.file.as_ref().filter(|(_, folder)| self.in_file <= folder.bytes) else {
            let detail = "the rows to write take more than this gateway may spill to disk: give it more space, or write \
                          them by several statements, each with a condition of its own";
            return Err(StatementError::TooLarge { detail: detail.to_owned(), offset: None });
        };
        let file = file.clone();
        let write = move || file.write_all_at(&bytes, offset).map(|()| Spooled::File { file, offset, length });
        spawn_blocking(write).await.map_err(internal)?.map_err(unusable)
    }
}

impl Spooled {
    pub fn size(&self) -> usize {
        match self {
            Self::Memory(bytes) => bytes.len(),
            Self::File { length, .. } => *length,
        }
    }

    pub async fn read(self) -> Result<Bytes, StatementError> {
        let (file, offset, mut bytes) = match self {
            Self::Memory(bytes) => return Ok(bytes),
            Self::File { file, offset, length } => (file, offset, vec![0; length]),
        };
        let read = move || file.read_exact_at(&mut bytes, offset).map(|()| bytes.into());
        spawn_blocking(read).await.map_err(internal)?.map_err(unusable)
    }
}

fn unusable(error: io::Error) -> StatementError {
    StatementError::Resources(format!("this gateway cannot keep the rows in its spill directory: {error}"))
}
