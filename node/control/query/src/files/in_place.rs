//! The files of `read_parquet` and the like. The gateway lists them and fetches their bytes, and child processes decode
//! those.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use raftduck_duckdb::resources::Machine;
use raftduck_duckdb::{Fetcher, ProcessError, ProcessLimits, inspect_files, program};
use raftduck_files::{File, FileSet, Format, HIDDEN_CAUSE, Options, Schema};
use raftduck_model::Column;
use raftduck_objects::{Error, Location, Locations, PinnedVersion, Purpose};
use raftduck_request::problem::{Code, Problem};
use raftduck_sql::{FileCall, FileFormat};

use super::{Listing, MAX_FILES, may_read_backups};
use crate::error::internal;
use crate::{Execution, StatementError};

/// The most that the names of a statement's files may take.
const MAX_NAMES_BYTES: usize = 16 << 20;
const CONCURRENT_PATHS: usize = 8;

/// The files of a statement. Each call is listed once, so that all steps of the statement see the same.
#[derive(Clone, Default)]
pub struct StatementFiles {
    sets: Arc<Mutex<HashMap<FileCall, Arc<ListedFiles>>>>,
    /// The number of their files, and the bytes of their names.
    totals: Arc<Mutex<(usize, usize)>>,
    /// Why a range could not be fetched.
    failure: Arc<Mutex<Option<Problem>>>,
}

impl StatementFiles {
    pub(crate) fn take_failure(&self) -> Option<StatementError> {
        self.failure.lock().take().map(StatementError::Files)
    }

    fn count(&self, name: &str) -> Result<(), StatementError> {
        let (files, bytes) = &mut *self.totals.lock();
        (*files, *bytes) = (*files + 1, *bytes + name.len());
        if *files <= MAX_FILES && *bytes <= MAX_NAMES_BYTES {
            return Ok(());
        }
        let detail = format!("a statement reads at most {MAX_FILES} files, with {MAX_NAMES_BYTES} bytes of names");
        Err(StatementError::TooLarge { detail, offset: None })
    }
}

/// The files of one call, with their columns.
pub struct ListedFiles {
    pub(crate) columns: Vec<Column>,
    /// The [`FileSet`] for the query process.
    pub(crate) set: Vec<u8>,
    paths: Vec<String>,
    objects: Arc<Objects>,
}

struct Objects {
    locations: Vec<Location>,
    files: Vec<Object>,
    is_guarded: bool,
    failure: Arc<Mutex<Option<Problem>>>,
    fetched_bytes: AtomicU64,
}

struct Object {
    location: usize,
    path: String,
    size: u64,
    version: PinnedVersion,
    is_fetched: AtomicBool,
}

impl ListedFiles {
    pub(crate) fn fetcher(&self) -> Fetcher {
        self.objects.fetcher()
    }

    /// For EXPLAIN. `has_run` adds what the statement has fetched, also to find the columns.
    pub(crate) fn summary(&self, has_run: bool) -> String {
        let Objects { files, fetched_bytes, is_guarded, .. } = &*self.objects;
        if *is_guarded {
            return "the files of a view".to_owned();
        }
        let bytes: u64 = files.iter().map(|file| file.size).sum();
        let listed = format!("{} files with {bytes} bytes in {}", files.len(), self.paths.join(", "));
        let opened = files.iter().filter(|file| file.is_fetched.load(Ordering::Relaxed)).count();
        let fetched = fetched_bytes.load(Ordering::Relaxed);
        if has_run { format!("{listed}; fetched {fetched} bytes of {opened} files") } else { listed }
    }
}

impl Objects {
    fn fetcher(self: &Arc<Self>) -> Fetcher {
        let objects = Arc::clone(self);
        Arc::new(move |file, range| Box::pin(Arc::clone(&objects).fetch(file, range)))
    }

    async fn fetch(self: Arc<Self>, file: usize, range: Range<u64>) -> Result<Bytes, ProcessError> {
        let found = self.files.get(file).and_then(|file| Some((file, self.locations.get(file.location)?)));
        let (file, location) = found.ok_or_else(|| ProcessError::Broken("it asked for an unknown file".to_owned()))?;
        let bytes = location.get_pinned(&file.path, range, &file.version).await.map_err(|error| {
            let problem = disclosed(error.into(), self.is_guarded);
            let detail = problem.to_string();
            *self.failure.lock() = Some(problem);
            ProcessError::Statement(detail)
        })?;
        file.is_fetched.store(true, Ordering::Relaxed);
        self.fetched_bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        Ok(bytes)
    }
}

/// The names of files may have the values of rows that a view leaves out.
fn disclosed(problem: Problem, is_guarded: bool) -> Problem {
    if is_guarded { problem.detail(HIDDEN_CAUSE) } else { problem }
}

