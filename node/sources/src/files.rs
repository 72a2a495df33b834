//! Loads each new file below a prefix with COPY, and enters it into a ledger in the same transaction.
//!
//! Every poll lists all files. A pointer to the last name or time would lose those that appear late.

use std::collections::{BinaryHeap, HashMap};
use std::convert::Infallible;
use std::future::ready;
use std::pin::pin;
use std::time::Duration;

use futures::{Stream, TryStreamExt};
use jiff::Timestamp;
use raftduck_model::ident::literal;
use raftduck_objects::{Location, Purpose};
use serde_json::json;
use tokio::time::{Instant, sleep};
use xxhash_rust::xxh3::xxh3_128;

use crate::client::Client;
use crate::error::{Error, Result};
use crate::task::Task;

/// A younger file in a directory may still be written.
const SETTLE_TIME: Duration = Duration::from_secs(2);
/// Programs rename a file with such an ending once it is complete. It would be loaded under both names.
const UNFINISHED: [&str; 7] = [".tmp", ".part", ".partial", ".filepart", ".crdownload", ".inprogress", "._COPYING_"];
/// Small files share a transaction for this long.
const COMMIT_INTERVAL: Duration = Duration::from_secs(2);
/// The most files that are loaded after one listing.
const MAX_QUEUED: usize = 10_000;

/// Files are loaded in the order of these fields.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct File {
    modified_micros: i64,
    path: String,
    size: u64,
}

/// The last version of a file that was handled.
#[derive(Clone, Copy)]
struct Entry {
    size: u64,
    modified_micros: i64,
    /// Whether any version's rows are in the table.
    is_loaded: bool,
}

/// Entries by the hashes of their paths, since there may be millions.
#[derive(Default)]
struct Ledger(HashMap<u128, Entry>);

impl Ledger {
    fn get(&self, file: &File) -> Option<Entry> {
        self.0.get(&xxh3_128(file.path.as_bytes())).copied()
    }

    fn add(&mut self, file: &File, is_loaded: bool) {
        let is_loaded = is_loaded || self.get(file).is_some_and(|earlier| earlier.is_loaded);
        let entry = Entry { size: file.size, modified_micros: file.modified_micros, is_loaded };
        self.0.insert(xxh3_128(file.path.as_bytes()), entry);
    }

    /// A skipped file gets another try once it is replaced. Copying a loaded one again changes only its time.
    fn is_new(&self, file: &File) -> bool {
        self.get(file)
            .is_none_or(|it| it.size != file.size || !it.is_loaded && it.modified_micros != file.modified_micros)
    }
}

/// Returns warnings.
pub(crate) async fn check(client: &Client, path: &str) -> Result<Vec<String>> {
    let (location, pattern) = locate(client, path)?;
    let first = pin!(list(&location, &pattern)?).try_next().await?;
    Ok(Vec::from_iter(first.is_none().then(|| format!("no file matches {path:?} yet"))))
}

pub(crate) async fn run(task: &mut Task, path: &str) -> Result<Infallible> {
    let mut ledger = Ledger::default();
    let sql = "SELECT json_array(path, size, epoch_us(modified_at), row_count NOTNULL) FROM raftduck_sources.files
        WHERE source = $1 ORDER BY loaded_at";
    let add = |(path, size, modified_micros, is_loaded)| ledger.add(&File { modified_micros, path, size }, is_loaded);
    task.client.for_each(sql, &[&task.row.source], add).await?;
    let mut reloads = task.row.needs_resync;
    ledger.0.retain(|_, entry| entry.is_loaded || !reloads);
    loop {
        let ((location, pattern), began) = (locate(&task.client, path)?, Timestamp::now());
        let (mut files, mut oldest, mut backlog) = (pin!(list(&location, &pattern)?), BinaryHeap::new(), 0);
        let settled = SETTLE_TIME.as_micros() as u64;
        while let Some(file) = files.try_next().await? {
            if ledger.is_new(&file) {
                backlog += 1;
                oldest.extend(Some(file).filter(|it| it.modified_micros.abs_diff(began.as_microsecond()) >= settled));
                if oldest.len() > MAX_QUEUED {
                    oldest.pop();
                }
            }
        }
        let queue = oldest.into_sorted_vec();
        let root = path.strip_suffix(&pattern).unwrap_or(path).trim_end_matches('/');
        let mut left = queue.as_slice();
        while let Some(next) = left.first() {
            task.report(time(next.modified_micros), backlog);
            let count = load_some(task, root, left, &mut ledger, reloads).await?;
            (left, backlog) = (&left[count..], backlog - count as u64);
        }
        if queue.len() < MAX_QUEUED {
            reloads &= backlog > 0;
            if task.row.needs_resync && !reloads {
                task.commit(&()).await?;
            }
            task.report(began, backlog);
            let interval = task.row.definition.options.poll_interval()?;
            sleep(if backlog > 0 && queue.is_empty() { interval.min(SETTLE_TIME) } else { interval }).await;
        }
    }
}

