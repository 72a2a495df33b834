//! `GET /v1/queries` and `DELETE /v1/queries/{id}`.

use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use futures::future::join_all;
use raftduck_wire::http::{CancelAnswer, QueriesAnswer};
use raftduck_wire::proto::store::CancelQuery;
use tokio::time::timeout;

use super::openapi::Operation;
use super::uri::Names;
use super::{Answered, App, bearer, json};
use crate::caller::{Caller, Role};
use crate::problem::{Code, Problem};

/// How long a store may take to forward a cancellation.
const PATIENCE: Duration = Duration::from_secs(1);

/// The caller whose queries the request may see. `None` for an admin, who sees all.
fn visible_to(request: &Request) -> Option<Caller> {
    let bearer = bearer(request);
    (bearer.role < Role::Admin).then_some(bearer.caller)
}

pub(super) async fn all(State(app): State<App>, request: Request) -> Response {
    let queries = app.control.running.list(visible_to(&request));
    json(&QueriesAnswer { gateway: app.control.name.clone(), queries })
}

pub(super) async fn cancel(State(app): State<App>, Names(id): Names<String>, request: Request) -> Answered {
    let visible_to = visible_to(&request);
    let cancelled = app.control.running.cancel(&id, visible_to);
    if cancelled > 0 {
        return Ok(json(&CancelAnswer { cancelled, told: 0 }));
    }
    let told = forward_cancellation(&app, &id, visible_to).await;
    if told == 0 {
        let id: String = id.chars().take(200).collect();
        return Err(Problem::new(Code::NoSuchQuery, format!("no query of yours with the id {id:?} runs"))
            .hint("its id is in the header X-Request-Id; GET /v1/queries lists those that run"));
    }
    Ok((StatusCode::ACCEPTED, json(&CancelAnswer { cancelled, told })).into_response())
}

/// Has the stores forward the cancellation to all other gateways, and returns their number.
async fn forward_cancellation(app: &App, id: &str, visible_to: Option<Caller>) -> u32 {
    let caller = visible_to.and_then(|caller| match caller {
        Caller::Token(digest) => Some(digest),
        Caller::Anonymous | Caller::Jobs => None,
    });
    let view = app.control.view();
    let stores = view.connected().filter_map(|store| app.control.stores.client(store));
    let told = stores.map(|mut store| async move {
        let query = CancelQuery { id: id.to_owned(), caller };
        Some(timeout(PATIENCE, store.tell_cancel(query)).await.ok()?.ok()?.into_inner().gateways)
    });
    // This gateway is connected to the stores as well.
    join_all(told).await.into_iter().flatten().max().unwrap_or_default().saturating_sub(1)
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
