//! Why moved rows cannot be read or written.

use arrow::error::ArrowError;
use parquet::errors::ParquetError;
use tokio::task::JoinError;

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Location(#[from] raftduck_objects::Error),
    #[error("{0} is damaged, or was replaced")]
    Damaged(String),
    #[error("the rows do not fit their format: {0}")]
    Format(String),
}

impl From<ArrowError> for Error {
    fn from(error: ArrowError) -> Self {
        Self::Format(error.to_string())
    }
}

impl From<ParquetError> for Error {
    fn from(error: ParquetError) -> Self {
        Self::Format(error.to_string())
    }
}

impl From<JoinError> for Error {
    fn from(error: JoinError) -> Self {
        Self::Format(error.to_string())
    }
}
