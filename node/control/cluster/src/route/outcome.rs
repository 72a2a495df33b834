//! Interprets a store's answer for one part: it is written, it has to be sent again, or it has failed.

use bytes::Bytes;
use raftduck_model::ledger::TxnId;
use raftduck_model::{BodyDigest, LogIndex, Slot, Stamp, StoreId};
use raftduck_wire::proto::store::Written;
use raftduck_wire::proto::store::part_outcome::Outcome;
use raftduck_wire::proto::store::refused::Code;

/// Why a part was refused permanently: no retry within this request would succeed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PermanentFailure {
    #[error("the key was used for another body")]
    KeyReused {
        /// The body digest that is recorded under the key, if the store reports it.
        remembered: Option<BodyDigest>,
    },
    #[error("the key is not known")]
    KeyUnknown,
    #[error("the table was dropped meanwhile")]
    TableDropped,
    #[error("the table was altered meanwhile")]
    Outdated,
    /// The rows do not convert to the table's newest version.
    #[error("{0}")]
    Incompatible(String),
    #[error("another statement changed some of the rows meanwhile")]
    Overtaken,
    /// The router's view has the new map by now.
    #[error("the partition was split meanwhile")]
    Moved,
    #[error("the open transaction {0} has changed some of the rows")]
    Blocked(TxnId),
    #[error("other statements wait for some of the rows")]
    Queued,
    #[error("the transaction has ended")]
    TxnEnded,
    #[error("Duplicate key \"{key}\" violates primary key constraint")]
    DuplicateKey {
        /// The row's position in its part.
        row: u32,
        key: String,
    },
    /// The volume of the partition's leader is too full for more rows.
    #[error("{0}")]
    DiskFull(String),
    /// The store has no memory for more keys.
    #[error("{0}")]
    MemoryFull(String),
    /// It deletes moved rows, which cannot be read.
    #[error("{0}")]
    Location(String),
    /// The store cannot parse the part, because of a bug on our side.
    #[error("its leader cannot read the rows: {0}")]
    Invalid(String),
}

/// Why a part is not written yet.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NotWrittenReason {
    /// The time was up before, or another part failed first.
    #[error("the rows were not sent")]
    Unsent,
    #[error("no leader was found")]
    NoLeader,
    /// The leader cannot take them now, and says why.
    #[error("{why}")]
    Busy { why: String, retry_after_ms: u32 },
    #[error("the leader does not know the table's version yet")]
    Schema,
    #[error("the partition is being split")]
    Split,
    /// No answer, or one that leaves the outcome unknown.
    #[error("no leader responded")]
    Unanswered,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct WrittenPart {
    /// An earlier attempt or request has written it.
    pub duplicate: bool,
    /// For a transaction: whether its conditions were met.
    pub held: bool,
    /// The log entry that contains the part.
    pub index: LogIndex,
    /// The number of rows that were left out, since their primary keys were taken.
    pub ignored: u32,
    /// In a transaction: the stamps of its first and last write to the partition, and its slot there.
    pub stamps: (Stamp, Stamp),
    pub slot: Slot,
    /// For a call to the ledger.
    pub(super) reply: Bytes,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum NextStep {
    Written(WrittenPart),
    Failed(PermanentFailure),
    /// Send it again. If it is `uncertain`, this attempt may have written the part.
    Again {
        why: NotWrittenReason,
        hint: Option<StoreId>,
        uncertain: bool,
    },
}

/// Interprets one answer. Without an outcome, it is unknown whether the part was written.
pub(super) fn interpret(outcome: Option<Outcome>) -> NextStep {
    let again = |why, uncertain| NextStep::Again { why, hint: None, uncertain };
    match outcome {
        Some(Outcome::Written(Written { log_index, duplicate, held, ignored, stamp, begun, reply, slot })) => {
            let (index, stamps, slot) = (LogIndex(log_index), (Stamp(begun), Stamp(stamp)), Slot(slot as u16));
            NextStep::Written(WrittenPart { duplicate, held, index, ignored, stamps, slot, reply })
        }
        Some(Outcome::NotLeader(other)) => {
            NextStep::Again { why: NotWrittenReason::NoLeader, hint: other.leader_store.parse().ok(), uncertain: false }
        }
        Some(Outcome::Refused(refused)) => match refused.code() {
            Code::Busy => {
                let retry_after_ms = refused.retry_after_ms;
                again(NotWrittenReason::Busy { why: refused.detail, retry_after_ms }, false)
            }
            Code::KeyReused => {
                let remembered = Some(BodyDigest(refused.remembered)).filter(|digest| digest.0 != 0);
                NextStep::Failed(PermanentFailure::KeyReused { remembered })
            }
            Code::KeyUnknown => NextStep::Failed(PermanentFailure::KeyUnknown),
            Code::Moved => again(NotWrittenReason::Split, false),
            Code::SchemaBehind => again(NotWrittenReason::Schema, false),
            Code::TableDropped => NextStep::Failed(PermanentFailure::TableDropped),
            Code::Outdated => NextStep::Failed(PermanentFailure::Outdated),
            Code::Incompatible => NextStep::Failed(PermanentFailure::Incompatible(refused.detail)),
            Code::Overtaken => NextStep::Failed(PermanentFailure::Overtaken),
            Code::DuplicateKey => {
                NextStep::Failed(PermanentFailure::DuplicateKey { row: refused.row, key: String::new() })
            }
            Code::Blocked => match refused.holder {
                Some(holder) => NextStep::Failed(PermanentFailure::Blocked(holder.into())),
                None => again(NotWrittenReason::Unsent, false),
            },
            Code::Queued => NextStep::Failed(PermanentFailure::Queued),
            Code::TxnEnded => NextStep::Failed(PermanentFailure::TxnEnded),
            Code::DiskFull => NextStep::Failed(PermanentFailure::DiskFull(refused.detail)),
            Code::MemoryFull => NextStep::Failed(PermanentFailure::MemoryFull(refused.detail)),
            Code::Location => NextStep::Failed(PermanentFailure::Location(refused.detail)),
            Code::Invalid => NextStep::Failed(PermanentFailure::Invalid(refused.detail)),
            // Also a code that only newer stores know: it is unknown whether the part was written, so it is sent again
            // under its key.
            Code::UnknownOutcome | Code::Unspecified => again(NotWrittenReason::Unanswered, true),
        },
        None => again(NotWrittenReason::Unanswered, true),
    }
}
