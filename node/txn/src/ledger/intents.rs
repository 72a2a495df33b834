//! A partition's part in transactions: their writes, until these are settled or undone.

use std::collections::{BTreeMap, BTreeSet};

use raftduck_model::ledger::{PartWrite, TxnId, Writer};
use raftduck_model::{LogIndex, LogTime, PartitionId, Slot, Stamp, TableId};
use serde::{Deserialize, Serialize};

use super::Ledger;
use super::records::Key;
use super::update::{Draft, Effect, Verdict};
use crate::time_travel::CommittedSpan;
use crate::visibility::{Span, Visibility};

/// One entry undoes writes of about this size.
const UNDO_STEP_BYTES: u64 = 16 << 20;

/// The writes of a transaction whose outcome the partition has not logged.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Intent {
    pub txn: TxnId,
    /// The entry that began it, and its time.
    pub index: LogIndex,
    pub since: LogTime,
    pub epoch: u32,
    pub slot: Slot,
    pub first: Stamp,
    pub last: Stamp,
    pub tables: Vec<TableId>,
    /// It only remains to be undone.
    pub is_aborted: bool,
    /// The stamps that divide the writes into steps, and the bytes after the last.
    steps: Vec<Stamp>,
    step_bytes: u64,
}

impl Intent {
    pub fn spans(&self, partition: PartitionId) -> impl Iterator<Item = Span> {
        let Self { slot, first, last, .. } = *self;
        self.tables.iter().map(move |table| Span { table: *table, partition, slot, first, last })
    }

    fn add(&mut self, table: TableId, stamp: Stamp, bytes: u64) {
        if self.step_bytes >= UNDO_STEP_BYTES {
            self.steps.push(self.last);
            self.step_bytes = 0;
        }
        (self.last, self.step_bytes) = (stamp, self.step_bytes.saturating_add(bytes));
        if !self.tables.contains(&table) {
            self.tables.push(table);
        }
    }
}

impl Ledger<'_> {
    /// The intent that takes this writer's writes.
    pub fn intent_of(self, writer: Writer) -> Option<Intent> {
        self.intent(writer.txn).filter(|intent| intent.epoch == writer.epoch && !intent.is_aborted)
    }
}

impl Visibility {
    /// What it sees of a table's applied rows. `intents` are those of the same entries.
    pub fn as_applied(&self, table: TableId, intents: impl IntoIterator<Item = (PartitionId, Intent)>) -> Self {
        let mut applied = Self { is_stale: false, ..self.clone() };
        if self.is_stale {
            for (partition, intent) in intents {
                // Without an end, the result is the same after the transaction's next write.
                let spans = intent.spans(partition).map(|span| Span { last: Stamp::MAX, ..span });
                applied.hidden.extend(spans.filter(|span| span.table == table));
            }
        }
        applied
    }
}

