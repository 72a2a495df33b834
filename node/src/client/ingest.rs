//! `raftduck ingest`: loads files into a table. Each row is stored once, however often the load is repeated.
//!
//! A thread looks at all files, and then splits them into chunks, of which several are sent at once. Each chunk has an
//! idempotency key that is derived from its first row. When an interrupted load is repeated, the server answers chunks
//! that were written before as duplicates, and refuses those in which other rows have changed. It also checks
//! that the rows of duplicates are still in the table, and takes them as new if the table was emptied since.

use std::io::Write;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use anyhow::{Context, anyhow, bail, ensure};
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::{StreamExt, TryStreamExt};
use indicatif::{ProgressBar, ProgressStyle};
use parking_lot::Mutex;
use raftduck_wire::client::{Client, ClientError, RowsOptions};
use raftduck_wire::http::{Problem, RowsAnswer};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use uuid::Uuid;

use crate::cli::data::IngestOptions;
use crate::client::shell::rows;
use crate::exit;

mod atomic;
mod bad_rows;
mod chunk;
mod file_pattern;
mod plan;
mod reader;
mod repetition;
mod report;
mod source;
mod table;
mod tally;

use atomic::{Start, Transaction};
use bad_rows::BadRows;
use file_pattern::expand;
use plan::Planner;
use reader::{Upload, read_files};
use repetition::Repetition;
use report::Notes;
use tally::Tally;

/// The server's error codes for an unknown parameter, for a value that does not have its column's type, and for a key
/// that was used with other rows.
const BAD_REQUEST: &str = "bad_request";
const BAD_VALUE: &str = "bad_value";
const KEY_REUSED: &str = "idempotency_key_reused";
const DUPLICATE_KEY: &str = "duplicate_key";
/// Its error code for a request body that did not arrive in time.
const REQUEST_TIMEOUT: &str = "request_timeout";
/// Its error code for a table whose name is taken.
const TABLE_EXISTS: &str = "table_exists";
/// With more bytes, a partition may forget a load's first keys before its last rows arrive.
const REPEATABLE_BYTES: u64 = 50_000_000_000;

/// Runs the command `ingest`.
///
/// # Errors
/// If the table refuses a row (the error names its file and line), if the load cannot continue for another reason, or if
/// the table lacks rows that an earlier load wrote.
pub(crate) async fn run(options: IngestOptions, client: Client) -> anyhow::Result<()> {
    load(options, client).await.map_err(|error| exit::reworded(error, report::with_flags))
}

