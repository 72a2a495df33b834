//! What gateways and other stores ask of a partition's leader. It is sent as JSON.

use raftduck_model::ledger::{LedgerOp, TxnId};
use raftduck_model::{BodyDigest, KeyDigest, LogIndex, Stamp};
use serde::{Deserialize, Serialize};

use crate::ledger::{Status, Verdict};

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
    /// What was committed under an idempotency key.
    Key(KeyDigest),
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
    Intents(Vec<TxnId>),
    /// The request's digest, and its number of rows.
    Key(Option<(BodyDigest, u32)>),
}
