//! A store: one DuckDB file, its threads, and the handle through which all callers use it.

pub(crate) mod attachment;
pub(crate) mod block_cache;
pub(crate) mod changed_keys;
pub(crate) mod checkpoint_marker;
pub(crate) mod checkpoints;
mod copies;
pub(crate) mod damage;
pub(crate) mod doublewrite;
pub(crate) mod inspect;
pub(crate) mod layout;
pub(crate) mod memory;
pub(crate) mod memory_limit;
mod memory_watch;
pub(crate) mod merges;
pub(crate) mod opening;
pub(crate) mod options;
pub(crate) mod run_layout;
pub(crate) mod shared;
pub(crate) mod size;
mod splits;
pub(crate) mod state;
pub(crate) mod stats;
mod tier;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::{fs, io};

use parking_lot::Mutex;
use raftduck_duckdb::allocation_limit::AllocationLimit;
use raftduck_duckdb::instance::Connector;
use raftduck_duckdb::nice::STATEMENT_STACK_BYTES;
use raftduck_duckdb::running::RunningQueries;
use raftduck_duckdb::sql::check_one_select;
use raftduck_duckdb::{CreateError, Fault, QueryError};
use raftduck_model::{LogIndex, PartitionId, SchemaVersion, Table, TableId};
use raftduck_txn::Visibility;
use tokio::sync::{Semaphore, oneshot};

use crate::apply::entry::ApplyBatch;
use crate::apply::failed_entries::BlockedEntry;
use crate::apply::{Applier, Job, sweep};
use crate::checkpoint;
use crate::error::{CheckpointError, StoreHalted};
use crate::query::QueryStream;
use crate::query::host::Host;
use crate::query::pinned::{self, PinSpec, PinnedRead};
use crate::query::slots::Slots;
use crate::query::snapshot::Filter;
use crate::query::spec::QuerySpec;
use crate::query::status::QueryStatus;
use crate::snapshot::export::Exporter;
use crate::store::damage::Damage;
use crate::store::layout::{IndexKeys, SortKeys};
use crate::store::memory_limit::MemoryLimit;
use crate::store::opening::{FILE, OpenError};
use crate::store::options::StoreOptions;
use crate::store::shared::Shared;
use crate::store::state::Partition;
use crate::store::stats::EngineStats;

/// The size of the apply queue, in bytes of entries. Callers wait while it is full.
const QUEUE_BYTES: usize = 64 << 20;
/// The folder of exports that are not sent yet, and of streamed files that are not installed yet.
/// It is emptied when the store is opened.
const EXPORTS: &str = "exports";

/// Why entries were not applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// The store has halted or is closed. The entries may or may not be applied.
    #[error(transparent)]
    Halted(#[from] StoreHalted),
    /// The store cannot apply one of the entries. Those before it are applied.
    #[error(transparent)]
    Blocked(BlockedEntry),
}

/// One DuckDB file that all partitions of a worker share. Cheap to clone.
#[derive(Clone)]
pub struct Store(Arc<Inner>);

struct Inner {
    shared: Arc<Shared>,
    folder: PathBuf,
    jobs: mpsc::Sender<Job>,
    queue: Arc<Semaphore>,
    slots: Slots,
    exports: Exporter,
    connector: Connector,
    sizes: size::KnownSizes,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

/// Halts the store if the thread that holds this panics. Callers that wait for a checkpoint then get an error.
struct HaltOnPanic(Arc<Shared>);

impl Drop for HaltOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.halt("a thread of the store ended by a panic, which is a bug");
            // The thread that panicked may have been the one that completes these requests.
            self.0.checkpoints.completed.send_replace(u64::MAX);
        }
    }
}

