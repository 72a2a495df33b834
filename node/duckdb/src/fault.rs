//! Classifies DuckDB's errors by how the caller has to react.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};

use arrow::error::ArrowError;
use serde::{Deserialize, Serialize};

/// An error of DuckDB, classified by its consequence. [`std::fmt::Display`] gives DuckDB's own text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum Fault {
    /// The statement or the data is invalid. A retry fails in the same way, on every store.
    #[error("{0}")]
    Statement(String),
    /// The memory or spill limit is reached. A retry may succeed once other work has finished.
    #[error("{0}")]
    Memory(String),
    #[error("interrupted")]
    Interrupted,
    /// The file, the disk or DuckDB itself failed. The state of the store is unknown.
    #[error("{0}")]
    Storage(String),
}

/// Longer messages are cut off after this many characters.
const MESSAGE_CHARS: usize = 4_000;

impl From<ArrowError> for Fault {
    /// Arrays that do not fit together are a fault of the data, so every replica gets the same error.
    fn from(error: ArrowError) -> Self {
        Self::Statement(format!("Conversion Error: {error}"))
    }
}

impl From<duckdb::Error> for Fault {
    /// Classifies an error of the `duckdb` crate. What the crate itself refuses depends only on the statement and the
    /// data. Errors of DuckDB are classified by their text.
    fn from(error: duckdb::Error) -> Self {
        use duckdb::Error;
        match error {
            Error::DuckDBFailure(_, Some(text)) => Self::from_text(text),
            Error::NulError(_) => {
                Self::Statement("a name or a statement contains a NUL character, which DuckDB does not allow".into())
            }
            Error::FromSqlConversionFailure(..)
            | Error::IntegralValueOutOfRange(..)
            | Error::UnsignedIntegralValueOutOfRange(..)
            | Error::Utf8Error(_)
            | Error::InvalidParameterName(_)
            | Error::InvalidPath(_)
            | Error::ExecuteReturnedResults
            | Error::QueryReturnedNoRows
            | Error::QueryReturnedMoreThanOneRow
            | Error::InvalidColumnIndex(_)
            | Error::InvalidColumnName(_)
            | Error::InvalidColumnType(..)
            | Error::ArrowTypeToDuckdbType(..)
            | Error::StatementChangedRows(_)
            | Error::ToSqlConversionFailure(_)
            | Error::InvalidQuery
            | Error::MultipleStatement
            | Error::InvalidParameterCount(..)
            | Error::InvalidParameterIndex(_)
            | Error::AppendError => Self::Statement(error.to_string()),
            // A failure without a message, or a kind of error that a later version of the crate adds.
            _ => Self::Storage(error.to_string()),
        }
    }
}

impl Fault {
    /// Classifies an error by the type that DuckDB writes before its message (`Exception::ExceptionTypeToString`). An
    /// unknown type counts as the store's failure, so that no entry is ever skipped by mistake.
    pub fn from_text(mut text: String) -> Self {
        // DuckDB repeats the value that it cannot convert, whatever its length.
        if let Some((end, _)) = text.char_indices().nth(MESSAGE_CHARS) {
            text.truncate(end);
            text.push('…');
        }
        const STATEMENT: [&str; 27] = [
            "Constraint Error",
            "Conversion Error",
            "Out of Range Error",
            "Binder Error",
            "Catalog Error",
            "Parser Error",
            "Syntax Error",
            "Invalid Input Error",
            "Mismatch Type Error",
            "Invalid type Error",
            "Unknown Type Error",
            "Object Size Error",
            "Not implemented Error",
            "Permission Error",
            "Expression Error",
            "Decimal Error",
            "Divide by Zero Error",
            "Parameter Not Allowed Error",
            "Parameter Not Resolved Error",
            "Dependency Error",
            "Missing Extension Error",
            "Sequence Error",
            "Settings Error",
            "Invalid Configuration Error",
            "TransactionContext Error: Cannot write to database",
            // Errors of the `duckdb` crate, which have no type.
            "Could not convert Arrow record batch",
            "Could not import DuckDB Arrow",
        ];
        let is = |class: &str| text.starts_with(class);
        // An appender or a result reports a lack of memory without the error's type. A commit that ran out of memory is
        // different: it leaves a table's columns with different lengths, and the next checkpoint fails.
        let untyped = (is("Failed to append") || is("Failed to allocate")) && tells_of_lack(&text);
        if is("INTERRUPT Error") {
            Self::Interrupted
        } else if is("Out of Memory Error") || untyped || is(r#"{"exception_type":"Out of Memory""#) {
            Self::Memory(text)
        } else if is("Invalid Input Error") && text.contains("Attempting to execute an unsuccessful") {
            Self::Storage(text)
        } else if STATEMENT.into_iter().any(is) {
            Self::Statement(text)
        } else {
            Self::Storage(text)
        }
    }

    /// The fault of a write to tables that are discarded after any error. A commit without memory harms nothing else.
    pub(crate) fn of_disposable(self) -> Self {
        match self {
            Self::Storage(text) if tells_of_lack(&text) => Self::Memory(text),
            fault => fault,
        }
    }
}

