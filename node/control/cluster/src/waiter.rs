//! What a statement keeps through all of its waits and attempts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use raftduck_model::PartitionId;
use raftduck_model::ledger::TxnId;
use raftduck_txn::Call;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub use crate::keeper::Party;
use crate::route::Router;

/// A ticket that is not given up in this time expires by itself.
const DEQUEUE_TIME: Duration = Duration::from_secs(1);
/// How often a statement undoes itself to break a cycle. Without a limit, two could do so for ever.
const MOST_YIELDS: u32 = 3;

/// What a session says about the waits of a statement.
#[derive(Default)]
pub struct WaitOptions {
    /// The longest time for each wait.
    pub lock_timeout: Option<Duration>,
    /// Also limits each wait, for writes that have a later deadline than their statement.
    pub statement_timeout: Option<Duration>,
    pub cancelled: CancellationToken,
    /// The number of its token.
    pub caller: Option<u64>,
    /// The session's transactions. None of them ends while the statement waits.
    pub parties: Vec<Party>,
}

/// Dropping it gives up its places in the queues.
pub struct Waiter {
    pub(crate) id: u64,
    pub(crate) options: WaitOptions,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The catalog's version when the current attempt began, and the time. None if the statement cannot begin again.
    attempt: Option<(u64, Instant)>,
    yields: u32,
    /// Whether it passes those in the queues, since one of them waits for it.
    jumps_queues: bool,
    /// The partitions in whose queues it may have places.
    queues: Option<(Router, BTreeSet<PartitionId>)>,
    /// The last known epoch of each intent that it has waited for.
    epochs: BTreeMap<(TxnId, PartitionId), u32>,
}

impl Waiter {
    pub(crate) fn new(options: WaitOptions) -> Self {
        Self { id: rand::random(), options, state: Mutex::default() }
    }

    /// The version of the catalog by which the statement is planned, if it can begin again.
    pub fn planned_at(&self) -> Option<u64> {
        self.state.lock().attempt.map(|(version, _)| version)
    }

    pub(crate) fn begin_attempt(&self, catalog_version: u64) {
        self.state.lock().attempt = Some((catalog_version, Instant::now()));
    }

    pub(crate) fn attempt_time(&self) -> Duration {
        self.state.lock().attempt.map(|(_, began)| began.elapsed()).unwrap_or_default()
    }

    pub(crate) fn may_yield(&self) -> bool {
        let state = self.state.lock();
        state.attempt.is_some() && state.yields < MOST_YIELDS
    }

    /// What it is known by in the queues. None if it passes them.
    pub fn id(&self) -> Option<u64> {
        (!self.state.lock().jumps_queues).then_some(self.id)
    }

    pub(crate) fn note_jump(&self) {
        self.state.lock().jumps_queues = true;
    }

    pub(crate) fn note_yield(&self) {
        self.state.lock().yields += 1;
    }

    /// Returns whether the epoch is new. The holder may have rolled back to a savepoint then.
    pub(crate) fn note_epoch(&self, holder: TxnId, partition: PartitionId, epoch: u32) -> bool {
        self.state.lock().epochs.insert((holder, partition), epoch).unwrap_or_default() != epoch
    }

    pub(crate) fn note_queue(&self, router: &Router, partition: PartitionId) {
        self.state.lock().queues.get_or_insert_with(|| (router.clone(), BTreeSet::new())).1.insert(partition);
    }

    pub fn has_places(&self) -> bool {
        self.state.lock().queues.is_some()
    }

    pub(crate) fn leave_queues(&self) {
        let Some((router, partitions)) = self.state.lock().queues.take() else { return };
        let calls = partitions.into_iter().map(|partition| (partition, Call::Dequeue(self.id))).collect();
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move { drop(router.call_ledgers(calls, Some, Instant::now() + DEQUEUE_TIME).await) });
        }
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        self.leave_queues();
    }
}
