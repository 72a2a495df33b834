//! Files that a statement reads in place. They are not ours, so only child processes decode them, and such a process
//! serves no further statement.

use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use duckdb::Connection;
use raftduck_model::Table;
use serde::{Deserialize, Serialize};

use super::confine::confine;
use super::fetch::Fetcher;
use super::parent::QueryProcess;
use super::remote::{RemoteFiles, Requests};
use super::{
    ChildError, ProcessError, ProcessLimits, VERSION, broken, read_frame, request_tag, response_tag, write_frame,
};
use crate::error::QueryError;
use crate::source_scan::SourceScan;
use crate::sql::quoted;

/// The code that knows the formats of files. It gets the bytes by which the parent has described a set of files. Its
/// errors say what is wrong with a file.
#[derive(Clone, Copy)]
pub struct FileDecoder {
    /// Finds the columns.
    pub inspect: fn(&[u8], RemoteFiles) -> Result<Vec<u8>, String>,
    pub open: fn(&[u8], &Table, RemoteFiles) -> Result<OpenFiles, String>,
}

pub struct OpenFiles {
    pub scan: SourceScan,
    /// The query for the table's rows.
    pub select: String,
}

#[derive(Serialize, Deserialize)]
struct Head {
    version: u32,
    memory_bytes: u64,
    time_millis: u64,
    spill: Option<(PathBuf, u64)>,
}

/// Returns the result of [`FileDecoder::inspect`] from a new process.
pub async fn inspect_files(
    exe: &Path,
    limits: ProcessLimits,
    set: &[u8],
    fetcher: Fetcher,
) -> Result<Bytes, ProcessError> {
    let folder = limits.spill.as_ref().and_then(|spill| spill.for_process().ok());
    let head = Head {
        version: VERSION,
        memory_bytes: limits.memory_bytes,
        time_millis: u64::try_from(limits.time.as_millis()).unwrap_or(u64::MAX),
        spill: folder.as_ref().map(|folder| (folder.path.clone(), folder.bytes)),
    };
    let mut process = QueryProcess::begin(exe, limits, request_tag::INSPECT, &head).await?;
    process.send_files(set, fetcher).await?;
    process.frame(response_tag::JSON).await
}

/// The child's side of [`inspect_files`].
pub(super) fn inspect(
    head: &[u8],
    decoder: Option<FileDecoder>,
    input: &mut impl Read,
    output: &mut impl Write,
) -> Result<(), ChildError> {
    let Head { version, memory_bytes, time_millis, spill } = serde_json::from_slice(head).map_err(broken)?;
    let decoder = decoder.filter(|_| version == VERSION).ok_or_else(|| broken("the request is from another build"))?;
    let folder = spill.as_ref().map(|(folder, _)| folder.as_path());
    let ((), confinement) = confine(memory_bytes, folder, || Ok::<_, ChildError>(()))?;
    confinement.watchdog.begin(Duration::from_millis(time_millis), None);
    let (request_tag::FILES, set) = read_frame(input)? else { return Err(broken("no files came")) };
    let files = RemoteFiles { requests: Arc::default(), set: 0, spill, threads: 1 };
    files.requests.receive()?;
    let found = (decoder.inspect)(&set, files).map_err(QueryError::Statement)?;
    Ok(write_frame(output, response_tag::JSON, &found)?)
}

/// The views through which a statement reads files.
#[derive(Default)]
pub(super) struct FileViews {
    decoder: Option<FileDecoder>,
    spill: Option<(PathBuf, u64)>,
    threads: usize,
    requests: Arc<Requests>,
    scans: Vec<SourceScan>,
}

impl FileViews {
    pub(super) fn new(decoder: Option<FileDecoder>, spill: Option<(PathBuf, u64)>, threads: usize) -> Self {
        Self { decoder, spill, threads, ..Self::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.scans.is_empty()
    }

    /// Reads the set of files for a table that was just announced, and creates its view.
    pub(super) fn create(
        &mut self,
        connection: &Connection,
        table: &Table,
        input: &mut impl Read,
    ) -> Result<(), ChildError> {
        let (Some(decoder), (request_tag::FILES, set)) = (self.decoder, read_frame(input)?) else {
            return Err(broken("a table's files cannot be read"));
        };
        let (requests, spill) = (Arc::clone(&self.requests), self.spill.clone());
        let files = RemoteFiles { requests, set: self.scans.len(), spill, threads: self.threads };
        let OpenFiles { scan, select } = (decoder.open)(&set, table, files).map_err(QueryError::Statement)?;
        connection.execute_batch(&format!("CREATE VIEW {} AS {select}", quoted(&table.name)))?;
        self.scans.push(scan);
        Ok(())
    }

    /// Lets the scans fetch. Call it once the parent has sent all else.
    pub(super) fn begin(&self) -> Result<(), ChildError> {
        Ok(self.requests.receive()?)
    }

    /// The error of a file, if that is what has ended the statement.
    pub(super) fn explain(&self, error: ChildError) -> ChildError {
        self.scans.iter().find_map(SourceScan::take_failure).map_or(error, |it| QueryError::Statement(it).into())
    }
}
