//! `GET /v1/queries` and `DELETE /v1/queries/{id}`.

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::IntoResponse;
use raftduck_control::Code;
use raftduck_control::caller::Role;
use raftduck_wire::http::{CancelAnswer, QueriesAnswer};

use super::openapi::Operation;
use super::uri::Names;
use super::{Answered, App, json, session};

pub(super) async fn all(State(app): State<App>, request: Request) -> Answered {
    Ok(json(&QueriesAnswer { gateway: app.control.name.clone(), queries: session(&request)?.queries() }))
}

pub(super) async fn cancel(Names(id): Names<String>, request: Request) -> Answered {
    let session = session(&request)?;
    let answer = session.cancel_query(&id).await?;
    Ok((if answer.cancelled > 0 { StatusCode::OK } else { StatusCode::ACCEPTED }, json(&answer)).into_response())
}

pub(super) fn about_all() -> Operation {
    Operation::of(Role::Read, "Lists the queries that run on this gateway: the token's own, or all for an admin")
        .answers::<QueriesAnswer>("The oldest first")
}

pub(super) fn about_cancel() -> Operation {
    Operation::of(Role::Read, "Cancels the queries with an id, on whichever gateway they run")
        .name("id", "0199c1f2-8f2e-7c51-b6a3-1f2a3b4c5d6e", "The `X-Request-Id` of the query's request")
        .answers::<CancelAnswer>("They ran on this gateway, and were cancelled")
        .answers_with::<CancelAnswer>(202, "None runs on this gateway; the other gateways were told to cancel theirs")
        .fails(&[Code::NoSuchQuery])
}
