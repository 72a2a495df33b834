//! Transactions that belong to no gateway. Their client keeps them alive, and any gateway adds rows to them or commits them.
//!
//! Such requests run side by side, so none can undo its writes. Instead its parts have keys, by which a retry completes it.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use raftduck_model::hash::key_digest;
use raftduck_model::ledger::{Owner, TxnId};
use raftduck_model::{BodyDigest, PartitionId, TableId};
use raftduck_txn::{Call, Coordinator, HomeRecord, Reply};
use tokio::time::Instant;

use super::{Commit, CommitKey, Transaction, end};
use crate::control::Control;
use crate::keeper::{MAX_AGE, State};
use crate::route::{AppendError, Part};
use crate::write_error::WriteError;

impl Transaction {
    /// One that [`Self::detach`] can hand over to its client.
    pub fn detachable(control: &Control, caller: Option<u64>, home: Option<PartitionId>) -> Self {
        let mut transaction = Self::new(control, caller, home);
        transaction.owner.is_detached = true;
        transaction
    }

    /// Leaves it open, for as long as its client renews it.
    pub fn detach(&self, deadline: Instant) -> BoxFuture<'_, Result<TxnId, WriteError>> {
        Box::pin(async move {
            self.undo_failed(deadline).await?;
            self.record(deadline).await?;
            self.id().filter(|_| State::end(&self.state, State::Left)).ok_or(WriteError::Aborted)
        })
    }

    /// Takes up a detached transaction for one request, which `request` tells from its others.
    pub fn resume(
        control: &Control,
        caller: Option<u64>,
        id: TxnId,
        request: String,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Self, WriteError>> {
        Box::pin(async move {
            let open = |reply| if let Reply::Open(records) = reply { Some(records) } else { None };
            let records = control.router.call_ledger(id.home, Call::Open, open, deadline).await.map_err(unwritten)?;
            let begun = records.into_iter().find_map(|record| match record {
                HomeRecord::Open { txn, begun, owner: Owner { is_detached: true, caller: own, .. }, .. } => {
                    (txn == id && own == caller).then_some(begun)
                }
                _ => None,
            });
            let begun =
                begun.filter(|begun| control.router.stamp() < begun.later_by(MAX_AGE)).ok_or(WriteError::Aborted)?;
            let mut transaction = Self::detachable(control, caller, Some(id.home));
            transaction.request = Some(request);
            transaction.draft.lock().recorded = Some((id, begun));
            transaction.coordinator = transaction.keep(Coordinator::resume(id, begun)).into();
            Ok(transaction)
        })
    }

    /// Gives the parts the keys that they have in each attempt of the request.
    pub(super) fn name_parts(request: &str, txn: TxnId, parts: &mut [Part]) {
        let mut ordinals = BTreeMap::<PartitionId, u32>::new();
        for part in parts {
            let ordinal = ordinals.entry(part.partition).and_modify(|ordinal| *ordinal += 1).or_default();
            part.key = key_digest(TableId::OF_TRANSACTIONS, &format!("{txn}\0{request}\0{ordinal}"));
            part.digest = BodyDigest(part.rows.into());
        }
    }

    /// Commits a resumed transaction. After [`Commit::Duplicate`], it is still open.
    pub fn commit_resumed(&self, key: CommitKey, deadline: Instant) -> BoxFuture<'_, Result<Commit, WriteError>> {
        Box::pin(async move {
            let (txn, router) = (self.id().ok_or(WriteError::Aborted)?, &self.control.router);
            let intents = router.intents(deadline).await.map_err(unwritten)?;
            for (partition, intent) in intents.into_iter().filter(|(_, intent)| intent.txn == txn) {
                intent.tables.iter().for_each(|table| self.note_write(*table));
                let mut coordinator = self.coordinator(txn.home).lock();
                coordinator.send_to(partition);
                coordinator.observe(intent.first, intent.last);
            }
            self.commit(key, 0, deadline).await
        })
    }

    pub fn is_resumed(&self) -> bool {
        self.request.is_some()
    }

    /// Rolls a resumed transaction back for all of its requests.
    pub fn abandon(&self, deadline: Instant) -> BoxFuture<'_, Result<(), WriteError>> {
        Box::pin(async move {
            self.roll_back();
            end(&self.control, self.id().ok_or(WriteError::Aborted)?, deadline).await.map(drop)
        })
    }
}

fn unwritten(error: AppendError) -> WriteError {
    WriteError::Unwritten(error.nothing_written())
}
