//! Divides waiting entries into few transactions, since each statement takes milliseconds.
//!
//! Only a partition's own entries have an order. So one whose next entry cannot join a transaction waits for the next,
//! while the others go on. Changes of a table's schema or history, and deletions of spans, each take one of their own,
//! but partitions share one to learn of versions that the physical table has already.
//! Partitions that a caller waits for go first, so that a statement need not wait for the followers of its other partitions.

use std::collections::{BTreeMap, BTreeSet, HashSet, VecDeque};
use std::mem::take;
use std::sync::Arc;

use raftduck_duckdb::Fault;
use raftduck_model::ledger::LedgerOp;
use raftduck_model::tier::TierChange;
use raftduck_model::{
    Append, Command, CommandBody, KeyDigest, LogId, LogTime, OnConflict, PartitionId, Payload, Rewrite, Split, Table,
    TableId, limits,
};

use super::{Applier, no_outcome, schema_change};
use crate::apply::decode::{self, Action, RowChange};
use crate::apply::entry::{EngineEntry, OnApplied, answer};
use crate::apply::plan::DecodedEntry;
use crate::apply::reply::ApplyOutcome;
use crate::write_buffer::Scope;

/// The limits of the rewrites in a transaction. Their primary keys are all in memory.
const REWRITE_ENTRIES: usize = 1_024;
const REWRITE_BYTES: usize = 8 << 20;
/// Deleting so many listed rows takes longer than a transaction of their own adds.
pub(super) const SLOW_DELETION_ROWS: usize = 1_024;
/// The highest index that the first entry of a log can have.
const FIRST_INDEX: u64 = 1;

type Queue = VecDeque<EngineEntry>;

/// How an entry is applied. All but the first two need a transaction of their own.
enum Step {
    Shared(DecodedEntry),
    /// A version that changes no physical table. It shares a transaction with those of other partitions.
    Learn(LogTime, Box<Table>),
    Alone(DecodedEntry),
    ChangePast(DecodedEntry),
    Cut(DecodedEntry, Split),
    Tier(DecodedEntry, TierChange),
    /// None drops the table.
    ChangeTable(LogTime, TableId, Option<Box<Table>>),
}

#[derive(Default)]
struct NextTransaction {
    entries: Vec<DecodedEntry>,
    /// The callbacks of the entries, in the same order.
    callbacks: Vec<Option<OnApplied>>,
    /// The memory that DuckDB needs for the entries, in bytes. That includes the fixed cost of each of `tables`.
    bytes: usize,
    tables: BTreeMap<TableId, WriteKind>,
    /// The piece of failed entries that these entries belong to. None for entries that have not failed before.
    piece: Option<(PartitionId, u64)>,
    /// The partitions with entries that undo writes. These have no rewrites.
    undoing: BTreeSet<PartitionId>,
    /// The idempotency keys of the rewrites, the decoded size of their new rows, and the rows that they delete.
    requests: HashSet<(PartitionId, KeyDigest)>,
    rewritten_bytes: usize,
    deleted_rows: usize,
    is_awaited: bool,
}

/// It is the same for all writes of a transaction to one table.
#[derive(Clone, Copy, PartialEq, Eq)]
struct WriteKind {
    checks_keys: bool,
    has_stamps: bool,
}

impl WriteKind {
    fn of(entry: &DecodedEntry) -> Self {
        let checks_keys = entry.change.as_ref().is_some_and(|change| change.on_conflict.is_some());
        Self { checks_keys, has_stamps: entry.ledger.is_some() }
    }
}

impl NextTransaction {
    fn admits(&self, entry: &DecodedEntry, piece: Option<(PartitionId, u64)>) -> bool {
        let kind = entry.action.table().and_then(|table| self.tables.get(&table));
        let suits_partition = match &entry.change {
            Some(change) => {
                !self.undoing.contains(&entry.part) && !self.requests.contains(&(entry.part, change.request))
            }
            None => !is_undo(entry) || self.requests.iter().all(|(part, _)| *part != entry.part),
        };
        self.entries.is_empty()
            || piece == self.piece && suits_partition && kind.is_none_or(|kind| *kind == WriteKind::of(entry))
    }