impl Store {
    /// Opens the store in `folder`, which is created if necessary, and starts its threads.
    pub fn open(folder: &Path, options: StoreOptions) -> Result<Self, OpenError> {
        let folder = folder.to_path_buf();
        let file = opening::prepare_folder(&folder, &options)?;
        let io = |source| OpenError::Io { path: folder.clone(), source };
        let opening = options.clone();
        let open = move || opening::open_file(&file, &opening);
        let opener = std::thread::Builder::new().name("engine-open".into()).stack_size(STATEMENT_STACK_BYTES);
        let opened = opener.spawn(open).map_err(io)?.join();
        let opened =
            opened.map_err(|_| io(io::Error::other("opening ended by a panic")))?.map_err(OpenError::Engine)?;
        let limit = AllocationLimit::new(options.available_memory);
        let running = RunningQueries::start_limited(limit).map_err(io)?;
        let connector = Connector::new(&opened.connection).map_err(OpenError::Engine)?;
        let checkpointer = connector.connect().map_err(OpenError::Engine)?;

        let queue = Arc::new(Semaphore::new(QUEUE_BYTES));
        let slots = Slots::new(&options).map_err(io)?;
        let exports = Exporter::new(folder.join(EXPORTS)).map_err(io)?;
        let memory = MemoryLimit::new(connector.connect().map_err(OpenError::Engine)?, &options);
        let shared = Arc::new(Shared::new(&folder, options, running, memory, opened.found).map_err(io)?);
        let tombstones = sweep::read_tombstones(&opened.connection).map_err(OpenError::Engine)?;
        *shared.tombstones.lock() = tombstones.map(|(label, table)| (shared.aliases().owner(label), table));
        // Entries that the file already contains block no partition. If the disk was full, their removal from the list
        // of failed entries may not have been recorded.
        for (part, index) in shared.partitions.indexes() {
            shared.failed_entries.applied(part, index.0);
        }
        let (jobs, waiting) = mpsc::channel();
        let applier = Applier::new(opened.connection, opened.catalog, Arc::clone(&shared), opened.stale_values);
        let start = |name: &str, body: Box<dyn FnOnce() + Send>| {
            std::thread::Builder::new().name(name.to_owned()).stack_size(STATEMENT_STACK_BYTES).spawn(body).map_err(io)
        };
        let guard = HaltOnPanic(Arc::clone(&shared));
        let apply = move || {
            // The guard is dropped before the waiting jobs, so that their callers learn why the store has halted.
            let _guard = guard;
            applier.run(&waiting);
        };
        let checkpointing = Arc::clone(&shared);
        let checkpoint = move || {
            let _guard = HaltOnPanic(Arc::clone(&checkpointing));
            checkpoint::run(&checkpointing, &checkpointer);
        };
        let watched = Arc::downgrade(&shared);
        let threads = Mutex::new(vec![
            start("apply", Box::new(apply))?,
            start("checkpoint", Box::new(checkpoint))?,
            start("memory-watch", Box::new(move || memory_watch::watch(&watched)))?,
        ]);
        let sizes = size::KnownSizes::default();
        Ok(Self(Arc::new(Inner { shared, folder, jobs, queue, slots, exports, connector, sizes, threads })))
    }

    /// The partition's state. It is empty if this store has never had the partition.
    pub fn partition(&self, id: PartitionId) -> Partition {
        self.0.shared.partitions.get(id)
    }

    /// Whether the partition's log has announced this version of the table.
    pub fn knows(&self, partition: PartitionId, table: TableId, version: SchemaVersion) -> bool {
        self.0.shared.schemas.knows(partition, table, version)
    }

    /// The tables that the partition's log has announced and not dropped.
    pub fn tables(&self, partition: PartitionId) -> Vec<TableId> {
        self.0.shared.schemas.tables(partition)
    }

    /// Whether it is among [`Self::partitions`].
    pub fn has(&self, partition: PartitionId) -> bool {
        self.0.shared.partitions.has(partition)
    }

    /// Every partition that has data in this store.
    pub fn partitions(&self) -> BTreeMap<PartitionId, Partition> {
        let held = |(_, partition): &(PartitionId, Partition)| partition.0.applied.borrow().last.is_some();
        self.0.shared.partitions.all().into_iter().filter(held).collect()
    }

    /// Checks that every store can apply the table's definition and its rows. Call this before a log announces a new
    /// version of the table. It creates the table in an empty database, and remembers valid definitions.
    ///
    /// # Errors
    /// [`CreateError::Statement`] if no store can apply it; [`CreateError::Scratch`] if the check itself failed.
    pub async fn try_table(&self, table: &Arc<Table>) -> Result<(), CreateError> {
        let shared = &self.0.shared;
        shared.trials.try_table(&shared.running, table).await
    }

