//! Named locks, which transactions of all gateways hold until they end.
//!
//! A lock is a key with the list of its grants. Others remove a grant only when its transaction's home has no open
//! record of it any more. Such a transaction can no longer commit, so a frozen gateway does no harm when it returns.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use raftduck_model::hash::body_digest;
use raftduck_model::kv::{self, Change, Compare, Expected};
use raftduck_model::ledger::TxnId;
use raftduck_model::{KeyDigest, TableId};
use raftduck_txn::Status;
use raftduck_wire::http::Consistency;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::Transaction;
use super::keeper::State;
use super::outcome::status;
use crate::control::Control;
use crate::keys::KeyReader;
use crate::write_error::WriteError;

/// With more values in all grants of a lock, a claim becomes exclusive.
const MOST_VALUES: usize = 8 << 10;
/// From so many grants on, each new one looks for one that a dead gateway has left.
const MANY_GRANTS: usize = 32;
const FIRST_PAUSE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE: Duration = Duration::from_millis(50);

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Claim {
    Shared,
    /// It excludes only the claims that have one of these hashes, and exclusive ones.
    Values(BTreeSet<u64>),
    Exclusive,
}

impl Claim {
    fn excludes(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Values(own), Self::Values(others)) => !own.is_disjoint(others),
            _ => [self, other].contains(&&Self::Exclusive),
        }
    }

    fn and(self, other: &Self) -> Self {
        match (self, other) {
            (Self::Values(own), Self::Values(others)) => Self::Values(&own | others),
            (Self::Shared, Self::Shared) => Self::Shared,
            _ => Self::Exclusive,
        }
    }

    fn values(&self) -> usize {
        if let Self::Values(values) = self { values.len() } else { 0 }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Grant {
    txn: TxnId,
    session: Option<u64>,
    claim: Claim,
}

pub struct LockRequest<'a> {
    pub name: &'a str,
    pub claim: Claim,
    /// The transactions of one session do not exclude each other.
    pub session: Option<u64>,
    /// It waits for other holders until then.
    pub patience: Instant,
    pub deadline: Instant,
}

/// Adds a grant and returns its claim, or returns a transaction that is in its way.
fn add(grants: &mut Vec<Grant>, mut new: Grant) -> Result<Claim, TxnId> {
    new.claim = grants.iter().filter(|old| old.txn == new.txn).fold(new.claim, |claim, old| claim.and(&old.claim));
    let txn = new.txn;
    let others = || grants.iter().filter(|old| old.txn != txn);
    if others().map(|grant| grant.claim.values()).sum::<usize>() + new.claim.values() > MOST_VALUES {
        new.claim = Claim::Exclusive;
    }
    let mut rivals = others().filter(|old| old.session.is_none() || old.session != new.session);
    if let Some(rival) = rivals.find(|old| old.claim.excludes(&new.claim)) {
        return Err(rival.txn);
    }
    grants.retain(|old| old.txn != new.txn);
    grants.push(new.clone());
    Ok(new.claim)
}

impl Transaction {
    /// # Errors
    /// [`WriteError::Blocked`] if another still holds the lock when the patience ends.
    pub fn lock<'a>(&'a self, request: LockRequest<'a>) -> BoxFuture<'a, Result<(), WriteError>> {
        Box::pin(async move {
            let held = self.locks.lock().get(request.name).cloned().flatten();
            if held.is_some_and(|held| request.claim.clone().and(&held) == held) {
                return self.check_alive();
            }
            let txn = self.register(request.deadline).await?;
            // It is released even if the answer to the request is lost.
            self.locks.lock().entry(request.name.to_owned()).or_default();
            let granted = self.acquire(txn, &request).await;
            State::end(&self.state, State::Open);
            if let Err(WriteError::Blocked { .. }) = granted {
                self.locks.lock().retain(|name, claim| name != request.name || claim.is_some());
            }
            self.locks.lock().insert(request.name.to_owned(), Some(granted?));
            self.check_alive()
        })
    }

    async fn acquire(&self, txn: TxnId, request: &LockRequest<'_>) -> Result<Claim, WriteError> {
        let LockRequest { name, session, patience, deadline, .. } = *request;
        let (began, mut pause, mut ended) = (Instant::now(), FIRST_PAUSE, Vec::new());
        loop {
            let attempt = |grants: &mut Vec<Grant>| {
                grants.retain(|grant| !ended.contains(&grant.txn));
                let oldest = grants.first().filter(|_| grants.len() >= MANY_GRANTS).map(|grant| grant.txn);
                (add(grants, Grant { txn, session, claim: request.claim.clone() }), oldest)
            };
            let holder = match update(&self.control, name, deadline, attempt).await? {
                (Ok(claim), oldest) => {
                    let (control, names) = (self.control.clone(), vec![name.to_owned()]);
                    oldest.map(|oldest| tokio::spawn(release_if_ended(control, oldest, names)));
                    return Ok(claim);
                }
                (Err(holder), _) => holder,
            };
            if !is_open(&self.control, holder, deadline).await? {
                ended.push(holder);
                continue;
            }
            self.check_alive()?;
            self.check_deadlock(holder, began, deadline).await?;
            if Instant::now() >= patience.min(deadline - 2 * LONGEST_PAUSE) {
                return Err(WriteError::Blocked { holder });
            }
            sleep(pause).await;
            pause = LONGEST_PAUSE.min(pause * 2);
        }
    }

    pub fn lock_count(&self) -> usize {
        self.locks.lock().len()
    }

