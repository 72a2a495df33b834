//! The thread that applies every partition's committed log entries.
//!
//! Waiting entries of all partitions share a DuckDB transaction (`schedule`), since a transaction takes a millisecond
//! even for a few rows. `plan` decides what the transaction changes, `write` writes the rows to DuckDB, and `journal`
//! keeps the rest until the next checkpoint. Then [`Applier::publish`] updates the state in memory. The rows of a bulk
//! load go to the write buffer first (`buffering`). Other work runs in steps between the entries (`background`).

pub(crate) mod aliases;
mod background;
mod buffering;
pub(crate) mod catalog;
mod commit;
pub(crate) mod compaction;
pub(crate) mod conflicts;
pub(crate) mod conversion;
mod cut;
pub(crate) mod decode;
pub(crate) mod divide;
pub(crate) mod entry;
mod expired_spans;
mod expressions;
pub(crate) mod failed_entries;
mod gather;
pub(crate) mod hidden;
mod indexing;
mod install;
pub(crate) mod journal;
pub(crate) mod keys;
mod moves;
pub(crate) mod padding;
pub(crate) mod plan;
mod prune;
mod removal;
pub(crate) mod reply;
mod rewrite;
mod schedule;
pub(crate) mod schema_change;
pub(crate) mod staging;
mod stored_keys;
pub(crate) mod sweep;
mod tier;
mod transaction;
mod undo;
mod vacuum;
pub(crate) mod waiters;
pub(crate) mod write;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use duckdb::Connection;
use raftduck_duckdb::Fault;
use raftduck_model::{LogId, LogTime, PartitionId, Table, TableId};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::apply::background::Background;
use crate::apply::catalog::Catalog;
use crate::apply::compaction::Compactor;
use crate::apply::decode::Action;
use crate::apply::divide::Division;
use crate::apply::entry::ApplyBatch;
use crate::apply::expired_spans::ExpiredSpans;
use crate::apply::expressions::Expressions;
use crate::apply::indexing::Indexer;
use crate::apply::plan::DecodedEntry;
use crate::apply::prune::ReplacedValues;
use crate::apply::removal::Removals;
use crate::apply::reply::ApplyOutcome;
use crate::apply::vacuum::Vacuum;
use crate::store::block_cache::BlockCache;
use crate::store::shared::Shared;
use crate::system_tables::values::StoredSize;
use crate::write_buffer::Scope;

/// The apply thread keeps the INSERT statements of so many tables, those that it has written last. Each takes about
/// 5 KiB.
const PREPARED_STATEMENTS: usize = 256;

/// The time for a step of long work, during which entries wait.
const SHORTEST_STEP: Duration = Duration::from_millis(25);
const LONGEST_STEP: Duration = Duration::from_millis(500);

/// The number of a checkpoint request. Once that checkpoint is written, the work survives a crash. The apply thread
/// requests it, not the caller: the checkpoint that the work itself causes would begin before the caller could ask, and
/// the next one may have to wait for much other work.
pub(crate) type CheckpointRequest = u64;

pub(crate) type Step = Box<dyn FnOnce(&mut Applier) -> Option<()> + Send>;

/// A job for the apply thread. If a job is dropped without an answer, its caller learns that the store has halted.
pub(crate) enum Job {
    Apply {
        batch: ApplyBatch,
        bytes: usize,
        room: OwnedSemaphorePermit,
        finished: oneshot::Sender<()>,
    },
    /// A short part of long work, such as a copy or a split. It returns None if it has halted the store.
    Step(Step),
    /// Wakes the thread, because a caller now waits for entries that the thread holds back: see
    /// [`crate::Store::set_waiting`].
    Wake,
    Stop,
}

pub(crate) struct Applier {
    connection: Connection,
    catalog: Catalog,
    shared: Arc<Shared>,
    /// Transactions applied and keys forgotten since the system tables were last pruned.
    stale_rows: usize,
    replaced: ReplacedValues,
    /// Partitions that were removed since the store was opened. Some of their entries may still arrive.
    removed: BTreeSet<PartitionId>,
    background: Background,
    removals: Removals,
    expired_spans: ExpiredSpans,
    indexer: Indexer,
    expressions: Expressions,
    vacuum: Vacuum,
    divisions: BTreeMap<PartitionId, Division>,
    compactor: Compactor,
    cache: BlockCache,
    /// When entries were last applied.
    last_drained: Instant,
    /// See [`Self::step_end`].
    steps_until: Instant,
}

impl Applier {
    pub(crate) fn new(connection: Connection, catalog: Catalog, shared: Arc<Shared>, stale_values: StoredSize) -> Self {
        connection.set_prepared_statement_cache_capacity(PREPARED_STATEMENTS);
        let partitions = shared.partitions.all().into_iter().map(|(id, _)| id);
        let replaced = ReplacedValues::new(stale_values, partitions.collect());
        let (removed, removals) = (BTreeSet::new(), Removals::default());
        let (compactor, cache, last_drained) = (Compactor::default(), BlockCache::default(), Instant::now());
        Self {
            connection,
            catalog,
            shared,
            stale_rows: 0,
            replaced,
            removed,
            background: Background::new(),
            removals,
            expired_spans: ExpiredSpans::default(),
            indexer: Indexer::default(),
            expressions: Expressions::default(),
            vacuum: Vacuum::default(),
            divisions: BTreeMap::new(),
            compactor,
            cache,
            last_drained,
            steps_until: last_drained,
        }
    }

