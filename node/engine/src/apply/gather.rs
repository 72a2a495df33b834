//! Combines waiting entries into transactions. Entries of all partitions share a transaction until it is large enough.
//! If no caller waits for them, it stays open for a moment, so that entries that arrive soon can join.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, mpsc};
use std::time::Instant;

use raftduck_model::ledger::LedgerOp;
use raftduck_model::{
    Append, Command, CommandBody, LogId, LogTime, OnConflict, PartitionId, Payload, Rewrite, TableId, limits,
};

use super::{Applier, Job};
use crate::apply::decode::{self, Action};
use crate::apply::entry::{EngineEntry, OnApplied, answer};
use crate::apply::plan::DecodedEntry;
use crate::apply::reply::ApplyOutcome;
use crate::apply::rewrite::RewriteEntry;
use crate::fault::Fault;
use crate::store::options::MAX_GATHER_BYTES;
use crate::write_buffer::Scope;

/// A partition passes hardly more bytes before these are applied. If they were held back, it would fall behind.
const FULL_BATCH_BYTES: usize = 4 << 20;
/// The limits of a transaction of rewrites. Its primary keys are all in memory.
const REWRITE_ENTRIES: usize = 1_024;
const REWRITE_BYTES: usize = 8 << 20;
/// The highest index that the first entry of a log can have.
const FIRST_INDEX: u64 = 1;

#[derive(Default)]
struct NextTransaction {
    entries: Vec<DecodedEntry>,
    /// The callbacks of the entries, in the same order.
    callbacks: Vec<Option<OnApplied>>,
    /// The memory that DuckDB needs for the entries, in bytes. That includes the fixed cost of each of `tables`.
    bytes: usize,
    /// The tables that the entries write to.
    tables: BTreeSet<TableId>,
    /// The piece of failed entries that these entries belong to. None for entries that have not failed before.
    piece: Option<(PartitionId, u64)>,
    /// The transaction that follows this one.
    rewrites: NextRewrites,
}

#[derive(Default)]
struct NextRewrites {
    entries: Vec<RewriteEntry>,
    callbacks: Vec<Option<OnApplied>>,
    /// The decoded size of their new rows.
    bytes: usize,
    deleted_rows: usize,
}

impl NextRewrites {
    fn has(&self, part: PartitionId) -> bool {
        self.entries.iter().any(|entry| entry.append.part == part)
    }

    fn admits(&self, new: &RewriteEntry) -> bool {
        self.entries.iter().all(|entry| {
            (entry.table, entry.on_conflict.is_some()) == (new.table, new.on_conflict.is_some())
                && entry.append.ledger.is_some() == new.append.ledger.is_some()
                && (entry.append.part, entry.request) != (new.append.part, new.request)
        })
    }
}

impl Applier {
    /// Applies the entries of this job and of the jobs behind it, up to [`MAX_GATHER_BYTES`]. Stops at a job of
    /// another kind, and leaves it in `next`. Returns false if the store has halted.
    pub(super) fn drain(&mut self, first: Job, jobs: &mpsc::Receiver<Job>, next: &mut Option<Job>) -> bool {
        let mut total = 0;
        let mut waiting = Vec::new();
        let mut batches = Vec::new();
        let mut job = Some(first);
        let mut until = Instant::now() + self.shared.options.gather_time;
        while let Some(taken) = job.take() {
            if matches!(taken, Job::Wake) {
                job = self.next_job(jobs, until);
                continue;
            }
            let Job::Apply { batch, bytes, room, finished } = taken else {
                *next = Some(taken);
                break;
            };
            total += bytes;
            if total >= self.shared.options.gather_bytes || bytes >= FULL_BATCH_BYTES {
                until = Instant::now();
            }
            batches.push((batch.partition, batch.entries.last().map_or(0, |entry| entry.id.index), finished, room));
            waiting.extend(batch.entries.into_iter().map(|entry| (batch.partition, entry)));
            if total < MAX_GATHER_BYTES {
                job = self.next_job(jobs, until);
            }
        }
        let begun = Instant::now();
        let applied = self.apply(waiting).and_then(|()| self.prune());
        if self.or_halt("applying", applied).is_none() {
            return false;
        }
        for (part, last, finished, room) in batches {
            drop(room);
            if self.is_blocked(part, last) {
                // Drop the sender without an answer, so that the caller looks up why the partition is blocked.
                continue;
            }
            // Sending fails if the caller no longer waits. The entries are applied anyway.
            let _ = finished.send(());
        }
        // Only now, so that nobody waits for it.
        let flushed = self.flush_due();
        self.compactor.yield_to(begun.elapsed());
        self.or_halt("applying", flushed).is_some()
    }

