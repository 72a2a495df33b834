//! The messages about transactions.

use raftduck_model::PartitionId;
use raftduck_model::ledger::{TxnId, Writer};
use serde::Serialize;

use crate::proto::store::{RowsPart, Txn};

impl From<TxnId> for Txn {
    fn from(TxnId { home, number }: TxnId) -> Self {
        Self { home: home.0, number }
    }
}

impl From<Txn> for TxnId {
    fn from(Txn { home, number }: Txn) -> Self {
        Self { home: PartitionId(home), number }
    }
}

impl RowsPart {
    /// A call to a partition's ledger.
    pub fn of_ledger(partition: PartitionId, call: &impl Serialize) -> Self {
        let data = serde_json::to_vec(call).unwrap_or_default().into();
        Self { partition: partition.0, ledger: true, data, ..Self::default() }
    }

    pub fn writer(&self) -> Option<Writer> {
        self.txn.map(|txn| Writer { txn: txn.into(), epoch: self.epoch })
    }
}
