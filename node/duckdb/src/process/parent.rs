//! The parent's side of a query process. The child is killed when it is late or nobody needs its result.

use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use bytes::Bytes;
use raftduck_model::Table;
use serde::Serialize;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, BufWriter};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::fetch::{Fetcher, Fetches};
use super::gauge::ProcessGauge;
use super::{Head, ProcessError, ProcessLimits, Statement, VERSION, frame_head, read_head, request_tag, response_tag};
use crate::profile::Profile;
use crate::spill::ProcessFolder;
use raftduck_rows::batch;

/// The hidden subcommand that calls [`super::run_child`].
const SUBCOMMAND: &str = "query-process";
/// The most that [`QueryProcess::distinct_values`] returns, in bytes: the values go to every store.
pub(super) const MAX_KEYS_BYTES: usize = 4 << 20;
/// The length of the table's number, which precedes its rows.
pub(super) const TABLE_NUMBER_BYTES: usize = size_of::<u32>();
/// The additional time that the child has after its own deadline, to report that it is late.
const GRACE: Duration = Duration::from_millis(500);

/// A process that has grown by more than this fraction of its memory is not used again: a half. The next statement uses
/// most of what the allocators have kept, but not all, since they keep it in pieces. Starting a process takes longer
/// than many statements.
const GROWTH_FRACTION: u64 = 2;
/// How long a process may take to remove a statement's tables.
const CLEANUP_TIME: Duration = Duration::from_secs(10);

/// Where the system looks for DuckDB's library if the program itself does not say it. Cargo sets this variable for
/// tests.
const LIBRARY_PATH: &str = if cfg!(target_os = "macos") { "DYLD_FALLBACK_LIBRARY_PATH" } else { "LD_LIBRARY_PATH" };

fn broken(error: impl ToString) -> ProcessError {
    ProcessError::Broken(error.to_string())
}

/// The command `exe query-process`, with pipes, and without this process' environment.
pub(super) fn command(exe: &Path) -> std::process::Command {
    let mut command = std::process::Command::new(exe);
    command
        .arg(SUBCOMMAND)
        // Only as a group can all of its threads be demoted at once.
        .process_group(0)
        .env_clear()
        .envs(std::env::var_os(LIBRARY_PATH).map(|path| (LIBRARY_PATH, path)))
        // The limit counts writable memory, touched or not. By default, both allocators take it far ahead of their
        // needs: ours in whole arenas, and the one in DuckDB's released library in growing steps that it never returns.
        // Either would then leave the other nothing, in a process that is well within its limit.
        .env("MIMALLOC_ARENA_EAGER_COMMIT", "0")
        // DuckDB's also reserves memory for each arena. With several, a limit below 160 MiB ended the process at once.
        .env("DUCKDB_JE_MALLOC_CONF", "narenas:1,retain:false")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null());
    command
}

/// A query process that receives its tables. Dropping it kills the process.
pub struct QueryProcess {
    child: Child,
    /// Sends a short frame in one write. Otherwise the child would wake up for its head alone, and wait again.
    input: BufWriter<ChildStdin>,
    output: BufReader<ChildStdout>,
    limits: ProcessLimits,
    deadline: Instant,
    tables: u32,
    fetches: Fetches,
    initial_bytes: Option<u64>,
    /// For the gauges of its current statement.
    pid: Option<Arc<u32>>,
    /// Dropped after `child`, which writes there.
    _folder: Option<ProcessFolder>,
}

/// A query process without a statement. Dropping it kills the process.
pub struct IdleProcess {
    process: QueryProcess,
    is_ready: bool,
}

impl IdleProcess {
    /// Starts `exe query-process`. `limits.time` begins with the statement.
    pub async fn start(exe: &Path, limits: ProcessLimits) -> Result<Self, ProcessError> {
        // Without a folder, the process can still run most statements.
        let folder = limits.spill.as_ref().and_then(|spill| spill.for_process().ok());
        let spill = folder.as_ref().map(|folder| (folder.path.clone(), folder.bytes));
        let head = Head { version: VERSION, memory_bytes: limits.memory_bytes, threads: limits.threads, spill };
        let mut process = QueryProcess::begin(exe, limits, request_tag::HEAD, &head).await?;
        process._folder = folder;
        Ok(Self { process, is_ready: false })
    }