impl Execution<'_> {
    /// Lists the files of a call, and finds their columns.
    pub(crate) async fn listed_files(self, call: &FileCall) -> Result<Arc<ListedFiles>, StatementError> {
        let sets = &self.asked.files.sets;
        if let Some(known) = sets.lock().get(call) {
            return Ok(Arc::clone(known));
        }
        let listed = Arc::new(self.asked.in_time(self.open_files(call)).await??);
        Ok(Arc::clone(sets.lock().entry(call.clone()).or_insert(listed)))
    }

    async fn open_files(self, call: &FileCall) -> Result<ListedFiles, StatementError> {
        let format = match call.format {
            FileFormat::Parquet => Format::Parquet,
            FileFormat::Csv => Format::Csv,
            FileFormat::Json => Format::Json,
        };
        let options = Options::of(format, &call.options).map_err(StatementError::Request)?;
        let listed = self.list_files(call).await;
        let (files, objects) =
            listed.map_err(|error| StatementError::Files(disclosed(error.into(), call.is_guarded)))?;
        let mut set = FileSet { options, files, is_guarded: call.is_guarded, schema: Schema::default() };
        let objects = Arc::new(objects);
        set.schema = self.inspect(&set, objects.fetcher()).await?;
        // They tell of skipped lines and changed values, and only warnings come with rows in every protocol.
        std::mem::take(&mut set.schema.notes).into_iter().for_each(|note| self.asked.call.notices.warn(note));
        let (json, paths) = (serde_json::to_vec(&set).map_err(internal)?, call.paths.clone());
        Ok(ListedFiles { columns: set.schema.columns, set: json, paths, objects })
    }

    async fn list_files(self, call: &FileCall) -> Result<(Vec<File>, Objects), StatementError> {
        // Neither the owner of a view nor its reader gains the other's right to backups.
        let reads_backups = may_read_backups(self) && (call.is_by_admin || self.control.view().meta.access.is_empty());
        let listings = call.paths.iter().map(|path| list(self.control.locations.clone(), path.clone(), reads_backups));
        let mut listings = stream::iter(Vec::from_iter(listings)).buffered(CONCURRENT_PATHS);
        let (mut names, mut locations, mut files) = (Vec::new(), Vec::new(), Vec::new());
        while let Some((root, location, listing)) = listings.try_next().await? {
            for (path, size) in listing.files {
                let name = format!("{root}/{path}");
                self.asked.files.count(&name)?;
                names.push(File { name, path_start: root.len() + 1, size });
                let (version, is_fetched) = (PinnedVersion::new(size), AtomicBool::new(false));
                files.push(Object { location: locations.len(), path, size, version, is_fetched });
            }
            locations.push(location);
        }
        let (is_guarded, failure) = (call.is_guarded, Arc::clone(&self.asked.files.failure));
        Ok((names, Objects { locations, files, is_guarded, failure, fetched_bytes: AtomicU64::new(0) }))
    }

    async fn inspect(self, set: &FileSet, fetcher: Fetcher) -> Result<Schema, StatementError> {
        let _turn =
            self.statements.inspections.take(self.asked.call.caller.number()).await.ok_or(StatementError::Busy)?;
        let (memory_bytes, time) = (Machine::current().parser_bytes(), self.asked.time_left());
        let limits = ProcessLimits { memory_bytes, threads: 1, time, spill: self.control.spill.clone() };
        let found = inspect_files(&program(), limits, &serde_json::to_vec(set).map_err(internal)?, fetcher).await;
        let found = found.map_err(|error| match error {
            ProcessError::Statement(detail) => {
                let invalid = || StatementError::Files(Problem::new(Code::BadRequest, detail));
                self.asked.files.take_failure().unwrap_or_else(invalid)
            }
            ProcessError::Killed(bytes) => StatementError::Resources(format!(
                "finding the columns of the files takes more than {bytes} bytes of memory: one of them may be damaged"
            )),
            error => self.asked.process_error(error),
        })?;
        serde_json::from_slice(&found).map_err(internal)
    }
}

/// Also returns the location, and how the path writes it.
fn list(
    locations: Locations,
    path: String,
    reads_backups: bool,
) -> BoxFuture<'static, Result<(String, Location, Listing), StatementError>> {
    Box::pin(async move {
        let (location, pattern) = locations.split(&path, Purpose::Import).map_err(unusable)?;
        let listing = Listing::of(&location, &pattern).await?;
        if !reads_backups {
            listing.refuse_backups(&location).await?;
        }
        Ok((path.strip_suffix(&pattern).unwrap_or(&path).trim_end_matches('/').to_owned(), location, listing))
    })
}

fn unusable(error: Error) -> StatementError {
    match error {
        Error::Denied(reason) => StatementError::refused(
            format!("a query reads files only in a named location: {reason}"),
            "`raftduck ingest` loads the client's files",
        ),
        error => error.into(),
    }
}
