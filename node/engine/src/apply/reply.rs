//! The outcomes of applied entries, which are returned to their proposers.

use raftduck_model::LogIndex;
use raftduck_model::ledger::TxnId;
use raftduck_txn::Verdict;

/// The outcome of an entry. It is deterministic: all replicas get the same one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ApplyOutcome {
    /// The entry was applied. It has no further result.
    Done,
    /// The outcome of each part of an append, in order.
    Parts(Vec<PartOutcome>),
    /// The entry was refused and changed nothing.
    Rejected { reason: String },
    /// The entry changed nothing, because a primary key is taken, or because it only probes keys.
    KeysChecked {
        /// The position of its first row whose key is taken.
        duplicate: Option<u32>,
    },
    /// The entry changed nothing, because an unsettled transaction has written one of its rows or primary keys.
    Blocked { holder: TxnId },
    /// The outcome of a command that is only for the ledger.
    Verdict(Verdict),
    /// The outcome of a transaction on keys.
    KeyTransaction {
        held: bool,
        /// Its revision. For a retry, this is the index of the entry that was applied first.
        index: LogIndex,
    },
    /// The entry was applied before this store was opened, and its outcome is no longer known.
    AppliedBefore,
}

/// The outcome of one part of an append.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PartOutcome {
    /// The rows were written by this entry.
    Written { rows: u32 },
    /// The ledger has refused the part: its transaction has ended here, or has found no slot.
    Refused,
    /// The idempotency key was used before with the same body. Nothing was written again.
    Duplicate {
        /// The entry that wrote the rows.
        index: LogIndex,
        rows: u32,
    },
    /// The idempotency key was used before with another body. Nothing was written.
    KeyReused {
        /// The entry that used the key first.
        index: LogIndex,
    },
}
