//! What a gateway knows of one of its transactions, and the calls that follow from it.

use std::collections::BTreeMap;

use raftduck_model::ledger::{Commit, KeyedRequest, LedgerOp, Owner, TxnId, Writer};
use raftduck_model::{PartitionId, Partitioning, Stamp, TableId};

use crate::call::Call;

#[derive(Clone, Debug)]
pub struct Coordinator {
    writer: Writer,
    /// The lowest stamp of its intents, once a partition has named one.
    begun: Option<Stamp>,
    /// Later writes and the commit get higher stamps.
    last: Stamp,
    /// The partitions that may have writes of it, each with the number of the last that was sent there.
    partitions: BTreeMap<PartitionId, u64>,
    sent: u64,
    /// The version of the map that `partitions` follows.
    splits: u32,
}

/// A point to which a transaction can roll back. The default is its beginning.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Savepoint {
    /// Writes before it have stamps up to this one, and later writes have higher ones.
    pub stamp: Stamp,
    sent: u64,
}

impl Coordinator {
    pub fn new(txn: TxnId) -> Self {
        let writer = Writer { txn, epoch: 0 };
        Self { writer, begun: None, last: Stamp::default(), partitions: BTreeMap::new(), sent: 0, splits: 0 }
    }

    /// Goes on with a transaction beside other coordinators. None of them may roll back to a savepoint.
    pub fn resume(txn: TxnId, begun: Stamp) -> Self {
        // The first coordinator has not come so far.
        Self { writer: Writer { txn, epoch: u32::MAX / 2 }, begun: Some(begun), last: begun, ..Self::new(txn) }
    }

    /// Adds writes for the coordinator that has [delegated](Self::delegate) them. It may do nothing else.
    pub fn delegated(writer: Writer, after: Stamp) -> Self {
        Self { writer, last: after, ..Self::new(writer.txn) }
    }

    pub fn id(&self) -> TxnId {
        self.writer.txn
    }

    pub fn begun(&self) -> Option<Stamp> {
        self.begun
    }

    /// Adds the partitions that have inherited its writes by the splits up to this map. Call it before each write, and before
    /// a rollback, whose calls have to name the map.
    pub fn follow(&mut self, map: Partitioning) {
        for split in map.splits_since(self.splits) {
            if let Some(sent) = self.partitions.get(&split.parent).copied() {
                self.partitions.entry(split.child).and_modify(|own| *own = sent.max(*own)).or_insert(sent);
            }
        }
        self.splits = self.splits.max(map.splits);
    }

    /// Call it before a write is sent. Returns its writer, and the stamp above which it has to be.
    pub fn send_to(&mut self, partition: PartitionId) -> (Writer, Stamp) {
        self.sent += 1;
        self.partitions.insert(partition, self.sent);
        (self.writer, self.last)
    }

    /// Like [`Self::send_to`], for any number of writes that others send to these partitions, or to their later children.
    /// [Observe](Self::observe) their highest stamp once all are answered, or else roll back.
    pub fn delegate(&mut self, partitions: impl IntoIterator<Item = PartitionId>) -> (Writer, Stamp) {
        for partition in partitions {
            self.send_to(partition);
        }
        (self.writer, self.last)
    }

    /// Takes the first and last stamp of the transaction's intent from a partition's answer to a write.
    pub fn observe(&mut self, first: Stamp, last: Stamp) {
        self.begun = Some(self.begun.map_or(first, |begun| begun.min(first)));
        self.last = self.last.max(last);
    }

    /// Only valid while each write has been answered or undone.
    pub fn savepoint(&self) -> Savepoint {
        Savepoint { stamp: self.last, sent: self.sent }
    }

    /// Each call has to be repeated until it is [`crate::Verdict::Done`], before the transaction goes on. Its answer
    /// has to be [observed](Self::observe) like that of a write.
    pub fn roll_back_to(&mut self, savepoint: Savepoint) -> Vec<(PartitionId, Call)> {
        // The calls get an epoch of their own, so that a late one does not undo the writes that follow.
        self.writer.epoch += 1;
        let calls = self.undo(savepoint.sent, Some(savepoint.stamp));
        self.writer.epoch += 1;
        calls
    }

    /// The calls that follow those of [`Self::roll_back_to`], for the tables whose first write came after the savepoint.
    pub fn release(&self, savepoint: Savepoint, tables: Vec<TableId>) -> Vec<(PartitionId, Call)> {
        let writer = Writer { epoch: self.writer.epoch.saturating_sub(1), ..self.writer };
        self.to_partitions_since(savepoint.sent, LedgerOp::Release { writer, tables })
    }

    /// These calls only save time: partitions also undo a transaction that is no longer renewed. They must not be made
    /// while a commit may be on its way.
    pub fn roll_back(&self) -> Vec<(PartitionId, Call)> {
        self.undo(0, None)
    }

    fn undo(&self, sent: u64, after: Option<Stamp>) -> Vec<(PartitionId, Call)> {
        self.to_partitions_since(sent, LedgerOp::Undo { writer: self.writer, after, begun: Stamp::MAX })
    }

    fn to_partitions_since(&self, sent: u64, op: LedgerOp) -> Vec<(PartitionId, Call)> {
        let call = Call::Propose { op, after: self.last };
        let written = self.partitions.iter().filter(|(_, last)| **last > sent);
        written.map(|(partition, _)| (*partition, call.clone())).collect()
    }

    /// The call to its home that keeps it alive. None while it has not begun. A write may take longer to be answered
    /// than the home waits, so a transaction can also begin with any stamp of its home: [observe](Self::observe) that.
    pub fn renewal(&self, waits_for: Option<TxnId>, owner: Owner) -> Option<Call> {
        let op = LedgerOp::Renew { txn: self.id(), begun: self.begun?, waits_for, owner };
        Some(Call::Propose { op, after: self.last })
    }

    /// The call to its home that commits it, with a stamp above `after`. Each write must be answered or undone.
    pub fn commit(&self, requests: Vec<KeyedRequest>, after: Stamp) -> Call {
        // A transaction without an intent has nothing that a partition could have undone.
        let (begun, partitions) = (self.begun.unwrap_or(Stamp::MAX), self.partitions.keys().copied().collect());
        let op = LedgerOp::Commit(Commit { txn: self.id(), begun, partitions, requests });
        Call::Propose { op, after: after.max(self.last) }
    }

    /// The calls that tell the other partitions of its commit. They only save time: the partitions also ask the home.
    pub fn settle(&self, commit: Stamp) -> Vec<(PartitionId, Call)> {
        let call = Call::Propose { op: LedgerOp::Settle { commits: vec![(self.id(), commit)] }, after: commit };
        let others = self.partitions.keys().filter(|partition| **partition != self.id().home);
        others.map(|partition| (*partition, call.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use super::*;

    #[test]
    fn a_rollback_reaches_delegated_writes_after_a_split_and_outdates_their_writer() {
        let map = Partitioning::from(NonZeroU32::new(2).unwrap());
        let mut coordinator = Coordinator::new(TxnId { home: PartitionId(1), number: 1 });
        coordinator.observe(Stamp(5), Stamp(7));
        let before = coordinator.savepoint();
        let (writer, after) = coordinator.delegate(map.partitions());
        assert_eq!(Coordinator::delegated(writer, after).send_to(PartitionId(2)), (writer, before.stamp));

        coordinator.follow(map.at(1));
        assert_eq!(coordinator.roll_back_to(before).len(), 3);
        assert!(coordinator.send_to(PartitionId(1)).0.epoch > writer.epoch);
    }
}
