//! Endpoints to describe an entry of a partition's log, and to pass over it if it cannot be applied.

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use raftduck_model::{PartitionId, error_chain};
use raftduck_wire::admin::{Code, path};
use raftduck_wire::http::PassOverRequest;

use super::extract::JsonBody;
use super::{AdminState, no_cluster, problem};
use crate::admin::pass_over::PassOverError;

pub(crate) fn router() -> Router<AdminState> {
    Router::new().route(path::ENTRY, get(describe)).route(path::PASS_OVER, post(pass_over))
}

async fn describe(State(admin): State<AdminState>, Path((partition, index)): Path<(u32, u64)>) -> Response {
    let Some(store) = admin.worker.opened().cloned() else { return no_cluster() };
    // Reading the log may block on the disk.
    let described = tokio::task::spawn_blocking(move || store.describe_entry(PartitionId(partition), index)).await;
    match described {
        Ok(Ok(report)) => Json(report).into_response(),
        Ok(Err(error)) => error_response(&error),
        Err(error) => problem(Code::Volume, &error.to_string()),
    }
}

async fn pass_over(
    State(admin): State<AdminState>,
    Path((partition, index)): Path<(u32, u64)>,
    JsonBody(request): JsonBody<PassOverRequest>,
) -> Response {
    let Some(store) = admin.worker.opened() else { return no_cluster() };
    match store.pass_over(PartitionId(partition), index, &request.number).await {
        Ok(()) => StatusCode::NO_CONTENT.into_response(),
        Err(error) => error_response(&error),
    }
}

fn error_response(error: &PassOverError) -> Response {
    let code = match error {
        PassOverError::InvalidNumber(_) => Code::BadRequest,
        PassOverError::NoReplica(_) => Code::NoReplica,
        PassOverError::Membership(_) => Code::Membership,
        PassOverError::Applied(_) => Code::Applied,
        PassOverError::NeededSchema(..) | PassOverError::Outcome(_) => Code::Refused,
        PassOverError::OtherEntry { .. } => Code::OtherEntry,
        PassOverError::Log(_) | PassOverError::Volume(_) | PassOverError::Unknown(_) => Code::Volume,
    };
    problem(code, &error_chain(error))
}

#[cfg(test)]
mod tests {
    use std::io;

    use axum::body::to_bytes;

    use super::*;

    #[tokio::test]
    async fn the_reason_why_a_log_cannot_be_read_is_named() {
        let response = error_response(&PassOverError::Log(io::Error::other("the disk is gone")));
        let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
        assert!(String::from_utf8_lossy(&body).contains("the disk is gone"));
    }
}