    /// The next job in the queue. If the queue is empty and no caller waits for the entries taken so far, this waits
    /// until `until` for another job.
    fn next_job(&self, jobs: &mpsc::Receiver<Job>, until: Instant) -> Option<Job> {
        let wait = || jobs.recv_timeout(until.saturating_duration_since(Instant::now())).ok();
        jobs.try_recv().ok().or_else(|| self.shared.waiters.hold_back(wait))
    }

    /// Applies entries, which are in log order for each partition.
    fn apply(&mut self, waiting: Vec<(PartitionId, EngineEntry)>) -> Result<(), Fault> {
        let mut next = NextTransaction::default();
        let mut last_ids: HashMap<PartitionId, Option<LogId>> = HashMap::new();
        for (part, entry) in waiting {
            if matches!(entry.payload, Payload::Blank) {
                self.shared.failed_entries.passed_over(part, entry.id);
            }
            if self.is_blocked(part, entry.id.index) {
                continue;
            }
            let last = last_ids.entry(part).or_insert_with(|| self.shared.partitions.get(part).applied().last);
            if last.is_none() && entry.id.index <= FIRST_INDEX {
                self.finish_removal(part)?;
            }
            if last.is_some_and(|last| entry.id.index <= last.index) {
                answer(entry.done, ApplyOutcome::AppliedBefore);
            } else if self.follows(part, *last, entry.id) {
                *last = Some(entry.id);
                self.decode_and_add(&mut next, part, entry)?;
            }
        }
        self.commit(&mut next)
    }

    /// Whether an entry directly follows the last one. If entries are missing between them, the partition is blocked
    /// here.
    fn follows(&self, part: PartitionId, last: Option<LogId>, id: LogId) -> bool {
        let reason = match last {
            Some(last) if id.index == last.index + 1 => return true,
            None if id.index <= FIRST_INDEX => return true,
            None if self.removed.contains(&part) => {
                tracing::warn!(%part, entry = %id, "an entry came after its partition was removed");
                return false;
            }
            Some(last) => format!("it came after {last}: entries are missing"),
            None => "it is the first one that arrived: earlier entries are missing".to_owned(),
        };
        self.shared.failed_entries.block(part, id, reason);
        false
    }

    /// Decodes an entry and adds it to the next transaction. An entry that changes a table gets its own
    /// transaction after that one.
    fn decode_and_add(
        &mut self,
        next: &mut NextTransaction,
        part: PartitionId,
        entry: EngineEntry,
    ) -> Result<(), Fault> {
        let EngineEntry { id, payload, done } = entry;
        let decoded = |time, action| DecodedEntry { part, id, time, ledger: None, action };
        let Command { time, ledger, body } = match payload {
            Payload::Blank => return self.add_decoded(next, decoded(LogTime::default(), Action::Nothing), done),
            Payload::Membership(bytes) => {
                return self.add_decoded(next, decoded(LogTime::default(), Action::Membership(bytes)), done);
            }
            Payload::Command(bytes) => match Command::decode(bytes) {
                Ok(command) => command,
                Err(error) => {
                    self.shared.failed_entries.block(part, id, format!("it is not for this build: {error}"));
                    return Ok(());
                }
            },
        };
        let ledger = ledger.map(Arc::new);
        let decoded = |action| DecodedEntry { ledger: ledger.clone(), ..decoded(time, action) };
        let action = match body {
            CommandBody::Empty
                if ledger.as_ref().is_some_and(|ledger| self.may_change_past(next, part, &ledger.op)) =>
            {
                self.commit(next)?;
                answer(done, self.apply_to_past(decoded(Action::Nothing))?);
                return Ok(());
            }
            CommandBody::Empty => Action::Nothing,
            CommandBody::Append(append) => decode::append(&self.catalog, part, append),
            CommandBody::Transaction(transaction) => Action::Transaction(transaction),
            CommandBody::Maintenance(transaction) => Action::Maintenance(transaction),
            CommandBody::Rewrite(rewrite) => {
                return self.add_rewrite(next, self.decode_rewrite(decoded(Action::Nothing), rewrite, None), done);
            }
            CommandBody::Upsert(rewrite, action) => {
                return self.add_rewrite(
                    next,
                    self.decode_rewrite(decoded(Action::Nothing), rewrite, Some(action)),
                    done,
                );
            }
            CommandBody::SetSchema(table) => {
                self.commit(next)?;
                answer(done, self.change_table(part, id, time, table.id, Some(&table))?);
                return Ok(());
            }
            CommandBody::DropTable(table) => {
                self.commit(next)?;
                answer(done, self.change_table(part, id, time, table, None)?);
                return Ok(());
            }
        };
        self.add_decoded(next, decoded(action), done)
    }

