//! Errors that several modules return.

use std::borrow::Cow;

use raftduck_rows::batch::PieceError;
use serde::{Deserialize, Serialize};

use crate::fault::{Fault, is_spill_full};

/// Why a query has no result, or why its result ended early.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum QueryError {
    /// The statement is invalid: its user must change it.
    #[error("{0}")]
    Statement(String),
    /// The text is not exactly one SELECT.
    #[error("one SELECT at a time: {0}")]
    NotOneSelect(String),
    /// Too many queries wait already.
    #[error("too many queries wait, try again later")]
    Busy,
    /// The query's time limit has passed.
    #[error("the time for the query ran out: ask for less, or allow more time")]
    Timeout,
    /// The query needs more memory than it may have.
    #[error("the query needs more memory than it may have: {0}")]
    Memory(String),
    /// The store is shutting down, or needed its file for itself. Another one may answer.
    #[error("the store ended the query for its own work: ask another one")]
    Closing,
    /// The store has converted this table's rows to a later version.
    #[error("table {0:?} was altered since the statement was read")]
    Altered(String),
    /// The store or DuckDB failed.
    #[error("the store failed: {0}")]
    Store(String),
    /// The client stopped reading the result while other queries waited.
    #[error("the result was read too slowly while other queries waited: ask for less, or read it faster")]
    Unread,
    /// It needs files that cannot be read.
    #[error("{0}")]
    Location(String),
}

impl From<Fault> for QueryError {
    fn from(fault: Fault) -> Self {
        match fault {
            Fault::Interrupted => Self::Timeout,
            Fault::Statement(text) => Self::Statement(text),
            Fault::Memory(text) => Self::Memory(text),
            // Only what exceeds the query's memory is written there.
            Fault::Storage(text) if is_spill_full(&text) => Self::Memory(text),
            Fault::Storage(text) => Self::Store(text),
        }
    }
}

impl From<duckdb::Error> for QueryError {
    fn from(error: duckdb::Error) -> Self {
        Fault::from(error).into()
    }
}

impl From<PieceError> for QueryError {
    fn from(error: PieceError) -> Self {
        match error {
            PieceError::RowTooLong => Self::Statement(error.to_string()),
            PieceError::Encode(error) => Self::Store(error.to_string()),
        }
    }
}

/// Why a scratch database could not do its work.
#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
#[error("the scratch database failed: {0}")]
pub struct ScratchError(pub Fault);

impl From<ScratchError> for QueryError {
    fn from(error: ScratchError) -> Self {
        error.0.into()
    }
}

/// Why a statement could not be converted to its syntax tree, or back.
#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
pub enum ParseError {
    /// The statement is wrong.
    #[error("{0}")]
    Statement(String),
    #[error(transparent)]
    Scratch(#[from] ScratchError),
}

/// Why a CREATE TABLE is refused.
#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
pub enum CreateError {
    /// DuckDB refuses it.
    #[error("{0}")]
    Statement(String),
    /// It has a part that a replicated table cannot have.
    #[error("{what} is not supported: {advice}")]
    Refused { what: String, advice: Cow<'static, str> },
    #[error(transparent)]
    Scratch(#[from] ScratchError),
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise the gateway takes the store for one that the query has ended.
    #[test]
    fn a_volume_without_room_to_spill_is_a_lack_of_memory_and_no_failure_of_the_store() {
        let of = |text: &str| QueryError::from(Fault::from_text(text.to_owned()));
        let full = "IO Error: Could not write file \"/data/spill/duckdb_temp_7_0_storage_DEFAULT-0.tmp\": No space left \
                    on device";
        assert!(matches!(of(full), QueryError::Memory(_)));
        for other in [
            "IO Error: Could not write file \"/data/store.duckdb\": No space left on device".to_owned(),
            format!("FATAL Error: the database was invalidated: {full}"),
        ] {
            assert!(matches!(of(&other), QueryError::Store(_)), "{other}");
        }
    }
}