impl Draft<'_> {
    pub(super) fn write(&mut self, table: TableId, first: Stamp, parts: &[PartWrite]) -> Vec<Option<u64>> {
        let mut history = self.now().history(table);
        let write = |(place, part): (u64, &PartWrite)| {
            let stamp = first.plus(place);
            let slot = match part.writer {
                Some(writer) => self.add_write(writer, table, stamp, part.bytes)?,
                None => {
                    (history.committed, self.clock.committed) = (stamp, stamp);
                    Slot::NONE
                }
            };
            history.written = stamp;
            if part.deletes {
                history.deleted = stamp;
                history.mark(self.time, stamp);
            }
            Some(stamp.row_index(slot))
        };
        let indexes = (0..).zip(parts).map(write).collect();
        self.put(Key::Table(table), &history);
        indexes
    }

    fn add_write(&mut self, writer: Writer, table: TableId, stamp: Stamp, bytes: u64) -> Option<Slot> {
        let mut intent = self.intent_or_new(writer, stamp).filter(|it| !it.is_aborted && it.epoch == writer.epoch)?;
        intent.add(table, stamp, bytes);
        self.put(Key::Intent(writer.txn), &intent);
        Some(intent.slot)
    }

    /// The writer's intent, or a new one, which the caller has to store. None if no slot is free.
    fn intent_or_new(&mut self, Writer { txn, epoch }: Writer, stamp: Stamp) -> Option<Intent> {
        if let Some(intent) = self.now().intent(txn) {
            return Some(Intent { epoch: intent.epoch.max(epoch), ..intent });
        }
        let slot = self.take_slot()?;
        Some(Intent {
            txn,
            index: self.index,
            since: self.time,
            epoch,
            slot,
            first: stamp,
            last: stamp,
            tables: Vec::new(),
            is_aborted: false,
            steps: Vec::new(),
            step_bytes: 0,
        })
    }

    /// Slots are taken in turn, so the intents are read about once in each turn.
    fn take_slot(&mut self) -> Option<Slot> {
        let last = self.clock.slot;
        let mut next = (0..Slot::MAX.0).map(|step| Slot((last.0 + step) % Slot::MAX.0 + 1));
        (self.clock.slot, self.clock.free_slots) = if self.clock.free_slots > 0 {
            (next.next()?, self.clock.free_slots - 1)
        } else {
            let taken = BTreeSet::from_iter(self.now().intents().iter().map(|intent| intent.slot));
            (next.find(|slot| !taken.contains(slot))?, next.take_while(|slot| !taken.contains(slot)).count() as u16)
        };
        Some(self.clock.slot)
    }

    /// Undoes the newest step. A rollback to a savepoint leaves an intent in any case, which refuses late writes.
    pub(super) fn undo(
        &mut self,
        writer: Writer,
        stamp: Stamp,
        after: Option<Stamp>,
        begun: Stamp,
    ) -> (Effect, Verdict) {
        let found = if after.is_some() { self.intent_or_new(writer, stamp) } else { self.now().intent(writer.txn) };
        let Some(mut intent) = found.filter(|intent| intent.first <= begun) else {
            return (Effect::None, if after.is_some() { Verdict::Aborted } else { Verdict::Done });
        };
        if after.is_some() && (intent.is_aborted || intent.epoch > writer.epoch) {
            return (Effect::None, Verdict::Aborted);
        }
        let end = after.unwrap_or_default().max(intent.first.previous());
        let kept = intent.steps.pop_if(|step| *step > end).unwrap_or(end);
        let undone = intent.spans(self.now().partition).map(|span| Span { first: kept.plus(1), ..span });
        let undone = undone.filter(|span| span.first <= span.last).collect();
        if after.is_none() && kept == end {
            self.delete(Key::Intent(intent.txn));
            self.note_undone(intent.tables, stamp);
        } else {
            let (last, is_aborted) = (intent.last.min(kept), after.is_none());
            // Later writes begin a step, since the size of this one is unknown.
            let step_bytes = if kept == end { intent.step_bytes } else { UNDO_STEP_BYTES };
            self.put(Key::Intent(writer.txn), &Intent { last, is_aborted, step_bytes, ..intent });
        }
        (Effect::Undo(undone), if kept == end { Verdict::Done } else { Verdict::Unfinished })
    }

    /// A late command finds a later epoch, and does nothing.
    pub(super) fn release(&mut self, writer: Writer, tables: &[TableId], stamp: Stamp) {
        let Some(mut intent) = self.now().intent_of(writer) else { return };
        let released = intent.tables.extract_if(.., |table| tables.contains(table)).collect();
        self.put(Key::Intent(writer.txn), &intent);
        self.note_undone(released, stamp);
    }

    /// Readers then get a snapshot above the undone writes, which needs no filter.
    fn note_undone(&mut self, tables: Vec<TableId>, stamp: Stamp) {
        for table in tables {
            let mut history = self.now().history(table);
            history.committed = stamp;
            self.put(Key::Table(table), &history);
        }
        self.clock.committed = stamp;
    }

    pub(super) fn settle(&mut self, commits: &[(TxnId, Stamp)]) {
        let mut by_table = BTreeMap::<TableId, Vec<CommittedSpan>>::new();
        for &(txn, stamp) in commits {
            // An intent that began later comes from a write that arrived after the first one was settled.
            let Some(intent) = self.now().intent(txn).filter(|it| !it.is_aborted && it.first < stamp) else { continue };
            self.delete(Key::Intent(txn));
            self.clock.committed = self.clock.committed.max(stamp);
            for span in intent.spans(self.now().partition) {
                by_table.entry(span.table).or_default().push(CommittedSpan { span, stamp });
            }
        }
        by_table.iter().for_each(|(table, commits)| self.record_commits(*table, commits));
    }
}
