//! The HTTP API: its routes, and the state that their handlers share.

use std::ops::Deref;
use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get};
use raftduck_engine::FairQueue;
use raftduck_model::StoreId;
use raftduck_wire::http::{media, path};
use serde::Serialize;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::caller::{Auth, Bearer, Bodies, Caller, CallerLimits, Role};
use crate::control::Control;
use crate::keys::changes;
use crate::meter::Meter;
use crate::problem::{Code, Problem};
use crate::statement::{RequestOrigin, Statements};

mod body;
mod cluster;
mod compression;
mod console;
mod cors;
mod events;
mod files;
mod infer;
mod internal_query;
mod keys;
mod middleware;
mod openapi;
mod parquet;
mod plain;
mod probes;
mod queries;
mod queues;
mod request;
mod rows;
mod scope;
mod sql;
mod stores;
mod tables;
mod uri;
mod workbook;

use middleware::Access;
use openapi::Routes;
use queues::{bulk, schedules};

pub use openapi::document;

type Answered = Result<Response, Problem>;

/// The state that all handlers share. The router clones it several times for each request, so a clone is a single
/// pointer.
#[derive(Clone)]
pub(crate) struct App(Arc<Shared>);

#[derive(Clone)]
pub(crate) struct Shared {
    pub(crate) control: Arc<Control>,
    auth: Auth,
    pub(crate) bodies: Bodies,
    /// Limits the bodies that are parsed at the same time. Each may take [`raftduck_formats::ROWS_BYTES`].
    reading: FairQueue,
    pub(crate) statements: Arc<Statements>,
    /// The shared streams of watched keys and jobs.
    changes: changes::Streams,
    /// Limits the requests in progress of each caller.
    requests: Arc<CallerLimits>,
    /// Limits the event streams of each caller.
    streams: Arc<CallerLimits>,
    /// Origins whose web pages may call the API.
    origins: Arc<[String]>,
    /// The address of the worker whose port this is. `None` on a gateway's own port.
    worker: Option<String>,
    /// Statements that continue after their clients have disconnected.
    pub(crate) writes: TaskTracker,
    /// Cancelled when the process is about to stop.
    stop: CancellationToken,
}

impl Deref for App {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.0
    }
}

impl App {
    pub(crate) fn new(control: Arc<Control>, auth: Auth, stop: CancellationToken) -> Self {
        let bodies = Bodies::new(control.limits.bodies_bytes);
        // No place is reserved, since parsing does not take long.
        let reading = FairQueue::new(control.threads.clamp(1, 4), 0);
        Self(Arc::new(Shared {
            control,
            auth,
            bodies,
            reading,
            statements: Arc::default(),
            changes: changes::Streams::default(),
            requests: Arc::default(),
            streams: Arc::default(),
            origins: Arc::default(),
            worker: None,
            writes: TaskTracker::new(),
            stop,
        }))
    }

    #[cfg(test)]
    pub(crate) fn without_tokens(control: Arc<Control>) -> Self {
        Self::new(control, Auth::load(None, None).unwrap(), CancellationToken::new())
    }

    /// The state of a gateway without tokens that does not know the table yet.
    #[cfg(test)]
    async fn behind(table: raftduck_model::Table) -> Self {
        Self::without_tokens(Arc::new(crate::catalog::testkit::behind(table).await))
    }

    /// The store whose port this is, if it is a worker's.
    fn here(&self) -> Option<StoreId> {
        let worker = self.worker.as_ref()?;
        let meta = self.control.view().meta.clone();
        meta.stores.iter().find(|(_, info)| info.address == *worker).map(|(store, _)| *store)
    }
}

/// Routes whose bodies contain rows or statements.
fn routes_with_bodies() -> Routes {
    Routes::default()
        .post(path::ROWS, rows::insert, rows::about())
        .post(path::INFER, infer::infer, infer::about())
        .post(path::SQL, sql::run, sql::about())
        .post(path::STATEMENTS, sql::prepare, sql::about_prepare())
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
        .merge(plain::routes_with_bodies())
}

/// The other routes that require a token.
fn routes_without_bodies() -> Routes {
    Routes::default()
        .get(path::SQL, sql::open, sql::about_open())
        .get(path::TABLES, tables::all, tables::about_all())
        .get(path::TABLE, tables::one, tables::about_one())
        .get(path::CLUSTER, cluster::cluster, cluster::about())
        .get(path::STORES, stores::stores, stores::about())
        .get(path::QUERIES, queries::all, queries::about_all())
        .delete(path::QUERY, queries::cancel, queries::about_cancel())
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
        .get(path::METRICS, probes::metrics, probes::about_metrics())
        .merge(plain::routes_without_bodies())
}

