//! Why rows cannot be read. Messages name an option as `name=value`, in backticks.

use std::io;
use std::sync::Arc;

/// How many refused rows an error lists.
pub(crate) const REFUSED_ROWS: usize = 1_000;

/// Reserves memory for rows as they grow. It is called with their total size in bytes, before they take that. Without
/// any rows, it gives the memory back.
pub type MemoryReserver = Arc<dyn Fn(usize) -> Result<(), ReserveError> + Send + Sync>;

/// The rows need more memory than is available.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReserveError {
    /// At the moment: other requests use it.
    Busy,
    /// At any time.
    TooLarge,
}

/// Why a body cannot be parsed as rows of the table. Nothing of it was written.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum IngestError {
    /// A value that its column does not accept.
    #[error("row {row}, column {column:?}: {reason}")]
    Value {
        /// The row's number, from 1.
        row: u64,
        column: String,
        /// The value, and the type that it does not have.
        reason: String,
    },
    /// A row has no value for a column that needs one.
    #[error("row {row}, column {column:?}: {reason}")]
    Null { row: u64, column: String, reason: String },
    /// No row has a value for a column that needs one.
    #[error("column {column:?}: the body leaves it out, but the column is NOT NULL and has no default")]
    Omitted { column: String },
    #[error("row {row}: table {table:?} has no column {column:?}; it has {columns}")]
    UnknownColumn {
        /// The row's number, from 1. In CSV, 0 is the header.
        row: u64,
        column: String,
        table: String,
        columns: String,
    },
    #[error("row {row}: {reason}")]
    Syntax {
        /// The row that contains the error, or that follows it, from 1.
        row: u64,
        reason: String,
    },
    #[error("row {row}: the request's rows take more memory than one request may have: send them in several")]
    TooLarge { row: u64 },
    #[error("row {row}: too many other requests' rows are in memory")]
    Busy { row: u64 },
    #[error("column {column:?}: {reason}")]
    Unsupported { column: String, reason: String },
    /// The file can be read in several ways.
    #[error("{detail}: set {}", alternatives(option, choices))]
    Ambiguous {
        detail: String,
        /// The option that decides, and its values that fit.
        option: &'static str,
        choices: Vec<String>,
    },
    /// The file as a whole cannot be read.
    #[error("{0}")]
    File(String),
    /// An option is invalid, or does not fit the file.
    #[error("{0}")]
    Option(String),
    /// An archive or a workbook is too large.
    #[error("it unpacks to more than {limit} bytes")]
    Unpacked { limit: u64 },
    /// The error of a file within an archive.
    #[error("{name}: {error}")]
    Member { name: String, error: Box<IngestError> },
    /// Several rows are refused.
    #[error("{first}")]
    Several {
        /// The error of the first row.
        first: Box<IngestError>,
        /// The numbers of the rows, from 1 and in order. At most 1,000.
        rows: Vec<u64>,
    },
}

fn alternatives(option: &str, choices: &[String]) -> String {
    choices.iter().map(|choice| format!("`{option}={choice}`")).collect::<Vec<_>>().join(" or ")
}

impl From<io::Error> for IngestError {
    fn from(error: io::Error) -> Self {
        error.downcast().unwrap_or_else(|error| Self::File(format!("cannot read it: {error}")))
    }
}

impl IngestError {
    pub(crate) fn ambiguous(detail: String, option: &'static str, choices: impl IntoIterator<Item: ToString>) -> Self {
        Self::Ambiguous { detail, option, choices: choices.into_iter().map(|choice| choice.to_string()).collect() }
    }

    /// Extends the error of the first of these rows to all of them.
    pub(crate) fn of(self, rows: impl IntoIterator<Item = u64>) -> Self {
        let rows: Vec<u64> = rows.into_iter().take(REFUSED_ROWS).collect();
        if rows.len() > 1 { Self::Several { first: Box::new(self), rows } } else { self }
    }
}

impl ReserveError {
    pub(crate) fn at(self, row: u64) -> IngestError {
        match self {
            Self::Busy => IngestError::Busy { row },
            Self::TooLarge => IngestError::TooLarge { row },
        }
    }
}
