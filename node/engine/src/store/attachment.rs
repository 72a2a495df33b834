//! The store's file as it is attached to DuckDB, and how it is re-attached.
//!
//! For each column of each row group that is written or read, DuckDB creates an object with its segments and
//! statistics. These do not count against its memory limit, and it frees none of them while the file is attached
//! (`RowGroup::columns` in its `row_group.cpp`). After the file is re-attached there are none, and statements read them
//! again when needed. Re-attaching also changes the size of new row groups, since DuckDB takes that from the attachment
//! and not from the table.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use duckdb::Connection;
use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};
use raftduck_duckdb::Fault;
use raftduck_duckdb::running::{EndReason, RunningQueries};

use crate::apply::catalog::LIST_WEIGHT;
use crate::store::options::row_group_rows;

/// The format of the file. A later DuckDB would default to its own, which the release before could not open after a
/// rollback. Raising this needs a new feature level.
const STORAGE_VERSION: &str = "v2.0.0";

/// The size of the object of one column in one row group, measured in stores with wide and with narrow tables.
const OBJECT_BYTES: u64 = 4 << 10;
/// The most memory that all objects may take, however much there is. Freeing this many takes a few hundred
/// milliseconds.
const MOST_BYTES: u64 = 256 << 20;

/// How long new queries wait for the running ones to end, so that the file can be re-attached.
const SHORT_WAIT: Duration = Duration::from_millis(100);
/// The same if memory is short. After that, the longest running queries are ended.
const URGENT_WAIT: Duration = Duration::from_secs(1);
/// After this time, waiting for queries is given up even if they were ended, and a later checkpoint tries again.
const LONGEST_WAIT: Duration = Duration::from_secs(10);
/// After this many checkpoints in a row have waited in vain to have the file to themselves, the next one ends the
/// queries that are in the way. With the default interval, that is after four hours of writes. Time without writes does
/// not count: otherwise, the first write of a day would end queries.
const PATIENT_TRIES: u32 = 24;
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The SQL query for the width of the widest table: its number of columns, including the hidden ones. Each column
/// counts as the number of its fields, times [`LIST_WEIGHT`] if it contains a list.
fn widest_sql() -> String {
    /// Types whose commas separate no fields.
    const WITH_COMMAS: &str = "DECIMAL.[0-9]+,[0-9]+.|ENUM[(](''[^'']*''|, )*[)]";
    format!(
        "SELECT coalesce(max(columns), 0)::UBIGINT FROM (
             SELECT sum((1 + len(kind) - len(replace(kind, ',', '')))
                        * if(regexp_matches(kind, '\\[[0-9]*]|MAP[(]'), {LIST_WEIGHT}, 1)) AS columns
             FROM (SELECT table_oid, regexp_replace(data_type, '{WITH_COMMAS}', 'T', 'g') AS kind
                   FROM duckdb_columns() WHERE database_name = 'store') GROUP BY table_oid)"
    )
}

/// The attached file, and how much was written to it since.
pub(crate) struct Attachment {
    /// The file's path, escaped for an SQL string.
    path: String,
    memory_bytes: u64,
    /// The number of rows in a full row group.
    rows: AtomicUsize,
    /// The number of values written since the file was attached: rows times columns.
    values: AtomicU64,
    /// How often the file was re-attached.
    reattachments: AtomicU64,
    /// Free bytes in the file for new rows.
    free: AtomicU64,
    /// The bytes of all its blocks.
    total: AtomicU64,
    /// See [`Self::prefer_no_readers`].
    prefers_no_readers: AtomicBool,
    /// Read-locked while a query begins, and write-locked while the file is detached.
    attached: RwLock<()>,
    /// How many checkpoints have waited in vain since one had the file to itself, and when one last had it or waited.
    last_alone: Mutex<(u32, Instant)>,
}

/// While this guard exists, no query begins.
pub(crate) type QueryPause<'a> = RwLockWriteGuard<'a, ()>;