    /// Waits until it has opened DuckDB and removed the tables of the statement before.
    pub async fn ready(mut self) -> Result<Self, ProcessError> {
        if !self.is_ready {
            self.process.frame(response_tag::READY).await?;
            self.is_ready = true;
            self.process.initial_bytes = self.process.initial_bytes.or_else(|| self.process.held_bytes());
        }
        Ok(self)
    }

    /// The memory limit of its statements.
    pub fn memory_bytes(&self) -> u64 {
        self.process.limits.memory_bytes
    }

    /// Whether earlier statements have left the next one its memory.
    pub fn has_free_memory(&self) -> bool {
        let QueryProcess { initial_bytes, limits, .. } = &self.process;
        let grown = initial_bytes.zip(self.process.held_bytes()).map(|(first, now)| now.saturating_sub(first));
        grown.is_some_and(|grown| grown <= limits.memory_bytes / GROWTH_FRACTION)
    }

    /// Whether a long statement has cost it its priority.
    pub fn is_demoted(&self) -> bool {
        self.process.child.id().is_some_and(crate::nice::is_demoted)
    }

    /// Gives it one SELECT, whose tables are sent afterwards, and the time that it may take.
    pub async fn take(
        mut self,
        sql: &str,
        max_rows: Option<u64>,
        time: Duration,
    ) -> Result<QueryProcess, ProcessError> {
        self.process.deadline = Instant::now() + time + GRACE;
        let Self { mut process, .. } = self.ready().await?;
        let time_millis = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        (process.tables, process.pid) = (0, process.child.id().map(Arc::new));
        process.send_json(request_tag::STATEMENT, &Statement { sql: sql.to_owned(), max_rows, time_millis }).await?;
        Ok(process)
    }
}

impl QueryProcess {
    /// Starts `exe query-process` for one SELECT, whose tables are sent afterwards.
    pub async fn spawn(
        exe: &Path,
        limits: ProcessLimits,
        sql: &str,
        max_rows: Option<u64>,
    ) -> Result<Self, ProcessError> {
        let time = limits.time;
        IdleProcess::start(exe, limits).await?.take(sql, max_rows, time).await
    }

    /// Starts `exe query-process` and sends the first frame, which says what the process is for.
    pub(super) async fn begin(
        exe: &Path,
        limits: ProcessLimits,
        tag: u8,
        head: &impl Serialize,
    ) -> Result<Self, ProcessError> {
        let mut child = Command::from(command(exe)).kill_on_drop(true).spawn().map_err(ProcessError::Io)?;
        let missing = || ProcessError::Io(io::Error::other("the child has no pipes"));
        let (input, output) = (child.stdin.take().ok_or_else(missing)?, child.stdout.take().ok_or_else(missing)?);
        let (input, output) = (BufWriter::new(input), BufReader::new(output));
        let deadline = Instant::now() + limits.time + GRACE;
        let (tables, fetches, initial_bytes, pid, _folder) = Default::default();
        let mut process = Self { child, input, output, limits, deadline, tables, fetches, initial_bytes, pid, _folder };
        process.send_json(tag, head).await?;
        Ok(process)
    }

    /// Announces a table by the name that the statement uses. Returns its number, with which its rows are sent.
    pub async fn table(&mut self, table: &Table) -> Result<u32, ProcessError> {
        self.send_json(request_tag::TABLE, table).await?;
        self.tables += 1;
        Ok(self.tables - 1)
    }

    /// Announces a table whose rows the process reads from files, while the statement runs. `set` is for
    /// [`super::FileDecoder::open`].
    pub async fn file_table(&mut self, table: &Table, set: &[u8], fetcher: Fetcher) -> Result<(), ProcessError> {
        self.send_json(request_tag::FILE_TABLE, table).await?;
        self.send_files(set, fetcher).await
    }

    pub(super) async fn send_files(&mut self, set: &[u8], fetcher: Fetcher) -> Result<(), ProcessError> {
        self.fetches.sets.push(fetcher);
        self.write(request_tag::FILES, &[set]).await
    }

    /// Asks the process to plan the statement. Call it once all of its tables are announced. Planning takes about as
    /// long as running it on a few rows, which can be sent meanwhile.
    pub async fn plan(&mut self) -> Result<(), ProcessError> {
        self.write(request_tag::PLAN, &[]).await
    }

