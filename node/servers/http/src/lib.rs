//! The HTTP API: its routes, and the state that their handlers share.

use std::ops::Deref;
use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get};
use raftduck_control::caller::{Bearer, Caller, Role};
use raftduck_control::meter::Meter;
use raftduck_control::{Code, Gateway, Problem, Session};
use raftduck_model::StoreId;
use raftduck_wire::http::{media, path};
use serde::Serialize;

mod backups;
pub mod body;
mod changes;
mod cluster;
mod compression;
mod console;
mod cors;
pub mod credentials;
mod error;
mod events;
mod files;
mod infer;
pub mod internal_query;
mod keys;
mod login;
mod middleware;
pub mod openapi;
mod parquet;
mod probes;
mod protocol;
mod queries;
mod queues;
mod refusals;
mod render;
mod request;
mod rows;
mod scope;
pub mod service;
mod sql;
mod stores;
mod tables;
mod transactions;
mod unsent;
pub mod uri;
mod workbook;

use middleware::Access;
use openapi::Routes;
use queues::{bulk, schedules};

pub use error::HttpError;
pub use openapi::document;
pub use protocol::Protocol;

pub type Answered = Result<Response, HttpError>;

/// The state that all handlers share. The router clones it several times for each request, so a clone is a single
/// pointer.
#[derive(Clone)]
pub struct App(Arc<Shared>);

#[derive(Clone)]
struct Shared {
    gateway: Gateway,
    /// Origins whose web pages may call the API.
    origins: Arc<[String]>,
    /// The address of the worker whose port this is. `None` on a gateway's own port.
    worker: Option<String>,
    /// The endpoints that are served beside the API.
    extension: fn() -> Endpoints,
}

/// Routes that require a token.
#[derive(Default)]
pub struct Endpoints {
    pub with_bodies: Routes,
    pub without_bodies: Routes,
    /// Only on a gateway's own port.
    pub protocols: Vec<Protocol>,
}

/// The session of a request, and the meter that measures it.
#[derive(Clone)]
pub struct RequestOrigin {
    pub session: Session,
    pub meter: Meter,
}

impl Deref for App {
    type Target = Gateway;

    fn deref(&self) -> &Gateway {
        &self.0.gateway
    }
}

impl App {
    pub fn new(gateway: Gateway, extension: fn() -> Endpoints) -> Self {
        Self(Arc::new(Shared { gateway, origins: Arc::default(), worker: None, extension }))
    }

    #[cfg(test)]
    fn without_tokens(control: Arc<raftduck_control::Control>) -> Self {
        Self::new(Gateway::without_tokens(control), Endpoints::default)
    }

    /// The state of a gateway without tokens that does not know the table yet.
    #[cfg(test)]
    async fn behind(table: raftduck_model::Table) -> Self {
        Self::without_tokens(Arc::new(raftduck_control::catalog::testkit::behind(table).await))
    }

    /// The address of the worker whose port this is.
    pub fn worker(&self) -> Option<&str> {
        self.0.worker.as_deref()
    }

    /// The store whose port this is, if it is a worker's.
    pub fn here(&self) -> Option<StoreId> {
        let worker = self.worker()?;
        let meta = self.control.view().meta.clone();
        meta.stores.iter().find(|(_, info)| info.address == worker).map(|(store, _)| *store)
    }
}

/// Routes whose bodies contain rows or statements.
fn routes_with_bodies() -> Routes {
    Routes::default()
        .post(path::ROWS, rows::insert, rows::about())
        .post(path::INFER, infer::infer, infer::about())
        .post(path::SQL, sql::run, sql::about())
        .post(path::STATEMENTS, sql::prepare, sql::about_prepare())
        .post(path::TRANSACTIONS, transactions::begin, transactions::about_begin())
        .put(path::KEY, keys::put, keys::about_put())
        .post(path::KEYS, keys::transact, keys::about_transact())
        .post(path::KEY, events::watch_keys, events::about_keys())
        .post(path::JOBS, queues::add, queues::about_add())
        .post(path::LEASE, queues::lease, queues::about_lease())
        .post(path::COMPLETE, bulk::complete, bulk::about_complete())
        .post(path::REQUEUE, bulk::requeue, bulk::about_requeue())
        .post(path::CANCEL, bulk::cancel, bulk::about_cancel())
        .post(path::JOB_ACTION, queues::act, queues::about_act())
        .put(path::QUEUE, queues::set, queues::about_set())
        .put(path::SCHEDULE, schedules::put, schedules::about_put())
        .put(path::OPERATION, backups::start, backups::about_start())
}