/// Only messages about a lack of memory have these parts. The first means DuckDB's own limit, and the others the system's.
fn tells_of_lack(text: &str) -> bool {
    [" used)", " (bad allocation)", ": Allocation failure"].into_iter().any(|part| text.contains(part))
}

/// The `duckdb` crate and Arrow panic on data that they cannot convert. It is unknown whether that happens on every
/// replica, so a panic counts as a failure of the store, and no entry is skipped because of it.
pub fn catch_panic<T>(work: impl FnOnce() -> Result<T, Fault>) -> Result<T, Fault> {
    catch_unwind(AssertUnwindSafe(work))
        .unwrap_or_else(|panic| Err(Fault::Storage(format!("a panic: {}", panic_text(&*panic)))))
}

/// Whether an error of DuckDB means that the volume has no space left.
pub fn is_volume_full(text: &str) -> bool {
    text.contains("No space left on device")
}

/// Whether DuckDB found no space for one of the files to which it spills. Only their names have this part.
pub(crate) fn is_spill_full(text: &str) -> bool {
    text.starts_with("IO Error") && text.contains("duckdb_temp_") && is_volume_full(text)
}

pub fn panic_text(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("it does not say why")
}

#[cfg(test)]
mod tests {
    use std::ffi::CString;
    use std::path::PathBuf;

    use duckdb::types::Type;
    use duckdb::{Connection, Error};

    use super::*;

    #[test]
    fn a_long_value_does_not_make_a_long_message() {
        let text = format!("Conversion Error: Could not convert string '{}' to BOOL", "é".repeat(10_000_000));
        assert!(matches!(Fault::from_text(text), Fault::Statement(text) if text.chars().count() == MESSAGE_CHARS + 1));
    }

    #[test]
    fn an_unknown_class_is_the_stores_fault() {
        assert_eq!(Fault::from_text("INTERRUPT Error: Interrupted!".into()), Fault::Interrupted);
        let of = |text: &str| Fault::from_text(text.into());
        assert!(matches!(of("Out of Memory Error: failed to pin block"), Fault::Memory(_)));
        assert!(matches!(of("Failed to allocate block of 16777216 bytes (bad allocation)"), Fault::Memory(_)));
        for lack in ["could not allocate block", "failed to pin block"] {
            let lack = format!("{lack} of size 256.0 KiB (255.9 MiB/256.0 MiB used)");
            assert!(matches!(of(&format!("Failed to append: {lack}")), Fault::Memory(_)), "{lack}");
            let commit = format!("TransactionContext Error: Failed to commit: {lack}");
            assert!(matches!(of(&commit), Fault::Storage(_)), "{commit}");
        }
        for lack in ["Failed to allocate block of 262144 bytes (bad allocation)", "Allocation failure"] {
            assert!(matches!(of(&format!("Failed to append: {lack}")), Fault::Memory(_)), "{lack}");
        }
        assert!(matches!(of("TransactionContext Error: Failed to commit: IO Error"), Fault::Storage(_)));
        assert!(matches!(of("Constraint Error: NOT NULL"), Fault::Statement(_)));
        for text in
            ["IO Error: no space", "FATAL Error: invalidated", "INTERNAL Error: x", "Serialization Error: x", "new"]
        {
            assert!(matches!(of(text), Fault::Storage(_)), "{text}");
        }
    }

    #[test]
    fn what_only_the_binding_refuses_is_the_statements_fault() {
        let nul = CString::new("a\0b").map_err(Error::NulError).err();
        let other = || Box::new(std::fmt::Error);
        let kinds = [
            Error::FromSqlConversionFailure(0, Type::Null, other()),
            Error::IntegralValueOutOfRange(0, 1),
            Error::UnsignedIntegralValueOutOfRange(0, 1),
            Error::InvalidParameterName("x".into()),
            Error::InvalidPath(PathBuf::from("x")),
            Error::ExecuteReturnedResults,
            Error::QueryReturnedNoRows,
            Error::QueryReturnedMoreThanOneRow,
            Error::InvalidColumnIndex(1),
            Error::InvalidColumnName("x".into()),
            Error::InvalidColumnType(0, "x".into(), Type::Null),
            Error::ArrowTypeToDuckdbType("x".into(), arrow::datatypes::DataType::Null),
            Error::StatementChangedRows(1),
            Error::ToSqlConversionFailure(other()),
            Error::InvalidQuery,
            Error::MultipleStatement,
            Error::InvalidParameterCount(1, 2),
            Error::InvalidParameterIndex(1),
            Error::AppendError,
        ];
        for error in kinds.into_iter().chain(nul) {
            let text = format!("{error:?}");
            assert!(matches!(Fault::from(error), Fault::Statement(_)), "{text}");
        }
    }

    #[test]
    fn duckdbs_own_errors_go_by_their_class() -> Result<(), Error> {
        let connection = Connection::open_in_memory()?;
        let fault = |sql: &str| connection.execute_batch(sql).map_err(Fault::from);
        for sql in ["SELEC", "SELECT x", "SELECT 'x'::INT", "CREATE TABLE t (a NOTYPE)", "SELECT 'a\0b'"] {
            assert!(matches!(fault(sql), Err(Fault::Statement(_))), "{sql:?}: {:?}", fault(sql));
        }
        Ok(())
    }
}
