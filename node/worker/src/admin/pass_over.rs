//! Passes over a log entry that cannot be applied. An administrator has every store with a replica of the partition
//! skip that entry.
//!
//! The entry stays in the log, and a record on the volume says that it is passed over. From then on the log reads as if
//! the entry were empty, also for replicas that copy it from this store. A replica that has the entry and was not told
//! to skip it stays blocked, so replicas never end up with different rows.

use std::collections::BTreeSet;
use std::sync::Arc;

use raftduck_consensus::machine::CommittedEntry;
use raftduck_consensus::recover;
use raftduck_model::hash::body_digest;
use raftduck_model::ledger::{LedgerOp, TxnId};
use raftduck_model::meta::Meta;
use raftduck_model::{Command, CommandBody, GroupId, LogId, PartitionId, Payload, ReplicaId, TableId};
use raftduck_wire::http::EntryReport;
use tokio::task::JoinError;

use crate::store::Store;
use crate::volume::VolumeError;

/// How many of a transaction's keys its description lists.
const DESCRIBED_KEYS: usize = 5;

/// Why an entry was not passed over. Nothing has changed, except perhaps after [`PassOverError::Unknown`].
#[derive(Debug, thiserror::Error)]
pub(crate) enum PassOverError {
    #[error("this store has no replica of partition {0}")]
    NoReplica(PartitionId),
    #[error("this store has applied entry {0}: the others can too, or their replicas have to be rebuilt from this one")]
    Applied(u64),
    /// The log has another entry at this index than the one that the administrator looked at.
    #[error("entry {index} is {found} here, not {asked}: look at it again")]
    OtherEntry { index: u64, found: String, asked: String },
    #[error("{0:?} is not an entry's number")]
    InvalidNumber(String),
    #[error("entry {0} splits the partition or says who its replicas are, which cannot be passed over")]
    Membership(u64),
    #[error(
        "entry {0} announces the columns of table {1:?}: without it, later rows are lost, though acknowledged. Give \
         the stores more memory, or drop the table first"
    )]
    NeededSchema(u64, String),
    #[error(
        "entry {0} has the outcome of a transaction, on which other partitions rely. It changes no rows, so it is not \
         the entry that blocks this one"
    )]
    Outcome(u64),
    #[error("the log cannot be read")]
    Log(#[from] std::io::Error),
    #[error(transparent)]
    Volume(#[from] VolumeError),
    #[error("it is not known whether the entry is passed over: try again")]
    Unknown(#[from] JoinError),
}

impl Store {
    /// Describes an entry, and whether this store's replica has applied it, passes over it or is blocked.
    ///
    /// # Errors
    /// If there is no replica, or if its log cannot be read.
    pub(crate) fn describe_entry(&self, partition: PartitionId, index: u64) -> Result<EntryReport, PassOverError> {
        let group = partition.group();
        // Partition 0 would be the meta group. A store that skipped one of its entries would have another catalog and
        // another partition map than the others.
        if group == GroupId::META || self.member.meta.borrow().replica_on(group, self.member.store).is_none() {
            return Err(PassOverError::NoReplica(partition));
        }
        let applied = self.engine.partition(partition).applied().index().0;
        let entry = recover::entry(&self.member.wal.group(group), index)?;
        let passed = entry.as_ref().is_some_and(|entry| self.member.host.passed_over().contains(group, entry.id));
        let blocked = self.engine.blocked().into_iter().find(|blocked| blocked.partition == partition);
        Ok(EntryReport {
            store: self.member.store,
            applied,
            number: entry.as_ref().map(entry_number),
            says: entry.as_ref().map(|entry| describe(entry, &self.member.meta.borrow())).unwrap_or_default(),
            passed,
            blocked: blocked.map(|blocked| blocked.to_string()),
        })
    }

    /// Passes over the entry from now on, so that the replica continues with the next one. `asked` is the number of the
    /// entry that the administrator looked at.
    pub(crate) async fn pass_over(
        self: &Arc<Self>,
        partition: PartitionId,
        index: u64,
        asked: &str,
    ) -> Result<(), PassOverError> {
        let group = partition.group();
        let report = self.describe_entry(partition, index)?;
        if report.passed {
            return Ok(());
        }
        let entry = recover::entry(&self.member.wal.group(group), index)?;
        let found = entry.as_ref().map(entry_number);
        if let Some(found) = found.filter(|found| found != asked) {
            return Err(PassOverError::OtherEntry { index, found, asked: asked.to_owned() });
        }
        if let Some(table) = entry.as_ref().and_then(|entry| announced_table(entry, &self.member.meta.borrow())) {
            return Err(PassOverError::NeededSchema(index, table));
        }
        if entry.as_ref().is_some_and(has_outcome) {
            return Err(PassOverError::Outcome(index));
        }
        if entry.is_some_and(|entry| matches!(entry.payload, Payload::Membership(_)) || entry.payload.cut().is_some()) {
            return Err(PassOverError::Membership(index));
        }
        // The entry may not have arrived here yet. It may still come from a store that was not told to skip it.
        let id = parse_log_id(asked, index).ok_or_else(|| PassOverError::InvalidNumber(asked.to_owned()))?;
        // A closed replica applies nothing, so it cannot apply the entry after the check that it has not.
        let store = self.clone();
        self.member.while_closed(group, move || store.record_passed_over(partition, id)).await?
    }

    fn record_passed_over(&self, partition: PartitionId, entry: LogId) -> Result<(), PassOverError> {
        if self.engine.partition(partition).applied().index().0 >= entry.index {
            return Err(PassOverError::Applied(entry.index));
        }
        let mut passed = self.records.passed()?;
        passed.entries.insert((partition.group(), entry));
        self.records.set_passed(&passed)?;
        self.member.host.passed_over().insert(partition.group(), entry);
        self.engine.unblock(partition);
        tracing::warn!(%partition, %entry, "an entry is passed over, as an administrator requested");
        Ok(())
    }
}

/// A text that identifies the entry. It is the same on every store.
fn entry_number(entry: &CommittedEntry) -> String {
    let content = match &entry.payload {
        Payload::Blank => 0,
        Payload::Command(bytes) | Payload::Membership(bytes) => body_digest(bytes).0,
    };
    format!("{}-{}-{content:016x}", entry.id.term, entry.id.leader)
}

/// The log id in an [`entry_number`].
fn parse_log_id(number: &str, index: u64) -> Option<LogId> {
    let mut parts = number.split('-');
    let (term, leader) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
    Some(LogId { term, leader: ReplicaId(leader), index })
}

/// The name of the table whose new version the entry announces. None if it announces none, or if the table was dropped.
fn announced_table(entry: &CommittedEntry, meta: &Meta) -> Option<String> {
    let Payload::Command(bytes) = &entry.payload else { return None };
    match Command::decode(bytes.clone()).ok()?.body {
        CommandBody::SetSchema(named) => meta.tables.get(&named.id).map(|table| table.name.clone()),
        _ => None,
    }
}

/// Whether the entry says if transactions commit. Without it, one could commit in some partitions only.
fn has_outcome(entry: &CommittedEntry) -> bool {
    let Payload::Command(bytes) = &entry.payload else { return false };
    Command::decode(bytes.clone()).ok().and_then(|command| command.ledger).is_some_and(|ledger| match ledger.op {
        LedgerOp::Commit(_)
        | LedgerOp::Settle { .. }
        | LedgerOp::Renew { .. }
        | LedgerOp::Abandon { .. }
        | LedgerOp::Abort { .. }
        | LedgerOp::Forget { .. } => true,
        // The partition's leader proposes a rollback or an expiry again.
        LedgerOp::Write { .. }
        | LedgerOp::Undo { .. }
        | LedgerOp::Expire { .. }
        | LedgerOp::Release { .. }
        | LedgerOp::Tick => false,
    })
}

/// What becomes of transactions without an entry that has this command.
fn consequence(op: &LedgerOp) -> Option<String> {
    match op {
        LedgerOp::Write { parts, .. } => {
            let txns = BTreeSet::from_iter(parts.iter().filter_map(|part| Some(part.writer?.txn)));
            let txns: Vec<String> = txns.iter().map(TxnId::to_string).collect();
            (!txns.is_empty()).then(|| format!("these transactions may commit without them: {}", txns.join(", ")))
        }
        LedgerOp::Undo { writer, after: Some(_), .. } => {
            Some(format!("transaction {} may commit with the writes that it rolls back", writer.txn))
        }
        _ => None,
    }
}

fn describe(entry: &CommittedEntry, meta: &Meta) -> String {
    let command = match &entry.payload {
        Payload::Blank => return "nothing".to_owned(),
        Payload::Membership(_) => return "who the partition's replicas are".to_owned(),
        Payload::Command(bytes) => Command::decode(bytes.clone()),
    };
    let table = |id: TableId| match meta.tables.get(&id) {
        Some(table) => format!("table {:?}", table.name),
        None => format!("table {id}, which was dropped"),
    };
    let consequence = command.as_ref().ok().and_then(|command| consequence(&command.ledger.as_ref()?.op));
    let content = match command.map(|command| command.body) {
        Ok(CommandBody::Append(append)) => {
            let rows: u64 = append.parts.iter().map(|part| u64::from(part.rows)).sum();
            format!("{rows} rows of {} from {} requests", table(append.table), append.parts.len())
        }
        Ok(CommandBody::Rewrite(rewrite) | CommandBody::Upsert(rewrite, _)) => {
            let (gone, come) = (rewrite.gone.rows(), rewrite.part.rows);
            format!("{gone} rows of {} go, and {come} come", table(rewrite.table))
        }
        Ok(CommandBody::Tier(_)) => "a step in moving rows to a file or back".to_owned(),
        Ok(CommandBody::Empty) => "a step of a transaction".to_owned(),
        Ok(CommandBody::SetSchema(named)) => format!("version {} of {}", named.version, table(named.id)),
        Ok(CommandBody::Transaction(transaction) | CommandBody::Maintenance(transaction)) => {
            let changes = transaction.then.iter().chain(&transaction.otherwise);
            let keys = changes.map(|change| String::from_utf8_lossy(&change.key)).take(DESCRIBED_KEYS);
            format!("a transaction on keys: {}", keys.collect::<Vec<_>>().join(", "))
        }
        Ok(CommandBody::Cut(split)) => format!("the split that creates partition {}", split.child),
        Ok(CommandBody::DropTable(id)) => format!("{} is dropped", table(id)),
        Err(error) => format!("what this release cannot read ({error}): run the newer one that wrote it"),
    };
    [content].into_iter().chain(consequence).collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use raftduck_model::ledger::{LedgerCommand, Writer};
    use raftduck_model::{LogTime, SchemaVersion, Stamp, Table};

    use super::*;

    #[test]
    fn an_outcome_is_needed_and_a_rollback_to_a_savepoint_names_its_transaction() {
        let entry = |op| {
            let ledger = Some(LedgerCommand { stamp: Stamp::FIRST, op });
            let command = Command { ledger, ..Command::new(LogTime(1), CommandBody::Empty) };
            CommittedEntry { id: LogId::default(), payload: Payload::Command(command.encode()), done: None }
        };
        let txn = TxnId { home: PartitionId(2), number: 7 };
        assert!(has_outcome(&entry(LedgerOp::Settle { commits: vec![(txn, Stamp::FIRST)] })));
        let undo =
            entry(LedgerOp::Undo { writer: Writer { txn, epoch: 1 }, after: Some(Stamp::FIRST), begun: Stamp::MAX });
        assert!(!has_outcome(&undo) && describe(&undo, &Meta::default()).contains(&txn.to_string()));
    }

    /// Regression: after such an entry was passed over, all replicas refused later rows of that version, although
    /// clients had been told that the rows were stored.
    #[test]
    fn an_entry_that_announces_a_table_is_needed_until_the_table_is_dropped() {
        let table =
            Table { id: TableId(1), name: "t".into(), version: SchemaVersion(2), columns: vec![], ..Table::default() };
        let entry = |body| {
            let payload = Payload::Command(Command::new(LogTime(1), body).encode());
            CommittedEntry { id: LogId::default(), payload, done: None }
        };
        let mut meta = Meta::default();
        meta.tables.insert(table.id, table.clone());
        assert_eq!(announced_table(&entry(CommandBody::SetSchema(table.clone())), &meta), Some("t".to_owned()));
        assert_eq!(announced_table(&entry(CommandBody::DropTable(table.id)), &meta), None);
        meta.tables.clear();
        assert_eq!(announced_table(&entry(CommandBody::SetSchema(table)), &meta), None);
    }
}
