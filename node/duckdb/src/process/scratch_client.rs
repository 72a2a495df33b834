//! The parent's side of a scratch in a child process. It sends one request after the other for as long as the process
//! lives.

use std::io::{self, BufReader, BufWriter, Write};
use std::path::PathBuf;
use std::process::{Child, ChildStdin, ChildStdout};
use std::time::{Duration, Instant};

use arrow::array::RecordBatch;
use bytes::Bytes;
use parking_lot::Mutex;
use raftduck_model::Table;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::parent::command;
use super::{VERSION, read_frame, request_tag, response_tag, write_frame};
use crate::error::{CreateError, ParseError, QueryError, ScratchError};
use crate::fault::Fault;
use crate::nice;
use crate::system_memory::held_bytes;
use raftduck_rows::batch;

/// The CPU time that a request may take. The parser and the binder ignore interrupts. A limit of elapsed time alone
/// would blame a statement for other load on a busy machine.
pub(super) const CPU_TIME_LIMIT: Duration = Duration::from_secs(5);
/// The time that a request may take in all, since one that hangs uses no CPU time. This is much more than a busy
/// machine needs.
pub(super) const TIME_LIMIT: Duration = Duration::from_secs(120);

/// The process's memory is looked at after requests that took this long together. For each request, that would take as
/// long as some answers. Their size says little: `repeat('x', 200000000)` leaves more than 300 MB behind.
const CHECKED_TIME: Duration = Duration::from_millis(10);

/// A request to a scratch; see the methods of [`crate::Scratch`].
#[derive(Serialize, Deserialize)]
pub(crate) enum ScratchRequest {
    Parse(String),
    Unparse(String),
    Plan {
        sql: String,
        tables: Vec<Table>,
    },
    Answer {
        sql: String,
        tables: Vec<Table>,
    },
    Values(String),
    /// A frame with the table's rows follows.
    Over {
        sql: String,
        table: Table,
    },
    Definition(String),
    Table(Table),
}

/// The error with which a scratch responds to a request.
pub(crate) trait RequestError: DeserializeOwned + From<ScratchError> {
    /// Whether the cause may lie in the process, and not in the request. The process is then replaced.
    fn blames_process(&self) -> bool;
}

impl RequestError for ScratchError {
    fn blames_process(&self) -> bool {
        matches!(self.0, Fault::Storage(_) | Fault::Memory(_))
    }
}

impl RequestError for ParseError {
    fn blames_process(&self) -> bool {
        matches!(self, Self::Scratch(error) if error.blames_process())
    }
}

impl RequestError for CreateError {
    fn blames_process(&self) -> bool {
        matches!(self, Self::Scratch(error) if error.blames_process())
    }
}

