//! Converts a statement's error to the API's error.

use crate::problem::{Code, Problem, SOON};
use crate::statement::StatementError;

impl From<StatementError> for Problem {
    fn from(error: StatementError) -> Self {
        let offset = error.offset();
        let detail = match (error.to_string(), offset) {
            (detail, Some(offset)) if !detail.starts_with("at byte") => format!("at byte {offset}: {detail}"),
            (detail, _) => detail,
        };
        let problem = match error {
            StatementError::Forbidden(problem) | StatementError::Files(problem) => problem,
            StatementError::Request(_) => Self::new(Code::BadRequest, detail),
            StatementError::Statement { .. } => Self::new(Code::BadStatement, detail),
            StatementError::Refused { advice, .. } if advice.is_empty() => Self::new(Code::NotSupported, detail),
            StatementError::Refused { advice, .. } => Self::new(Code::NotSupported, detail).hint(advice),
            StatementError::TooLarge { .. } => Self::new(Code::TooLarge, detail),
            // Without `Retry-After`, which makes clients repeat the request. Another gateway could get it then, and
            // lose a store, too.
            StatementError::StoreEnded { again, .. } => Self::new(Code::StoreEnded, detail).hint(format!(
                "ask for less at a time; if a store only happened to end just then, send it again after {} s",
                again.as_millis().div_ceil(1000)
            )),
            StatementError::NoSuchTable { name, .. } => Self::no_such_table(&name),
            StatementError::CatalogChanged(_) => Self::new(Code::TableDropped, detail).hint("send it again"),
            StatementError::NoSuchColumn { column, .. } => Self::no_such_column(detail, column),
            StatementError::Value { row, rows, column, .. } => {
                let problem = Self::new(Code::BadValue, detail).row(row.unwrap_or(0)).refused_rows(rows);
                match column {
                    Some(column) => problem.column(column),
                    None => problem,
                }
            }
            StatementError::Null { row, column } => Self::not_null(detail).row(row).column(column),
            StatementError::Check { row, rows, .. } => {
                Self::new(Code::BadValue, detail).row(row).refused_rows(rows).with_sqlstate("23514")
            }
            StatementError::Change(error) => error.into(),
            StatementError::Split(error) => error.into(),
            StatementError::Write(error) => error.into(),
            StatementError::NotReady => Self::not_ready(),
            StatementError::NoQuorum(_) => Self::no_leader(detail),
            StatementError::Partial { missing, .. } => Self::new(Code::PartitionsMissing, detail)
                .partitions(&[], missing)
                .retry_after(SOON)
                .hint("send it again; a query in JSON may leave them out, with \"partial\": \"allow\""),
            StatementError::Resources(_) | StatementError::Killed(_) => {
                Self::new(Code::OutOfMemory, detail).hint("ask for fewer rows or columns, or try again later")
            }
            StatementError::Busy | StatementError::NoTurn { .. } => Self::busy(detail),
            StatementError::Timeout { .. } => Self::new(Code::StatementTimeout, detail)
                .hint("ask for less, or give it more time, if its token may: timeout_ms, or raftduck sql --timeout"),
            StatementError::Cancelled => Self::new(Code::Cancelled, detail),
            StatementError::Internal(_) => Self::internal(&error),
        };
        problem.offset(offset)
    }
}
