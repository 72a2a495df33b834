//! What a recovery means for transactions. Each partition goes on from another point of its log, so one that has
//! committed may lack writes, or be undone where it was not settled.

use std::collections::BTreeMap;

use raftduck_model::kv::{Changes, KeyValues, KeyView};
use raftduck_model::meta::Meta;
use raftduck_model::{Command, LogIndex, PartitionId, Stamp, TableId};
use raftduck_txn::Ledger;
use serde::{Deserialize, Serialize};

/// A partition's ledger at the end of a replica's log.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct LedgerReport {
    pub stamp: Stamp,
    /// The replica has all writes up to this stamp, and their outcomes.
    pub settled: Stamp,
    /// The stamp of each table's newest write or commit.
    pub tables: BTreeMap<TableId, Stamp>,
}

/// The transactions of which only a part may be left.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Incomplete {
    /// All that committed up to this stamp are whole. None if that is known of no stamp.
    pub after: Option<Stamp>,
    /// The tables of which a part of a later one is left.
    pub tables: Vec<String>,
}

/// Brings a ledger from a store's file to the end of the log.
pub(super) struct Replay {
    pub partition: PartitionId,
    pub keys: Changes,
}

impl Replay {
    /// A commit counts even if its idempotency key was used. No partition keeps the writes of such a transaction.
    pub(super) fn apply(&mut self, command: &Command, index: LogIndex) {
        if let Some(op) = &command.ledger {
            let changes = self.read(|ledger| ledger.apply(op, index, command.time, false).changes);
            self.keys.extend(changes.into_iter().map(|change| (change.key, (index, change.value))));
        }
    }

    /// None if the log has no stamps.
    pub(super) fn report(&self) -> Option<LedgerReport> {
        let report = self.read(|ledger| LedgerReport {
            stamp: ledger.stamp(),
            settled: ledger.intents().iter().map(|intent| intent.first.previous()).fold(ledger.stamp(), Stamp::min),
            tables: ledger.histories().iter().map(|it| (it.table, it.written.max(it.committed))).collect(),
        });
        (report.stamp >= Stamp::FIRST).then_some(report)
    }

    fn read<T>(&self, read: impl FnOnce(Ledger<'_>) -> T) -> T {
        read(Ledger { partition: self.partition, keys: KeyView { before: &KeyValues::default(), since: &self.keys } })
    }
}

/// Takes the ledger with which each partition goes on, and whether it may have lost entries.
pub(super) fn incomplete(recovered: &Meta, ledgers: &[(Option<&LedgerReport>, bool)]) -> Option<Incomplete> {
    let shortened = ledgers.iter().filter(|(_, may_have_lost)| *may_have_lost);
    let after = shortened.map(|(ledger, _)| ledger.map(|ledger| ledger.settled).unwrap_or_default()).min()?;
    let is_later = |table| ledgers.iter().filter_map(|(ledger, _)| (*ledger)?.tables.get(table)).any(|it| *it > after);
    let tables = recovered.tables.iter().filter(|(id, _)| is_later(*id));
    let tables: Vec<String> = tables.map(|(_, table)| table.qualified_name().to_string()).collect();
    (!tables.is_empty()).then(|| Incomplete { after: (after >= Stamp::FIRST).then_some(after), tables })
}
