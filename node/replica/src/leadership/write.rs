//! Requests to a leadership, and its answers.

use std::sync::Arc;

use raftduck_model::ledger::{PartWrite, TxnId};
use raftduck_model::{BodyDigest, KeyDigest, OnConflict, Part, RowIds, Stamp, Table};
use tokio::sync::oneshot;

use crate::admission::Admission;

/// One request's rows for this partition.
pub(crate) struct Write {
    /// The table, at the version of the rows.
    pub table: Arc<Table>,
    /// The rows and their idempotency key.
    pub part: Part,
    /// Receives the outcome. It is closed if the caller no longer waits.
    pub reply: oneshot::Sender<WriteOutcome>,
    /// The rows to delete in the same entry, if there are any. The outcome of such a write is known once it is applied.
    pub gone: Option<RowIds>,
    /// Set if the primary keys of the rows have to be checked. Then `gone` is set too, if only to no rows.
    pub on_conflict: Option<OnConflict>,
    /// Whether the write must not share its entry: its sender says so, or the volume is so full that only small entries
    /// are accepted.
    pub is_alone: bool,
    /// What the ledger records of it. It gets a stamp above `after`.
    pub ledger: PartWrite,
    pub after: Stamp,
    pub admission: Admission,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum WriteOutcome {
    /// The rows are committed, at this index.
    Written {
        index: u64,
        /// The key was known already, and nothing was written this time.
        duplicate: bool,
    },
    /// The key was used for another body. Nothing was written.
    KeyReused {
        /// The digest of that body.
        remembered: BodyDigest,
    },
    /// Some of the rows to delete were changed or deleted meanwhile. Nothing was written.
    Overtaken,
    /// An unsettled transaction has written one of its rows or keys. Nothing was written.
    Blocked { holder: TxnId },
    /// The ledger takes no writes of its transaction.
    TxnEnded,
    /// The primary key of the row at this position is taken. Nothing was written.
    DuplicateKey { row: u32 },
    /// The write is in no log and never will be, because this replica does not lead, or has no quorum.
    NotProposed,
    /// The leadership ended before the entry was known to be committed. A retry with the same key finds out.
    Unknown,
}

/// Asks what an idempotency key was used for.
pub(crate) struct Lookup {
    pub key: KeyDigest,
    pub reply: oneshot::Sender<Option<KnownKey>>,
}

/// What a leader knows about an idempotency key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct KnownKey {
    /// The digest of what was sent with the key.
    pub body: BodyDigest,
    /// The entry with the key. None if it is not committed yet, or if its outcome is not known yet.
    pub index: Option<u64>,
}

/// The leadership ended before it answered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LeadershipEnded;