    /// Asks for [`ProcessAnswer::profile`]. Call it before any rows are sent.
    pub async fn profile(&mut self) -> Result<(), ProcessError> {
        self.write(request_tag::PROFILE, &[]).await
    }

    /// Sends rows of a table, encoded by [`batch::encode`], with the schema in which a store returns them
    /// ([`raftduck_rows::arrow_schema::of_answer`]).
    pub async fn rows(&mut self, table: u32, rows: &Bytes) -> Result<(), ProcessError> {
        let place: [u8; TABLE_NUMBER_BYTES] = table.to_le_bytes();
        self.write(request_tag::ROWS, &[&place, rows]).await
    }

    /// The distinct values of a table's column, without NULL, once its rows were sent. They are encoded like the
    /// [`Self::rows`] of a table with only this column. `None` if they take more than [`MAX_KEYS_BYTES`].
    pub async fn distinct_values(&mut self, table: &str, column: &str) -> Result<Option<Bytes>, ProcessError> {
        self.send_json(request_tag::KEYS, &(table, column)).await?;
        Ok(Some(self.frame(response_tag::ROWS).await?).filter(|values| !values.is_empty()))
    }

    /// Runs the statement. Returns once its first rows are ready.
    pub async fn run(mut self) -> Result<ProcessAnswer, ProcessError> {
        self.write(request_tag::RUN, &[]).await?;
        let schema = batch::decode_schema(&self.frame(response_tag::SCHEMA).await?).map_err(broken)?;
        Ok(ProcessAnswer { schema, process: self, truncated: None, profile: Profile::default() })
    }

    pub fn gauge(&self) -> ProcessGauge {
        ProcessGauge(self.pid.as_ref().map(Arc::downgrade).unwrap_or_default())
    }

    fn held_bytes(&self) -> Option<u64> {
        crate::system_memory::held_bytes(self.child.id()?)
    }

    async fn send_json(&mut self, tag: u8, value: &impl Serialize) -> Result<(), ProcessError> {
        self.write(tag, &[&serde_json::to_vec(value).map_err(broken)?]).await
    }

    pub(super) async fn write(&mut self, tag: u8, parts: &[&[u8]]) -> Result<(), ProcessError> {
        if self.try_write(tag, parts).await? {
            return Ok(());
        }
        let (tag, bytes) = self.read().await?;
        Err(self.failure(tag, &bytes))
    }

    /// False if the child reads no more. One that failed has sent the reason.
    async fn try_write(&mut self, tag: u8, parts: &[&[u8]]) -> Result<bool, ProcessError> {
        let head = frame_head(tag, parts.iter().map(|part| part.len()).sum()).map_err(ProcessError::Io)?;
        let sent = async {
            self.input.write_all(&head).await?;
            for part in parts {
                self.input.write_all(part).await?;
            }
            // The child does nothing with these before a later request, so a few small ones need not wake it.
            if matches!(tag, request_tag::TABLE | request_tag::ROWS) { Ok(()) } else { self.input.flush().await }
        };
        match timeout_at(self.deadline, sent).await {
            Ok(sent) => Ok(sent.is_ok()),
            Err(_) => Err(self.timed_out().await),
        }
    }

    /// Reads the next frame, and meanwhile serves the requests for ranges of files.
    pub(super) async fn read(&mut self) -> Result<(u8, Bytes), ProcessError> {
        loop {
            if !self.fetches.is_idle() {
                Box::pin(self.send_ranges()).await?;
            }
            match self.read_frame().await? {
                (response_tag::FETCH, request) => self.fetches.start(&request)?,
                frame => return Ok(frame),
            }
        }
    }

    /// Sends the ranges that arrive, until all are sent or there is a frame to read.
    async fn send_ranges(&mut self) -> Result<(), ProcessError> {
        while !self.fetches.is_idle() {
            let has_room = self.fetches.has_room();
            let (id, bytes) = tokio::select! {
                fetched = self.fetches.next() => fetched?,
                _ = self.output.fill_buf(), if has_room => break,
                () = sleep_until(self.deadline) => return Err(self.timed_out().await),
            };
            // If the child has ended, its last frame says why.
            self.try_write(request_tag::RANGE, &[&id.to_le_bytes(), &bytes]).await?;
        }
        Ok(())
    }

