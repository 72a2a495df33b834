//! The core's errors as PostgreSQL's clients see them.

use raftduck_control::Problem;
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
