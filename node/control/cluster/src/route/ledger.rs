//! Calls to the partitions' ledgers of transactions.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures::future::BoxFuture;
use raftduck_model::ledger::TxnId;
use raftduck_model::{BodyDigest, KeyDigest, PartitionId, Stamp, TableId};
use raftduck_txn::{Call, Committed, HomeRecord, Intent, Reply, Status};
use tokio::time::Instant;

use super::result::{AppendError, Failure};
use super::{Part, PermanentFailure, Router};

pub type PartitionFilter<'a> = dyn Fn(&PartitionId) -> bool + Sync + 'a;

impl Router {
    /// The highest stamp that this gateway has heard of. Its writes get higher ones.
    pub fn stamp(&self) -> Stamp {
        Stamp(self.stamp.load(Ordering::Relaxed))
    }

    pub(crate) fn timeline(&self) -> u64 {
        self.view.borrow().meta.timeline()
    }

    pub fn observe(&self, stamp: Stamp) {
        self.stamp.fetch_max(stamp.0, Ordering::Relaxed);
    }

    /// Makes the calls, and picks what is wanted from each reply.
    pub async fn call_ledgers<T>(
        &self,
        calls: Vec<(PartitionId, Call)>,
        pick: impl Fn(Reply) -> Option<T>,
        deadline: Instant,
    ) -> Vec<Result<T, AppendError>> {
        let part = |(partition, call)| {
            let data = serde_json::to_vec(&call).unwrap_or_default().into();
            Part { partition, key: KeyDigest(0), digest: BodyDigest(0), rows: 0, data, gone: Bytes::new() }
        };
        let router = Self { is_for_ledger: true, ..self.clone() };
        let results = router.send_each(None, calls.into_iter().map(part).collect(), false, deadline).await;
        let unexpected = || Failure::Final(PermanentFailure::Invalid("its reply does not fit the call".to_owned()));
        (results.into_iter())
            .map(|result| {
                let reply = |bytes: &[u8]| serde_json::from_slice(bytes).ok().and_then(&pick).ok_or_else(unexpected);
                let picked = result.written.and_then(|written| reply(&written.reply));
                picked.map_err(|failure| AppendError::of(result.partition, failure))
            })
            .collect()
    }

    pub async fn call_ledger<T>(
        &self,
        partition: PartitionId,
        call: Call,
        pick: impl Fn(Reply) -> Option<T>,
        deadline: Instant,
    ) -> Result<T, AppendError> {
        let mut replies = self.call_ledgers(vec![(partition, call)], pick, deadline).await;
        replies.pop().unwrap_or_else(|| Err(AppendError::of(partition, Failure::Unknown)))
    }

    /// Asks every partition.
    pub async fn call_all_ledgers<T>(
        &self,
        call: Call,
        pick: impl Fn(Reply) -> Option<T>,
        deadline: Instant,
    ) -> Result<BTreeMap<PartitionId, T>, AppendError> {
        self.call_ledgers_where(&|_| true, call, pick, deadline).await
    }

    async fn call_ledgers_where<T>(
        &self,
        is_asked: &PartitionFilter<'_>,
        call: Call,
        pick: impl Fn(Reply) -> Option<T>,
        deadline: Instant,
    ) -> Result<BTreeMap<PartitionId, T>, AppendError> {
        let (call, pick) = (&call, &pick);
        let ask = |map| async move {
            let partitions: Vec<_> =
                self.view.borrow().meta.all_partitions().map(|partition| partition.id).filter(is_asked).collect();
            let calls = partitions.iter().map(|partition| (*partition, call.clone())).collect();
            let replies = self.by(map).call_ledgers(calls, pick, deadline).await;
            partitions.into_iter().zip(replies).map(|(partition, reply)| Ok((partition, reply?))).collect()
        };
        self.across_splits(deadline, ask).await
    }

