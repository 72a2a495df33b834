//! `GET /v1/queries`, `DELETE /v1/queries/{id}` and `DELETE /v1/sessions/{pid}`.

use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use raftduck_control::caller::Role;
use raftduck_control::{Code, Problem};
use raftduck_wire::http::{CancelAnswer, QueriesAnswer, TerminateAnswer};
use serde::Deserialize;

use super::openapi::Operation;
use super::uri::{Names, query};
use super::{Answered, json, session};

#[derive(Deserialize)]
struct Parameters {
    #[serde(default)]
    all: bool,
}

pub(super) async fn all(request: Request) -> Answered {
    let session = session(&request)?;
    let Parameters { all } = query(&request)?;
    let answer = if all { session.all_queries().await } else { session.queries() };
    Ok(json(&answer))
}

pub(super) async fn cancel(Names(id): Names<String>, request: Request) -> Answered {
    let session = session(&request)?;
    let answer = session.cancel_query(&id).await?;
    Ok((if answer.cancelled > 0 { StatusCode::OK } else { StatusCode::ACCEPTED }, json(&answer)).into_response())
}

pub(super) async fn terminate(Names(pid): Names<i32>, request: Request) -> Answered {
    let session = session(&request)?;
    if !session.terminate_session(pid).await? {
        let missing = Problem::new(Code::NotFound, format!("there is no session {pid}"));
        return Err(missing.hint("raftduck.sessions lists those that this token may end").into());
    }
    Ok(json(&TerminateAnswer { pid }))
}

pub(super) fn about_all() -> Operation {
    Operation::of(Role::Read, "Lists the queries that run on this gateway: the token's own, or all for an admin")
        .query("all", "boolean", "Lists the statements and uploads of all gateways, with waits, memory and progress")
        .answers::<QueriesAnswer>("The oldest first")
}

pub(super) fn about_cancel() -> Operation {
    Operation::of(Role::Read, "Cancels the queries with an id, on whichever gateway they run")
        .name("id", "0199c1f2-8f2e-7c51-b6a3-1f2a3b4c5d6e", "The `X-Request-Id` of the query's request")
        .answers::<CancelAnswer>("They ran on this gateway, and were cancelled")
        .answers_with::<CancelAnswer>(202, "None runs on this gateway; the other gateways were told to cancel theirs")
        .fails(&[Code::NoSuchQuery])
}

pub(super) fn about_terminate() -> Operation {
    Operation::of(Role::Read, "Terminates a session on any gateway: one of the token, or any for an admin")
        .name("pid", "1804289383", "The session's number, as in `raftduck.sessions`")
        .answers::<TerminateAnswer>("Its statement is cancelled, and its transaction is rolled back")
        .fails(&[Code::NotFound])
}
