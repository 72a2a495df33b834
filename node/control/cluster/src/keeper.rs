//! The task that keeps a transaction alive, and cleans up after a rollback.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use raftduck_model::ledger::{LedgerOp, Owner, TxnId};
use raftduck_model::{PartitionId, Stamp, limits};
use raftduck_txn::{ABANDONED_AFTER, Call, Coordinator, Reply, Verdict};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::route::{AppendError, Router};

/// A shorter transaction costs its home one entry. From its first renewal on, it is listed and can be ended.
const FIRST_RENEWAL: Duration = Duration::from_secs(1);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(2);
/// A transaction is rolled back this long after its first write, unless [`Keeper::needed_until`] is later.
pub(crate) const MAX_AGE: Duration = Duration::from_secs(12 * 60 * 60);

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum State {
    #[default]
    Open,
    /// Open, and it has waited for this transaction for a while.
    Waiting(TxnId),
    Committing,
    /// Committed, or left to its home to decide.
    Left,
    RolledBack,
}

impl State {
    pub(crate) fn has_ended(self) -> bool {
        !matches!(self, Self::Open | Self::Waiting(_))
    }

    /// Changes the state of a transaction that is open, and returns whether it was.
    pub(crate) fn end(state: &watch::Sender<Self>, next: Self) -> bool {
        let mut was_open = false;
        state.send_if_modified(|state| {
            was_open = !state.has_ended();
            was_open && std::mem::replace(state, next) != next
        });
        was_open
    }
}

/// A transaction as a node of the graph of waits.
#[derive(Clone)]
pub struct Party {
    pub(crate) id: TxnId,
    pub(crate) state: watch::Sender<State>,
}

impl Party {
    /// For a statement that waits before it has a transaction. It lasts until its state is [`State::RolledBack`].
    pub(crate) fn stand_in(router: Router, owner: Owner, home: PartitionId) -> Self {
        let (id, state) = (new_id(home, false), watch::Sender::default());
        let (coordinator, has_record) = (Arc::new(Mutex::new(Coordinator::new(id))), Arc::default());
        let needed_until = Arc::new(Mutex::new(Instant::now() + limits::STATEMENT_TIME));
        tokio::spawn(
            Keeper { router, needed_until, coordinator, owner, state: state.clone(), has_record, cleans_up: true }
                .run(),
        );
        Self { id, state }
    }
}

pub(crate) struct Keeper {
    pub router: Router,
    pub coordinator: Arc<Mutex<Coordinator>>,
    pub owner: Owner,
    pub state: watch::Sender<State>,
    pub has_record: Arc<AtomicBool>,
    /// The latest deadline of the statements that have written in it.
    pub needed_until: Arc<Mutex<Instant>>,
    /// False if other gateways may go on with the transaction.
    pub cleans_up: bool,
}

impl Keeper {
    pub(crate) async fn run(self) {
        let mut ended = self.state.subscribe();
        let is_over = |state: &State| matches!(state, State::Left | State::RolledBack);
        tokio::select! {
            () = self.keep_alive() => {}
            _ = ended.wait_for(is_over) => {}
            () = too_old(Instant::now() + MAX_AGE, &self.needed_until) => { State::end(&self.state, State::RolledBack); }
        }
        if *self.state.borrow() != State::RolledBack || !self.cleans_up {
            return;
        }
        let (txn, mut calls) = {
            let (map, mut coordinator) = (self.router.map(), self.coordinator.lock());
            coordinator.follow(map);
            (coordinator.id(), coordinator.roll_back())
        };
        let forget = Call::Propose { op: LedgerOp::Forget { txns: vec![txn] }, after: Stamp::default() };
        calls.extend(self.has_record.load(Ordering::Relaxed).then_some((txn.home, forget)));
        self.router.call_ledgers(calls, verdict, Instant::now() + ABANDONED_AFTER).await;
    }

    /// Returns once the home has given the transaction up.
    async fn keep_alive(&self) {
        let mut changes = self.state.subscribe();
        let (mut due, mut recorded) = (Instant::now() + FIRST_RENEWAL, None);
        loop {
            let holder = |state: &State| if let State::Waiting(holder) = state { Some(*holder) } else { None };
            drop(timeout_at(due, changes.wait_for(|state| holder(state) != recorded)).await);
            (due, recorded) = (Instant::now() + RENEWAL_INTERVAL, holder(&self.state.borrow()));
            let answer = Box::pin(self.renew(recorded, Instant::now() + ABANDONED_AFTER)).await;
            if answer == Ok(Verdict::Aborted) && State::end(&self.state, State::RolledBack) {
                return;
            }
        }
    }

    /// Tells the home that the transaction is alive.
    pub(crate) async fn renew(&self, waits_for: Option<TxnId>, deadline: Instant) -> Result<Verdict, AppendError> {
        let Self { router, coordinator, owner, has_record, .. } = self;
        let home = coordinator.lock().id().home;
        loop {
            let renewal = coordinator.lock().renewal(waits_for, owner.clone());
            if let Some(call) = renewal {
                has_record.store(true, Ordering::Relaxed);
                return router.call_ledger(home, call, verdict, deadline).await;
            }
            // It has not written yet, or its first write is not answered.
            let tick = Call::Propose { op: LedgerOp::Tick, after: router.stamp() };
            router.call_ledger(home, tick, verdict, deadline).await?;
            let stamp = router.stamp();
            coordinator.lock().observe(stamp, stamp);
        }
    }
}

/// Returns at `end`, or later if the transaction is still needed then.
async fn too_old(mut end: Instant, needed_until: &Mutex<Instant>) {
    loop {
        sleep_until(end).await;
        end = *needed_until.lock();
        if end <= Instant::now() {
            return;
        }
    }
}

pub(crate) fn verdict(reply: Reply) -> Option<Verdict> {
    if let Reply::Verdict(verdict) = reply { Some(verdict) } else { None }
}

/// The number begins with the time in milliseconds, which wraps after 50 days. It only decides who gives way.
/// Its lowest bit is `is_named`.
pub(crate) fn new_id(home: PartitionId, is_named: bool) -> TxnId {
    let millis = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
    TxnId { home, number: millis << u32::BITS | u64::from(rand::random::<u32>() << 1) | u64::from(is_named) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_transaction_is_not_too_old_while_its_statement_has_time() {
        let (now, pause) = (Instant::now(), Duration::from_millis(20));
        too_old(now, &Mutex::new(now)).await;
        assert!(timeout_at(Instant::now() + pause, too_old(now, &Mutex::new(now + MAX_AGE))).await.is_err());
    }
}