async fn load(options: IngestOptions, client: Client) -> anyhow::Result<()> {
    let files = expand(&options.files)?;
    let bar = progress(&files);
    let is_atomic = options.atomic || options.replace;
    if !is_atomic && bar.length().is_some_and(|bytes| bytes > REPEATABLE_BYTES) {
        eprint_line!(
            "these are more than 50 GB: if the load is interrupted after the first 50, do not retry it, since rows could \
             be written twice. Better load less with each command"
        );
    }
    let existing = match &options.table {
        Some(name) => table::find(&client, name).await?,
        None => None,
    };
    let (name, is_new) = (options.table.unwrap_or_else(|| "this".to_owned()), existing.is_none());
    let planner = Planner {
        name: name.clone(),
        table: existing,
        evolves: options.evolve,
        options: *options.read,
        max_unpacked: options.max_unpacked.map(|size| size.0),
        skips_bad_rows: options.skip_bad.is_some(),
    };
    if options.dry_run {
        return report::dry_run(planner.plan(&files)?, is_new);
    }
    ensure!(options.create || !is_new, "there is no table {name:?}: --create makes it with columns that fit the rows");
    let bad = options.skip_bad.as_deref().map(|path| BadRows::create(path, &files)).transpose()?;
    let (load, repetition) = Repetition::of(&files, options.load);
    let key = is_atomic.then(|| atomic::key(&name, load.as_deref(), &files)).transpose()?;
    let ((sender, chunks), (planned, new_table)) = (mpsc::channel(1), oneshot::channel());
    let notes = Arc::new(Notes::default());
    let (reading, telling) = (bar.clone(), notes.clone());
    // This is not a thread of the runtime. The runtime waits for its threads before the program can end with an error,
    // and this one may wait for input that never comes.
    let reader = std::thread::Builder::new().name("files".to_owned()).spawn(move || {
        reading.set_message("looking at the files");
        let read = planner.plan(&files).and_then(|plan| {
            reading.suspend(|| telling.tell_plan(&plan));
            // The receivers may be gone already.
            let _ = planned.send(plan.table);
            read_files(plan.parts, load.as_deref(), &reading, &sender)
        });
        let _ = read.map_err(|error| sender.blocking_send(Err(error)).is_ok());
    });
    let reader = reader.context("cannot start a thread that reads files")?;
    let loader = Loader {
        client,
        table: name,
        on_conflict: options.on_conflict.filter(|action| action != "error"),
        evolves: options.evolve,
        bad,
        notes,
        id: Uuid::new_v4(),
        tally: Mutex::default(),
        transaction: OnceLock::new(),
        is_new,
        created: AtomicBool::new(false),
        is_slow: AtomicBool::new(false),
        repetition,
        bar,
    };
    let mut chunks = ReceiverStream::new(chunks);
    let began = Instant::now();
    // Send one chunk after the other until one has new rows. The table is created for the first rows. And if a file has
    // grown since it was loaded, its last known chunk is refused before anything behind it is written.
    let mut new_table = is_new.then_some(new_table);
    let clients = if loader.on_conflict.is_some() { 1 } else { usize::from(options.clients) };
    if let Some(key) = key.as_deref().filter(|_| !is_new)
        && !loader.begin(key, Start { create: None, replaces: options.replace }).await?
    {
        loader.tell_repeated();
        return Ok(());
    }
    let mut is_repeated = false;
    let sent = async {
        while loader.has_nothing_new()
            && let Some(chunk) = chunks.next().await
        {
            let upload = chunk?;
            if let Some(planned) = new_table.take_if(|_| !upload.chunk.is_empty()) {
                let sql = table::creation(&loader.client, &planned.await?, options.partition_key.as_deref()).await?;
                if !loader.create(sql, key.as_deref(), options.replace).await? {
                    is_repeated = true;
                    return Ok(());
                }
            }
            loader.send(upload).await?;
        }
        let send = |upload: anyhow::Result<Upload>| async { loader.send(upload?).await };
        chunks.map(send).buffer_unordered(clients).try_for_each(|()| async { Ok(()) }).await?;
        // The thread has closed the channel, so it has ended.
        ensure!(reader.join().is_ok(), "the thread that reads files ended");
        let is_emptied = options.replace && !is_new && loader.has_nothing_new();
        ensure!(!is_emptied, "there is no row to replace the table's with: to empty it, use TRUNCATE");
        Ok(())
    };
    match (sent.await, loader.transaction.get()) {
        (sent, None) => sent.map_err(|error| loader.interrupted(error))?,
        (sent, Some(transaction)) => is_repeated = !loader.end(transaction, sent).await?,
    }
    if is_repeated {
        loader.tell_repeated();
        return Ok(());
    }
    loader.report(began);
    if loader.created.load(Ordering::Relaxed) {
        loader.tell_columns().await?;
    } else if new_table.is_some() {
        eprint_line!("no table was made: --create takes the columns from rows, and none was loaded");
    }
    loader.tally.lock().check_complete()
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

struct Loader {
    client: Client,
    table: String,
    on_conflict: Option<String>,
    evolves: bool,
    bad: Option<BadRows>,
    notes: Arc<Notes>,
    /// Lets the gateway tell this run's retries from an earlier load.
    id: Uuid,
    tally: Mutex<Tally>,
    /// That of an atomic load.
    transaction: OnceLock<Transaction>,
    /// Whether the table was missing at the start, so that its types are guessed, by this load or by another.
    is_new: bool,
    /// Whether this load has created the table.
    created: AtomicBool,
    /// Whether a request body did not arrive in time. Bodies are compressed from then on, which would only take time on
    /// a fast network.
    is_slow: AtomicBool,
    repetition: Repetition,
    bar: ProgressBar,
}

impl Loader {
    /// Creates the table, unless another load has just done that. With a `key`, it also begins the transaction, and
    /// returns false if the load repeats that other one.
    async fn create(&self, sql: String, key: Option<&str>, replaces: bool) -> anyhow::Result<bool> {
        let created = match key {
            Some(key) => self.begin(key, Start { create: Some(sql), replaces }).await,
            None => self.client.ddl(&sql).await.map(|_| true).map_err(anyhow::Error::from),
        };
        self.created.store(created.is_ok(), Ordering::Relaxed);
        let code = created.as_ref().err().and_then(|error| error.downcast_ref::<ClientError>()?.code());
        if code != Some(TABLE_EXISTS) {
            return created;
        }
        let Some(key) = key else { return Ok(true) };
        self.begin(key, Start { create: None, replaces }).await
    }

    /// Returns false if the load repeats an earlier one.
    async fn begin(&self, key: &str, start: Start) -> anyhow::Result<bool> {
        let table = table::sql_name(&self.client, &self.table).await?;
        let begun = Transaction::begin(&self.client, &table, key, start).await?;
        Ok(begun.map(|begun| self.transaction.get_or_init(|| begun)).is_some())
    }

    /// Returns false if the load has repeated another one.
    async fn end(&self, transaction: &Transaction, sent: anyhow::Result<()>) -> anyhow::Result<bool> {
        if let Err(error) = sent {
            transaction.roll_back().await;
            return Err(exit::advise(error, "Nothing was changed.", true));
        }
        transaction.commit().await.map_err(|error| {
            let advice = format!("All rows are written, or none. Once this is solved, {}.", self.repetition.advice);
            exit::advise(error.into(), &advice, self.repetition.is_safe)
        })
    }

    fn tell_repeated(&self) {
        self.bar.finish_and_clear();
        eprint_line!(
            "nothing is written: an earlier load has written these files. To load them again, set another --load"
        );
    }

    /// Sends a chunk. If the server refuses rows and `--skip-bad` is set, all others are sent.
    async fn send(&self, upload: Upload) -> anyhow::Result<()> {
        let Upload { file, key, mut chunk } = upload;
        let mut options = RowsOptions {
            key: Some(key),
            transaction: self.transaction.get().map(|transaction| transaction.id.clone()),
            load_id: Some(self.id.to_string()),
            on_conflict: self.on_conflict.clone(),
            dialect: file.dialect.clone(),
            ..RowsOptions::default()
        };
        if file.is_partial && self.is_new {
            // The types are guessed from its beginning. The user's own choice comes later, and wins.
            options.dialect.insert(0, ("lossless", true.to_string()));
        }
        if self.evolves {
            options.dialect.push(("evolve", true.to_string()));
        }
        while !chunk.is_empty() {
            let mut rows = chunk.body()?;
            if self.is_slow.load(Ordering::Relaxed) {
                rows.body = compressed(&rows.body)?;
                options.encoding = Some("gzip");
            }
            match self.client.insert(&self.table, &rows, &options).await {
                Ok(answer) => {
                    self.bar.suspend(|| self.notes.tell(&file.name, &answer.notes));
                    self.count(&answer);
                    return Ok(());
                }
                Err(ClientError::Problem(problem)) if problem.row.is_some() => {
                    let Some((bad, others)) = chunk.without(&problem) else {
                        return Err(anyhow!("{}: {problem}", file.name));
                    };
                    // A key that is taken has ended the transaction.
                    let may_skip = options.transaction.is_none() || problem.code != DUPLICATE_KEY;
                    let Some(aside) = self.bad.as_ref().filter(|_| may_skip) else {
                        bail!("{}, {}: {}{}", file.name, bad.place(), problem_text(&problem), self.advice(&problem));
                    };
                    aside.add(&bad).with_context(|| file.name.clone())?;
                    chunk = others;
                }
                Err(ClientError::Problem(problem)) if problem.code == REQUEST_TIMEOUT && options.encoding.is_none() => {
                    self.is_slow.store(true, Ordering::Relaxed);
                }
                Err(ClientError::Problem(problem)) if problem.code == REQUEST_TIMEOUT => bail!(
                    "{}: the network is too slow for so many requests at once, also compressed: try --clients 1",
                    file.name
                ),
                // The gateway has an earlier release.
                Err(ClientError::Problem(problem))
                    if problem.code == BAD_REQUEST && problem.detail.contains("unknown field") =>
                {
                    ensure!(
                        file.is_standard && !self.evolves && !options.dialect.is_empty(),
                        "{}: this needs a newer gateway: {problem}",
                        file.name
                    );
                    options.dialect.clear();
                }
                Err(ClientError::Problem(problem)) if problem.code == KEY_REUSED => ensure!(
                    keep_more_lines(&mut options),
                    "{}, {}: some of the rows from here on were loaded before, and the file or its refused rows have changed \
                     since. Load what is new from a file of its own, or all rows once more under another name with --load",
                    file.name,
                    chunk.place()
                ),
                Err(error) => return Err(anyhow::Error::new(error).context(file.name.clone())),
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
        let loaded = rows(self.tally.lock().accepted());
        exit::advise(error, &format!("{loaded} are written, perhaps more. Once this is solved, {advice}."), is_safe)
    }

    /// Advice for a refused value if this load has created the table, since the column's type may be wrong instead of
    /// the row.
    fn advice(&self, refused: &Problem) -> String {
        let is_guessed = refused.code == BAD_VALUE && self.created.load(Ordering::Relaxed);
        let Some(column) = refused.column.as_deref().filter(|_| is_guessed) else { return String::new() };
        if self.transaction.get().is_some() {
            return format!(
                ". If the row is right, load again with a type that holds it, such as `types={column}=VARCHAR`"
            );
        }
        format!(
            ". This load has made the table. If the row is right, drop the table, and load again with a type that holds \
             it, such as `types={column}=VARCHAR`"
        )
    }

    fn has_nothing_new(&self) -> bool {
        self.tally.lock().written == 0
    }

    fn count(&self, answer: &RowsAnswer) {
        let loaded = self.tally.lock().add(answer).accepted();
        let rate = loaded as f64 / self.bar.elapsed().as_secs_f64().max(0.001);
        self.bar.set_message(format!("{}, {}/s", rows(loaded), rows(rate as u64)));
    }

    /// Prints the inferred columns, since one word among numbers makes a text column.
    async fn tell_columns(&self) -> anyhow::Result<()> {
        let columns = self.client.definition(&self.table).await?.map(|table| table.columns).unwrap_or_default();
        let columns: Vec<_> = columns.iter().map(|column| format!("{} {}", column.name, column.kind)).collect();
        eprint_line!("{} is a new table: {}", self.table, raftduck_terminal::cells(columns).join(", "));
        Ok(())
    }

    fn report(&self, began: Instant) {
        self.bar.finish_and_clear();
        let (tally, took) = (*self.tally.lock(), began.elapsed().as_secs_f64());
        let rate = rows((tally.written as f64 / took) as u64);
        eprint_line!("{} into {} in {took:.1} s ({rate}/s)", rows(tally.written), self.table);
        for note in tally.notes() {
            eprint_line!("{note}");
        }
        if let Some(bad) = &self.bad
            && bad.count() > 0
        {
            eprint_line!("refused: {}, kept in {}", rows(bad.count()), bad.path.display());
        }
    }
}

/// Turns off the next option that skips lines, since an earlier release that has begun a chunk may have loaded them as
/// rows. Returns false if none is left.
fn keep_more_lines(options: &mut RowsOptions) -> bool {
    let position = |option: &str| options.dialect.iter().position(|(name, value)| *name == option && value == "true");
    let position = position("skip_headers").or_else(|| position("skip_empty"));
    let Some((_, value)) = position.and_then(|position| options.dialect.get_mut(position)) else { return false };
    *value = false.to_string();
    true
}

fn compressed(body: &[u8]) -> std::io::Result<Bytes> {
    let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
    gzip.write_all(body)?;
    Ok(gzip.finish()?.into())
}

/// The server's message without its row number, which counts from the beginning of the request.
fn problem_text(problem: &Problem) -> String {
    // A problem of the header names row 0 only in its text.
    let number = format!("row {}", problem.row.unwrap_or(0));
    let detail = problem.detail.strip_prefix(&number).map(|rest| rest.trim_start_matches([',', ':', ' ']));
    let hint = problem.hint.as_ref().map(|hint| format!("; {hint}")).unwrap_or_default();
    format!("{} ({}){hint}", detail.unwrap_or(&problem.detail), problem.code)
}

#[cfg(test)]
mod tests;
