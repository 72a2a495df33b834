//! The order in which waiting statements get rows, tables and named locks.
//!
//! A partition's leader has the queue in memory. It grants nothing: intents, drafts and the grants of named locks exclude
//! each other by themselves. So when it is lost with its leader, only the order is.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use raftduck_model::ledger::TxnId;
use raftduck_model::{TableId, limits};
use serde::{Deserialize, Serialize};

/// The most tickets and claimed values in a queue. Further statements wait without a place.
const CAPACITY: usize = 64 << 10;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Resource {
    Rows(TableId),
    Table(TableId),
    /// By the hash of its name.
    NamedLock(u64),
}

/// How much of a resource is wanted.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Claim {
    Shared,
    /// It excludes only the claims that have one of these hashes, and exclusive ones.
    Values(BTreeSet<u64>),
    Exclusive,
}

impl Claim {
    pub fn excludes(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Values(own), Self::Values(others)) => !own.is_disjoint(others),
            _ => [self, other].contains(&&Self::Exclusive),
        }
    }

    pub fn and(self, other: &Self) -> Self {
        match (self, other) {
            (Self::Values(mut own), Self::Values(others)) => {
                own.extend(others);
                Self::Values(own)
            }
            (Self::Shared, Self::Shared) => Self::Shared,
            _ => Self::Exclusive,
        }
    }

    pub fn values(&self) -> usize {
        if let Self::Values(values) = self { values.len() } else { 0 }
    }
}

/// A statement's place in the queue for one resource.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Ticket {
    /// Identifies the statement through all of its attempts.
    pub waiter: u64,
    pub txn: TxnId,
    pub resource: Resource,
    pub claim: Claim,
    /// During its turn, it excludes every claim. That is for rows whose next versions it cannot name.
    pub reserves_all: bool,
    /// It ends after this time, unless it is sent again. So a statement that runs, or a dead gateway, holds up nobody for
    /// longer.
    pub lifetime: Duration,
}

/// In order of arrival.
#[derive(Default)]
pub struct WaitQueue(Vec<Entry>);

struct Entry {
    ticket: Ticket,
    has_turn: bool,
    expires: Instant,
}

impl WaitQueue {
    /// Adds a ticket, or replaces its earlier form in the same place. Returns the first transaction that is in its way.
    pub fn enqueue(&mut self, ticket: Ticket, now: Instant) -> Option<TxnId> {
        let Ticket { waiter, txn, resource, .. } = ticket;
        self.0.retain(|entry| entry.expires > now);
        let ahead = self.ahead_of(waiter, Some(txn), resource, &ticket.claim, now);
        let new =
            Entry { expires: now + ticket.lifetime.min(limits::INTERNAL_TIME), has_turn: ahead.is_none(), ticket };
        if let Some(old) = self.0.iter_mut().find(|old| (old.ticket.waiter, old.ticket.resource) == (waiter, resource))
        {
            *old = new;
        } else if self.0.iter().map(|entry| 1 + entry.ticket.claim.values()).sum::<usize>() < CAPACITY {
            self.0.push(new);
        }
        ahead
    }

    pub fn dequeue(&mut self, waiter: u64) {
        self.0.retain(|entry| entry.ticket.waiter != waiter);
    }

    /// The first other transaction that has come earlier, and wants some of the same.
    pub fn ahead_of(
        &self,
        waiter: u64,
        txn: Option<TxnId>,
        resource: Resource,
        claim: &Claim,
        now: Instant,
    ) -> Option<TxnId> {
        (self.0.iter())
            .filter(|entry| entry.ticket.resource == resource && entry.expires > now)
            .take_while(|entry| entry.ticket.waiter != waiter)
            .filter(|entry| entry.ticket.claim.excludes(claim) || entry.has_turn && entry.ticket.reserves_all)
            .map(|entry| entry.ticket.txn)
            .find(|other| Some(*other) != txn)
    }
}

#[cfg(test)]
mod tests {
    use raftduck_model::PartitionId;

    use super::*;

    const LIFETIME: Duration = Duration::from_secs(2);

    fn ticket(waiter: u64, claim: Claim) -> Ticket {
        let txn = TxnId { home: PartitionId(1), number: waiter };
        Ticket { waiter, txn, resource: Resource::Rows(TableId(1)), claim, reserves_all: false, lifetime: LIFETIME }
    }

    fn row(waiter: u64, key: u64) -> Ticket {
        ticket(waiter, Claim::Values([key].into()))
    }

    /// The waiter ahead of each, or 0.
    fn enqueue<const N: usize>(queue: &mut WaitQueue, tickets: [Ticket; N], now: Instant) -> [u64; N] {
        tickets.map(|ticket| queue.enqueue(ticket, now).map_or(0, |txn| txn.number))
    }

    #[test]
    fn waiters_for_a_row_keep_their_order_and_hold_up_no_others() {
        let (queue, now) = (&mut WaitQueue::default(), Instant::now());
        assert_eq!(enqueue(queue, [row(1, 7), row(2, 7), row(3, 7), row(4, 8)], now), [0, 1, 1, 0]);
        queue.dequeue(1);
        assert_eq!(enqueue(queue, [row(3, 7), row(1, 7), row(2, 7)], now), [2, 2, 0]);
    }

    #[test]
    fn shared_claims_do_not_pass_an_exclusive_one() {
        let claims = [(1, Claim::Shared), (2, Claim::Shared), (3, Claim::Exclusive), (4, Claim::Shared)];
        let tickets = claims.map(|(waiter, claim)| ticket(waiter, claim));
        assert_eq!(enqueue(&mut WaitQueue::default(), tickets, Instant::now()), [0, 0, 1, 3]);
    }

    #[test]
    fn a_reservation_counts_only_during_its_turn_and_expires() {
        let (queue, now) = (&mut WaitQueue::default(), Instant::now());
        let reserving = Ticket { reserves_all: true, ..row(2, 7) };
        assert_eq!(enqueue(queue, [row(1, 7), reserving.clone(), row(3, 8)], now), [0, 1, 0]);
        queue.dequeue(1);
        assert_eq!(enqueue(queue, [reserving, row(4, 9)], now), [0, 2]);
        assert_eq!(enqueue(queue, [row(4, 9)], now + LIFETIME), [0]);
    }
}
