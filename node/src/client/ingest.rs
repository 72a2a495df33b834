//! `raftduck ingest`: loads files into a table. Each row is stored once, however often the load is repeated.
//!
//! A thread splits the files into chunks, and several requests run at once. Each chunk has an idempotency key that is
//! derived from its first row. When an interrupted load is repeated, the server answers chunks that were written before
//! as duplicates, and refuses those in which other rows have changed.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use anyhow::{Context, anyhow, bail, ensure};
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::{StreamExt, TryStreamExt};
use indicatif::{ProgressBar, ProgressStyle};
use parking_lot::Mutex;
use raftduck_model::ident;
use raftduck_wire::client::{Client, ClientError, RowsOptions};
use raftduck_wire::http::Problem;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::cli::data::IngestOptions;
use crate::client::shell::rows;
use crate::exit;

mod chunk;
mod file_pattern;
mod json_lines;
mod records;
mod repetition;
mod source;

use chunk::Chunk;
use repetition::Repetition;
use source::Source;

/// The server's error codes for a missing table, for a value that does not have its column's type, and for a key that
/// was used with other rows.
const NO_SUCH_TABLE: &str = "no_such_table";
const BAD_VALUE: &str = "bad_value";
const KEY_REUSED: &str = "idempotency_key_reused";
/// Its error code for a request body that did not arrive in time.
const REQUEST_TIMEOUT: &str = "request_timeout";
/// With more bytes, a partition may forget a load's first keys before its last rows arrive.
const REPEATABLE_BYTES: u64 = 50_000_000_000;

/// A chunk of a file, with its idempotency key.
struct Upload {
    file: Arc<Path>,
    key: String,
    chunk: Chunk,
}

/// Runs the command `ingest`.
///
/// # Errors
/// If the table refuses a row (the error names its file and line), or if the load cannot continue for another reason.
pub(crate) async fn run(options: IngestOptions, client: Client) -> anyhow::Result<()> {
    let files = expand(&options.files)?;
    let bad = options.skip_bad.as_deref().map(|path| BadRows::create(path, &files)).transpose()?;
    let bar = progress(&files);
    if bar.length().is_some_and(|bytes| bytes > REPEATABLE_BYTES) {
        eprint_line!(
            "these are more than 50 GB: if the load is interrupted after the first 50, do not repeat it, since rows could \
             be written twice. Better load less with each command"
        );
    }
    let (load, repetition) = Repetition::of(&files, options.load);
    let (sender, chunks) = mpsc::channel(1);
    let reading = bar.clone();
    // This is not a thread of the runtime. The runtime waits for its threads before the program can end with an error,
    // and this one may wait for input that never comes.
    let reader = std::thread::Builder::new().name("files".to_owned());
    let header = options.header;
    let reader = reader.spawn(move || read_files(&files, load.as_deref(), header.as_deref(), &reading, &sender));
    let reader = reader.context("cannot start a thread that reads files")?;
    let loader = Loader {
        client,
        table: options.table,
        bad,
        loaded: AtomicU64::new(0),
        duplicates: AtomicU64::new(0),
        created: AtomicBool::new(false),
        is_slow: AtomicBool::new(false),
        repetition,
        bar,
    };
    let mut chunks = ReceiverStream::new(chunks);
    let began = Instant::now();
    // Send one chunk after the other until one has new rows. The first rows create the table that the others need. And
    // if a file has grown since it was loaded, its last known chunk is refused before anything behind it is written.
    let create = RowsOptions { create: options.create, partition_key: options.partition_key, ..RowsOptions::default() };
    let clients = usize::from(options.clients);
    let sent = async {
        while loader.has_nothing_new()
            && let Some(chunk) = chunks.next().await
        {
            loader.send(chunk?, &create).await?;
        }
        let send = |upload: anyhow::Result<Upload>| async { loader.send(upload?, &RowsOptions::default()).await };
        chunks.map(send).buffer_unordered(clients).try_for_each(|()| async { Ok(()) }).await
    };
    sent.await.map_err(|error| loader.interrupted(error))?;
    // The thread has closed the channel, so it has ended.
    ensure!(reader.join().is_ok(), "the thread that reads files ended");
    loader.report(began);
    if loader.created.load(Ordering::Relaxed) {
        loader.tell_columns().await?;
    } else if options.create && loader.loaded.load(Ordering::Relaxed) == 0 {
        eprint_line!("no table was made: --create takes the columns from rows, and none was loaded");
    }
    Ok(())
}

