//! Why a request's rows are not all known to be written.

use raftduck_model::ledger::TxnId;
use raftduck_request::problem::Problem;

use crate::catalog::error::{CatalogUnavailable, ChangeError};
use crate::route::{AppendError, SplitError};

mod problem;

/// The rows of a request are not all known to be written.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    #[error("this gateway knows of no cluster yet")]
    NotReady,
    /// The table could not be created; no row was written.
    #[error("the rows were read, but their table could not be created")]
    Create(#[source] ChangeError),
    /// The key was used for another body; nothing was written.
    #[error("the Idempotency-Key was used for another body")]
    KeyReused,
    /// The key was used for this body by a release that parses or splits the rows differently; nothing more was
    /// written.
    #[error("the Idempotency-Key was used for this body by another release, which split its rows differently")]
    SplitDifferently,
    /// A generated key names a version of the table, and no written part shows that the request is older than the next.
    #[error("the table was altered since the Idempotency-Key was generated")]
    Altered,
    /// An earlier attempt of a statement under this key is not known to have finished. The statement would find or make
    /// other rows now.
    #[error("an earlier attempt under the Idempotency-Key has not ended, or was cut short: a part of it may be done")]
    Unfinished,
    /// Partitions did not accept the request; nothing was written.
    #[error("{0}")]
    Unwritten(AppendError),
    /// The key was used below level 9, where requests are recorded in other ways.
    #[error("the Idempotency-Key was used for another request")]
    KeyOfEarlierLevel,
    #[error("could not serialize access: another transaction has changed some of the rows")]
    Conflict,
    #[error("could not serialize access: {what} was replaced after the transaction's snapshot")]
    Replaced { what: String },
    #[error("duplicate key ({key}) violates unique constraint {constraint:?}")]
    NotUnique { constraint: String, key: String },
    /// A read for a lock or a constraint has failed. Nothing stays of the request.
    #[error(transparent)]
    Query(Problem),
    #[error("deadlock detected: the transaction waits for transaction {holder}, which waits for it")]
    Deadlock { holder: TxnId },
    #[error(
        "the time was up while the statement waited for transaction {holder}, which holds the same rows, tables or locks"
    )]
    Blocked { holder: TxnId },
    #[error("could not get a lock in time: transaction {holder} holds it, or has come first")]
    LockTimeout { holder: TxnId },
    /// Nothing stays of the attempt, and the statement has to be planned again.
    #[error("the table was changed while the statement waited for it")]
    Outdated,
    #[error("the transaction was rolled back: it was ended, or its gateway lost touch with the workers")]
    Aborted,
    /// Unlike after [`Self::Aborted`], a statement outside of a transaction does not run again by itself.
    #[error("the statement was ended by KILL TRANSACTION")]
    Killed,
    /// All rows of a request are written, or none.
    #[error("the time was up before the commit was confirmed: all rows are written, or none")]
    CommitUnknown {
        /// The key under which the request can be repeated.
        key: String,
    },
    /// This gateway did not learn in time which columns the table had when the request was first sent.
    #[error(transparent)]
    Catalog(#[from] CatalogUnavailable),
    #[error(transparent)]
    Split(#[from] SplitError),
    /// A statement that writes in several steps has ended between them.
    #[error("the statement may have written some of its rows: {cause}")]
    Interrupted {
        cause: String,
        /// The key under which a retry completes it.
        key: Option<String>,
    },
    #[error("the statement has written its {rows} rows, but RETURNING has no result: {cause}")]
    NotReturned { rows: u64, cause: String },
    #[error("{error}")]
    Append {
        error: AppendError,
        /// The key under which the request can be repeated. `None` if a repetition would not write the same rows.
        key: Option<String>,
        /// The table was created for these rows.
        created: bool,
    },
}

impl WriteError {
    pub fn internal(error: impl std::error::Error + 'static) -> Self {
        Self::Query(Problem::internal(&error))
    }
}