impl Attachment {
    /// Attaches the file with row groups that suit its widest table. Call this before the file is changed: it may have
    /// to be attached twice, which loses changes that no checkpoint contains.
    pub(crate) fn new(connection: &Connection, file: &Path, memory_bytes: u64) -> Result<Self, Fault> {
        let attachment = Self {
            path: file.to_string_lossy().replace('\'', "''"),
            memory_bytes,
            rows: AtomicUsize::new(row_group_rows(memory_bytes, 0)),
            values: AtomicU64::new(0),
            reattachments: AtomicU64::new(0),
            free: AtomicU64::new(0),
            total: AtomicU64::new(0),
            prefers_no_readers: AtomicBool::new(false),
            attached: RwLock::default(),
            last_alone: Mutex::new((0, Instant::now())),
        };
        // These are the only files that the instance can access once it is hardened.
        let path = &attachment.path;
        connection.execute_batch(&format!("SET allowed_paths = ['{path}', '{path}.wal']"))?;
        attachment.attach(connection)?;
        let widest: u64 = connection.query_row(&widest_sql(), [], |row| row.get(0))?;
        if attachment.is_too_wide(widest as usize) {
            attachment.reattach(connection, widest as usize)?;
        }
        attachment.update_free_bytes(connection);
        Ok(attachment)
    }

    /// Updates the number of free bytes. DuckDB returns only the free space at the end of the file to the file system.
    pub(crate) fn update_free_bytes(&self, connection: &Connection) {
        let sql = "SELECT free_blocks * block_size, total_blocks * block_size FROM pragma_database_size()
                   WHERE database_name = 'store'";
        let (free, total) = connection.query_row(sql, [], |row| row.try_into()).unwrap_or_default();
        self.free.store(free, Relaxed);
        self.total.store(total, Relaxed);
    }

    /// As of the last checkpoint.
    pub(crate) fn file_bytes(&self) -> u64 {
        self.total.load(Relaxed)
    }

    /// Has the next checkpoint [wait for readers](Self::wait_for_readers), however recently one did.
    pub(crate) fn prefer_no_readers(&self) {
        self.prefers_no_readers.store(true, Relaxed);
    }

    /// How many bytes can be written before the file grows, as of the last checkpoint.
    pub(crate) fn free_bytes(&self) -> u64 {
        self.free.load(Relaxed)
    }

    fn attach(&self, connection: &Connection) -> Result<(), Fault> {
        let (path, rows) = (&self.path, self.rows.load(Relaxed));
        let options =
            format!("RECOVERY_MODE no_wal_writes, ROW_GROUP_SIZE {rows}, STORAGE_VERSION '{STORAGE_VERSION}'");
        let attach = format!("ATTACH '{path}' AS store ({options})");
        Ok(connection.execute_batch(&attach)?)
    }

