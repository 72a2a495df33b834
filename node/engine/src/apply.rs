//! The thread that applies every partition's committed log entries.
//!
//! Waiting entries of all partitions share a DuckDB transaction (`gather`), since a transaction takes a millisecond
//! even for a few rows. `plan` decides what the transaction changes, `write` writes the rows to DuckDB, and `journal`
//! keeps the rest until the next checkpoint. Then [`Applier::publish`] updates the state in memory. The rows of a bulk
//! load go to the write buffer first (`buffering`).

pub(crate) mod appendable;
mod buffering;
pub(crate) mod catalog;
mod compaction;
pub(crate) mod conflicts;
pub(crate) mod conversion;
pub(crate) mod decode;
pub(crate) mod entry;
pub(crate) mod failed_entries;
mod gather;
pub(crate) mod hidden;
pub(crate) mod insert;
mod install;
pub(crate) mod journal;
pub(crate) mod keys;
pub(crate) mod padding;
pub(crate) mod plan;
mod prune;
mod removal;
pub(crate) mod reply;
mod rewrite;
pub(crate) mod schema_change;
mod stored_keys;
pub(crate) mod sweep;
mod transaction;
mod undo;
pub(crate) mod waiters;
pub(crate) mod write;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, mpsc};

use duckdb::Connection;
use raftduck_model::{LogId, LogIndex, LogTime, PartitionId, Table, TableId};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::apply::catalog::Catalog;
use crate::apply::compaction::Compactor;
use crate::apply::decode::Action;
use crate::apply::entry::ApplyBatch;
use crate::apply::journal::Journal;
use crate::apply::plan::{DecodedEntry, PlacedRows, StateBefore, TransactionPlan};
use crate::apply::prune::ReplacedValues;
use crate::apply::removal::Removals;
use crate::apply::reply::ApplyOutcome;
use crate::fault::Fault;
use crate::snapshot::InstallError;
use crate::snapshot::install::VerifiedSnapshot;
use crate::store::block_cache::BlockCache;
use crate::store::shared::Shared;
use crate::store::state::Partition;
use crate::system_tables::values::StoredSize;
use crate::write_buffer::Scope;

/// The apply thread keeps the INSERT statements of so many tables, those that it has written last. Each takes about
/// 5 KiB.
const PREPARED_STATEMENTS: usize = 256;

/// The number of a checkpoint request. Once that checkpoint is written, the work survives a crash. The apply thread
/// requests it, not the caller: the checkpoint that the work itself causes would begin before the caller could ask, and
/// the next one may have to wait for much other work.
pub(crate) type CheckpointRequest = u64;

/// A job for the apply thread. If a job is dropped without an answer, its caller learns that the store has halted.
pub(crate) enum Job {
    Apply {
        batch: ApplyBatch,
        bytes: usize,
        room: OwnedSemaphorePermit,
        finished: oneshot::Sender<()>,
    },
    Install {
        part: PartitionId,
        snapshot: Box<VerifiedSnapshot>,
        finished: oneshot::Sender<Result<CheckpointRequest, InstallError>>,
    },
    Remove {
        part: PartitionId,
        finished: oneshot::Sender<CheckpointRequest>,
    },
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
    removals: Removals,
    compactor: Compactor,
    cache: BlockCache,
}

