//! Finds the transaction that stands in the way of a write: until it is settled, its writes may still be undone.

use std::collections::BTreeMap;
use std::slice;

use raftduck_model::kv::KeyView;
use raftduck_model::ledger::{LedgerOp, TxnId};
use raftduck_model::{PartitionId, Slot, Stamp, TableId};
use raftduck_txn::Ledger;

use super::RewriteEntry;
use super::deletion::Deletion;
use crate::apply::Applier;
use crate::apply::plan::{DecodedEntry, TransactionPlan};
use crate::fault::Fault;

/// The transactions with unsettled writes to a table, each with its first stamp.
pub(super) struct Unsettled(BTreeMap<(PartitionId, Slot), (TxnId, Stamp)>);

impl Unsettled {
    /// Those of the plan's partitions, after its entries.
    pub(super) fn of(applier: &Applier, table: TableId, plan: &TransactionPlan) -> Self {
        let mut found = BTreeMap::new();
        for (&partition, since) in &plan.values {
            let state = applier.shared.partitions.get(partition);
            let intents = Ledger { partition, keys: KeyView { before: &*state.0.values.lock(), since } }.intents();
            let intents = intents.into_iter().filter(|intent| intent.tables.contains(&table));
            found.extend(intents.map(|intent| ((partition, intent.slot), (intent.txn, intent.first))));
        }
        Self(found)
    }

    /// The lowest stamp of their writes.
    pub(super) fn since(&self) -> Option<Stamp> {
        self.0.values().map(|(_, first)| *first).min()
    }

    /// Whether one that is not the entry's own has written to its partition.
    pub(super) fn has_others(&self, entry: &DecodedEntry) -> bool {
        let mut here = self.0.range((entry.part, Slot::NONE)..=(entry.part, Slot::MAX));
        here.any(|(_, (txn, _))| Some(*txn) != writer(entry))
    }

    /// One of them that is not the entry's own, and has made one of the writes with these `_idx`.
    pub(super) fn other_writer<I: IntoIterator<Item = u64>>(
        &self,
        entry: &DecodedEntry,
        writes: impl FnOnce() -> I,
    ) -> Option<TxnId> {
        let own = writer(entry);
        if self.0.is_empty() || entry.ledger.is_none() {
            return None;
        }
        writes().into_iter().map(Stamp::of_row).find_map(|(stamp, slot)| {
            let (txn, first) = *self.0.get(&(entry.part, slot))?;
            (first <= stamp && Some(txn) != own).then_some(txn)
        })
    }
}

fn writer(entry: &DecodedEntry) -> Option<TxnId> {
    let LedgerOp::Write { parts, .. } = &entry.ledger.as_ref()?.op else { return None };
    Some(parts.first()?.writer?.txn)
}

impl Applier {
    /// Another unsettled transaction that has deleted some of the rows which the entry would delete.
    pub(super) fn deleter_of_some(&self, entry: &RewriteEntry) -> Result<Option<TxnId>, Fault> {
        let unsettled = Unsettled::of(self, entry.table, &self.plan(slice::from_ref(&entry.append)));
        let Some(since) = unsettled.since().filter(|_| self.catalog.learned.has_past(entry.table)) else {
            return Ok(None);
        };
        let (table, part) = (entry.table, entry.append.part);
        let listed = Deletion::of_listed(table, &Vec::from_iter(entry.gone.iter().map(|row| (part, row, 0))))?;
        let Some(deletion) = listed.or_else(|| Deletion::of_spans(table, part, &entry.gone, 0)) else {
            return Ok(None);
        };
        let writes = self.write(|connection, _, _| deletion.earlier_deletions(connection, since))?;
        Ok(unsettled.other_writer(&entry.append, || writes))
    }
}
