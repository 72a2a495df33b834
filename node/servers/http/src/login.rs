//! `GET /v1/user`, and single sign-on at `/v1/login`.

use axum::extract::{Request, State};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use raftduck_control::{Code, Problem, Role};
use raftduck_wire::http::{IssuerAnswer, LoginAnswer, LoginRequest, UserAnswer};

use crate::openapi::Operation;
use crate::{Answered, App, body, json, session};

const REQUEST_BYTES: usize = 16 << 10;

pub(super) async fn user(request: Request) -> Answered {
    Ok(json(&session(&request)?.user()))
}

pub(super) async fn issuer(State(app): State<App>) -> Response {
    json(&IssuerAnswer { issuer: app.issuer().map(|issuer| issuer.name().to_owned()) })
}

pub(super) async fn step(State(app): State<App>, mut request: Request) -> Answered {
    let missing = || {
        Problem::new(Code::NotSupported, "this cluster has no single sign-on").hint("sign in as a user with a password")
    };
    let issuer = app.issuer().ok_or_else(missing)?;
    let (sent, _reservation) = body::read(&app, &mut request, REQUEST_BYTES).await?;
    let answer = issuer.sign_in(&body::parsed(&sent, r#"{"step": "device"}"#)?).await.map_err(Problem::from)?;
    Ok(([(header::CACHE_CONTROL, "no-store")], json(&answer)).into_response())
}

pub(super) fn about_user() -> Operation {
    Operation::of(Role::Read, "Shows who has sent the request; any user may ask")
        .answers::<UserAnswer>("The user and their roles")
}

pub(super) fn about_issuer() -> Operation {
    Operation::new("Says whether the cluster has single sign-on").answers::<IssuerAnswer>("Its OIDC issuer")
}

pub(super) fn about_step() -> Operation {
    Operation::new("Takes one step of a sign-in with the OIDC issuer")
        .takes::<LoginRequest>()
        .answers::<LoginAnswer>("What to do next, or the token")
        .fails(&[Code::Unauthorized, Code::NotSupported, Code::NotReady])
}
