//! A transaction's home, whose log decides whether it commits.
//!
//! A short transaction has no record before its commit, and one that is given up needs none: the home raises its
//! *floor*, and refuses all that began up to there. A longer transaction gets a record before the floor can reach it.

use std::time::Duration;

use raftduck_model::ledger::{Commit, Owner, TxnId};
use raftduck_model::{LogTime, PartitionId, Stamp};
use serde::{Deserialize, Serialize};

use super::Ledger;
use super::records::Key;
use super::update::{Draft, Verdict};

/// A transaction whose gateway is silent for this long is given up. Commits are kept as long, since forgetting one
/// raises the floor too.
pub const ABANDONED_AFTER: Duration = Duration::from_secs(10);

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HomeRecord {
    Open {
        txn: TxnId,
        renewed: LogTime,
        begun: Stamp,
        /// The floor when the record was made.
        floor: Stamp,
        waits_for: Option<TxnId>,
        owner: Owner,
    },
    Committed {
        txn: TxnId,
        at: LogTime,
        stamp: Stamp,
        partitions: Vec<PartitionId>,
    },
    /// It was ended from outside. The record stays until the floor can pass it without harm to others.
    Aborted {
        txn: TxnId,
        at: LogTime,
        begun: Stamp,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    /// It may still commit, and has no record.
    Unrecorded,
    Open {
        begun: Stamp,
        waits_for: Option<TxnId>,
    },
    Committed(Stamp),
    /// It will never commit, or all partitions have settled it.
    Gone,
}

impl HomeRecord {
    /// Whether it has not changed for [`ABANDONED_AFTER`].
    pub fn is_old(&self, now: LogTime) -> bool {
        let (Self::Open { renewed: since, .. } | Self::Committed { at: since, .. } | Self::Aborted { at: since, .. }) =
            self;
        Duration::from_micros(now.0.saturating_sub(since.0)) >= ABANDONED_AFTER
    }
}

impl Ledger<'_> {
    /// The status of a transaction that has a write with the stamp `written`.
    pub fn status(self, txn: TxnId, written: Stamp) -> Status {
        match self.get(Key::HomeRecord(txn)) {
            Some(HomeRecord::Committed { stamp, .. }) if written < stamp => Status::Committed(stamp),
            Some(HomeRecord::Open { begun, floor, waits_for, .. }) if written > floor => {
                Status::Open { begun, waits_for }
            }
            // The floor is read last, since the record may be forgotten meanwhile.
            None if written > self.clock().floor => Status::Unrecorded,
            _ => Status::Gone,
        }
    }
}

impl Draft<'_> {
    pub(super) fn commit(&mut self, commit: &Commit, stamp: Stamp, is_key_used: bool) -> Verdict {
        let Commit { txn, begun, ref partitions, .. } = *commit;
        if let Some(HomeRecord::Committed { stamp, .. }) = self.now().get(Key::HomeRecord(txn)) {
            return Verdict::Committed(stamp);
        }
        if is_key_used {
            return Verdict::Duplicate;
        }
        if self.now().status(txn, begun) == Status::Gone {
            return Verdict::Aborted;
        }
        let record = HomeRecord::Committed { txn, at: self.time, stamp, partitions: partitions.clone() };
        self.put(Key::HomeRecord(txn), &record);
        self.clock.committed = stamp;
        self.settle(&[(txn, stamp)]);
        Verdict::Committed(stamp)
    }

    pub(super) fn renew(&mut self, txn: TxnId, begun: Stamp, waits_for: Option<TxnId>, owner: Owner) -> Verdict {
        let floor = match self.now().get(Key::HomeRecord(txn)) {
            Some(HomeRecord::Committed { stamp, .. }) => return Verdict::Committed(stamp),
            Some(HomeRecord::Aborted { .. }) => return Verdict::Aborted,
            Some(HomeRecord::Open { floor, .. }) => floor,
            None => self.clock.floor,
        };
        if begun <= floor {
            return Verdict::Aborted;
        }
        self.put(Key::HomeRecord(txn), &HomeRecord::Open { txn, renewed: self.time, begun, floor, waits_for, owner });
        Verdict::Done
    }

    pub(super) fn abandon(&mut self, txn: TxnId, begun: Stamp, is_forced: bool) -> Verdict {
        match self.now().get(Key::HomeRecord(txn)) {
            Some(HomeRecord::Committed { stamp, .. }) => Verdict::Committed(stamp),
            Some(record @ HomeRecord::Aborted { .. }) if !record.is_old(self.time) => Verdict::Aborted,
            Some(record) if !is_forced && !record.is_old(self.time) => Verdict::Done,
            _ => {
                self.delete(Key::HomeRecord(txn));
                self.clock.floor = self.clock.floor.max(begun);
                Verdict::Aborted
            }
        }
    }

    /// Does nothing without a record.
    pub(super) fn abort(&mut self, txn: TxnId) -> Verdict {
        match self.now().get(Key::HomeRecord(txn)) {
            None => Verdict::Done,
            Some(HomeRecord::Committed { stamp, .. }) => Verdict::Committed(stamp),
            Some(HomeRecord::Open { begun, .. } | HomeRecord::Aborted { begun, .. }) => {
                self.put(Key::HomeRecord(txn), &HomeRecord::Aborted { txn, at: self.time, begun });
                Verdict::Aborted
            }
        }
    }

    pub(super) fn forget(&mut self, txn: TxnId) {
        match self.now().get(Key::HomeRecord(txn)) {
            Some(HomeRecord::Committed { stamp, .. }) => self.clock.floor = self.clock.floor.max(stamp),
            // Its commit may still be on its way.
            Some(HomeRecord::Aborted { .. }) => return,
            Some(HomeRecord::Open { .. }) | None => {}
        }
        self.delete(Key::HomeRecord(txn));
    }
}
