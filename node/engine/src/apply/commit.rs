//! Applies entries in one transaction, and then updates the state in memory.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use raftduck_duckdb::Fault;
use raftduck_model::{LogIndex, PartitionId};

use super::{Applier, no_outcome};
use crate::apply::decode::Action;
use crate::apply::journal::Journal;
use crate::apply::plan::{self, DecodedEntry, PlacedRows, StateBefore, TransactionPlan};
use crate::apply::reply::ApplyOutcome;
use crate::apply::rewrite::OVERTAKEN;
use crate::apply::write;
use crate::store::state::Partition;

impl Applier {
    /// If the content of an entry makes the transaction fail, they are divided until that one is alone.
    pub(super) fn commit_entries(&mut self, entries: &[DecodedEntry]) -> Result<Vec<ApplyOutcome>, Fault> {
        if entries.is_empty() {
            return Ok(Vec::new());
        }
        let reason = match self.try_commit(entries) {
            Err(Fault::Statement(reason)) => reason,
            outcomes => return outcomes,
        };
        if let [entry] = entries {
            return self.refuse(entry, reason).map(|outcome| vec![outcome]);
        }
        tracing::debug!(%reason, entries = entries.len(), "a transaction failed, and is divided");
        // The cause is nearly always a rewrite.
        let rewrites = Vec::from_iter((0..entries.len()).filter(|position| entries[*position].change.is_some()));
        let middle = rewrites.get(rewrites.len() / 2).copied().unwrap_or(entries.len() / 2);
        let mut outcomes = Vec::with_capacity(entries.len());
        for entries in [&entries[..middle], &entries[middle..=middle], &entries[middle + 1..]] {
            outcomes.extend(self.commit_entries(entries)?);
        }
        Ok(outcomes)
    }

    /// For an entry that has failed alone, as it does on all replicas.
    pub(super) fn refuse(&mut self, entry: &DecodedEntry, reason: String) -> Result<ApplyOutcome, Fault> {
        if reason != OVERTAKEN {
            tracing::error!(part = %entry.part, entry = %entry.id, %reason, "a committed entry cannot be applied");
        }
        let action = self.deleter_of_some(entry)?.map_or(Action::Rejected(reason), Action::Blocked);
        self.commit_one(DecodedEntry { action, ..entry.clone() })
    }

    pub(super) fn commit_one(&mut self, entry: DecodedEntry) -> Result<ApplyOutcome, Fault> {
        self.try_commit(&[entry])?.pop().ok_or_else(no_outcome)
    }

    /// Applies all entries, or none of them.
    fn try_commit(&mut self, entries: &[DecodedEntry]) -> Result<Vec<ApplyOutcome>, Fault> {
        let (mut plan, mut rewrites) = self.plan_rewrites(entries)?;
        self.sweep_writes(plan.skip_undone())?;
        let is_rewritten = |table, part| rewrites.iter().any(|rewrite| rewrite.changes(table, part));
        let mut chunks = self.divert_to_buffer(&mut plan, is_rewritten)?;
        let shared = Arc::clone(&self.shared);
        let mut flushed = BTreeMap::new();
        let mut note = |journal: &mut Journal| {
            journal.note(&plan);
            flushed = journal.take_flushed();
            self.buffer(take(&mut chunks));
        };
        let committed = if plan.rows.is_empty() && rewrites.is_empty() {
            // DuckDB does nothing for these entries, so it cannot fail on them, and there is no need to record them.
            self.write(|_, _, journal| {
                let committed = shared.commits.write();
                note(journal);
                Ok(committed)
            })?
        } else {
            let written = self.write_entries(entries, None, |connection, catalog, journal| {
                let hides_rows = rewrites.iter().any(|rewrite| rewrite.hides_rows());
                let work = || {
                    rewrites.iter_mut().try_for_each(|rewrite| rewrite.delete_by_key(connection))?;
                    write::insert(connection, catalog, &plan)?;
                    rewrites.iter().try_for_each(|rewrite| rewrite.delete_by_id(connection, catalog))?;
                    shared.check_memory(connection, plan.bytes())
                };
                let ((), committed) =
                    if hides_rows { shared.commit_spans(connection, work) } else { shared.commit(connection, work) }?;
                note(journal);
                Ok(committed)
            });
            written?.1
        };
        rewrites.iter().for_each(|rewrite| rewrite.publish(&shared));
        let outcomes = self.publish(plan);
        drop(committed);
        flushed.into_iter().for_each(|(part, size)| self.replaced.note(part, size));
        if !rewrites.is_empty() {
            rewrites.iter().for_each(|rewrite| rewrite.count_deleted(&shared));
            self.sweep_tombstones()?;
        }
        Ok(outcomes)
    }

    pub(super) fn plan(&self, entries: &[DecodedEntry]) -> TransactionPlan {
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
    pub(super) fn publish(&mut self, plan: TransactionPlan) -> Vec<ApplyOutcome> {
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
            self.shared.partitions.get(key.part).0.keys.lock().insert(key.scope, key.key, key.record, key.time);
        }
        self.stale_rows += 1;
        for (part, changes) in &plan.values {
            self.shared.partitions.change_values(*part, changes);
        }
        for (table, placed) in &plan.rows {
            placed.iter().for_each(|placed| self.compactor.note(*table, placed.part, placed.rows.count.into()));
        }
        for (table, placed) in all() {
            for PlacedRows { part, entry, rows, .. } in placed {
                self.indexer.note(*table, *part, rows.count.into());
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
        for (id, advance) in plan.advances {
            self.shared.failed_entries.applied(id, advance.last.index);
            let part = self.shared.partitions.get(id);
            let (mut keys, last) = (part.0.keys.lock(), LogIndex(advance.last.index));
            self.stale_rows += part.with_ledger(id, |ledger| keys.trim_by_ledger(advance.time, last, ledger));
            drop(keys);
            part.0.applied.send_modify(|applied| {
                applied.last = Some(advance.last);
                applied.time = advance.time;
                if let Some(membership) = advance.membership {
                    applied.membership = membership;
                }
            });
        }
        self.shared.stats.lock().applied_transaction(rows);
        self.shared.checkpoints.note_new_rows(bytes);
        self.shared.checkpoints.note(&self.shared.options, bytes, noted);
        plan.outcomes
    }
}
