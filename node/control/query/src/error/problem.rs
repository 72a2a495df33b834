//! Converts a statement's error to the API's error.

use raftduck_request::answer::ResultError;
use raftduck_request::problem::{Code, Problem, SOON};

use crate::StatementError;

impl StatementError {
    /// A wrong statement, with its SQLSTATE.
    pub fn of_class(sqlstate: &'static str, detail: impl Into<String>) -> Self {
        Self::Final(Problem::new(Code::BadStatement, detail).with_sqlstate(sqlstate))
    }
}

impl From<StatementError> for Problem {
    fn from(error: StatementError) -> Self {
        let offset = error.offset();
        let detail = match (error.to_string(), offset) {
            (detail, Some(offset)) if !detail.starts_with("at byte") => format!("at byte {offset}: {detail}"),
            (detail, _) => detail,
        };
        let problem = match error {
            StatementError::Forbidden(problem) | StatementError::Files(problem) | StatementError::Final(problem) => {
                problem
            }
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
            StatementError::SnapshotTooOld(_) => Self::new(Code::SnapshotTooOld, detail)
                .hint("the option `history` of a table says how long its old rows are kept"),
            StatementError::NotReady => Self::not_ready(),
            StatementError::NoQuorum(_) => Self::no_leader(detail),
            StatementError::Partial { missing, .. } => Self::new(Code::PartitionsMissing, detail)
                .partitions(&[], missing)
                .retry_after(SOON)
                .hint("send it again; a query in JSON may leave them out, with \"partial\": \"allow\""),
            StatementError::Resources(_) | StatementError::Killed(_) => Self::out_of_memory(detail),
            StatementError::Busy | StatementError::NoTurn { .. } => Self::busy(detail),
            StatementError::Timeout { millis, limit } => ResultError::Timeout { millis, limit }.into(),
            StatementError::Cancelled => ResultError::Cancelled.into(),
            StatementError::Internal(_) => Self::internal(&error),
        };
        problem.offset(offset)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use raftduck_formats::IngestError;
    use raftduck_wire::codes::StatusCode;

    use super::*;
    use crate::Statement;

    /// Each repetition could end another store.
    #[test]
    fn no_proxy_or_client_repeats_a_statement_that_ended_a_store() {
        let again = Duration::from_millis(29_500);
        let problem = Problem::from(StatementError::StoreEnded { why: "it was killed".to_owned(), again });
        assert!(problem.body().hint.as_deref().is_some_and(|hint| hint.ends_with("after 30 s")), "{problem:?}");
        // They repeat requests after 5xx, some 4xx, and `Retry-After`.
        assert_eq!(problem.code().status(), StatusCode::UNPROCESSABLE_ENTITY);
        assert_eq!(problem.retry_delay(), None);
    }

    #[test]
    fn the_class_of_our_own_errors_does_not_depend_on_their_words() {
        let (row, column) = (1, String::new);
        let errors: [(Problem, &str); 5] = [
            (IngestError::Null { row, column: column(), reason: String::new() }.into(), "23502"),
            (IngestError::Value { row, column: column(), reason: "'CHECK' or 'NOT NULL'".into() }.into(), "22P02"),
            (StatementError::Null { row, column: column() }.into(), "23502"),
            (
                StatementError::Check { row, rows: Vec::new(), table: String::new(), sql: "a IS NOT NULL".into() }
                    .into(),
                "23514",
            ),
            (Statement::parse("ALTER TABLE t ALTER COLUMN a nothing").unwrap_err(), "42601"),
        ];
        for (problem, expected) in errors {
            assert_eq!(problem.sqlstate(), expected, "{problem}");
        }
    }
}