/// The other routes that require a token.
fn routes_without_bodies() -> Routes {
    Routes::default()
        .get(path::SQL, sql::open, sql::about_open())
        .get(path::USER, login::user, login::about_user())
        .get(path::SCHEMA, tables::schema, tables::about_schema())
        .get(path::TABLES, tables::all, tables::about_all())
        .get(path::TABLE, tables::one, tables::about_one())
        .get(path::CHANGES, changes::get, changes::about())
        .get(path::CLUSTER, cluster::cluster, cluster::about())
        .get(path::STORES, stores::stores, stores::about())
        .get(path::QUERIES, queries::all, queries::about_all())
        .delete(path::QUERY, queries::cancel, queries::about_cancel())
        .delete(path::SESSION, queries::terminate, queries::about_terminate())
        .put(path::TRANSACTION, transactions::renew, transactions::about_renew())
        .delete(path::TRANSACTION, transactions::roll_back, transactions::about_roll_back())
        .post(path::COMMIT, transactions::commit, transactions::about_commit())
        .get(path::KEYS, keys::list, keys::about_list())
        .get(path::KEY, keys::get, keys::about_get())
        .delete(path::KEY, keys::delete, keys::about_delete())
        .get(path::QUEUES, queues::all, queues::about_all())
        .get(path::QUEUE, queues::one, queues::about_one())
        .get(path::JOBS, queues::list, queues::about_list())
        .get(path::JOB_EVENTS, events::of_jobs, events::about_jobs())
        .get(path::JOB, queues::job, queues::about_job())
        .delete(path::JOB, queues::delete, queues::about_delete())
        .get(path::SCHEDULE, schedules::get, schedules::about_get())
        .delete(path::SCHEDULE, schedules::delete, schedules::about_delete())
        .get(path::BACKUPS, backups::list, backups::about_list())
        .get(path::OPERATIONS, backups::all, backups::about_all())
        .get(path::OPERATION, backups::one, backups::about_one())
        .delete(path::OPERATION, backups::cancel, backups::about_cancel())
        .get(path::METRICS, probes::metrics, probes::about_metrics())
}

/// Routes that do not require a token.
fn public_routes() -> Routes {
    Routes::default()
        // The page contains no data. It asks the user for a token.
        .get(path::CONSOLE, console::page, console::about())
        .get(path::LOGIN, login::issuer, login::about_issuer())
        .post(path::LOGIN, login::step, login::about_step())
        .get(path::OPENAPI, openapi::serve, openapi::about())
        .get(path::HEALTH, probes::health, probes::about_health())
        .get(path::LIVEZ, probes::livez, probes::about_livez())
        .get(path::READYZ, probes::readyz, probes::about_readyz())
}

fn all(extension: Endpoints) -> Routes {
    routes_with_bodies()
        .merge(extension.with_bodies)
        .merge(extension.without_bodies)
        .merge(routes_without_bodies())
        .merge(public_routes())
}

/// All routes of a gateway's port. Web pages of these origins may call them as well.
pub fn router(mut app: App, origins: &[String]) -> Router {
    Arc::make_mut(&mut app.0).origins = origins.into();
    let extension = (app.0.extension)();
    let routes = [
        (Access::TokenAndBody, routes_with_bodies().merge(extension.with_bodies).router),
        (Access::Token, routes_without_bodies().merge(extension.without_bodies).router),
        (Access::Public, public_routes().router),
    ];
    let protocols = extension.protocols.into_iter().flat_map(|Protocol { routes, public, refusal }| {
        [(Access::Protocol(refusal), routes), (Access::Public, public)]
    });
    let routes = middleware::router(app, routes.into_iter().chain(protocols));
    match cors::layer(origins) {
        Some(layer) => routes.layer(layer),
        None => routes,
    }
}