    fn add(&mut self, entry: DecodedEntry, done: Option<OnApplied>, table_bytes: impl FnOnce(TableId) -> u64) {
        self.bytes += entry.action.bytes();
        if let Some(table) = entry.action.table()
            && self.tables.insert(table, WriteKind::of(&entry)).is_none()
        {
            self.bytes += table_bytes(table) as usize;
        }
        if let Some(change) = &entry.change {
            self.requests.insert((entry.part, change.request));
            self.rewritten_bytes += entry.action.bytes();
            self.deleted_rows += change.gone.rows();
        } else if is_undo(&entry) {
            self.undoing.insert(entry.part);
        }
        self.is_awaited |= done.is_some();
        self.entries.push(entry);
        self.callbacks.push(done);
    }

    fn is_full(&self, most_bytes: usize) -> bool {
        self.bytes >= most_bytes
            || self.rewritten_bytes >= REWRITE_BYTES
            || self.deleted_rows >= limits::REWRITTEN_ROWS
            || self.requests.len() >= REWRITE_ENTRIES
    }
}

fn is_awaited(queue: &Queue) -> bool {
    queue.iter().any(|entry| entry.done.is_some())
}

fn is_slow(entry: &DecodedEntry) -> bool {
    entry.change.as_ref().is_some_and(|change| change.gone.rows() >= SLOW_DELETION_ROWS)
}

fn is_undo(entry: &DecodedEntry) -> bool {
    entry.ledger.as_ref().is_some_and(|command| matches!(command.op, LedgerOp::Undo { .. }))
}

impl Applier {
    /// Applies entries, which are in log order for each partition.
    pub(super) fn apply(&mut self, waiting: Vec<(PartitionId, EngineEntry)>) -> Result<(), Fault> {
        let mut queues = Vec::from_iter(self.queues(waiting)?);
        queues.sort_by_cached_key(|(_, queue)| !is_awaited(queue));
        while !queues.is_empty() {
            let mut next = NextTransaction::default();
            for (part, queue) in &mut queues {
                self.take_shared(&mut next, *part, queue)?;
            }
            self.commit(next)?;
            for (part, queue) in &mut queues {
                self.apply_unshared(*part, queue)?;
            }
            self.apply_learned(&mut queues)?;
            queues.retain(|(_, queue)| !queue.is_empty());
        }
        Ok(())
    }

