//! Serves the admin contract of simulated stores over HTTP. Each worker has its own address in the loopback network.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::http::{Method, StatusCode};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post, put};
use axum::{Json, Router};
use parking_lot::Mutex;
use raftduck_model::StoreId;
use raftduck_model::meta::{Location, MetaCommand, MetaError};
use raftduck_operator::validate::Cluster;
use raftduck_wire::admin::{Code, path};
use raftduck_wire::http::{BootstrapRequest, Identity};
use tokio::net::TcpListener;

use crate::operator::Budget;
use crate::stores::Stores;

/// The maximum number of workers in a simulated cluster.
pub(crate) const WORKERS: u8 = 8;

#[derive(Clone)]
struct Worker {
    ordinal: u8,
    stores: Arc<Mutex<Stores>>,
    budget: Budget,
    cluster: Arc<Cluster>,
}

/// The IP address of a worker. `number` is the cluster's number.
pub(crate) fn ip(number: u8, ordinal: u8) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, number, ordinal + 1)
}

/// Serves at `port`, or at any free port if that is 0, until the runtime ends. Returns the port.
pub(crate) async fn serve(
    number: u8,
    mut port: u16,
    cluster: Arc<Cluster>,
    stores: Arc<Mutex<Stores>>,
    budget: Budget,
) -> u16 {
    for ordinal in 0..WORKERS {
        let address = SocketAddr::from((ip(number, ordinal), port));
        let listener = TcpListener::bind(address).await.unwrap_or_else(|error| {
            panic!("a simulated store cannot listen on {address}: {error}; is 0.0.0.0:{port} taken?")
        });
        port = listener.local_addr().unwrap().port();
        let worker = Worker { ordinal, stores: stores.clone(), budget: budget.clone(), cluster: cluster.clone() };
        let router = Router::new()
            .route(path::IDENTITY, get(identity))
            .route(path::CLUSTER, get(state))
            .route(path::COMMITTED, get(committed))
            .route(path::BOOTSTRAP, post(bootstrap))
            .route(path::DRAIN, put(drain).delete(keep))
            .route(path::RETIRE, post(retire))
            .route(path::LOCATION, put(locate))
            .route(path::RESTART_PERMIT, post(permit).delete(end))
            .layer(from_fn_with_state(worker.clone(), counted))
            .with_state(worker);
        tokio::spawn(async move { axum::serve(listener, router).await });
    }
    port
}

/// Counts writes. If the operator ends with this one, the response is never sent.
async fn counted(State(worker): State<Worker>, request: Request, next: Next) -> Response {
    let writes = request.method() != Method::GET;
    if !worker.stores.lock().runs(worker.ordinal) {
        return problem(Code::NoCluster, "this worker does not run");
    }
    let what = format!("{} {}", request.method(), request.uri().path());
    let response = next.run(request).await;
    if writes {
        worker.budget.wrote(&what).await;
    }
    response
}

/// The worst case for the operator: a store registers right after it has answered that it is not registered.
async fn identity(State(worker): State<Worker>) -> Json<Identity> {
    let mut stores = worker.stores.lock();
    let identity = stores.identity(worker.ordinal).unwrap();
    stores.join(worker.ordinal, &worker.cluster.worker_address(worker.ordinal));
    Json(identity)
}

async fn state(State(worker): State<Worker>) -> Response {
    let stores = worker.stores.lock();
    let member = stores.identity(worker.ordinal).is_some_and(|identity| identity.cluster.is_some());
    if member { Json(&stores.meta).into_response() } else { problem(Code::NoCluster, "belongs to no cluster yet") }
}

async fn bootstrap(State(worker): State<Worker>, Json(request): Json<BootstrapRequest>) -> StatusCode {
    worker.stores.lock().bootstrap(&request, |address| worker.cluster.ordinal_at(address).unwrap());
    StatusCode::NO_CONTENT
}

async fn drain(State(worker): State<Worker>, Path(store): Path<StoreId>) -> Response {
    tell(&worker, MetaCommand::DrainStore { store, draining: true })
}

async fn keep(State(worker): State<Worker>, Path(store): Path<StoreId>) -> Response {
    tell(&worker, MetaCommand::DrainStore { store, draining: false })
}

async fn committed(State(worker): State<Worker>) -> Response {
    let stores = worker.stores.lock();
    if stores.has_quorum() { Json(&stores.meta).into_response() } else { problem(Code::NoQuorum, "no majority runs") }
}

async fn retire(State(worker): State<Worker>, Path(store): Path<StoreId>) -> Response {
    {
        let stores = worker.stores.lock();
        let there = (0..WORKERS).any(|ordinal| stores.runs(ordinal) && stores.store_on(ordinal) == Some(store));
        assert!(!there || stores.replica_count(store) == 0, "retired a running store that has copies");
        assert!(
            stores.replica_count(store) == 0 || stores.has_quorum_without(store),
            "retired a store that a group needs for its quorum"
        );
    }
    tell(&worker, MetaCommand::RetireStore { store })
}

async fn locate(State(worker): State<Worker>, Path(store): Path<StoreId>, Json(location): Json<Location>) -> Response {
    tell(&worker, MetaCommand::LocateStore { store, location })
}

async fn permit(State(worker): State<Worker>, Path(store): Path<StoreId>) -> Response {
    if !worker.stores.lock().has_quorum_without(store) {
        return problem(Code::QuorumNeeded, "a group would have no quorum");
    }
    tell(&worker, MetaCommand::PermitRestart { store, now: 0, until: 1 })
}

async fn end(State(worker): State<Worker>, Path(store): Path<StoreId>) -> Response {
    tell(&worker, MetaCommand::EndRestart { store })
}

fn tell(worker: &Worker, command: MetaCommand) -> Response {
    match worker.stores.lock().command(command) {
        Some(Ok(_)) => StatusCode::NO_CONTENT.into_response(),
        Some(Err(MetaError::RestartTaken { .. })) => problem(Code::RestartTaken, "another store is restarted"),
        Some(Err(error)) => problem(Code::Refused, &error.to_string()),
        None => problem(Code::NoQuorum, "no majority runs"),
    }
}

fn problem(code: Code, detail: &str) -> Response {
    (code.status(), Json(code.problem(detail))).into_response()
}
