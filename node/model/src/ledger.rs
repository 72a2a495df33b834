//! The commands for a partition's ledger of transactions. `raftduck_txn` applies them.
//!
//! Logs have them in postcard's encoding, and calls as JSON. So the names and the order of fields are fixed, and new
//! variants go last.

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::ids::{BodyDigest, KeyDigest, PartitionId, TableId};
use crate::stamp::Stamp;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct TxnId {
    /// The partition whose log decides whether the transaction commits.
    pub home: PartitionId,
    /// An older transaction has a lower one, if the clocks of gateways are right.
    pub number: u64,
}

impl fmt::Display for TxnId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:016x}", self.home, self.number)
    }
}

/// Whose a transaction is, for listings.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Owner {
    pub gateway: String,
    /// The number of the token, if there is one.
    pub caller: Option<u64>,
    /// Whether its client renews it, and any gateway may go on with it.
    pub is_detached: bool,
}

impl FromStr for TxnId {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (home, number) = text.split_once('-').unwrap_or((text, ""));
        Ok(Self { home: PartitionId(home.parse()?), number: u64::from_str_radix(number, 16)? })
    }
}

/// The transaction to which a write belongs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Writer {
    pub txn: TxnId,
    /// Grows with each rollback to a savepoint, so that late writes from before it are refused.
    pub epoch: u32,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LedgerCommand {
    /// Higher than the stamps of all earlier commands.
    pub stamp: Stamp,
    pub op: LedgerOp,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LedgerOp {
    /// The entry's parts, which get consecutive stamps.
    Write {
        table: TableId,
        parts: Vec<PartWrite>,
    },
    /// Takes back the newest of a transaction's writes after a stamp. Without one, it will not commit.
    Undo {
        writer: Writer,
        after: Option<Stamp>,
        /// An intent that began later is left alone, since the command may be late.
        begun: Stamp,
    },
    /// These transactions have committed, with these stamps.
    Settle {
        commits: Vec<(TxnId, Stamp)>,
    },
    /// Gives up the table's history before this stamp.
    Expire {
        table: TableId,
        horizon: Stamp,
    },
    /// Only advances the partition's stamp.
    Tick,

    // The others go to a transaction's home. `begun` is the lowest stamp of its writes.
    Commit(Commit),
    /// The transaction's gateway is alive.
    Renew {
        txn: TxnId,
        begun: Stamp,
        waits_for: Option<TxnId>,
        owner: Owner,
    },
    /// Makes sure that a transaction never commits, unless it has, or was renewed lately and is not `forced`.
    Abandon {
        txn: TxnId,
        begun: Stamp,
        forced: bool,
    },
    /// All partitions have settled these commits, or their gateways have rolled them back.
    Forget {
        txns: Vec<TxnId>,
    },
    /// Like a forced [`Self::Abandon`] of a transaction that has a record, without an effect on others. From level 10 on.
    Abort {
        txn: TxnId,
    },

    /// All of a transaction's writes to these tables are undone, so whoever locks them need not wait for it. It goes
    /// where [`Self::Undo`] does. From level 10 on.
    Release {
        writer: Writer,
        tables: Vec<TableId>,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PartWrite {
    pub writer: Option<Writer>,
    /// About how many bytes it writes and deletes.
    pub bytes: u64,
    pub deletes: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Commit {
    pub txn: TxnId,
    pub begun: Stamp,
    /// All that may have writes of it, apart from those that have split off from them.
    pub partitions: Vec<PartitionId>,
    /// The requests that take effect with it. It does not commit if the key of any of them is used.
    pub requests: Vec<KeyedRequest>,
}

/// An idempotency key, and what is remembered with it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KeyedRequest {
    pub key: KeyDigest,
    pub body: BodyDigest,
    pub rows: u32,
}

impl LedgerOp {
    /// Those that a commit is for.
    pub fn requests(&self) -> &[KeyedRequest] {
        if let Self::Commit(commit) = self { &commit.requests } else { &[] }
    }

    /// The number of stamps that it takes.
    pub fn stamps(&self) -> u64 {
        if let Self::Write { parts, .. } = self { parts.len().max(1) as u64 } else { 1 }
    }
}

impl LedgerCommand {
    pub fn last_stamp(&self) -> Stamp {
        self.stamp.plus(self.op.stamps() - 1)
    }
}