    async fn read_frame(&mut self) -> Result<(u8, Bytes), ProcessError> {
        let frame = async {
            let mut head = [0; 5];
            self.output.read_exact(&mut head).await?;
            let (tag, length) = read_head(head)?;
            let mut bytes = vec![0; length];
            self.output.read_exact(&mut bytes).await?;
            io::Result::Ok((tag, Bytes::from(bytes)))
        };
        match timeout_at(self.deadline, frame).await {
            Ok(Ok(frame)) => Ok(frame),
            Ok(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => Err(self.exited().await),
            Ok(Err(error)) => Err(ProcessError::Io(error)),
            Err(_) => Err(self.timed_out().await),
        }
    }

    /// Reads the next frame, which has to have this tag.
    pub(super) async fn frame(&mut self, wanted: u8) -> Result<Bytes, ProcessError> {
        match self.read().await? {
            (tag, bytes) if tag == wanted => Ok(bytes),
            (tag, bytes) => Err(self.failure(tag, &bytes)),
        }
    }

    async fn timed_out(&mut self) -> ProcessError {
        match self.child.kill().await {
            Ok(()) => ProcessError::Timeout,
            Err(error) => ProcessError::Io(error),
        }
    }

    /// The error for a closed pipe. The child ends itself when its time is over.
    async fn exited(&mut self) -> ProcessError {
        if Instant::now() + GRACE >= self.deadline {
            return self.timed_out().await;
        }
        // The exit status does not matter: the user gets the same error.
        let _ = self.child.kill().await;
        ProcessError::Killed(self.limits.memory_bytes)
    }

    pub(super) fn failure(&self, tag: u8, bytes: &[u8]) -> ProcessError {
        let text = String::from_utf8_lossy(bytes).into_owned();
        match tag {
            response_tag::STATEMENT => ProcessError::Statement(text),
            response_tag::MEMORY => ProcessError::Killed(self.limits.memory_bytes),
            response_tag::BROKEN => ProcessError::Broken(text),
            other => ProcessError::Broken(format!("it sent an unexpected frame {other}")),
        }
    }
}

/// The result of a query process. Dropping it kills the process.
pub struct ProcessAnswer {
    pub schema: SchemaRef,
    process: QueryProcess,
    truncated: Option<bool>,
    profile: Profile,
}

impl ProcessAnswer {
    /// The next rows, or `None` after the last.
    ///
    /// # Errors
    /// See [`ProcessError`]. The rows received so far must then be discarded.
    pub async fn next(&mut self) -> Result<Option<RecordBatch>, ProcessError> {
        let rows = self.next_encoded().await?;
        rows.map(|rows| batch::decode(rows, &self.schema).map_err(broken)).transpose()
    }

    /// Like [`Self::next`], but without decoding the rows ([`batch::decode`]).
    pub async fn next_encoded(&mut self) -> Result<Option<Bytes>, ProcessError> {
        if self.truncated.is_some() {
            return Ok(None);
        }
        match self.process.read().await? {
            (response_tag::ROWS, bytes) => Ok(Some(bytes)),
            (response_tag::END, bytes) => {
                self.truncated = Some(bytes.first() == Some(&1));
                self.profile = Profile(bytes.get(1..).unwrap_or_default().to_vec());
                Ok(None)
            }
            (tag, bytes) => Err(self.process.failure(tag, &bytes)),
        }
    }

    pub(super) fn has_read_files(&self) -> bool {
        !self.process.fetches.sets.is_empty()
    }

    /// Returns the process for another statement, unless the result was not read to its end, or it has read files.
    pub fn into_idle(self) -> Option<IdleProcess> {
        self.truncated.filter(|_| !self.has_read_files())?;
        let Self { mut process, .. } = self;
        (process.deadline, process.pid) = (Instant::now() + CLEANUP_TIME, None);
        Some(IdleProcess { process, is_ready: false })
    }

    /// Whether the result was truncated at its greatest number of rows. Known after the last row.
    pub fn truncated(&self) -> bool {
        self.truncated == Some(true)
    }

    /// Known after the last row, if [`QueryProcess::profile`] has asked for it.
    pub fn profile(&self) -> Profile {
        self.profile.clone()
    }
}