/// `/metrics` and the probes, without tokens: for a port that only scrapers can reach.
pub fn scrapes(app: App) -> Router {
    let routes = Router::new()
        .route(path::METRICS, get(probes::metrics))
        .route(path::LIVEZ, get(probes::livez))
        .route(path::READYZ, get(probes::readyz));
    middleware::router(app, [(Access::Public, routes)])
}

/// For clients that do not use TLS on a port that requires it: only the probes, since health checks cannot know the
/// certificate's name. These need no token, so none is sent in clear text.
pub fn without_tls(app: App) -> Router {
    let routes = Router::new()
        .route(path::HEALTH, get(probes::health))
        .route(path::LIVEZ, get(probes::livez))
        .route(path::READYZ, get(probes::readyz))
        .route("/", any(tls_required))
        .route("/{*path}", any(tls_required));
    middleware::router(app, [(Access::Public, routes)])
}

async fn tls_required() -> HttpError {
    Problem::new(Code::BadRequest, "this port requires TLS").hint("begin the address with https://").into()
}

/// Only the endpoints beside the API, for the port of the worker at `worker`.
pub fn for_worker(mut app: App, worker: String) -> Router {
    Arc::make_mut(&mut app.0).worker = Some(worker);
    let Endpoints { with_bodies, without_bodies, .. } = (app.0.extension)();
    middleware::router(app, [(Access::TokenAndBody, with_bodies.router), (Access::Token, without_bodies.router)])
}

pub fn bearer(request: &Request) -> Bearer {
    // Every guarded route has a bearer. Without one, only reading is allowed.
    request.extensions().get().cloned().unwrap_or_else(|| Bearer::new(Caller::Anonymous, Role::Read))
}

pub fn meter(request: &Request) -> Meter {
    // Requests that did not pass [`middleware`] are measured from here on.
    request.extensions().get().cloned().unwrap_or_default()
}

/// The id by which the request's statement is listed and cancelled.
pub fn request_id(request: &Request) -> Arc<str> {
    request::RequestId::given(request).0
}

/// The session that the request was authenticated for.
pub fn session(request: &Request) -> Result<Session, Problem> {
    request.extensions().get().cloned().ok_or_else(|| Problem::new(Code::Unauthorized, "the request carries no token"))
}

/// The session of a request that writes. The session checks the role too, but only after the body was read.
pub fn writer(request: &Request) -> Result<Session, Problem> {
    let session = session(request)?;
    session.bearer().role.require(Role::Write)?;
    Ok(session)
}

pub fn sender(request: &Request) -> Result<RequestOrigin, Problem> {
    Ok(RequestOrigin { session: session(request)?, meter: meter(request) })
}

pub fn json<T: Serialize>(answer: &T) -> Response {
    // `axum::Json` would write to a `BytesMut`, with several calls for each comma and quotation mark.
    match serde_json::to_vec(answer) {
        Ok(text) => ([(header::CONTENT_TYPE, HeaderValue::from_static(media::JSON))], text).into_response(),
        Err(error) => HttpError(Problem::internal(&error)).into_response(),
    }
}

pub fn bad(detail: impl Into<String>) -> Problem {
    Problem::new(Code::BadRequest, detail)
}

/// Refuses a parameter that is not between 1 and `most`.
fn check_number(name: &str, number: impl Into<u64>, most: impl Into<u64>) -> Result<(), Problem> {
    let (number, most): (u64, u64) = (number.into(), most.into());
    if (1..=most).contains(&number) { Ok(()) } else { Err(bad(format!("{name} is 1 to {most}"))) }
}
