//! What gateways and other stores ask of a partition's leader. It is sent as JSON.

use raftduck_model::ledger::{LedgerOp, TxnId};
use raftduck_model::{BodyDigest, KeyDigest, LogIndex, Stamp, TableId};
use serde::{Deserialize, Serialize};

use crate::holds::Hold;
use crate::ledger::{HomeRecord, Intent, Status, Verdict};
use crate::queue::Ticket;

/// Each may be repeated.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Call {
    /// Logs a command with a stamp above `after`.
    Propose { op: LedgerOp, after: Stamp },
    /// Closes the partition at a stamp.
    Close(Stamp),
    /// The stamp of the partition's newest commit.
    Newest,
    /// Asks a home about transactions, each with the stamp of one of its writes. The answer has all commits up to
    /// `closed`, or without that, all from before the call.
    Status { txns: Vec<(TxnId, Stamp)>, closed: Option<Stamp> },
    /// The transactions that the partition has not settled.
    Intents,
    /// The open transactions whose home this is, and that have been renewed. Also those that were just killed.
    Open,
    /// Waits a short time for a transaction to end in the partition, or to undo some of its writes.
    Await(TxnId),
    /// What was committed under an idempotency key.
    Key(KeyDigest),
    /// Enters the partition's [`crate::WaitQueue`] or stays in it, and waits a short time for the turn.
    Enqueue(Ticket),
    /// Gives up all places of this [`Ticket::waiter`].
    Dequeue(u64),
    /// Replaces the [`crate::Holds`] of a gateway, which `holder` tells from the others.
    Hold { holder: u64, holds: Vec<Hold> },
}

/// The answers to the calls, in their order.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    Verdict(Verdict),
    /// No entry after this one has a stamp as low.
    Closed(LogIndex),
    Newest(Stamp),
    Statuses(Vec<Status>),
    Intents(Unsettled),
    Open(Vec<HomeRecord>),
    /// Whether it has.
    Awaited(bool),
    Key(Option<Committed>),
    /// The transaction that comes first, if it is another.
    Enqueued(Option<TxnId>),
    Dequeued,
    Held,
}

/// A request that has taken effect under an idempotency key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Committed {
    pub body: BodyDigest,
    pub rows: u32,
    pub index: LogIndex,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Unsettled {
    /// Further intents begin above it.
    pub stamp: Stamp,
    pub intents: Vec<Intent>,
}

impl Unsettled {
    /// The `_idx` up to which all of a table's rows in the partition are committed. No later snapshot gains such a row.
    pub fn settled(&self, table: TableId) -> u64 {
        let intents = self.intents.iter().filter(|intent| intent.tables.contains(&table));
        intents.map(|intent| intent.first.previous()).fold(self.stamp, Stamp::min).last_row_index()
    }
}
