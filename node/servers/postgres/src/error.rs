//! The core's errors as PostgreSQL's clients see them.

use raftduck_control::{Code, Problem};
pub(crate) use raftduck_postgres_codec::error::{Error, Result, c_string, sqlstate};

pub(crate) fn from_core(problem: Problem) -> Error {
    let body = problem.body();
    // Clients show the position themselves.
    let message = body.offset.and_then(|offset| body.detail.strip_prefix(&format!("at byte {offset}: ")));
    let mut error = Error::new(problem.sqlstate(), message.unwrap_or(&body.detail));
    error.offset = body.offset.map(|offset| offset as usize);
    if let Some(hint) = &body.hint {
        error = error.hint(hint);
    }
    if let Some(column) = &body.column {
        error = error.column(column);
    }
    error
}

pub(crate) fn terminated() -> Error {
    Error::new(sqlstate::ADMIN_SHUTDOWN, "terminating connection due to administrator command").fatal()
}

/// An error with the nearest of the core's codes, for the query log.
pub(crate) fn to_core(error: &Error) -> Problem {
    let code = match error.sqlstate {
        "42501" => Code::Forbidden,
        sqlstate::UNDEFINED_TABLE => Code::NoSuchTable,
        sqlstate::UNDEFINED_COLUMN => Code::NoSuchColumn,
        sqlstate::FEATURE_NOT_SUPPORTED => Code::NotSupported,
        sqlstate::PROGRAM_LIMIT_EXCEEDED => Code::TooLarge,
        sqlstate::OUT_OF_MEMORY => Code::OutOfMemory,
        sqlstate::QUERY_CANCELED => Code::Cancelled,
        sqlstate::BAD_COPY_FILE_FORMAT => Code::BadBody,
        data_exception if data_exception.starts_with("22") => Code::BadValue,
        syntax if syntax.starts_with("42") => Code::BadStatement,
        _ => Code::BadRequest,
    };
    Problem::new(code, &error.message)
}
