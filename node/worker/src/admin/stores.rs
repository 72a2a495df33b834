//! Endpoints for one store: drain and retire it, set its location, permit its restart, and say whether it can be
//! removed.

use std::time::Duration;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post, put};
use axum::{Json, Router};
use raftduck_model::StoreId;
use raftduck_model::meta::{Location, MetaCommand, MetaError, MetaReply};
use raftduck_replica::{Member, groups_without_quorum};
use raftduck_wire::admin::{Code, path};
use raftduck_wire::http::Safety;
use raftduck_wire::proto::store::IdentifyRequest;
use tokio::time::{Instant, timeout};

use super::extract::{JsonBody, StorePath};
use super::{AdminState, META_TIMEOUT, no_cluster, no_quorum, problem, propose};
use crate::store::wall_clock;

/// How long a store may take to answer before it counts as stopped.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(1);
/// How many microseconds a restart may take before another store may restart.
const RESTART_MICROS: u64 = 600_000_000;

pub(crate) fn router() -> Router<AdminState> {
    Router::new()
        .route(path::DRAIN, put(drain).delete(undrain))
        .route(path::SAFE_TO_REMOVE, get(safe_to_remove))
        .route(path::RETIRE, post(retire))
        .route(path::LOCATION, put(set_location))
        .route(path::RESTART_PERMIT, post(permit_restart).delete(end_restart))
}

async fn drain(State(admin): State<AdminState>, StorePath(store): StorePath) -> Response {
    propose(&admin, MetaCommand::DrainStore { store, draining: true }).await
}

async fn undrain(State(admin): State<AdminState>, StorePath(store): StorePath) -> Response {
    propose(&admin, MetaCommand::DrainStore { store, draining: false }).await
}

async fn set_location(
    State(admin): State<AdminState>,
    StorePath(store): StorePath,
    JsonBody(location): JsonBody<Location>,
) -> Response {
    propose(&admin, MetaCommand::LocateStore { store, location }).await
}

/// Retires a store: the cluster gives it up. Refused while the store runs and holds replicas, since it would continue
/// for a while without knowing. It has to be drained or stopped first.
async fn retire(State(admin): State<AdminState>, StorePath(store): StorePath) -> Response {
    let Some(member) = admin.member() else { return no_cluster() };
    // Ask the meta group, since the partition map that this store knows may be older than the other store's replicas.
    let Some(groups) = count_groups(member, store).await else { return no_quorum() };
    if groups > 0 && is_store_running(member, store).await {
        let detail = "the store runs and holds replicas: drain it and wait until it is safe to remove, or end its \
                      process first";
        return problem(Code::StoreRuns, detail);
    }
    propose(&admin, MetaCommand::RetireStore { store }).await
}

/// Permits one store at a time to restart, for a limited time, and only if every group keeps its quorum without it.
async fn permit_restart(State(admin): State<AdminState>, StorePath(store): StorePath) -> Response {
    let Some(member) = admin.member() else { return no_cluster() };
    let lost = groups_without_quorum(member, store).await;
    if !lost.is_empty() {
        let named: Vec<String> = lost.iter().map(ToString::to_string).collect();
        let detail = format!(
            "groups {} would have no quorum that is up to date without this store: wait until the others have caught up",
            named.join(", ")
        );
        return problem(Code::QuorumNeeded, &detail);
    }
    let now = wall_clock();
    propose(&admin, MetaCommand::PermitRestart { store, now, until: now.saturating_add(RESTART_MICROS) }).await
}

async fn end_restart(State(admin): State<AdminState>, StorePath(store): StorePath) -> Response {
    propose(&admin, MetaCommand::EndRestart { store }).await
}

async fn is_store_running(member: &Member, store: StoreId) -> bool {
    let Ok(mut client) = member.directory.client(store) else { return false };
    let Ok(Ok(answer)) = timeout(IDENTIFY_TIMEOUT, client.identify(IdentifyRequest {})).await else { return false };
    // Another store may have this address by now.
    answer.into_inner().store == store.to_string()
}

async fn safe_to_remove(State(admin): State<AdminState>, StorePath(store): StorePath) -> Response {
    let Some(member) = admin.member() else { return no_cluster() };
    let Some(groups) = count_groups(member, store).await else { return no_quorum() };
    let is_known = {
        let meta = member.meta.borrow();
        meta.stores.contains_key(&store) || meta.retired.contains(&store)
    };
    if groups == 0 && !is_known {
        // The id may be mistyped, or another cluster's. If it were reported as safe to remove, a worker that is needed
        // might be removed.
        return problem(Code::NoSuchStore, &MetaError::NoSuchStore { store }.to_string());
    }
    Json(Safety { safe: groups == 0, groups }).into_response()
}

/// The number of groups in which the store has a replica. The count goes through the meta group's log, so it includes
/// everything committed before.
async fn count_groups(member: &Member, store: StoreId) -> Option<usize> {
    match member.propose_meta(&MetaCommand::CountGroups { store }, Instant::now() + META_TIMEOUT).await {
        Ok(Ok(MetaReply::Groups { count })) => Some(count),
        Ok(_) | Err(_) => None,
    }
}
