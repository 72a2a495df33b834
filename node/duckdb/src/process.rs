//! Runs statements in child processes whose memory the operating system limits.
//!
//! DuckDB's memory limit does not cover every function (`repeat`, `range`, …); the operating system's does. The child
//! lowers its own limits before it reads the statement and its tables from stdin, and writes the result to stdout. If
//! it dies, no other process is affected.
//!
//! Both ends are the same build, but frames are checked against a version and a maximum length all the same. A frame is
//! `tag: u8, length: u32, bytes`, little-endian.

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

mod arrow_view;
mod checked;
mod child;
mod confine;
mod fetch;
mod files;
mod gauge;
mod keys;
mod parent;
mod parquet_file;
mod parquet_reader;
mod pool;
mod probe;
mod remote;
mod scratch_client;
mod scratch_server;
mod shares;
mod streaming;
mod tables;
mod watchdog;

pub use child::{run_child, run_child_with};
pub use fetch::{Fetcher, MAX_RANGE_BYTES};
pub use files::{FileDecoder, OpenFiles, inspect_files};
pub use gauge::ProcessGauge;
pub use parent::{IdleProcess, ProcessAnswer, QueryProcess};
pub use parquet_file::{ParquetFile, parquet_batch_rows, parquet_rows};
pub use parquet_reader::parquet_metadata;
pub use pool::ProcessPool;
pub use probe::missing_protections;
pub use remote::{PendingRange, RemoteFiles};
pub(crate) use scratch_client::{RequestError, ScratchProcess, ScratchRequest};
pub use shares::{ProcessMemory, ProcessShares};

use crate::error::QueryError;
use crate::fault::Fault;
use crate::spill::SpillFolder;
use raftduck_rows::batch;

const VERSION: u32 = 9;
/// The longest frame: a batch, and the number of its table.
const FRAME_BYTES: usize = batch::UNPACKED_BYTES + parent::TABLE_NUMBER_BYTES;

#[derive(Clone, Debug)]
pub struct ProcessLimits {
    /// Its memory, as the operating system counts private writable memory, without what is reserved for its threads.
    pub memory_bytes: u64,
    /// The number of DuckDB's threads.
    pub threads: usize,
    /// How long it may run, from receiving its statement to the last row.
    pub time: Duration,
    /// Where sorts, joins, groups and the statement's tables may spill. Without it, all of it has to fit into the memory.
    pub spill: Option<SpillFolder>,
}