impl RequestError for QueryError {
    fn blames_process(&self) -> bool {
        matches!(self, Self::Store(_) | Self::Memory(_))
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Head {
    pub version: u32,
    pub memory_bytes: u64,
}

/// A scratch in a child process, which is started when it is needed.
pub(crate) struct ScratchProcess {
    exe: PathBuf,
    memory_bytes: u64,
    /// `None` before the first request, and after a request that ended the process, found it faulty or left it little memory.
    process: Mutex<Option<Process>>,
}

struct Process {
    child: Child,
    /// Sends a short frame in one write. Otherwise the child would wake up for its head alone, and wait again.
    input: BufWriter<ChildStdin>,
    output: BufReader<ChildStdout>,
    initial_bytes: Option<u64>,
    /// The time that requests took since its memory was last looked at.
    unchecked: Duration,
}

impl ScratchProcess {
    pub(crate) fn new(exe: PathBuf, memory_bytes: u64) -> Self {
        Self { exe, memory_bytes, process: Mutex::new(None) }
    }

    pub(crate) fn ask<T: DeserializeOwned, E: RequestError>(&self, request: &ScratchRequest) -> Result<T, E> {
        self.exchange(request, Process::read_json)
    }

    pub(crate) fn rows(&self, request: &ScratchRequest, input: Option<&Bytes>) -> Result<RecordBatch, QueryError> {
        let read = |process: &mut Process| -> io::Result<Result<(Bytes, Bytes), QueryError>> {
            if let Some(rows) = input {
                write_frame(&mut process.input, request_tag::ROWS, rows)?;
                process.input.flush()?;
            }
            match process.read_json()? {
                Ok(()) => Ok(Ok((process.frame(response_tag::SCHEMA)?, process.frame(response_tag::ROWS)?))),
                Err(error) => Ok(Err(error)),
            }
        };
        let (schema, rows) = self.exchange(request, read)?;
        let schema = batch::decode_schema(&schema).map_err(|error| QueryError::Store(error.to_string()))?;
        batch::decode(rows, &schema).map_err(|error| QueryError::Store(error.to_string()))
    }

    fn exchange<T, E: RequestError>(
        &self,
        request: &ScratchRequest,
        read: impl FnOnce(&mut Process) -> io::Result<Result<T, E>>,
    ) -> Result<T, E> {
        let failed = |error: io::Error| ScratchError(Fault::Storage(format!("its process cannot be used: {error}")));
        let mut place = self.process.lock();
        // A process that ended while it was idle did not end because of this request, so it is replaced.
        let mut process = match place.take().and_then(|mut process| process.runs().then_some(process)) {
            Some(process) => process,
            None => Process::start(self).map_err(failed)?,
        };
        let start = Instant::now();
        match process.write(request).and_then(|()| read(&mut process)) {
            Ok(told) => {
                process.unchecked += start.elapsed();
                let is_sound = !told.as_ref().is_err_and(E::blames_process) && !nice::is_demoted(process.child.id());
                *place = (is_sound && process.has_room(self.memory_bytes)).then_some(process);
                told
            }
            // The process failed during the request. Dropping it ends what is left of it.
            Err(error) => {
                tracing::info!(%error, "a statement ended the process that read it");
                Err(ScratchError(Fault::Memory(format!(
                    "reading and planning it takes more than {} s of CPU time, {} s in all or {} MiB",
                    CPU_TIME_LIMIT.as_secs(),
                    TIME_LIMIT.as_secs(),
                    self.memory_bytes >> 20
                )))
                .into())
            }
        }
    }
}

impl Process {
    fn start(of: &ScratchProcess) -> io::Result<Self> {
        let mut child = command(&of.exe).spawn()?;
        let (input, output) = (child.stdin.take(), child.stdout.take());
        let missing = || io::Error::other("the child has no pipes");
        let (input, output) = (input.ok_or_else(missing)?, output.ok_or_else(missing)?);
        let (input, output) = (BufWriter::new(input), BufReader::new(output));
        let mut process = Self { child, input, output, initial_bytes: None, unchecked: Duration::ZERO };
        let head = Head { version: VERSION, memory_bytes: of.memory_bytes };
        write_frame(&mut process.input, request_tag::SCRATCH, &serde_json::to_vec(&head)?)?;
        process.input.flush()?;
        process.frame(response_tag::READY)?;
        process.initial_bytes = held_bytes(process.child.id());
        Ok(process)
    }

    /// Whether earlier requests have left at least half of the memory for the next one, as far as that has to be known.
    fn has_room(&mut self, memory_bytes: u64) -> bool {
        if self.unchecked < CHECKED_TIME {
            return true;
        }
        self.unchecked = Duration::ZERO;
        let grown = self.initial_bytes.zip(held_bytes(self.child.id())).map(|(first, now)| now.saturating_sub(first));
        grown.is_none_or(|grown| grown <= memory_bytes / 2)
    }

    fn runs(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    fn write(&mut self, request: &ScratchRequest) -> io::Result<()> {
        write_frame(&mut self.input, request_tag::SCRATCH_REQUEST, &serde_json::to_vec(request)?)?;
        self.input.flush()
    }

    fn frame(&mut self, wanted: u8) -> io::Result<Bytes> {
        match read_frame(&mut self.output)? {
            (tag, bytes) if tag == wanted => Ok(bytes),
            (tag, _) => Err(io::Error::other(format!("the child sent an unexpected frame {tag}"))),
        }
    }

    fn read_json<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        Ok(serde_json::from_slice(&self.frame(response_tag::JSON)?)?)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may have ended by itself, but has to be waited for all the same.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