/// Expands patterns, which a shell leaves as they are within quotes.
fn expand(patterns: &[PathBuf]) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for pattern in patterns {
        if pattern.exists() || !file_pattern::is_pattern(&pattern.to_string_lossy()) {
            files.push(pattern.clone());
            continue;
        }
        let found = file_pattern::files(pattern).with_context(|| format!("{}", pattern.display()))?;
        ensure!(!found.is_empty(), "no file matches {}", pattern.display());
        files.extend(found);
    }
    // A file that is named twice is loaded once.
    let mut seen = HashSet::new();
    files.retain(|file| seen.insert(file.canonicalize().unwrap_or_else(|_| file.clone())));
    Ok(files)
}

/// A progress bar for the bytes of all files, or a counter if the size of one is unknown.
fn progress(files: &[PathBuf]) -> ProgressBar {
    let sizes: Option<u64> =
        files.iter().map(|file| file.metadata().ok().filter(|data| data.is_file()).map(|data| data.len())).sum();
    let (bar, template) = match sizes {
        Some(bytes) => (ProgressBar::new(bytes), "{wide_bar} {percent}% {msg}, {eta} left"),
        None => (ProgressBar::no_length(), "{spinner} {bytes} {msg}"),
    };
    match ProgressStyle::with_template(template) {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}

/// Splits the files into chunks until the receiver is gone.
fn read_files(
    files: &[PathBuf],
    load: Option<&str>,
    header: Option<&str>,
    bar: &ProgressBar,
    chunks: &mpsc::Sender<anyhow::Result<Upload>>,
) {
    // For each load, how often a first row has occurred. Files in several folders may have the same name, and may also
    // begin with the same rows.
    let mut seen_rows = HashMap::new();
    for file in files {
        // The name is part of the key even for a single file, since the same pattern may match two files the next time.
        // A pipe's name is a number that may differ then.
        let name = if file.is_file() { file.file_name().unwrap_or_default().to_string_lossy() } else { "-".into() };
        let load = load.map(|load| format!("{load}\0{name}"));
        if let Err(error) = read_file(file, load.as_deref(), header, &mut seen_rows, bar, chunks) {
            // The receiver may be gone already.
            let _ = chunks.blocking_send(Err(error.context(format!("{}", file.display()))));
            return;
        }
    }
}

fn read_file(
    file: &Path,
    load: Option<&str>,
    header: Option<&str>,
    seen_rows: &mut HashMap<String, HashMap<u128, u64>>,
    bar: &ProgressBar,
    chunks: &mpsc::Sender<anyhow::Result<Upload>>,
) -> anyhow::Result<()> {
    let bar = bar.clone();
    let source = Source::open(file, move |bytes| bar.inc(bytes))?;
    let mut source = if let Some(header) = header { source.with_header(header)? } else { source };
    let full = (file != Path::new("-")).then(|| std::fs::canonicalize(file).ok()).flatten();
    let load = match (load, full.filter(|full| full.is_file())) {
        (Some(load), _) => load.to_owned(),
        // Names that are not UTF-8 are escaped, since two of them may differ only there.
        (None, Some(full)) => full.to_str().map_or_else(|| format!("{full:?}"), str::to_owned),
        // The next data from a pipe is another load, even if it looks the same.
        (None, None) => uuid::Uuid::new_v4().to_string(),
    };
    let seen_rows = seen_rows.entry(load.clone()).or_default();
    while let Some(chunk) = source.next()? {
        let upload = Upload { file: file.into(), key: chunk.key(&load, seen_rows)?, chunk };
        if chunks.blocking_send(Ok(upload)).is_err() {
            break;
        }
    }
    Ok(())
}

struct Loader {
    client: Client,
    table: String,
    bad: Option<BadRows>,
    /// Rows that the server has accepted, and how many of them had been written before.
    loaded: AtomicU64,
    duplicates: AtomicU64,
    /// Whether this load has created the table.
    created: AtomicBool,
    /// Whether a request body did not arrive in time. Bodies are compressed from then on, which would only take time on
    /// a fast network.
    is_slow: AtomicBool,
    repetition: Repetition,
    bar: ProgressBar,
}

impl Loader {
    /// Sends a chunk. If the server refuses rows and `--skip-bad` is set, all others are sent.
    async fn send(&self, upload: Upload, options: &RowsOptions) -> anyhow::Result<()> {
        let Upload { file, key, mut chunk } = upload;
        let mut options = RowsOptions { key: Some(key), ..options.clone() };
        while !chunk.is_empty() {
            let mut rows = chunk.body()?;
            if self.is_slow.load(Ordering::Relaxed) {
                rows.body = compressed(&rows.body)?;
                options.encoding = Some("gzip");
            }
            match self.client.insert(&self.table, &rows, &options).await {
                Ok(answer) => {
                    self.created.fetch_or(answer.created, Ordering::Relaxed);
                    self.count(answer.rows, answer.duplicate);
                    return Ok(());
                }
                Err(ClientError::Problem(problem)) if problem.row.is_some() => {
                    let Some((bad, others)) = chunk.without(&problem) else {
                        return Err(anyhow!("{}: {problem}", file.display()));
                    };
                    let Some(aside) = &self.bad else {
                        bail!(
                            "{}, {}: {}{}",
                            file.display(),
                            bad.place(),
                            problem_text(&problem),
                            self.advice(&problem)
                        );
                    };
                    aside.add(&bad).with_context(|| file.display().to_string())?;
                    chunk = others;
                }
                Err(ClientError::Problem(problem)) if problem.code == REQUEST_TIMEOUT && options.encoding.is_none() => {
                    self.is_slow.store(true, Ordering::Relaxed);
                }
                Err(ClientError::Problem(problem)) if problem.code == REQUEST_TIMEOUT => bail!(
                    "{}: the network is too slow for so many requests at once, also compressed: try --clients 1",
                    file.display()
                ),
                Err(ClientError::Problem(problem)) if problem.code == NO_SUCH_TABLE => {
                    bail!("there is no table {:?}: --create makes it with columns that fit the rows", self.table);
                }
                Err(ClientError::Problem(problem)) if problem.code == KEY_REUSED => bail!(
                    "{}, {}: some of the rows from here on were loaded before, and the file or its refused rows have changed \
                     since. Load what is new from a file of its own, or all rows once more under another name with --load",
                    file.display(),
                    chunk.place()
                ),
                Err(error) => return Err(anyhow::Error::new(error).context(format!("{}", file.display()))),
            }
        }
        Ok(())
    }

    /// Adds to an error how to continue the load, if it has written rows, or may have.
    fn interrupted(&self, error: anyhow::Error) -> anyhow::Error {
        if self.has_nothing_new() && !exit::may_be_written(&error) {
            return error;
        }
        let (advice, is_safe) = match &self.repetition {
            _ if self.bar.position() > REPEATABLE_BYTES => {
                ("load only the rest: the first rows would be written twice", false)
            }
            repetition => (&*repetition.advice, repetition.is_safe),
        };
        let loaded = rows(self.loaded.load(Ordering::Relaxed));
        exit::advise(error, &format!("{loaded} are written, perhaps more. Once this is solved, {advice}."), is_safe)
    }

    /// Advice for a refused value if this load has created the table, since the column's type may be wrong instead of
    /// the row.
    fn advice(&self, refused: &Problem) -> String {
        let is_guessed = refused.code == BAD_VALUE && self.created.load(Ordering::Relaxed);
        let Some(column) = refused.column.as_deref().filter(|_| is_guessed) else { return String::new() };
        let (table, column) = (ident::quote(&self.table), ident::quote(column));
        format!(
            ". This load has made the table, with types that fit the first rows. If the row is right, drop the table, \
             create it with {column} VARCHAR, and load again: `.schema {table}` in `raftduck sql` shows the statement \
             that creates it"
        )
    }

    fn has_nothing_new(&self) -> bool {
        self.loaded.load(Ordering::Relaxed) == self.duplicates.load(Ordering::Relaxed)
    }

    fn count(&self, sent: u64, duplicate: bool) {
        let loaded = self.loaded.fetch_add(sent, Ordering::Relaxed) + sent;
        if duplicate {
            self.duplicates.fetch_add(sent, Ordering::Relaxed);
        }
        let rate = loaded as f64 / self.bar.elapsed().as_secs_f64().max(0.001);
        self.bar.set_message(format!("{}, {}/s", rows(loaded), rows(rate as u64)));
    }

    /// Prints the inferred columns, since one word among numbers makes a text column.
    async fn tell_columns(&self) -> anyhow::Result<()> {
        let columns = self.client.table(&self.table).await?.columns;
        let columns: Vec<_> = columns.iter().map(|column| format!("{} {}", column.name, column.kind)).collect();
        eprint_line!("{} is a new table: {}", self.table, columns.join(", "));
        Ok(())
    }

    fn report(&self, began: Instant) {
        self.bar.finish_and_clear();
        let duplicates = self.duplicates.load(Ordering::Relaxed);
        let new = self.loaded.load(Ordering::Relaxed) - duplicates;
        let took = began.elapsed().as_secs_f64();
        eprint_line!("{} into {} in {took:.1} s ({}/s)", rows(new), self.table, rows((new as f64 / took) as u64));
        if duplicates > 0 {
            let why = "an earlier load or attempt wrote them; if they were deleted since, set another --load";
            eprint_line!("{} not written again: {why}", rows(duplicates));
        }
        if let Some(bad) = &self.bad
            && bad.count() > 0
        {
            eprint_line!("refused: {}, kept in {}", rows(bad.count()), bad.path.display());
        }
    }
}

fn compressed(body: &[u8]) -> std::io::Result<Bytes> {
    let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
    gzip.write_all(body)?;
    Ok(gzip.finish()?.into())
}

/// The server's message without its row number, which counts from the beginning of the request.
fn problem_text(problem: &Problem) -> String {
    let number = problem.row.map(|row| format!("row {row}")).unwrap_or_default();
    let detail = problem.detail.strip_prefix(&number).map(|rest| rest.trim_start_matches([',', ':', ' ']));
    let hint = problem.hint.as_ref().map(|hint| format!("; {hint}")).unwrap_or_default();
    format!("{} ({}){hint}", detail.unwrap_or(&problem.detail), problem.code)
}

/// The file for rows that the table refuses.
struct BadRows {
    path: PathBuf,
    /// The file, the number of rows in it, and its header.
    file: Mutex<(File, u64, Vec<u8>)>,
}

impl BadRows {
    /// Creates or empties the file.
    ///
    /// # Errors
    /// If it is one of `inputs`, whose rows would be lost.
    fn create(path: &Path, inputs: &[PathBuf]) -> anyhow::Result<Self> {
        let full = path.canonicalize().ok();
        let is_input = full.is_some() && inputs.iter().any(|input| input.canonicalize().ok() == full);
        ensure!(!is_input, "{} is to be loaded: give the rows that are refused another file", path.display());
        let file = File::create(path).with_context(|| format!("cannot write {}", path.display()))?;
        Ok(Self { path: path.to_owned(), file: Mutex::new((file, 0, Vec::new())) })
    }

    fn add(&self, rows: &Chunk) -> anyhow::Result<()> {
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

    fn count(&self) -> u64 {
        self.file.lock().1
    }
}

#[cfg(test)]
mod tests;
