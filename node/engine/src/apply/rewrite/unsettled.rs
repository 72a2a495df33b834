//! Finds the transaction that stands in the way of a write: until it is settled, its writes may still be undone.

use std::collections::BTreeMap;
use std::slice;

use raftduck_duckdb::Fault;
use raftduck_model::ledger::{LedgerOp, TxnId};
use raftduck_model::{Slot, Stamp};

use super::deletion::Deletion;
use crate::apply::Applier;
use crate::apply::plan::{DecodedEntry, TransactionPlan};

/// The other transactions with unsettled writes to an entry's table and partition, each with its first stamp.
#[derive(Default)]
pub(super) struct Unsettled(BTreeMap<Slot, (TxnId, Stamp)>);

impl Unsettled {
    /// For the entry at this position of the plan.
    pub(super) fn of(plan: &TransactionPlan, position: usize, entry: &DecodedEntry) -> Self {
        let (table, own, intents) = (entry.action.table(), writer(entry), plan.intents.get(&position));
        let others = intents.into_iter().flatten().filter(|intent| Some(intent.txn) != own);
        let others = others.filter(|intent| table.is_some_and(|table| intent.tables.contains(&table)));
        Self(others.map(|intent| (intent.slot, (intent.txn, intent.first))).collect())
    }

    /// The lowest stamp of their writes, if there are any.
    pub(super) fn since(&self) -> Option<Stamp> {
        self.0.values().map(|(_, first)| *first).min()
    }

    /// One of them that has made one of the writes with these `_idx`.
    pub(super) fn writer<I: IntoIterator<Item = u64>>(&self, writes: impl FnOnce() -> I) -> Option<TxnId> {
        if self.0.is_empty() {
            return None;
        }
        writes().into_iter().map(Stamp::of_row).find_map(|(stamp, slot)| {
            let (txn, first) = *self.0.get(&slot)?;
            (first <= stamp).then_some(txn)
        })
    }
}

fn writer(entry: &DecodedEntry) -> Option<TxnId> {
    let LedgerOp::Write { parts, .. } = &entry.ledger.as_ref()?.op else { return None };
    Some(parts.first()?.writer?.txn)
}

impl Applier {
    /// Another unsettled transaction that has deleted some of the rows which the entry would delete.
    pub(in crate::apply) fn deleter_of_some(&self, entry: &DecodedEntry) -> Result<Option<TxnId>, Fault> {
        let (Some(change), Some(table), part) = (&entry.change, entry.action.table(), entry.part) else {
            return Ok(None);
        };
        let unsettled = Unsettled::of(&self.plan(slice::from_ref(entry)), 0, entry);
        let slices = self.shared.partitions.get(part).slices(table);
        let of_slices =
            || slices.iter().filter(|slice| slice.may_have(&change.gone)).filter_map(|slice| slice.deleted_by);
        if let Some(deleter) = unsettled.writer(of_slices) {
            return Ok(Some(deleter));
        }
        let Some(since) = unsettled.since().filter(|_| self.catalog.learned.has_past(table)) else {
            return Ok(None);
        };
        let listed =
            Deletion::of_listed(&self.shared, table, &Vec::from_iter(change.gone.iter().map(|row| (part, row, 0))))?;
        let Some(deletion) = listed.or_else(|| Deletion::of_spans(&self.shared, table, part, &change.gone, 0)) else {
            return Ok(None);
        };
        let writes = self.write(|connection, _, _| deletion.earlier_deletions(connection, since))?;
        Ok(unsettled.writer(|| writes))
    }
}