/// Handles the first files in one transaction. Returns how many.
async fn load_some(task: &mut Task, root: &str, files: &[File], ledger: &mut Ledger, reloads: bool) -> Result<usize> {
    let (began, mut entries) = (Instant::now(), Vec::new());
    for file in files {
        let loaded = match ledger.get(file).filter(|entry| entry.is_loaded && !reloads) {
            Some(_) => Err(Error::invalid("the file was changed after it was loaded; RESYNC adds all its rows again")),
            None => load(task, &format!("{root}/{}", glob::Pattern::escape(&file.path))).await,
        };
        let rows = match loaded {
            Ok(rows) => Some(rows),
            // The files before it are committed first.
            Err(Error::Invalid(_)) if !entries.is_empty() => break,
            Err(Error::Invalid(reason)) => {
                let reason = reason.strip_prefix(&format!("{}: ", file.path)).unwrap_or(&reason);
                task.reject(&file.path, &[], Error::invalid(reason)).await.map(|()| None)?
            }
            Err(error) => return Err(error),
        };
        task.row.records += rows.unwrap_or(0);
        ledger.add(file, rows.is_some());
        let entry = json!({
            "source": task.row.source, "path": file.path, "size": file.size, "modified_at": time(file.modified_micros),
            "row_count": rows, "loaded_at": Timestamp::now(),
        });
        entries.push(entry.to_string());
        if began.elapsed() >= COMMIT_INTERVAL {
            break;
        }
    }
    task.append("files", entries.join("\n").into()).await?;
    task.commit(&()).await.map(|()| entries.len())
}

/// Returns the number of rows. After an invalid file, the transaction is as before.
async fn load(task: &Task, path: &str) -> Result<u64> {
    let (client, definition) = (task.transaction().await?, &task.row.definition);
    let table = client.session.table(&definition.target).await?.qualified_name().sql();
    let options = definition.options.of_reader().map(|(name, value)| format!(", \"{name}\" {}", literal(value)));
    let copy = format!("COPY {table} FROM {} (auto_detect{})", literal(path), String::from_iter(options));
    client.execute("SAVEPOINT file", &[]).await?;
    let loaded = client.execute(&copy, &[]).await;
    if loaded.is_err() {
        client.execute("ROLLBACK TO file", &[]).await?;
    }
    client.execute("RELEASE file", &[]).await?;
    Ok(loaded?)
}

fn locate(client: &Client, path: &str) -> Result<(Location, String)> {
    client.session.gateway().control.locations.split(path, Purpose::Import).map_err(Error::transient)
}

fn list<'a>(location: &'a Location, pattern: &'a str) -> Result<impl Stream<Item = Result<File>> + 'a> {
    let objects = raftduck_control::files_below(location, pattern).map_err(Error::fatal)?;
    let objects = objects.try_filter(|object| ready(!UNFINISHED.iter().any(|end| object.path.ends_with(end))));
    Ok(objects.map_err(Error::transient).map_ok(|object| {
        let modified_micros = Timestamp::try_from(object.modified).unwrap_or_default().as_microsecond();
        File { modified_micros, path: object.path, size: object.size }
    }))
}

fn time(micros: i64) -> Timestamp {
    Timestamp::from_microsecond(micros).unwrap_or_default()
}
