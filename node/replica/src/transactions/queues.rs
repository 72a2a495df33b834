//! The queues of the statements that wait in this store's partitions.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use raftduck_model::ledger::TxnId;
use raftduck_model::{GroupId, TableId};
use raftduck_txn::{Claim, Resource, Ticket, WaitQueue};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

#[derive(Default)]
pub(crate) struct WaitQueues {
    queues: Mutex<BTreeMap<GroupId, WaitQueue>>,
    dequeued: Notify,
}

impl WaitQueues {
    /// Waits for the ticket's turn. Returns the transaction that is still ahead of it at the deadline.
    pub(crate) async fn enqueue(&self, group: GroupId, ticket: Ticket, deadline: Instant) -> Option<TxnId> {
        let mut dequeued = self.dequeued.notified();
        let enqueue =
            || self.queues.lock().entry(group).or_default().enqueue(ticket.clone(), Instant::now().into_std());
        let mut ahead = enqueue()?;
        while timeout_at(deadline, dequeued).await.is_ok() {
            dequeued = self.dequeued.notified();
            let Ticket { waiter, txn, resource, ref claim, .. } = ticket;
            let Some(next) = self.ahead_of(group, waiter, Some(txn), resource, claim) else { return enqueue() };
            ahead = next;
        }
        Some(ahead)
    }

    pub(crate) fn dequeue(&self, group: GroupId, waiter: u64) {
        self.queues.lock().entry(group).and_modify(|queue| queue.dequeue(waiter));
        self.dequeued.notify_waiters();
    }

    /// Whether other statements have come for some of these rows first.
    pub(crate) fn is_behind(
        &self,
        group: GroupId,
        waiter: u64,
        txn: Option<TxnId>,
        table: TableId,
        rows: &[u64],
    ) -> bool {
        let claim = Claim::Values(rows.iter().copied().collect());
        !rows.is_empty() && self.ahead_of(group, waiter, txn, Resource::Rows(table), &claim).is_some()
    }

    fn ahead_of(
        &self,
        group: GroupId,
        waiter: u64,
        txn: Option<TxnId>,
        resource: Resource,
        claim: &Claim,
    ) -> Option<TxnId> {
        self.queues.lock().get(&group)?.ahead_of(waiter, txn, resource, claim, Instant::now().into_std())
    }
}