    /// Runs until a job tells it to stop or the store halts.
    pub(crate) fn run(mut self, jobs: &mpsc::Receiver<Job>) {
        // An earlier process may have been interrupted while it deleted rows.
        if self.or_halt("deleting rows", self.sweep_tombstones()).is_none() {
            return;
        }
        let mut next = None;
        loop {
            let job = next.take().map_or_else(|| self.wait_for_job(jobs), |job| Ok(Some(job)));
            let Some(Some(job)) = self.or_halt("work in the background", job) else { break };
            match job {
                Job::Stop => break,
                Job::Wake => {}
                Job::Step(step) => {
                    let begun = Instant::now();
                    let Some(()) = step(&mut self) else { break };
                    self.background.yield_to(begun.elapsed());
                }
                first @ Job::Apply { .. } => {
                    if !self.drain(first, jobs, &mut next) {
                        break;
                    }
                }
            }
        }
    }

    /// Returns the result, or halts the store on an error. It halts before any job is dropped without an answer, so
    /// that callers find the reason.
    pub(crate) fn or_halt<T>(&self, what: &str, done: Result<T, Fault>) -> Option<T> {
        done.inspect_err(|fault| self.shared.halt(&format!("{what} failed: {fault}"))).ok()
    }

    /// When a step of long work that begins now should end. Steps get as much time as the entries before them took, or
    /// they would starve beside a load.
    fn step_end(&self) -> Instant {
        self.steps_until.max(Instant::now() + SHORTEST_STEP)
    }

    pub(crate) fn needs_checkpoint(&self) -> Result<bool, Fault> {
        self.shared.with_retries(|| self.shared.needs_checkpoint(&self.connection))
    }

    /// Makes sure that these rows are in the file, and that none is being moved.
    fn settle(&mut self, scope: Scope) -> Result<(), Fault> {
        self.finish_relocation()?;
        self.flush(scope)
    }

    /// Call it once the partition has no rows with another number any more.
    fn forget_division(&mut self, part: PartitionId) {
        self.divisions.remove(&part);
        self.shared.aliases.lock().0.remove(&part);
    }

    /// Whether the partition is blocked at this entry or an earlier one.
    fn is_blocked(&self, part: PartitionId, index: u64) -> bool {
        self.shared.failed_entries.blocked(part).is_some_and(|blocked| blocked.entry.index <= index)
    }

    /// Applies an entry that creates or migrates a table, or that drops it if `definition` is None. No checkpoint begins
    /// during the transaction, since DuckDB would refuse it.
    fn change_table(
        &mut self,
        part: PartitionId,
        id: LogId,
        time: LogTime,
        table: TableId,
        definition: Option<&Table>,
    ) -> Result<ApplyOutcome, Fault> {
        self.settle(Scope::Table(table))?;
        let action = if definition.is_some() { Action::ChangeTable(table) } else { Action::DropTable(table) };
        let entries = [DecodedEntry::new(part, id, time, action)];
        let plan = self.plan(&entries);
        let shared = Arc::clone(&self.shared);
        let result = self.write_entries(&entries, Some(&shared.schema_lock), |connection, catalog, journal| {
            let most = shared.attachment.max_group_rows();
            let sizes = schema_change::prepare_migration(connection, catalog, definition, most)?;
            let changed = shared.commit_spans(connection, || match definition {
                Some(definition) => schema_change::set_schema(connection, catalog, part, definition, &sizes),
                None => schema_change::drop_table(connection, catalog, part, table),
            })?;
            journal.note(&plan);
            Ok(changed)
        });
        match result {
            Ok((_held, (learned, committed))) => {
                let is_wider = matches!(&learned, schema_change::CatalogChange::Learned { physical: Some(_), .. });
                learned.apply_to(&mut self.catalog, part);
                if definition.is_none() {
                    self.shared.partitions.get(part).0.changes.lock().forget(table);
                }
                self.publish(plan);
                if is_wider {
                    self.shared.force_memory_check();
                    if self.shared.schemas.rewritten_values.load(Relaxed) > 0 {
                        // Request a checkpoint, since a crash before it would mean doing all of this work again.
                        self.shared.checkpoints.request();
                    }
                }
                if self.shared.attachment.is_too_wide(self.shared.schemas.widest()) {
                    // That checkpoint re-attaches the file with smaller row groups, before the table has many rows.
                    self.shared.checkpoints.request();
                }
                drop(committed);
                Ok(ApplyOutcome::Done)
            }
            Err(Fault::Statement(reason)) => {
                tracing::error!(%part, entry = %id, %reason, "a committed schema change was refused");
                self.commit_one(DecodedEntry::new(part, id, time, Action::Rejected(reason)))
            }
            Err(fault) => Err(fault),
        }
    }
}

/// A plan has an outcome for each of its entries, so this does not happen.
fn no_outcome() -> Fault {
    Fault::Storage("an entry has no outcome, which is a bug".into())
}

#[cfg(test)]
mod tests;
