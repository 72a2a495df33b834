//! Named locks, which transactions of all gateways hold until they end.
//!
//! A lock is a key with the list of its grants. Others remove a grant only when its transaction's home has no open
//! record of it any more. Such a transaction can no longer commit, so a frozen gateway does no harm when it returns.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use raftduck_model::PartitionId;
use raftduck_model::hash::body_digest;
use raftduck_model::kv::{self, Change, Compare, Expected};
use raftduck_model::ledger::TxnId;
use raftduck_txn::{Claim, Resource, Status};
use raftduck_wire::http::Consistency;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::{Savepoint, Transaction};
use crate::advisory::AdvisoryLock;
use crate::control::Control;
use crate::keeper::State;
use crate::keys::{KeyReader, transact_own};
use crate::running::Wanted;
use crate::wait::Wait;
use crate::write_error::WriteError;

/// With more values in all grants of a lock, a claim becomes exclusive.
const MOST_VALUES: usize = 8 << 10;
/// From so many grants on, each new one looks for one that a dead gateway has left.
const MANY_GRANTS: usize = 32;
const FIRST_PAUSE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE: Duration = Duration::from_millis(50);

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
    /// The statement that waits for other holders. Without one, it does not wait.
    pub statement: Option<&'a Control>,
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
    /// [`WriteError::Blocked`] if another holds the lock, and it does not wait or its time is up.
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
            if let Err(WriteError::Blocked { .. } | WriteError::LockTimeout { .. }) = granted {
                self.locks.lock().retain(|name, claim| name != request.name || claim.is_some());
            }
            let (name, granted) = (request.name.to_owned(), granted?);
            let added = if granted == Claim::Exclusive { Claim::Exclusive } else { request.claim };
            self.lock_history.lock().push((name.clone(), added));
            self.locks.lock().insert(name, Some(granted));
            self.check_alive()
        })
    }

    async fn acquire(&self, txn: TxnId, request: &LockRequest<'_>) -> Result<Claim, WriteError> {
        let LockRequest { name, session, statement, deadline, .. } = *request;
        let (partition, resource) =
            (partition_of(&self.control, name)?, Resource::NamedLock(body_digest(name.as_bytes()).0));
        let begin_wait = |statement| {
            let mut wait = Wait::new(statement, self.party(), deadline);
            wait.queue_for(partition, resource, request.claim.clone(), false);
            if let Some(lock) = AdvisoryLock::of(name, &request.claim) {
                wait.wanted = Wanted::Advisory(lock);
            }
            wait
        };
        // Claims of values rarely meet, so they join the queue only once they have.
        let mut wait = statement.filter(|_| request.claim.values() == 0).map(begin_wait);
        let (mut pause, mut ended) = (FIRST_PAUSE, Vec::new());
        loop {
            if let Some(wait) = &mut wait {
                wait.for_turn().await?;
            }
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
            let statement = statement.ok_or(WriteError::Blocked { holder })?;
            wait.get_or_insert_with(|| begin_wait(statement)).blocked_by(holder).await?;
            sleep(pause).await;
            pause = LONGEST_PAUSE.min(pause * 2);
        }
    }

    pub fn lock_count(&self) -> usize {
        self.locks.lock().len()
    }

    /// Those that it holds.
    pub fn advisory_locks(&self) -> Vec<AdvisoryLock> {
        if self.state.borrow().has_ended() {
            return Vec::new();
        }
        self.locks.lock().iter().filter_map(|(name, claim)| AdvisoryLock::of(name, claim.as_ref()?)).collect()
    }

    /// Gives a lock up before the transaction ends, or keeps only a weaker claim.
    pub fn unlock<'a>(
        &'a self,
        name: &'a str,
        kept: Option<Claim>,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), WriteError>> {
        self.lock_history.lock().retain(|(other, _)| other != name);
        Box::pin(self.weaken(name, kept, deadline))
    }

    /// Gives up what it has locked after a savepoint.
    pub(super) async fn roll_back_locks(&self, kept: usize, deadline: Instant) -> Result<(), WriteError> {
        let names = BTreeSet::from_iter(self.lock_history.lock().iter().skip(kept).map(|(name, _)| name.clone()));
        for name in names {
            self.weaken(&name, self.claim_before(&name, kept), deadline).await?;
        }
        self.lock_history.lock().truncate(kept);
        Ok(())
    }

    /// Of what it has claimed of a lock after a savepoint, it keeps only a part.
    pub fn narrow_lock<'a>(
        &'a self,
        name: &'a str,
        since: Savepoint,
        kept: Option<Claim>,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), WriteError>> {
        Box::pin(async move {
            let left =
                self.claim_before(name, since.locks).into_iter().chain(kept.clone()).reduce(|all, it| all.and(&it));
            // The grant of a resumed transaction also has the claims of its other requests.
            if self.is_resumed()
                || left == self.locks.lock().get(name).cloned().flatten()
                || left.as_ref().is_some_and(|claim| *claim == Claim::Exclusive || claim.values() > MOST_VALUES)
            {
                return Ok(());
            }
            self.weaken(name, left, deadline).await?;
            let mut history = self.lock_history.lock();
            let mut positions = 0..;
            history.retain(|(other, _)| positions.next() < Some(since.locks) || other != name);
            history.extend(kept.map(|claim| (name.to_owned(), claim)));
            Ok(())
        })
    }

    /// What it held of a lock when its history had this length.
    fn claim_before(&self, name: &str, length: usize) -> Option<Claim> {
        (self.lock_history.lock().iter().take(length))
            .filter(|(other, _)| other == name)
            .map(|(_, claim)| claim.clone())
            .reduce(|all, next| all.and(&next))
    }

    async fn weaken(&self, name: &str, kept: Option<Claim>, deadline: Instant) -> Result<(), WriteError> {
        self.locks.lock().insert(name.to_owned(), kept.clone());
        let weaken = |grant: &mut Grant| kept.clone().map(|claim| grant.claim = claim).is_some();
        let edit = |grants: &mut Vec<Grant>| grants.retain_mut(|grant| Some(grant.txn) != self.id() || weaken(grant));
        update(&self.control, name, deadline, edit).await?;
        self.locks.lock().retain(|other, claim| other != name || claim.is_some());
        Ok(())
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
}

fn partition_of(control: &Control, name: &str) -> Result<PartitionId, WriteError> {
    Ok(kv::bucket_of(name, control.view().meta.bucket_count().ok_or(WriteError::NotReady)?))
}

async fn is_open(control: &Control, txn: TxnId, deadline: Instant) -> Result<bool, WriteError> {
    Ok(matches!(control.router.status(txn, deadline).await.map_err(WriteError::Unwritten)?, Status::Open { .. }))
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
    let partition = partition_of(control, name)?;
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
        let compare = vec![Compare { key: key.clone(), expected }];
        let then = vec![Change { key: key.clone(), value }];
        let swapped = transact_own(control, partition, compare, then, deadline).await;
        if swapped.map_err(|error| WriteError::Unwritten(error.nothing_written()))? {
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
