//! The call Load on a worker's own port, by which it writes the rows of a query as a gateway would.

use axum::Router;
use raftduck_control::LoadService;
use raftduck_wire::credential::Credential;
use raftduck_wire::rpc;

/// The route for the worker at `worker`, whose DuckDB has `memory_bytes`. Callers need the cluster's `credential`.
pub fn loader_endpoint(worker: String, credential: Credential, memory_bytes: u64) -> Router {
    let service = LoadService::new(worker, credential.clone(), memory_bytes);
    Router::new().route_service(rpc::LOAD_PATH, rpc::loader_server(service, credential))
}
