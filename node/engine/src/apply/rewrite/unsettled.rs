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

    /// One of them that is not the entry's own, and has made one of the writes with these `_idx`.
    pub(super) fn other_writer<I: IntoIterator<Item = u64>>(
        &self,
        entry: &DecodedEntry,
        writes: impl FnOnce() -> I,
    ) -> Option<TxnId> {
        let LedgerOp::Write { parts, .. } = &entry.ledger.as_ref().filter(|_| !self.0.is_empty())?.op else {
            return None;
        };
        let own = parts.first()?.writer.map(|writer| writer.txn);
        writes().into_iter().map(Stamp::of_row).find_map(|(stamp, slot)| {
            let (txn, first) = *self.0.get(&(entry.part, slot))?;
            (first <= stamp && Some(txn) != own).then_some(txn)
        })
    }
}

impl Applier {
    /// Another unsettled transaction that has deleted some of the rows which the entry would delete.
    pub(super) fn deleter_of_some(&self, entry: &RewriteEntry) -> Result<Option<TxnId>, Fault> {
        let unsettled = Unsettled::of(self, entry.table, &self.plan(slice::from_ref(&entry.append)));
        let Some(since) = unsettled.since().filter(|_| self.catalog.learned.has_past(entry.table)) else {
            return Ok(None);
        };
        let deletion = Deletion { part: entry.append.part, table: entry.table, rows: &entry.gone };
        let writes = self.write(|connection, _, _| deletion.earlier_deletions(connection, since))?;
        Ok(unsettled.other_writer(&entry.append, || writes))
    }
}
