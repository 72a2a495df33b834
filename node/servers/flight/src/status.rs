//! Errors as gRPC statuses.

use raftduck_control::{Code as ErrorCode, Problem};
use raftduck_formats::ReserveError;
use raftduck_model::error_chain;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

/// A status travels percent-encoded in a header, and clients accept 8 KiB of headers.
const TEXT_BYTES: usize = 2 << 10;

pub(crate) fn of(problem: Problem) -> Status {
    let code = match (problem.code(), problem.body().status) {
        (ErrorCode::Cancelled, _) => Code::Cancelled,
        (ErrorCode::TableExists | ErrorCode::ColumnExists, _) => Code::AlreadyExists,
        (ErrorCode::StatementTimeout, _) | (_, 408) => Code::DeadlineExceeded,
        (_, 401) => Code::Unauthenticated,
        (_, 403) => Code::PermissionDenied,
        (_, 404) => Code::NotFound,
        (_, 409) => Code::FailedPrecondition,
        (_, 413 | 429 | 507) => Code::ResourceExhausted,
        (_, 400..500) => Code::InvalidArgument,
        (_, 503) => Code::Unavailable,
        // Rows may have been written, so no client should retry by itself.
        (_, 504) => Code::Unknown,
        _ => Code::Internal,
    };
    with_code(code, &problem)
}

/// For a call that is valid, but not in its session.
pub(crate) fn of_session(problem: Problem) -> Status {
    with_code(Code::FailedPrecondition, &problem)
}

fn with_code(code: Code, problem: &Problem) -> Status {
    let body = problem.body();
    let mut text = body.hint.iter().fold(body.detail.clone(), |text, hint| format!("{text} ({hint})"));
    text.truncate(text.floor_char_boundary(TEXT_BYTES));
    let mut status = Status::new(code, text);
    status.metadata_mut().insert("x-raftduck-sqlstate", MetadataValue::from_static(problem.sqlstate()));
    status
}

pub(crate) fn token_removed() -> Status {
    Status::unauthenticated("the user or token was removed or changed")
}

pub(crate) fn invalid(error: impl std::error::Error + 'static) -> Status {
    Status::invalid_argument(error_chain(&error))
}

pub(crate) fn no_memory(_: ReserveError) -> Status {
    Status::resource_exhausted("the gateway has no memory for this message: retry, or send smaller batches")
}