    /// Checks that encoded rows of an earlier version are valid in `table`, with the errors of [`Self::try_table`].
    pub async fn try_conversion(
        &self,
        table: Arc<Table>,
        version: raftduck_model::SchemaVersion,
        rows: bytes::Bytes,
    ) -> Result<(), CreateError> {
        let shared = &self.0.shared;
        shared.trials.try_conversion(&shared.running, table, version, rows).await
    }

    /// Applies committed entries, which are in log order for each partition. Returns when they are applied and visible
    /// to queries. Waits while the queue is full. A batch that is larger than the queue takes all of it.
    pub async fn apply(&self, batch: ApplyBatch) -> Result<(), ApplyError> {
        let (bytes, partition) = (batch.bytes(), batch.partition);
        if self.0.shared.schemas.is_staged(partition) {
            self.discard_staged(partition).await;
        }
        let halted = |_| self.0.shared.halted();
        let room = Arc::clone(&self.0.queue).acquire_many_owned(bytes.min(QUEUE_BYTES) as u32).await.map_err(halted)?;
        let (finished, done) = oneshot::channel();
        self.send(Job::Apply { batch, bytes, room, finished })?;
        done.await.map_err(|_| match self.0.shared.failed_entries.blocked(partition) {
            Some(blocked) => ApplyError::Blocked(blocked),
            None => self.0.shared.halted().into(),
        })
    }

    /// Tells the store that a caller begins (`true`) or stops (`false`) waiting for entries to be applied. While no
    /// caller waits, the store gathers entries for [`StoreOptions::gather_time`] before it applies them.
    pub fn set_waiting(&self, awaited: bool) {
        if awaited {
            if self.0.shared.waiters.add() {
                // This fails only if the store has halted.
                let _ = self.0.jobs.send(Job::Wake);
            }
        } else {
            self.0.shared.waiters.remove();
        }
    }

    /// Why the partition's rows do not match its log. None if they match. Either the rows contradicted the applied
    /// index when the store was opened, or some of them are missing. Do not serve such a partition, and do not apply
    /// its log: remove it, and copy it from another replica.
    pub fn inconsistent(&self, partition: PartitionId) -> Option<String> {
        self.0.shared.inconsistent.lock().get(&partition).cloned()
    }

    /// Whether part of the store's file is damaged.
    pub fn damage(&self) -> &Damage {
        &self.0.shared.damage
    }

    /// The partitions that are blocked by an entry which this store cannot apply.
    pub fn blocked(&self) -> Vec<BlockedEntry> {
        self.0.shared.failed_entries.all_blocked()
    }

    /// Unblocks a partition, once its log has another entry in place of the one that blocked it.
    pub fn unblock(&self, partition: PartitionId) {
        self.0.shared.failed_entries.forget(partition);
    }

    fn send(&self, job: Job) -> Result<(), StoreHalted> {
        self.0.jobs.send(job).map_err(|_| self.0.shared.halted())
    }