    /// Gives a lock up before the transaction ends, or keeps only a weaker claim.
    pub fn unlock<'a>(
        &'a self,
        name: &'a str,
        kept: Option<Claim>,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), WriteError>> {
        Box::pin(async move {
            self.locks.lock().insert(name.to_owned(), kept.clone());
            let weaken = |grant: &mut Grant| kept.clone().map(|claim| grant.claim = claim).is_some();
            let edit =
                |grants: &mut Vec<Grant>| grants.retain_mut(|grant| Some(grant.txn) != self.id() || weaken(grant));
            update(&self.control, name, deadline, edit).await?;
            self.locks.lock().retain(|other, claim| other != name || claim.is_some());
            Ok(())
        })
    }

    /// Frees the locks of a transaction that has ended. Without this, the next to want each of them does. None if it has
    /// no locks.
    pub fn release_locks(&self) -> Option<impl Future<Output = ()> + use<>> {
        let names: Vec<String> = std::mem::take(&mut *self.locks.lock()).into_keys().collect();
        let (txn, control) = (self.id().filter(|_| !names.is_empty())?, self.control.clone());
        // A commit may be on its way, and other gateways go on with a resumed transaction.
        let is_over = *self.state.borrow() == State::RolledBack && self.request.is_none();
        Some(async move {
            if is_over { release(control, txn, names).await } else { release_if_ended(control, txn, names).await }
        })
    }

    /// Waits until no other transaction holds the table, or has written to it.
    pub fn wait_until_free(&self, table: TableId, patience: Instant) -> BoxFuture<'_, Result<(), WriteError>> {
        Box::pin(async move {
            let intents = self.control.router.intents(self.control.deadline()).await.map_err(WriteError::Unwritten)?;
            let writers = intents.into_iter().filter(|(_, intent)| intent.tables.contains(&table));
            let holder = self.control.view().meta.holder(table).map(|holder| (holder.home, holder));
            let others: Vec<_> = writers.map(|(partition, intent)| (partition, intent.txn)).chain(holder).collect();
            for (partition, other) in others {
                if Some(other) != self.id() {
                    self.wait_in(other, partition, patience).await?;
                }
            }
            Ok(())
        })
    }
}

async fn is_open(control: &Control, txn: TxnId, deadline: Instant) -> Result<bool, WriteError> {
    Ok(matches!(status(control, txn, deadline).await?, Status::Open { .. }))
}

async fn release_if_ended(control: Control, txn: TxnId, names: Vec<String>) {
    if let Ok(false) = is_open(&control, txn, control.deadline()).await {
        release(control, txn, names).await;
    }
}

async fn release(control: Control, txn: TxnId, names: Vec<String>) {
    let deadline = control.deadline();
    for name in names {
        if let Err(error) = update(&control, &name, deadline, |grants| grants.retain(|grant| grant.txn != txn)).await {
            tracing::debug!(%error, name, "a lock was not released");
        }
    }
}

/// Changes the grants of a lock atomically. `edit` runs again if another gateway has changed them meanwhile.
async fn update<T>(
    control: &Control,
    name: &str,
    deadline: Instant,
    edit: impl Fn(&mut Vec<Grant>) -> T,
) -> Result<T, WriteError> {
    let partition = kv::bucket_of(name, control.view().meta.bucket_count().ok_or(WriteError::NotReady)?);
    let key = Bytes::from([&kv::LOCKS, name.as_bytes()].concat());
    let _turn = control.lock_turns[body_digest(&key).0 as usize % control.lock_turns.len()].lock().await;
    loop {
        let reader = KeyReader { control, consistency: Consistency::Linearizable, deadline };
        let (found, _) = reader.get_beside(name, key.clone()).await.map_err(WriteError::Query)?;
        let stored = found.as_ref().map(|found| serde_json::from_slice(&found.value)).transpose();
        let old: Vec<Grant> = stored.map_err(WriteError::internal)?.unwrap_or_default();
        let mut new = old.clone();
        let outcome = edit(&mut new);
        if new == old {
            return Ok(outcome);
        }
        let value = Some(serde_json::to_vec(&new).map_err(WriteError::internal)?.into()).filter(|_| !new.is_empty());
        let expected = found.map_or(Expected::Absent, |found| Expected::Value(found.value));
        let swap = kv::Transaction {
            request: KeyDigest(rand::random()),
            compare: vec![Compare { key: key.clone(), expected }],
            then: vec![Change { key: key.clone(), value }],
            ..kv::Transaction::default()
        };
        let swapped = control.router.transact(partition, &swap, deadline).await;
        if swapped.map_err(|error| WriteError::Unwritten(error.nothing_written()))?.held {
            return Ok(outcome);
        }
    }
}

#[cfg(test)]
mod tests {
    use raftduck_model::PartitionId;

    use super::*;

    #[test]
    fn values_exclude_only_their_like_until_there_are_too_many() {
        let mut grants = Vec::new();
        let mut claim = |number, values: std::ops::Range<u64>| {
            let (txn, claim) = (TxnId { home: PartitionId(1), number }, Claim::Values(values.collect()));
            add(&mut grants, Grant { txn, session: None, claim }).map(|claim| claim.values()).map_err(|txn| txn.number)
        };
        assert_eq!([claim(1, 0..2), claim(2, 2..3), claim(1, 5..6), claim(2, 1..2)], [Ok(2), Ok(1), Ok(3), Err(1)]);
        assert_eq!(claim(1, 10..10 + MOST_VALUES as u64), Err(2));
    }
}