impl Applier {
    pub(crate) fn new(connection: Connection, catalog: Catalog, shared: Arc<Shared>, stale_values: StoredSize) -> Self {
        connection.set_prepared_statement_cache_capacity(PREPARED_STATEMENTS);
        let partitions = shared.partitions.all().into_iter().map(|(id, _)| id);
        let replaced = ReplacedValues::new(stale_values, partitions.collect());
        let (removed, removals) = (BTreeSet::new(), Removals::default());
        let (compactor, cache) = (Compactor::new(), BlockCache::default());
        Self { connection, catalog, shared, stale_rows: 0, replaced, removed, removals, compactor, cache }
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
            let Some(Some(job)) = self.or_halt("deleting or compacting a partition's rows", job) else { break };
            match job {
                Job::Stop => break,
                Job::Wake => {}
                // Sending fails if the caller no longer waits.
                Job::Install { part, snapshot, finished } => {
                    let installed = self.settle(Scope::All).and_then(|()| self.install(part, &snapshot));
                    self.compactor.forget(part, &self.shared);
                    let Some(outcome) = self.or_halt("installing a snapshot", installed) else { break };
                    let _ = finished.send(outcome);
                }
                Job::Remove { part, finished } => {
                    let removed = self.settle(Scope::Partition(part)).and_then(|()| self.remove(part));
                    self.compactor.forget(part, &self.shared);
                    match self.or_halt(&format!("removing partition {part}"), removed) {
                        Some(Some(removal)) => self.removals.add(removal, finished),
                        Some(None) => _ = finished.send(self.shared.checkpoints.request()),
                        None => break,
                    }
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
    fn or_halt<T>(&self, what: &str, done: Result<T, Fault>) -> Option<T> {
        done.inspect_err(|fault| self.shared.halt(&format!("{what} failed: {fault}"))).ok()
    }

    /// Makes sure that these rows are in the file, and that none is being moved.
    fn settle(&mut self, scope: Scope) -> Result<(), Fault> {
        self.finish_relocation()?;
        self.flush(scope)
    }

    /// Whether the partition is blocked at this entry or an earlier one.
    fn is_blocked(&self, part: PartitionId, index: u64) -> bool {
        self.shared.failed_entries.blocked(part).is_some_and(|blocked| blocked.entry.index <= index)
    }

    fn commit_one(&mut self, entry: DecodedEntry) -> Result<ApplyOutcome, Fault> {
        self.try_commit(&[entry])?.pop().ok_or_else(no_outcome)
    }

    /// Plans and writes one transaction, and then updates the state in memory.
    fn try_commit(&mut self, entries: &[DecodedEntry]) -> Result<Vec<ApplyOutcome>, Fault> {
        let mut plan = self.plan(entries);
        self.sweep_writes(plan.skip_undone())?;
        let mut chunks = self.divert_to_buffer(&mut plan)?;
        let shared = Arc::clone(&self.shared);
        let mut flushed = BTreeMap::new();
        let mut note = |journal: &mut Journal| {
            journal.note(&plan);
            flushed = journal.take_flushed();
            self.buffer(take(&mut chunks));
        };
        let committed = if plan.rows.is_empty() {
            // DuckDB does nothing for these entries, so it cannot fail on them, and there is no need to record them.
            self.write(|_, _, journal| {
                let committed = shared.commits.write();
                note(journal);
                Ok(committed)
            })?
        } else {
            let written = self.write_entries(entries, None, |connection, catalog, journal| {
                let ((), committed) = shared.commit(connection, || {
                    write::insert(connection, catalog, &plan)?;
                    shared.check_memory(connection, plan.bytes())
                })?;
                note(journal);
                Ok(committed)
            });
            written?.1
        };
        let outcomes = self.publish(plan);
        drop(committed);
        flushed.into_iter().for_each(|(part, size)| self.replaced.note(part, size));
        Ok(outcomes)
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
        let entries = [DecodedEntry { part, id, time, ledger: None, action: Action::ChangeTable(table) }];
        let plan = self.plan(&entries);
        let shared = Arc::clone(&self.shared);
        let result = self.write_entries(&entries, Some(&shared.schema_lock), |connection, catalog, journal| {
            let most = shared.attachment.max_group_rows();
            let sizes = schema_change::prepare_migration(connection, catalog, definition, most)?;
            let changed = shared.commit(connection, || match definition {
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
                self.commit_one(DecodedEntry { part, id, time, ledger: None, action: Action::Rejected(reason) })
            }
            Err(fault) => Err(fault),
        }
    }

    fn plan(&self, entries: &[DecodedEntry]) -> TransactionPlan {
        let parts: BTreeMap<PartitionId, Partition> =
            entries.iter().map(|entry| (entry.part, self.shared.partitions.get(entry.part))).collect();
        let held = parts.iter().map(|(id, part)| (*id, part.0.keys.lock(), part.0.values.lock(), part.applied().time));
        let held: Vec<_> = held.collect();
        let before = held.iter().map(|(id, keys, values, time)| (*id, StateBefore { keys, values, time: *time }));
        let before: BTreeMap<_, _> = before.collect();
        plan::plan(entries, |part| before.get(&part))
    }

    /// Updates the state in memory after a commit: keys first, then the applied positions. Then it notifies the
    /// checkpoint thread.
    fn publish(&mut self, plan: TransactionPlan) -> Vec<ApplyOutcome> {
        let rows_of = |placed: &[PlacedRows]| placed.iter().map(|placed| u64::from(placed.rows.count)).sum::<u64>();
        let all = || plan.rows.iter().chain(&plan.buffered);
        let rows: u64 = all().map(|(_, placed)| rows_of(placed)).sum();
        let width = |table| self.shared.schemas.width(table).unwrap_or_default() as u64;
        self.shared.attachment.count_written(all().map(|(table, placed)| rows_of(placed) * width(*table)).sum());
        let bytes = plan.bytes();
        let held = 2 * bytes + plan.rows.keys().map(|table| self.shared.table_bytes(*table)).sum::<u64>();
        self.shared.uncheckpointed.fetch_add(held, Relaxed);
        // Keys and their values wait in memory for the next checkpoint, even if the transaction has no rows. So they
        // count too.
        let written: u64 = plan.rows.values().map(|placed| rows_of(placed)).sum();
        let noted = written.max(plan.keys.len().max(plan.outcomes.len()) as u64);
        for key in &plan.keys {
            self.shared.partitions.get(key.part).0.keys.lock().insert(key.key, key.record, key.time);
        }
        self.stale_rows += 1;
        for (part, changes) in &plan.values {
            self.shared.partitions.change_values(*part, changes);
        }
        for (table, placed) in &plan.rows {
            placed.iter().for_each(|placed| self.compactor.note(*table, placed.part, placed.rows.count.into()));
        }
        for (table, placed) in all() {
            for PlacedRows { part, entry, .. } in placed {
                self.shared.partitions.get(*part).0.changes.lock().note(*table, LogIndex(entry.index));
            }
        }
        for (span, index) in plan.undone.iter().filter(|(span, _)| self.catalog.physical(span.table).is_some()) {
            self.shared.partitions.get(span.partition).0.changes.lock().note(span.table, *index);
        }
        let share = self.shared.options.history_bytes / self.shared.partitions.count().max(1);
        for (part, changed) in plan.changed {
            let time = plan.advances.get(&part).map(|advance| advance.time).unwrap_or_default();
            let part = self.shared.partitions.get(part);
            let mut history = part.0.history.lock();
            history.tick(time, self.shared.options.history_age);
            history.extend(changed, share);
        }
        for (part, advance) in plan.advances {
            self.shared.failed_entries.applied(part, advance.last.index);
            let part = self.shared.partitions.get(part);
            self.stale_rows += part.0.keys.lock().trim(advance.time);
            part.0.applied.send_modify(|applied| {
                applied.last = Some(advance.last);
                applied.time = advance.time;
                if let Some(membership) = advance.membership {
                    applied.membership = membership;
                }
            });
        }
        self.shared.stats.lock().applied_transaction(rows);
        self.shared.checkpoints.note(&self.shared.options, bytes, noted);
        plan.outcomes
    }
}

/// A plan has an outcome for each of its entries, so this does not happen.
fn no_outcome() -> Fault {
    Fault::Storage("an entry has no outcome, which is a bug".into())
}

#[cfg(test)]
mod tests;