    /// Such a command needs a transaction of its own. Inserts are undone together, since each statement takes a while.
    fn may_change_past(&self, next: &NextTransaction, part: PartitionId, op: &LedgerOp) -> bool {
        match op {
            LedgerOp::Undo { writer, .. } => next.rewrites.has(part) || self.may_restore(part, writer.txn),
            op => matches!(op, LedgerOp::Expire { .. }),
        }
    }

    fn decode_rewrite(&self, entry: DecodedEntry, rewrite: Rewrite, on_conflict: Option<OnConflict>) -> RewriteEntry {
        let Rewrite { table, version, part: sent, gone } = rewrite;
        let request = sent.key;
        let action = decode::append(&self.catalog, entry.part, Append { table, version, parts: vec![sent] });
        RewriteEntry { append: DecodedEntry { action, ..entry }, table, request, gone, on_conflict }
    }

    /// Adds an entry to the next transaction of rewrites, and commits that once it is large enough.
    fn add_rewrite(
        &mut self,
        next: &mut NextTransaction,
        entry: RewriteEntry,
        done: Option<OnApplied>,
    ) -> Result<(), Fault> {
        if !next.rewrites.admits(&entry) {
            self.commit(next)?;
        }
        let NextRewrites { entries, callbacks, bytes, deleted_rows } = &mut next.rewrites;
        *bytes += entry.append.action.bytes();
        *deleted_rows += entry.gone.rows();
        entries.push(entry);
        callbacks.push(done);
        let most_bytes = REWRITE_BYTES.min(self.shared.options.unpacked_bytes);
        if *bytes >= most_bytes || *deleted_rows >= limits::REWRITTEN_ROWS || entries.len() >= REWRITE_ENTRIES {
            self.commit(next)?;
        }
        Ok(())
    }

    /// Adds a decoded entry to the next transaction, and commits that once it is large enough. Entries that may have
    /// made the store fail before share a transaction only with those of the same piece.
    fn add_decoded(
        &mut self,
        next: &mut NextTransaction,
        entry: DecodedEntry,
        done: Option<OnApplied>,
    ) -> Result<(), Fault> {
        let piece = self.shared.failed_entries.piece(entry.part, entry.id.index).map(|piece| (entry.part, piece));
        if piece != next.piece || next.rewrites.has(entry.part) {
            self.commit(next)?;
            next.piece = piece;
        }
        next.bytes += entry.action.bytes();
        if let Some(table) = entry.action.table().filter(|table| next.tables.insert(*table)) {
            next.bytes += self.shared.table_bytes(table) as usize;
        }
        next.entries.push(entry);
        next.callbacks.push(done);
        if next.bytes >= self.shared.options.unpacked_bytes {
            self.commit(next)?;
        }
        Ok(())
    }

    /// Commits the next transaction and the rewrites after it, and leaves `next` empty.
    fn commit(&mut self, next: &mut NextTransaction) -> Result<(), Fault> {
        let NextTransaction { entries, callbacks, rewrites, .. } = std::mem::take(next);
        self.commit_entries(entries, callbacks)?;
        self.flush(Scope::Above(self.shared.options.buffer_bytes + self.shared.options.unpacked_bytes))?;
        for (done, outcome) in rewrites.callbacks.into_iter().zip(self.rewrite(&rewrites.entries)?) {
            answer(done, outcome);
        }
        Ok(())
    }

    /// If the content of an entry makes the transaction fail, each entry gets a transaction of its own.
    fn commit_entries(
        &mut self,
        mut entries: Vec<DecodedEntry>,
        callbacks: Vec<Option<OnApplied>>,
    ) -> Result<(), Fault> {
        if entries.is_empty() {
            return Ok(());
        }
        let outcomes = match self.try_commit(&entries) {
            Ok(outcomes) => outcomes,
            Err(Fault::Statement(reason)) => {
                let count = entries.len();
                tracing::warn!(%reason, entries = count, "a transaction failed, applying its entries one by one");
                let mut outcomes = Vec::with_capacity(count);
                for entry in &mut entries {
                    outcomes.extend(self.commit_alone(entry)?);
                }
                outcomes
            }
            Err(fault) => return Err(fault),
        };
        for (done, outcome) in callbacks.into_iter().zip(outcomes) {
            answer(done, outcome);
        }
        Ok(())
    }

    /// Applies one entry alone. If it fails again, it is refused, which all replicas do alike.
    fn commit_alone(&mut self, entry: &mut DecodedEntry) -> Result<Vec<ApplyOutcome>, Fault> {
        match self.try_commit(std::slice::from_ref(entry)) {
            Err(Fault::Statement(reason)) => {
                tracing::error!(part = %entry.part, entry = %entry.id, %reason, "a committed entry cannot be applied");
                entry.action = Action::Rejected(reason);
                self.try_commit(std::slice::from_ref(entry))
            }
            result => result,
        }
    }
}
