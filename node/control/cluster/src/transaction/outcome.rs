//! Finds out about any gateway's transaction by its id, or ends it.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::{BoxFuture, try_join};
use raftduck_model::hash::key_digest;
use raftduck_model::ledger::{LedgerOp, Owner, TxnId, Writer};
use raftduck_model::{BodyDigest, Feature, Stamp, TableId};
use raftduck_txn::{Call, HomeRecord, Intent, Reply, Status, Verdict};
use tokio::time::Instant;

use super::{CommitKey, Transaction, verdict};
use crate::control::Control;
use crate::write_error::WriteError;

const COMMITTED: BodyDigest = BodyDigest(1);
/// Taking a transaction's key with this digest keeps it from ever committing.
const ABORTED: BodyDigest = BodyDigest(2);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    InProgress,
    Committed,
    Aborted,
    /// It has ended, and its commit would be under the key of its request.
    Ended,
}

/// A transaction that has been writing for a second or longer.
pub struct OpenTransaction {
    pub id: TxnId,
    pub owner: Owner,
    /// The stamp of its first write.
    pub begun: Stamp,
    pub waits_for: Option<TxnId>,
    pub tables: BTreeSet<TableId>,
}

impl CommitKey {
    /// For a transaction without a client's key, so that [`outcome`] finds its commit.
    pub fn of_transaction(txn: TxnId) -> Self {
        Self { home: txn.home, key: key_digest(TableId::OF_TRANSACTIONS, &format!("\0{txn}")), body: COMMITTED }
    }
}

/// The answer is final unless the transaction is in progress. It is right as long as idempotency keys are kept.
pub fn outcome(control: &Control, txn: TxnId, deadline: Instant) -> BoxFuture<'_, Result<Outcome, WriteError>> {
    Box::pin(async move {
        let key = CommitKey::of_transaction(txn);
        if let Status::Open { .. } = control.router.status(txn, deadline).await.map_err(WriteError::Unwritten)? {
            return Ok(Outcome::InProgress);
        }
        if txn.number & 1 == 0 {
            return Ok(Outcome::Ended);
        }
        // Its commit may still be on its way.
        Transaction::new(control, None, Some(txn.home)).commit(CommitKey { body: ABORTED, ..key }, 0, deadline).await?;
        Ok(match control.router.committed(key.home, key.key, deadline).await.map_err(WriteError::Unwritten)? {
            Some(found) if found.body == COMMITTED => Outcome::Committed,
            Some(_) => Outcome::Aborted,
            None => Outcome::InProgress,
        })
    })
}

/// The open transactions of all gateways.
pub fn list(control: &Control, deadline: Instant) -> BoxFuture<'_, Result<Vec<OpenTransaction>, WriteError>> {
    Box::pin(async move {
        let open = |reply| if let Reply::Open(records) = reply { Some(records) } else { None };
        let router = &control.router;
        let both = try_join(router.call_all_ledgers(Call::Open, open, deadline), router.intents(deadline));
        let (records, intents) = both.await.map_err(|error| WriteError::Unwritten(error.nothing_written()))?;
        let (mut tables, meta) = (BTreeMap::<TxnId, BTreeSet<TableId>>::new(), control.outside().view().meta.clone());
        for (_, intent) in intents {
            tables.entry(intent.txn).or_default().extend(intent.tables);
        }
        for (holder, table) in meta.tables.keys().filter_map(|table| Some((meta.holder(*table)?, *table))) {
            tables.entry(holder).or_default().insert(table);
        }
        let listed = records.into_values().flatten().filter_map(|record| {
            let HomeRecord::Open { txn: id, begun, waits_for, owner, .. } = record else { return None };
            Some(OpenTransaction { id, owner, begun, waits_for, tables: tables.remove(&id).unwrap_or_default() })
        });
        Ok(listed.collect())
    })
}

/// Rolls back a transaction that is listed as open. Returns whether it was.
pub fn end(control: &Control, txn: TxnId, deadline: Instant) -> BoxFuture<'_, Result<bool, WriteError>> {
    Box::pin(async move {
        let Status::Open { begun, .. } = control.router.status(txn, deadline).await.map_err(WriteError::Unwritten)?
        else {
            return Ok(false);
        };
        let has_records = control.view().meta.has(Feature::AbortRecords);
        let op = if has_records { LedgerOp::Abort { txn } } else { LedgerOp::Abandon { txn, begun, forced: true } };
        let call = Call::Propose { op, after: begun };
        let answer = control.router.call_ledger(txn.home, call, verdict, deadline).await;
        let is_aborted = answer.map_err(|error| WriteError::Unwritten(error.nothing_written()))? == Verdict::Aborted;
        if is_aborted {
            // Partitions would only ask its home once its writes are old.
            let intents = control.router.intents(deadline).await.unwrap_or_default();
            let undo = |(partition, Intent { txn, epoch, first, last, .. })| {
                let op = LedgerOp::Undo { writer: Writer { txn, epoch }, after: None, begun: first };
                (partition, Call::Propose { op, after: last })
            };
            let calls = intents.into_iter().filter(|(_, intent)| intent.txn == txn).map(undo).collect();
            control.router.call_ledgers(calls, verdict, deadline).await;
        }
        Ok(is_aborted)
    })
}
