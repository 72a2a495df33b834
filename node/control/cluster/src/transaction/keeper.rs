//! The task that keeps a transaction alive, and cleans up after a rollback.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raftduck_model::Stamp;
use raftduck_model::ledger::{LedgerOp, Owner, TxnId};
use raftduck_txn::{ABANDONED_AFTER, Call, Coordinator, Verdict};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use super::verdict;
use crate::route::Router;

/// A shorter transaction costs its home one entry. From its first renewal on, it is listed and can be ended.
const FIRST_RENEWAL: Duration = Duration::from_secs(1);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(2);
/// A transaction is rolled back this long after its first write.
const MAX_AGE: Duration = Duration::from_secs(12 * 60 * 60);

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum State {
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
    pub(super) fn has_ended(self) -> bool {
        !matches!(self, Self::Open | Self::Waiting(_))
    }

    /// Changes the state of a transaction that is open, and returns whether it was.
    pub(super) fn end(state: &watch::Sender<Self>, next: Self) -> bool {
        let mut was_open = false;
        state.send_if_modified(|state| {
            was_open = !state.has_ended();
            was_open && std::mem::replace(state, next) != next
        });
        was_open
    }
}

pub(super) fn spawn(router: Router, coordinator: Arc<Mutex<Coordinator>>, owner: Owner, state: watch::Sender<State>) {
    tokio::spawn(async move {
        let (mut ended, mut has_record) = (state.subscribe(), false);
        let is_over = |state: &State| matches!(state, State::Left | State::RolledBack);
        tokio::select! {
            () = renew(&router, &coordinator, owner, &state, &mut has_record) => {}
            _ = ended.wait_for(is_over) => {}
            () = sleep(MAX_AGE) => { State::end(&state, State::RolledBack); }
        }
        if *state.borrow() != State::RolledBack {
            return;
        }
        let (txn, mut calls) = {
            let coordinator = coordinator.lock();
            (coordinator.id(), coordinator.roll_back())
        };
        let forget = Call::Propose { op: LedgerOp::Forget { txns: vec![txn] }, after: Stamp::default() };
        calls.extend(has_record.then_some((txn.home, forget)));
        router.call_ledgers(calls, verdict, Instant::now() + ABANDONED_AFTER).await;
    });
}

/// Returns once the home has given the transaction up.
async fn renew(
    router: &Router,
    coordinator: &Mutex<Coordinator>,
    owner: Owner,
    state: &watch::Sender<State>,
    has_record: &mut bool,
) {
    let (home, mut changes) = (coordinator.lock().id().home, state.subscribe());
    let (mut due, mut recorded) = (Instant::now() + FIRST_RENEWAL, None);
    loop {
        let holder = |state: &State| if let State::Waiting(holder) = state { Some(*holder) } else { None };
        drop(timeout_at(due, changes.wait_for(|state| holder(state) != recorded)).await);
        (due, recorded) = (Instant::now() + RENEWAL_INTERVAL, holder(&state.borrow()));
        let Some(call) = coordinator.lock().renewal(recorded, owner.clone()) else { continue };
        *has_record = true;
        let answer = router.call_ledger(home, call, verdict, Instant::now() + ABANDONED_AFTER).await;
        if answer == Ok(Verdict::Aborted) && State::end(state, State::RolledBack) {
            return;
        }
    }
}