    /// The file stays attached while the guard is held.
    pub(crate) fn keep_attached(&self) -> RwLockReadGuard<'_, ()> {
        self.attached.read()
    }

    /// Prevents queries from beginning. None if a query that is just beginning takes too long.
    pub(crate) fn pause_queries(&self) -> Option<QueryPause<'_>> {
        self.attached.try_write_for(URGENT_WAIT)
    }

    /// Waits for the running queries before a checkpoint, unless an earlier one had the file to itself less than
    /// `after` ago. `held` is the pause if queries are already paused. Returns the pause if it was already held, or if
    /// no query reads now.
    ///
    /// While queries read, DuckDB neither frees the space of deleted rows nor merges small row groups. If queries
    /// overlapped all the time, the volume would fill up. So after [`PATIENT_TRIES`], those that take longer are ended.
    /// Another store can answer them.
    pub(crate) fn wait_for_readers<'a>(
        &'a self,
        mut held: Option<QueryPause<'a>>,
        running: &RunningQueries,
        after: Duration,
    ) -> Option<QueryPause<'a>> {
        let (was_held, is_wanted) = (held.is_some(), self.prefers_no_readers.swap(false, Relaxed));
        let (in_vain, tried) = *self.last_alone.lock();
        // It is not enough that no query reads now, since another one could begin before the checkpoint does.
        let mut is_alone = was_held && running.reading() == 0;
        if !is_alone {
            if tried.elapsed() < after && !is_wanted {
                return held;
            }
            held = held.or_else(|| self.pause_queries());
            let end = (in_vain >= PATIENT_TRIES && !is_wanted).then_some(EndReason::Closing);
            is_alone = held.is_some() && outlast_readers(running, URGENT_WAIT, end);
        }
        *self.last_alone.lock() = (if is_alone { 0 } else { in_vain.saturating_add(1) }, Instant::now());
        held.filter(|_| was_held || is_alone)
    }

    /// Counts written values: rows times columns.
    pub(crate) fn count_written(&self, values: u64) {
        self.values.fetch_add(values, Relaxed);
    }

    /// The most rows that a new row group may have. Older ones may have more.
    pub(crate) fn max_group_rows(&self) -> u64 {
        self.rows.load(Relaxed) as u64
    }

    pub(crate) fn reattachments(&self) -> u64 {
        self.reattachments.load(Relaxed)
    }

    /// An upper bound for the size of the objects that DuckDB has created for written values.
    fn object_bytes(&self) -> u64 {
        self.values.load(Relaxed) / self.rows.load(Relaxed).max(1) as u64 * OBJECT_BYTES
    }

    /// The size of these objects at which the file is re-attached.
    fn object_bytes_limit(&self) -> u64 {
        (self.memory_bytes / 4).min(MOST_BYTES)
    }

    /// Whether the file should be re-attached, given the width of the widest table.
    pub(crate) fn should_reattach(&self, widest: usize) -> bool {
        self.object_bytes() > self.object_bytes_limit() || self.is_too_wide(widest)
    }

    /// Whether queries have kept the file from being re-attached for half as long as they may.
    pub(crate) fn is_overdue(&self) -> bool {
        self.object_bytes() > 2 * self.object_bytes_limit()
    }

    /// Whether a checkpoint may lack the memory to write a row group of the widest table.
    pub(crate) fn is_too_wide(&self, widest: usize) -> bool {
        row_group_rows(self.memory_bytes, widest) < self.rows.load(Relaxed)
    }

    /// Re-attaches the file if the running queries end soon. Call this right after a checkpoint, and apply nothing
    /// until it returns, since changes that no checkpoint contains would be lost.
    pub(crate) fn try_reattach(
        &self,
        _query_pause: &QueryPause<'_>,
        connection: &Connection,
        running: &RunningQueries,
        widest: usize,
    ) -> Result<(), Fault> {
        let is_urgent = self.is_too_wide(widest) || self.object_bytes() > 4 * self.object_bytes_limit();
        let patience = if is_urgent { URGENT_WAIT } else { SHORT_WAIT };
        if outlast_readers(running, patience, is_urgent.then_some(EndReason::Memory)) {
            self.reattach(connection, widest)
        } else {
            Ok(())
        }
    }

    fn reattach(&self, connection: &Connection, widest: usize) -> Result<(), Fault> {
        let begun = Instant::now();
        connection.execute_batch("DETACH store")?;
        // Row groups only become larger again when the store is next opened. Making them smaller is urgent and ends
        // queries, which would otherwise happen each time that a wide table is dropped and created again.
        self.rows.fetch_min(row_group_rows(self.memory_bytes, widest), Relaxed);
        // The connection of the last query may not have released the file yet.
        while let Err(fault) = self.attach(connection) {
            if begun.elapsed() > LONGEST_WAIT {
                return Err(fault);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        let values = self.values.swap(0, Relaxed);
        self.reattachments.fetch_add(1, Relaxed);
        tracing::info!(values, took = ?begun.elapsed(), "the file was re-attached");
        Ok(())
    }
}

/// Waits until no query reads, and returns whether that was reached. After `patience`, this gives up, or ends the
/// running queries for the reason `end`. Call this while no query can begin.
fn outlast_readers(running: &RunningQueries, patience: Duration, end: Option<EndReason>) -> bool {
    let begun = Instant::now();
    while running.reading() > 0 {
        let waited = begun.elapsed();
        if waited > end.map_or(patience, |_| LONGEST_WAIT) {
            return false;
        }
        if let Some(reason) = end.filter(|_| waited > patience) {
            running.end_longest(reason);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    true
}
