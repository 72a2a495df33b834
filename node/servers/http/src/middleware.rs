//! What every request passes on the way to its handler, in order.
//!
//! All steps are one function. As a layer of its own, each would box its future and clone all layers below it, for each
//! request.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::{HeaderValue, Method, Uri, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use raftduck_control::{Bearer, Code, DatabaseName, Problem, Session};
use raftduck_listener::Connection;
use raftduck_wire::http::path;

use super::{Answered, App, HttpError, body, compression, cors, request, scope, unsent};
use crate::credentials::{self, has_ambient_credentials};
use crate::protocol::{self, Refusal};
use crate::refusals::RequestLine;
use crate::service::RequestGuard;

/// For those who try the paths of other databases, or the port of a worker, which has only the plain endpoints.
const ENDPOINTS: &str =
    "gateways, usually on port 8080, take statements at POST /v1/sql; GET /v1/openapi.json lists all";

/// What the requests of a route need.
#[derive(Clone, Copy)]
pub(super) enum Access {
    Public,
    Token,
    /// The body is also limited, and decompressed.
    TokenAndBody,
    /// The same, for a [`crate::Protocol`].
    Protocol(Refusal),
}

/// One router for these routes, which also answers requests for any others.
pub(super) fn router(app: App, routes: impl IntoIterator<Item = (Access, Router<App>)>) -> Router {
    let layer = |access| from_fn_with_state((app.clone(), access), serve);
    let routes = routes.into_iter().fold(Router::new(), |all, (access, routes)| all.merge(routes.layer(layer(access))));
    routes
        .fallback(not_found.layer(layer(Access::Public)))
        .method_not_allowed_fallback(method_not_allowed.layer(layer(Access::Public)))
        .with_state(app)
}

async fn serve(State((app, access)): State<(App, Access)>, mut request: Request, next: Next) -> Response {
    let unread = body::UnreadBody::of(&mut request);
    let encodings = compression::AcceptedEncodings::of(&request);
    let (observed, refusal) = request::Observed::begin(&app, &mut request);
    let response = match (refusal, access) {
        (Some(problem), _) => {
            drop(request);
            HttpError(problem).into_response()
        }
        (None, Access::Public) => observed.within(next.run(request)).await,
        (None, Access::Protocol(refusal)) => {
            let headers = request.headers().clone();
            let response = observed.within(authenticate(&app, access, request, next)).await.into_response();
            protocol::restate(response, refusal, &headers)
        }
        (None, _) => observed.within(authenticate(&app, access, request, next)).await.into_response(),
    };
    let response = encodings.compress(observed.end(&app, response)).await;
    unread.drain(response.status()).await;
    response
}

/// Refuses requests without a valid token, and attaches the sender to the request for its handler.
async fn authenticate(app: &App, access: Access, mut request: Request, next: Next) -> Answered {
    let (attempt, secret) = (credentials::attempt(&request), credentials::token(request.headers()));
    let login = if app.worker().is_some() {
        app.auth.bearer(secret.as_deref())
    } else {
        app.log_in(attempt, secret.as_deref()).await
    };
    let bearer = match login {
        Ok(bearer) => bearer,
        Err(problem) if request.method() == Method::GET && request.uri().path() == path::SQL => {
            return Ok(with_password_prompt(problem));
        }
        Err(problem) => return Err(problem.into()),
    };
    let caller = bearer.caller;
    let line = RequestLine::of(&request, matches!(access, Access::Protocol(_)));
    let admitted = admit(app, access, &bearer, &mut request).await;
    let session = admitted.inspect_err(|problem| line.log(app, &bearer, problem))?;
    request.extensions_mut().insert(session.clone());
    let working = request.extensions().get::<Arc<Connection>>().map(Connection::work);
    let readable = match access {
        Access::Protocol(_) if body::is_snappy(request.headers()) => Ok(()),
        Access::Protocol(_) | Access::TokenAndBody => body::decompress(app, &mut request).await,
        Access::Public | Access::Token => Ok(()),
    };
    let response = match readable {
        Ok(()) => next.run(request).await,
        Err(problem) => HttpError(problem).into_response(),
    };
    if let Some(problem) = response.extensions().get::<Problem>().filter(|_| session.logged_failures() == 0) {
        line.log(app, &bearer, problem);
    }
    let mut response = unsent::reserve_until_sent(&app.control.answers, caller, response).await?;
    response.extensions_mut().insert(RequestGuard(Arc::new((working, session))));
    Ok(response)
}

/// Opens the session of a request, unless its token may not make it.
async fn admit(app: &App, access: Access, bearer: &Bearer, request: &mut Request) -> Result<Session, Problem> {
    // A browser remembers passwords by origin, and does not show the answers to pages of other origins.
    let uses_ambient_credentials = !request.method().is_safe() && has_ambient_credentials(request.headers());
    if bearer.caller.is_public() || uses_ambient_credentials {
        cors::check(request, &app.0.origins)?;
    }
    // The session checks the names of a protocol's tables.
    if !(matches!(access, Access::Protocol(_)) && bearer.has_tables()) {
        scope::check(bearer, request).await?;
    }
    request.extensions_mut().insert(bearer.clone());
    app.session(bearer.clone(), "http", DatabaseName::Memory)
}

/// Requests a password, for clients that only open an address: browsers and others then ask the user for one. The
/// console does not need this, since its own dialog asks for the token.
fn with_password_prompt(problem: Problem) -> Response {
    let mut response = HttpError(problem).into_response();
    let basic =
        HeaderValue::from_static("Basic realm=\"a user and password, or a token as the password\", charset=\"UTF-8\"");
    response.headers_mut().append(header::WWW_AUTHENTICATE, basic);
    response
}

async fn not_found(uri: Uri) -> HttpError {
    Problem::new(Code::NotFound, format!("there is nothing at {:.200}", uri.path())).hint(ENDPOINTS).into()
}

async fn method_not_allowed(method: Method, uri: Uri) -> HttpError {
    let detail = format!("{:.200} takes no {:.20}", uri.path(), method.as_str());
    Problem::new(Code::MethodNotAllowed, detail).hint(ENDPOINTS).into()
}
