//! The state that all threads of a store share, the order of its locks, and how the store halts.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

use duckdb::Connection;
use parking_lot::{Mutex, RwLock, RwLockWriteGuard};
use raftduck_duckdb::Fault;
use raftduck_duckdb::running::RunningQueries;
use raftduck_model::{LogThrottle, PartitionId, Table, TableId};

use crate::apply::aliases::Aliases;
use crate::apply::catalog::KnownSchemas;
use crate::apply::failed_entries::FailedEntries;
use crate::apply::waiters::Waiters;
use crate::apply::write;
use crate::error::StoreHalted;
use crate::index::Indexes;
use crate::snapshot::incoming::Incoming;
use crate::spans::{self, HiddenSpans};
use crate::store::attachment::Attachment;
use crate::store::checkpoints::Checkpoints;
use crate::store::damage::Damage;
use crate::store::doublewrite::Doublewrite;
use crate::store::layout::SortKeys;
use crate::store::memory_limit::MemoryLimit;
use crate::store::merges::MergeBacklog;
use crate::store::opening::{FILE, LoadedState};
use crate::store::options::StoreOptions;
use crate::store::run_layout::RunLayout;
use crate::store::state::Partitions;
use crate::store::stats::EngineStats;
use crate::trial::TableValidator;
use crate::write_buffer::WriteBuffer;

/// What all threads of a store share.
///
/// # Lock order
/// A thread that needs several of these locks takes them in this order:
/// 1. `schema_lock`
/// 2. the attachment's: [`Attachment::keep_attached`], [`Attachment::pause_queries`]
/// 3. the journal's: [`Checkpoints::journal`]
/// 4. `commits`
/// 5. any other, and then none of the above
pub(crate) struct Shared {
    pub options: StoreOptions,
    pub partitions: Partitions,
    pub schemas: Arc<KnownSchemas>,
    pub attachment: Attachment,
    pub doublewrite: Doublewrite,
    pub damage: Damage,
    pub checkpoints: Checkpoints,
    pub running: Arc<RunningQueries>,
    pub memory: MemoryLimit,
    /// Counters of the apply thread and the checkpoint thread.
    pub stats: Mutex<EngineStats>,
    pub trials: Arc<TableValidator>,
    pub failed_entries: FailedEntries,
    /// See [`crate::Store::inconsistent`]. This includes partitions that are partly removed or installed, which no
    /// query sees.
    pub inconsistent: Mutex<BTreeMap<PartitionId, String>>,
    /// Held by transactions that create, alter or drop tables, and by checkpoints: DuckDB refuses a checkpoint while
    /// such a transaction is open.
    pub schema_lock: Mutex<()>,
    /// Write-locked from right before a commit until the state in memory includes its changes, and read-locked while a
    /// query begins. So a query begins between two commits, and the state in memory is exactly what the query's
    /// transaction sees.
    pub commits: RwLock<()>,
    pub waiters: Waiters,
    /// An estimate of the bytes that DuckDB holds until the next checkpoint: see [`crate::store::memory`].
    pub uncheckpointed: AtomicU64,
    /// Limits the log messages about transactions that lack memory.
    pub shortage: Mutex<LogThrottle>,
    /// The partition and table whose rows have tombstones. These rows count as deleted, but are still in the file. See
    /// [`crate::apply::sweep`].
    pub tombstones: Mutex<Option<(PartitionId, TableId)>>,
    pub spans: HiddenSpans,
    /// How often moved rows have returned. What an index has said before does not cover them.
    pub recalls: AtomicU64,
    pub aliases: Mutex<Aliases>,
    /// The streamed snapshots that may still be installed. Only the apply thread changes this.
    pub incoming: Mutex<BTreeMap<PartitionId, Arc<Incoming>>>,
    pub merges: MergeBacklog,
    pub buffer: WriteBuffer,
    pub indexes: Indexes,
    pub sort_keys: Mutex<Arc<SortKeys>>,
    halted: OnceLock<String>,
}

impl Shared {
    /// The shared state of a store in `folder` that was just opened.
    pub(crate) fn new(
        folder: &Path,
        options: StoreOptions,
        running: Arc<RunningQueries>,
        memory: MemoryLimit,
        found: LoadedState,
    ) -> io::Result<Self> {
        let partitions = Partitions::new(found.partitions, options.keys_per_partition);
        Ok(Self {
            indexes: Indexes::open(folder, &partitions.indexes())?,
            partitions,
            schemas: found.learned,
            attachment: found.attachment,
            doublewrite: found.doublewrite,
            damage: Damage::new(&folder.join(FILE)),
            checkpoints: Checkpoints::new(folder.join(format!("{FILE}.wal")), options.applies_during_checkpoints),
            running,
            memory,
            stats: Mutex::default(),
            trials: Arc::default(),
            failed_entries: FailedEntries::open(folder, options.memory_bytes),
            inconsistent: Mutex::new(found.unsound),
            schema_lock: Mutex::default(),
            commits: RwLock::default(),
            waiters: Waiters::default(),
            uncheckpointed: AtomicU64::new(0),
            shortage: Mutex::default(),
            tombstones: Mutex::default(),
            spans: HiddenSpans(Mutex::new(found.spans)),
            recalls: AtomicU64::new(0),
            aliases: Mutex::new(found.aliases),
            incoming: Mutex::default(),
            merges: MergeBacklog::default(),
            buffer: WriteBuffer::default(),
            sort_keys: Mutex::default(),
            halted: OnceLock::new(),
            options,
        })
    }

    /// Does the work in one transaction, which commits all of it or nothing. Hold the returned guard of `commits` until
    /// the state in memory includes the changes.
    pub(crate) fn commit<T>(
        &self,
        connection: &Connection,
        work: impl FnOnce() -> Result<T, Fault>,
    ) -> Result<(T, RwLockWriteGuard<'_, ()>), Fault> {
        write::commit_with(connection, || self.commits.write(), work)
    }

    /// Like [`Self::commit`], for work that may change the table of hidden spans.
    pub(crate) fn commit_spans<T>(
        &self,
        connection: &Connection,
        work: impl FnOnce() -> Result<T, Fault>,
    ) -> Result<(T, RwLockWriteGuard<'_, ()>), Fault> {
        let ((done, spans), committed) = self.commit(connection, || Ok((work()?, spans::read(connection)?)))?;
        *self.spans.0.lock() = spans;
        Ok((done, committed))
    }

    pub(crate) fn aliases(&self) -> Aliases {
        self.aliases.lock().clone()
    }

    /// The layout of a physical table by its current sort key.
    pub(crate) fn layout(&self, physical: &Table) -> RunLayout {
        RunLayout::new(physical, self.sort_keys.lock().get(&physical.id).map_or(&[], Vec::as_slice))
    }

    /// Halts the store for good. Only the first reason is kept.
    pub(crate) fn halt(&self, reason: &str) {
        if self.halted.set(reason.to_owned()).is_ok() {
            tracing::error!(reason, "the store has halted");
            self.checkpoints.stop();
            (self.options.on_halt)(reason);
        }
    }

    /// Returns an error if the store has halted. What its file seems to contain means nothing then.
    pub(crate) fn check_halted(&self) -> Result<(), Fault> {
        self.halted.get().map_or(Ok(()), |reason| Err(Fault::Storage(reason.clone())))
    }

    pub(crate) fn halted(&self) -> StoreHalted {
        StoreHalted(self.halted.get().cloned().unwrap_or_else(|| "it is closed".into()))
    }
}