    /// Runs `work` on the apply thread. The inner error is that of a [`Fault::Statement`]. Other faults halt the store.
    async fn step<T: Send + 'static>(
        &self,
        what: &'static str,
        work: impl FnOnce(&mut Applier) -> Result<T, Fault> + Send + 'static,
    ) -> Result<Result<T, String>, StoreHalted> {
        let (finished, done) = oneshot::channel();
        self.send(Job::Step(Box::new(move |applier| {
            let outcome = match work(applier) {
                Err(Fault::Statement(reason)) => Ok(Err(reason)),
                outcome => outcome.map(Ok),
            };
            // Sending fails if the caller no longer waits.
            applier.or_halt(what, outcome).map(|outcome| drop(finished.send(outcome)))
        })))?;
        done.await.map_err(|_| self.0.shared.halted())
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.0.shared
    }

    pub(crate) fn connector(&self) -> &Connector {
        &self.0.connector
    }

    /// Writes a checkpoint that begins after this call, and returns when it is complete.
    pub async fn checkpoint(&self) -> Result<(), CheckpointError> {
        self.0.shared.checkpoints.request_and_wait().await
    }

    /// Runs one SELECT over the tables that it names, and returns once it is prepared.
    pub async fn query(&self, spec: QuerySpec) -> Result<QueryStream, QueryError> {
        QueryStream::start(Arc::<Inner>::clone(&self.0), spec).await
    }

    /// The queries that run or wait.
    pub fn queries(&self) -> Vec<QueryStatus> {
        self.0.slots.listed.all()
    }

    #[cfg(test)]
    pub(crate) fn slots(&self) -> &Slots {
        &self.0.slots
    }

    /// Begins a read transaction for several queries.
    pub async fn pin(&self, spec: PinSpec) -> Result<PinnedRead, QueryError> {
        pinned::start(Arc::clone(self.shared()), self.connector().clone(), spec).await
    }

    /// Checks whether an earlier result is still current. `since` is its
    /// [`ResultInfo::changed`](crate::ResultInfo::changed). If the rows of these tables have not changed since then,
    /// returns the last applied entry of each partition, otherwise None. The check includes every entry that was
    /// applied before this call.
    pub fn unchanged(
        &self,
        tables: &[TableId],
        since: &BTreeMap<PartitionId, LogIndex>,
    ) -> Option<BTreeMap<PartitionId, LogIndex>> {
        let partitions = &self.0.shared.partitions;
        // Read this before the changes. An entry that is applied between the two reads then either counts as a change,
        // or does not count as applied.
        let mut applied = partitions.indexes();
        applied.retain(|partition, _| since.contains_key(partition));
        (partitions.last_changes(tables, since.keys().copied()) == *since).then_some(applied)
    }

    /// Whether a snapshot has exactly the applied rows of these tables and partitions.
    pub fn is_applied_state(&self, visibility: &Visibility, tables: &[Table], partitions: &[PartitionId]) -> bool {
        tables
            .iter()
            .all(|table| Filter::new(self.shared(), visibility, table.id, partitions.iter().copied()).is_none())
    }

    /// The last entry of each of these partitions that may have changed the tables.
    pub fn last_changes(&self, tables: &[TableId], partitions: &[PartitionId]) -> BTreeMap<PartitionId, LogIndex> {
        self.0.shared.partitions.last_changes(tables, partitions.iter().copied())
    }

    /// Removes the partition for good: its rows, keys, membership and position, and the tables that no other partition
    /// of this store uses. Returns once the removal would survive a crash. Does nothing if the store does not have the
    /// partition.
    ///
    /// If the process crashes first, the partition may still be in [`Self::partitions`], or be [`Self::inconsistent`]
    /// because only some of its rows are deleted. Remove it again then.
    ///
    /// Queries and exports that have already begun still see the whole partition, and later ones see nothing of it.
    /// Entries of other partitions are applied while the rows are deleted. If tables were dropped, this call also waits
    /// for the queries and exports that began before. The removal continues if the future is dropped.
    ///
    /// End the partition's log first. Entries that already wait are applied before the removal. Later ones are ignored
    /// and not answered, until the log begins again with its first entry or a snapshot is installed.
    ///
    /// # Errors
    /// If the store has halted. Even then no query sees a part of the partition.
    pub async fn remove(&self, partition: PartitionId) -> Result<(), StoreHalted> {
        let (finished, done) = oneshot::channel();
        self.send(Job::Step(Box::new(move |applier| applier.begin_removal(partition, finished))))?;
        let request = done.await.map_err(|_| self.0.shared.halted())?;
        self.0.shared.checkpoints.wait_for_request(request).await.map_err(|_| self.0.shared.halted())
    }

    /// The cluster's level. The file is written in a format that all releases of this level can read.
    pub fn level(&self) -> u32 {
        self.0.shared.schemas.level()
    }

    /// Sets the cluster's level. Record it on the volume first, so that no older release opens the file.
    pub fn set_level(&self, level: u32) {
        self.0.shared.schemas.set_level(level);
    }

    /// Sets which tables are compacted. Logs do not say it, since a sort key changes without a new version.
    pub fn set_sort_keys(&self, sort_keys: SortKeys) {
        *self.0.shared.sort_keys.lock() = Arc::new(sort_keys);
    }

    /// Sets which indexes are built. They too change without a new version.
    pub fn set_indexes(&self, keys: IndexKeys) {
        *self.0.shared.indexes.wanted.lock() = Arc::new(keys);
    }

    /// The syntax tree of a SELECT, as JSON.
    pub fn parse(&self, sql: &str) -> Option<String> {
        check_one_select(&self.connector().connect().ok()?, sql).ok()
    }

    /// Returns the free space in the file to the volume. Stores also do so by themselves, once that is half of it.
    pub async fn vacuum(&self) -> Result<(), StoreHalted> {
        let (finished, done) = oneshot::channel();
        self.send(Job::Step(Box::new(move |applier| {
            applier.request_vacuum(finished);
            Some(())
        })))?;
        done.await.map_err(|_| self.0.shared.halted())
    }

    /// The memory that keys and their values take, in bytes.
    pub fn value_bytes(&self) -> usize {
        self.0.shared.partitions.value_bytes()
    }

    /// The memory that keys and their values may take, in bytes: half as much as DuckDB, and in addition to it.
    pub fn value_limit(&self) -> usize {
        usize::try_from(self.0.shared.options.memory_bytes / 2).unwrap_or(usize::MAX)
    }

    /// The memory that is left for keys and values, in bytes.
    pub fn free_value_bytes(&self) -> usize {
        self.value_limit().saturating_sub(self.value_bytes())
    }

    /// The most bytes of unpacked rows that one query should read from [`crate::QuerySpec::unapplied`]. They are
    /// outside DuckDB's memory.
    pub fn unapplied_limit(&self) -> usize {
        let options = &self.0.shared.options;
        (options.buffer_bytes / 8).max(options.unpacked_bytes / 16)
    }

    /// Free bytes in the file, as of the last checkpoint. New rows are written there before the file grows.
    pub fn free_bytes(&self) -> u64 {
        self.0.shared.attachment.free_bytes()
    }

    /// The size of the applied rows that no checkpoint contains yet, before compression.
    pub fn unwritten_bytes(&self) -> u64 {
        self.0.shared.checkpoints.unwritten_bytes()
    }

    /// The memory that cached blocks of the file take. This asks DuckDB, and blocks the thread.
    pub fn cache_bytes(&self) -> Option<u64> {
        self.0.shared.cache_bytes().ok()
    }

    pub fn stats(&self) -> EngineStats {
        let shared = &self.0.shared;
        let queued = QUEUE_BYTES.saturating_sub(self.0.queue.available_permits());
        let stats = shared.stats.lock().clone();
        EngineStats {
            queued_bytes: queued as u64,
            buffered_bytes: shared.buffer.bytes() as u64,
            pending_compaction_rows: stats.pending_compaction_rows + shared.buffer.row_count() as u64,
            running_queries: shared.running.count() as u64,
            reattachments: shared.attachment.reattachments(),
            file_bytes: fs::metadata(self.0.folder.join(FILE)).map_or(0, |file| file.len()) + shared.indexes.bytes(),
            ..stats
        }
    }

    /// Stops the store after it has applied all waiting entries and written a last checkpoint. This blocks the thread,
    /// so call it through `spawn_blocking` from asynchronous code.
    pub fn close(&self) {
        self.0.close();
    }
}

impl Inner {
    fn close(&self) {
        self.queue.close();
        self.exports.close();
        self.slots.lanes.regular.close();
        self.shared.running.end_all();
        // Sending fails if the apply thread has already ended.
        let _ = self.jobs.send(Job::Stop);
        for thread in self.threads.lock().drain(..) {
            let name = thread.thread().name().unwrap_or_default().to_owned();
            thread.thread().unpark();
            if thread.join().is_err() {
                tracing::error!(thread = name, "a thread of the store ended by a panic");
            }
            // The apply thread is the first in the list. Only stop checkpoints after it has ended, so that the last one
            // contains all of its work.
            self.shared.checkpoints.stop();
        }
    }
}

impl Host for Inner {
    fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    fn connector(&self) -> &Connector {
        &self.connector
    }

    fn slots(&self) -> &Slots {
        &self.slots
    }

    fn table_bytes(self: Arc<Self>, table: TableId) -> Pin<Box<dyn Future<Output = Option<u64>> + Send>> {
        let store = Store(self);
        Box::pin(async move { Some(store.table_size(table).await.ok()?.bytes + store.moved_size(table).bytes) })
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.close();
    }
}