/// Why a query process returned no result, or only a part of it.
#[derive(Debug, thiserror::Error)]
pub enum ProcessError {
    /// The statement is wrong.
    #[error("{0}")]
    Statement(String),
    /// The process ran out of memory, or was killed.
    #[error("the query needs more than its {0} bytes of memory, or was killed: ask for less")]
    Killed(u64),
    /// The time limit was exceeded.
    #[error("the time for the query ran out: ask for less, or allow more time")]
    Timeout,
    /// The process could not be started, or communication with it failed.
    #[error("the query process failed")]
    Io(#[source] io::Error),
    /// The process failed in another way, or broke the protocol.
    #[error("the query process failed: {0}")]
    Broken(String),
}

/// Why the child cannot continue.
#[derive(Debug, thiserror::Error)]
enum ChildError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Query(#[from] QueryError),
}

impl From<duckdb::Error> for ChildError {
    fn from(error: duckdb::Error) -> Self {
        Self::Query(error.into())
    }
}

impl From<Fault> for ChildError {
    fn from(fault: Fault) -> Self {
        Self::Query(fault.into())
    }
}

fn broken(text: impl ToString) -> ChildError {
    ChildError::Query(QueryError::Store(text.to_string()))
}

#[derive(Serialize, Deserialize)]
struct Head {
    version: u32,
    memory_bytes: u64,
    threads: usize,
    /// The process's own folder, and how many bytes it may write there.
    spill: Option<(PathBuf, u64)>,
}

/// The statement to run. It may be sent long after [`Head`].
#[derive(Serialize, Deserialize)]
struct Statement {
    sql: String,
    max_rows: Option<u64>,
    time_millis: u64,
}

/// The tags of frames from the parent to the child.
mod request_tag {
    pub(crate) const HEAD: u8 = 1;
    pub(crate) const TABLE: u8 = 2;
    /// Rows of a table. The first four bytes are the table's number in the order of announcement, from 0.
    pub(crate) const ROWS: u8 = 3;
    pub(crate) const RUN: u8 = 4;
    /// Sent instead of HEAD: the child is to serve as a scratch.
    pub(crate) const SCRATCH: u8 = 5;
    pub(crate) const SCRATCH_REQUEST: u8 = 6;
    /// Sent instead of HEAD: a Parquet file follows, in pieces under ROWS.
    pub(crate) const PARQUET: u8 = 7;
    /// Asks for the distinct values of a column of a table whose rows were sent. As JSON: the table's name and the
    /// column's.
    pub(crate) const KEYS: u8 = 8;
    pub(crate) const STATEMENT: u8 = 9;
    /// All tables of the statement were announced, so it can be planned while their rows are being sent.
    pub(crate) const PLAN: u8 = 10;
    /// Sent instead of HEAD: the child is to try its protections.
    pub(crate) const PROBE: u8 = 11;
    /// The statement is to be profiled.
    pub(crate) const PROFILE: u8 = 12;
    /// Sent instead of HEAD: the child is to find the columns of the FILES that follow.
    pub(crate) const INSPECT: u8 = 13;
    /// Like TABLE, for one whose rows are in the FILES that follow.
    pub(crate) const FILE_TABLE: u8 = 14;
    pub(crate) const FILES: u8 = 15;
    /// The response to FETCH.
    pub(crate) const RANGE: u8 = 16;
}

/// The tags of frames from the child to the parent.
mod response_tag {
    pub(crate) const SCHEMA: u8 = 1;
    /// Rows of the result, or the response to KEYS, which has no bytes if there are too many.
    pub(crate) const ROWS: u8 = 2;
    /// A byte that says whether the result was truncated, and the profile if there is one.
    pub(crate) const END: u8 = 3;
    pub(crate) const STATEMENT: u8 = 4;
    pub(crate) const MEMORY: u8 = 5;
    pub(crate) const BROKEN: u8 = 6;
    /// A scratch's response, as JSON.
    pub(crate) const JSON: u8 = 7;
    /// The child is ready for the next statement, or for a scratch's first request.
    pub(crate) const READY: u8 = 8;
    /// Asks for a range of a file. It may come between any other frames.
    pub(crate) const FETCH: u8 = 9;
}

/// The path of the running program, which is valid even if its file was replaced since the start.
pub fn program() -> PathBuf {
    let running = Path::new("/proc/self/exe");
    if running.exists() { running.to_owned() } else { std::env::current_exe().unwrap_or_else(|_| running.to_owned()) }
}

fn frame_head(tag: u8, length: usize) -> io::Result<[u8; 5]> {
    let length = u32::try_from(length).map_err(|_| io::Error::other("a frame is longer than any can be"))?;
    let [a, b, c, d] = length.to_le_bytes();
    Ok([tag, a, b, c, d])
}

fn read_head([tag, a, b, c, d]: [u8; 5]) -> io::Result<(u8, usize)> {
    let length = u32::from_le_bytes([a, b, c, d]) as usize;
    if length > FRAME_BYTES {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "a frame is longer than any may be"));
    }
    Ok((tag, length))
}

fn write_frame(output: &mut impl Write, tag: u8, bytes: &[u8]) -> io::Result<()> {
    output.write_all(&frame_head(tag, bytes.len())?)?;
    output.write_all(bytes)
}

fn read_frame(input: &mut impl Read) -> io::Result<(u8, Bytes)> {
    let mut head = [0; 5];
    input.read_exact(&mut head)?;
    let (tag, length) = read_head(head)?;
    let mut bytes = vec![0; length];
    input.read_exact(&mut bytes)?;
    Ok((tag, bytes.into()))
}
