//! `/v1/transactions`: transactions that last for several requests.

use axum::extract::{Request, State};
use raftduck_control::Code;
use raftduck_control::caller::Role;
use raftduck_model::limits;
use raftduck_wire::http::{BeginRequest, OpenedTransaction};

use super::openapi::Operation;
use super::uri::Names;
use super::{Answered, App, body, json, session};

pub(super) async fn begin(State(app): State<App>, mut request: Request) -> Answered {
    let (session, key) = (session(&request)?, body::idempotency_key(request.headers())?);
    let (body, _reservation) = body::read(&app, &mut request, limits::STATEMENT_BYTES).await?;
    let begin =
        if body.is_empty() { BeginRequest::default() } else { body::parsed(&body, r#"{"sql": "DELETE FROM t"}"#)? };
    Ok(json(&session.begin_detached(&begin, key.as_deref()).await?))
}

pub(super) async fn renew(Names(id): Names<String>, request: Request) -> Answered {
    let session = session(&request)?;
    session.renew_detached(&id).await?;
    Ok(json(&OpenedTransaction { id, duplicate: false }))
}

pub(super) async fn roll_back(Names(id): Names<String>, request: Request) -> Answered {
    let session = session(&request)?;
    session.roll_back_detached(&id).await?;
    Ok(json(&OpenedTransaction { id, duplicate: false }))
}

pub(super) async fn commit(Names(id): Names<String>, request: Request) -> Answered {
    let (session, key) = (session(&request)?, body::idempotency_key(request.headers())?);
    let is_committed = session.commit_detached(&id, key.as_deref()).await?;
    Ok(json(&OpenedTransaction { id, duplicate: !is_committed }))
}

pub(super) fn about_begin() -> Operation {
    Operation::of(Role::Write, "Begins a transaction, to which uploads can be added through any gateway")
        .takes::<BeginRequest>()
        .or_nothing()
        .repeatable()
        .answers::<OpenedTransaction>("It is open, until it has not been renewed for 10 s")
}

fn about(summary: &'static str, answer: &'static str) -> Operation {
    Operation::of(Role::Write, summary)
        .name("id", "7-61f0c2d49a3be814", "The transaction's id")
        .answers::<OpenedTransaction>(answer)
        .fails(&[Code::Conflict])
}

pub(super) fn about_renew() -> Operation {
    about("Keeps a transaction open", "It stays open for another 10 s")
}

pub(super) fn about_roll_back() -> Operation {
    about("Rolls a transaction back", "Nothing of it stays")
}

pub(super) fn about_commit() -> Operation {
    about("Commits a transaction, once all of its uploads have succeeded", "It has committed, unless it is a duplicate")
        .repeatable()
}