    /// A snapshot with every commit that was acknowledged before the call.
    pub fn newest_commit(&self, deadline: Instant) -> BoxFuture<'_, Result<Stamp, AppendError>> {
        Box::pin(async move {
            let pick = |reply| if let Reply::Newest(stamp) = reply { Some(stamp) } else { None };
            Ok(self.call_all_ledgers(Call::Newest, pick, deadline).await?.into_values().max().unwrap_or_default())
        })
    }

    /// For each bucket and the replicated partition, the `_idx` up to which the table has only committed rows, and gains none.
    pub fn settled(
        &self,
        table: TableId,
        aligns: bool,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<BTreeMap<PartitionId, u64>, AppendError>> {
        Box::pin(async move {
            let (map, mut closed) = (self.map(), Stamp::default());
            if aligns || map.splits > 0 {
                // Otherwise an idle partition would hold back the others, at least those of its bucket.
                closed = self.newest_commit(deadline).await?;
                self.call_all_ledgers(Call::Close(closed), Some, deadline).await?;
            }
            let pick = |reply| if let Reply::Intents(unsettled) = reply { Some(unsettled) } else { None };
            let mut buckets = BTreeMap::new();
            for (partition, mut unsettled) in self.call_all_ledgers(Call::Intents, pick, deadline).await? {
                // A partition that is created later was not closed, unless by its parent.
                if partition != map.replicated() {
                    unsettled.stamp = unsettled.stamp.max(closed);
                }
                let least = buckets.entry(map.at(0).ancestor(partition)).or_insert(u64::MAX);
                *least = unsettled.settled(table).min(*least);
            }
            Ok(buckets)
        })
    }

    /// The transactions that each partition has not settled, and that may still commit.
    pub(crate) async fn intents(&self, deadline: Instant) -> Result<Vec<(PartitionId, Intent)>, AppendError> {
        self.intents_where(&|_| true, deadline).await
    }

    pub(crate) async fn intents_where(
        &self,
        is_asked: &PartitionFilter<'_>,
        deadline: Instant,
    ) -> Result<Vec<(PartitionId, Intent)>, AppendError> {
        let pick = |reply| if let Reply::Intents(unsettled) = reply { Some(unsettled.intents) } else { None };
        let all = self
            .call_ledgers_where(is_asked, Call::Intents, pick, deadline)
            .await
            .map_err(AppendError::nothing_written)?;
        let all = all.into_iter().flat_map(|(partition, intents)| intents.into_iter().map(move |it| (partition, it)));
        Ok(all.filter(|(_, intent)| !intent.is_aborted).collect())
    }

    /// What a transaction's home says about it.
    pub(crate) async fn status(&self, txn: TxnId, deadline: Instant) -> Result<Status, AppendError> {
        let call = Call::Status { txns: vec![(txn, Stamp::MAX)], closed: None };
        let first = |reply| if let Reply::Statuses(statuses) = reply { statuses.first().copied() } else { None };
        self.call_ledger(txn.home, call, first, deadline).await.map_err(AppendError::nothing_written)
    }

    /// Whether `KILL TRANSACTION` has just ended it. False if its home does not answer.
    pub(crate) fn was_killed(&self, txn: TxnId, deadline: Instant) -> BoxFuture<'_, bool> {
        let is_kill =
            move |record: &HomeRecord| matches!(record, HomeRecord::Aborted { txn: killed, .. } if *killed == txn);
        let pick = move |reply| if let Reply::Open(records) = reply { Some(records.iter().any(is_kill)) } else { None };
        Box::pin(async move { self.call_ledger(txn.home, Call::Open, pick, deadline).await.unwrap_or(false) })
    }

    /// What has taken effect under an idempotency key.
    pub fn committed(
        &self,
        home: PartitionId,
        key: KeyDigest,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Option<Committed>, AppendError>> {
        Box::pin(async move {
            let pick = |reply| if let Reply::Key(committed) = reply { Some(committed) } else { None };
            self.call_ledger(home, Call::Key(key), pick, deadline).await.map_err(AppendError::nothing_written)
        })
    }
}