/// Routes that do not require a token.
fn public_routes() -> Routes {
    Routes::default()
        // The page contains no data. It asks the user for a token.
        .get(path::CONSOLE, console::page, console::about())
        .get(path::OPENAPI, openapi::serve, openapi::about())
        .get(path::HEALTH, probes::health, probes::about_health())
        .get(path::LIVEZ, probes::livez, probes::about_livez())
        .get(path::READYZ, probes::readyz, probes::about_readyz())
}

fn all() -> Routes {
    routes_with_bodies().merge(routes_without_bodies()).merge(public_routes())
}

/// All routes of a gateway's port. Web pages of these origins may call them as well.
pub(crate) fn router(mut app: App, origins: &[String]) -> Router {
    Arc::make_mut(&mut app.0).origins = origins.into();
    let routes = [
        (Access::TokenAndBody, routes_with_bodies().router),
        (Access::Token, routes_without_bodies().router),
        (Access::Public, public_routes().router),
    ];
    let routes = middleware::router(app, routes);
    match cors::layer(origins) {
        Some(layer) => routes.layer(layer),
        None => routes,
    }
}

/// `/metrics` and the probes, without tokens: for a port that only scrapers can reach.
pub(crate) fn scrapes(app: App) -> Router {
    let routes = Router::new()
        .route(path::METRICS, get(probes::metrics))
        .route(path::LIVEZ, get(probes::livez))
        .route(path::READYZ, get(probes::readyz));
    middleware::router(app, [(Access::Public, routes)])
}

/// For clients that do not use TLS on a port that requires it: only the probes, since health checks cannot know the
/// certificate's name. These need no token, so none is sent in clear text.
pub(crate) fn without_tls(app: App) -> Router {
    let routes = Router::new()
        .route(path::HEALTH, get(probes::health))
        .route(path::LIVEZ, get(probes::livez))
        .route(path::READYZ, get(probes::readyz))
        .route("/", any(tls_required))
        .route("/{*path}", any(tls_required));
    middleware::router(app, [(Access::Public, routes)])
}

async fn tls_required() -> Problem {
    Problem::new(Code::BadRequest, "this port requires TLS").hint("begin the address with https://")
}

/// Only the plain endpoints, for the port of the worker at `worker`.
pub(crate) fn plain(mut app: App, worker: String) -> Router {
    Arc::make_mut(&mut app.0).worker = Some(worker);
    let (with_bodies, without_bodies) = (plain::routes_with_bodies().router, plain::routes_without_bodies().router);
    middleware::router(app, [(Access::TokenAndBody, with_bodies), (Access::Token, without_bodies)])
}

fn bearer(request: &Request) -> Bearer {
    // Every guarded route has a bearer. Without one, only reading is allowed.
    request.extensions().get().cloned().unwrap_or_else(|| Bearer::new(Caller::Anonymous, Role::Read))
}

fn meter(request: &Request) -> Meter {
    // Requests that did not pass [`middleware`] are measured from here on.
    request.extensions().get().cloned().unwrap_or_default()
}

fn sender(request: &Request) -> RequestOrigin {
    RequestOrigin { bearer: bearer(request), meter: meter(request) }
}

fn json<T: Serialize>(answer: &T) -> Response {
    // `axum::Json` would write to a `BytesMut`, with several calls for each comma and quotation mark.
    match serde_json::to_vec(answer) {
        Ok(text) => ([(header::CONTENT_TYPE, HeaderValue::from_static(media::JSON))], text).into_response(),
        Err(error) => Problem::internal(&error).into_response(),
    }
}

fn bad(detail: impl Into<String>) -> Problem {
    Problem::new(Code::BadRequest, detail)
}

/// Refuses a parameter that is not between 1 and `most`.
fn check_number(name: &str, number: impl Into<u64>, most: impl Into<u64>) -> Result<(), Problem> {
    let (number, most): (u64, u64) = (number.into(), most.into());
    if (1..=most).contains(&number) { Ok(()) } else { Err(bad(format!("{name} is 1 to {most}"))) }
}