    /// Leaves out the entries that are applied already, or cannot be.
    fn queues(&mut self, waiting: Vec<(PartitionId, EngineEntry)>) -> Result<BTreeMap<PartitionId, Queue>, Fault> {
        let mut queues = BTreeMap::<PartitionId, Queue>::new();
        for (part, entry) in waiting {
            if matches!(entry.payload, Payload::Blank) {
                self.shared.failed_entries.passed_over(part, entry.id);
            }
            if self.is_blocked(part, entry.id.index) {
                continue;
            }
            if !queues.contains_key(&part) {
                self.discard_staged(part)?;
            }
            let queue = queues.entry(part).or_default();
            let last = queue.back().map(|entry| entry.id).or_else(|| self.shared.partitions.get(part).applied().last);
            if last.is_none() && entry.id.index <= FIRST_INDEX {
                self.finish_removal(part)?;
            }
            if last.is_some_and(|last| entry.id.index <= last.index) {
                answer(entry.done, ApplyOutcome::AppliedBefore);
            } else if self.follows(part, last, entry.id) {
                queue.push_back(entry);
            }
        }
        Ok(queues)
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

    /// Adds the first entries of a queue to the next transaction, and commits that whenever it is full. Entries that may
    /// have made the store fail before share a transaction only with those of the same piece.
    fn take_shared(&mut self, next: &mut NextTransaction, part: PartitionId, queue: &mut Queue) -> Result<(), Fault> {
        while let Some(Step::Shared(entry)) = self.first_step(part, queue) {
            let piece = self.shared.failed_entries.piece(part, entry.id.index).map(|piece| (part, piece));
            if !next.admits(&entry, piece) || next.is_awaited && is_slow(&entry) && !is_awaited(queue) {
                break;
            }
            next.piece = piece;
            next.add(entry, queue.pop_front().and_then(|entry| entry.done), |table| self.shared.table_bytes(table));
            if next.is_full(self.shared.options.unpacked_bytes) {
                self.commit(take(next))?;
            }
        }
        Ok(())
    }

    /// Applies the first entries of a queue, as long as they need transactions of their own.
    fn apply_unshared(&mut self, part: PartitionId, queue: &mut Queue) -> Result<(), Fault> {
        while let Some((step, id)) = self.first_step(part, queue).zip(queue.front().map(|entry| entry.id)) {
            let outcome = match step {
                Step::Shared(_) | Step::Learn(..) => break,
                Step::Alone(entry) => self.commit_entries(&[entry])?.pop().ok_or_else(no_outcome)?,
                Step::ChangePast(entry) => self.apply_to_past(entry)?,
                Step::Tier(entry, change) => self.change_tier(entry, change)?,
                Step::Cut(entry, split) => match self.cut(entry, split) {
                    Err(Fault::Statement(reason)) => {
                        self.shared.failed_entries.block(part, id, reason);
                        queue.clear();
                        break;
                    }
                    outcome => outcome?,
                },
                Step::ChangeTable(time, table, definition) => {
                    self.change_table(part, id, time, table, definition.as_deref())?
                }
            };
            answer(queue.pop_front().and_then(|entry| entry.done), outcome);
        }
        Ok(())
    }

    /// Applies the first entry of each queue that begins with a [`Step::Learn`]. A store that is behind has many of them.
    fn apply_learned(&mut self, queues: &mut [(PartitionId, Queue)]) -> Result<(), Fault> {
        let (mut entries, mut tables, mut callbacks) = (Vec::new(), Vec::new(), Vec::new());
        for (part, queue) in queues {
            if let Some(Step::Learn(time, table)) = self.first_step(*part, queue)
                && let Some(EngineEntry { id, done, .. }) = queue.pop_front()
            {
                self.settle(Scope::Table(table.id))?;
                entries.push(DecodedEntry::new(*part, id, time, Action::ChangeTable(table.id)));
                tables.push(*table);
                callbacks.push(done);
            }
        }
        if entries.is_empty() {
            return Ok(());
        }
        let outcomes = match self.learn_versions(&entries, &tables) {
            // Only an entry that is alone may be refused.
            Err(Fault::Statement(_)) => {
                let alone = entries.iter().zip(&tables);
                let alone = alone.map(|(it, table)| self.change_table(it.part, it.id, it.time, table.id, Some(table)));
                alone.collect::<Result<Vec<_>, Fault>>()?
            }
            outcomes => outcomes?,
        };
        callbacks.into_iter().zip(outcomes).for_each(|(done, outcome)| answer(done, outcome));
        Ok(())
    }

    /// Records in one transaction that each entry's partition knows its table. No partition may have two of them.
    fn learn_versions(&mut self, entries: &[DecodedEntry], tables: &[Table]) -> Result<Vec<ApplyOutcome>, Fault> {
        let (plan, shared, sizes) = (self.plan(entries), Arc::clone(&self.shared), schema_change::TableSizes::new());
        let (_no_checkpoint, (changes, committed)) =
            self.write_entries(entries, Some(&shared.schema_lock), |connection, catalog, journal| {
                let learned = shared.commit(connection, || {
                    let each = entries.iter().zip(tables);
                    each.map(|(entry, table)| schema_change::set_schema(connection, catalog, entry.part, table, &sizes))
                        .collect::<Result<Vec<_>, Fault>>()
                })?;
                journal.note(&plan);
                Ok(learned)
            })?;
        for (change, entry) in changes.into_iter().zip(entries) {
            change.apply_to(&mut self.catalog, entry.part);
        }
        let outcomes = self.publish(plan);
        drop(committed);
        Ok(outcomes)
    }

    /// Decodes the first entry of a queue. One that this build does not know blocks the partition.
    fn first_step(&self, part: PartitionId, queue: &mut Queue) -> Option<Step> {
        let EngineEntry { id, payload, .. } = queue.front()?;
        let without_command = |action| Some(Step::Shared(DecodedEntry::new(part, *id, LogTime::default(), action)));
        match payload {
            Payload::Blank => without_command(Action::Nothing),
            Payload::Membership(bytes) => without_command(Action::Membership(bytes.clone())),
            Payload::Command(bytes) => match Command::decode(bytes.clone()) {
                Ok(command) => Some(self.step_of(part, *id, command)),
                Err(error) => {
                    self.shared.failed_entries.block(part, *id, format!("it is not for this build: {error}"));
                    queue.clear();
                    None
                }
            },
        }
    }

    fn step_of(&self, part: PartitionId, id: LogId, Command { time, ledger, body }: Command) -> Step {
        let entry = DecodedEntry { ledger: ledger.map(Arc::new), ..DecodedEntry::new(part, id, time, Action::Nothing) };
        let action = match body {
            CommandBody::Empty if self.may_change_past(&entry) => return Step::ChangePast(entry),
            CommandBody::Empty => Action::Nothing,
            CommandBody::Cut(split) => return Step::Cut(entry, split),
            CommandBody::Tier(change) => return Step::Tier(entry, change),
            CommandBody::Append(append) => decode::append(&self.catalog, part, append),
            CommandBody::Transaction(transaction) => Action::Transaction(transaction),
            CommandBody::Maintenance(transaction) => Action::Maintenance(transaction),
            CommandBody::Rewrite(rewrite) => return self.rewrite_step(entry, rewrite, None),
            CommandBody::Upsert(rewrite, action) => return self.rewrite_step(entry, rewrite, Some(action)),
            CommandBody::SetSchema(table) => {
                let is_stored =
                    self.catalog.physical(table.id).is_some_and(|it| it.definition.version >= table.version);
                return if is_stored && self.shared.failed_entries.piece(part, id.index).is_none() {
                    Step::Learn(time, Box::new(table))
                } else {
                    Step::ChangeTable(time, table.id, Some(Box::new(table)))
                };
            }
            CommandBody::DropTable(table) => return Step::ChangeTable(time, table, None),
        };
        Step::Shared(DecodedEntry { action, ..entry })
    }

    /// Inserts are undone together, like any other entries.
    fn may_change_past(&self, entry: &DecodedEntry) -> bool {
        entry.ledger.as_ref().is_some_and(|command| match &command.op {
            LedgerOp::Undo { writer, .. } => self.may_restore(entry.part, writer.txn),
            op => matches!(op, LedgerOp::Expire { .. }),
        })
    }

    fn rewrite_step(&self, entry: DecodedEntry, rewrite: Rewrite, on_conflict: Option<OnConflict>) -> Step {
        let Rewrite { table, version, part: sent, gone } = rewrite;
        let request = sent.key;
        // Whether a remembered key still counts depends on the outcomes of the entries before.
        let is_known = self.shared.partitions.get(entry.part).0.keys.lock().find(request).is_some();
        let step = if is_known || !gone.spans().is_empty() { Step::Alone } else { Step::Shared };
        let action = decode::append(&self.catalog, entry.part, Append { table, version, parts: vec![sent] });
        step(DecodedEntry { action, change: Some(Arc::new(RowChange { request, gone, on_conflict })), ..entry })
    }

    fn commit(&mut self, NextTransaction { entries, callbacks, .. }: NextTransaction) -> Result<(), Fault> {
        for (done, outcome) in callbacks.into_iter().zip(self.commit_entries(&entries)?) {
            answer(done, outcome);
        }
        self.flush(Scope::Above(self.shared.options.buffer_bytes + self.shared.options.unpacked_bytes))
    }
}
