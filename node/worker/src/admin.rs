//! The worker's HTTP endpoints: probes, metrics, and the admin API that the operator uses.

mod entries;
mod extract;
mod pass_over;
mod stores;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::extract::{RawQuery, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use raftduck_model::meta::{Meta, MetaCommand, MetaError};
use raftduck_model::{Feature, GroupId, Stamp};
use raftduck_replica::{LocalReplica, Member, calls, catch_up, stopped_groups};
use raftduck_wire::admin::{Code, path};
use raftduck_wire::credential::Credential;
use raftduck_wire::http::{BootstrapRequest, FinaliseRequest, Identity, ResizeRequest, Space, media};
use tokio::time::Instant;

use self::extract::JsonBody;
use crate::join::Worker;
use crate::join::bootstrap::{BootstrapError, bootstrap};
use crate::metrics;
use crate::store::wall_clock;

/// How long a command to the meta group may take.
const META_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a readiness probe waits for replicas to catch up. Must be less than the probe's own timeout.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// The state that all handlers share.
#[derive(Clone)]
struct AdminState {
    worker: Arc<Worker>,
    /// Whether all replicas of this store have caught up with their leaders at least once since the process started.
    has_caught_up: Arc<AtomicBool>,
}

impl AdminState {
    /// The store's membership, or None if it belongs to no cluster yet.
    fn member(&self) -> Option<&Arc<Member>> {
        self.worker.opened().map(|store| &store.member)
    }
}

/// All endpoints. Those below `/admin` require the cluster's credential.
pub(crate) fn router(worker: Arc<Worker>) -> Router {
    let admin = AdminState { worker, has_caught_up: Arc::default() };
    let guarded = Router::new()
        .route(path::IDENTITY, get(identity))
        .route(path::BOOTSTRAP, post(create_cluster))
        .route(path::CLUSTER, get(cluster))
        .route(path::COMMITTED, get(committed))
        .route(path::FINALISE, post(finalise))
        .route(path::RESIZE, post(resize))
        .merge(stores::router())
        .merge(entries::router())
        .layer(from_fn_with_state(admin.clone(), authorize));
    Router::new()
        .route("/livez", get(|| async { "alive" }))
        .route("/readyz", get(readyz))
        .route("/health", get(health))
        .route("/metrics", get(scrape))
        .merge(guarded)
        .with_state(admin)
}

/// Says whether this store serves.
async fn health(State(admin): State<AdminState>) -> Response {
    let name = &admin.worker.config.name;
    let (code, status, is) = match admin.member() {
        Some(_) => (StatusCode::OK, "healthy", "is"),
        None => (StatusCode::SERVICE_UNAVAILABLE, "unhealthy", "is not"),
    };
    (code, Json(serde_json::json!({"status": status, "message": format!("{name} {is} operational")}))).into_response()
}

async fn authorize(State(admin): State<AdminState>, request: Request, next: Next) -> Response {
    if is_authorized(&admin.worker.config.credential, request.headers()) {
        next.run(request).await
    } else {
        problem(Code::Unauthorized, "send the cluster token as `Authorization: Bearer …`")
    }
}

/// Whether a call carries the credential and does not come from a web page, as in [`Credential::check`]. For a page
/// that only reads from its own origin, browsers send no `Origin` header, but they always send `Accept-Language`.
/// Node's `fetch` sends that too, but with `Sec-Fetch-Mode`.
fn is_authorized(credential: &Credential, headers: &HeaderMap) -> bool {
    let sent = headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
    let token = sent.and_then(|text| text.strip_prefix("Bearer "));
    let has = |name: &str| headers.contains_key(name);
    let is_page = has("origin") || has("accept-language") && !has("sec-fetch-mode");
    token.is_some_and(|token| credential.accepts(token)) && !is_page
}

async fn identity(State(admin): State<AdminState>) -> Json<Identity> {
    let member = admin.member();
    let replicas = member.map(|member| member.replicas()).unwrap_or_default();
    let led = replicas.iter().filter(|local| metrics::is_leader(local)).count();
    let free_bytes = match admin.worker.opened() {
        Some(store) => store.member.free_bytes().await.map(|free| free + store.engine.free_bytes()),
        None => None,
    };
    Json(Identity {
        store: admin.worker.store(),
        cluster: admin.worker.cluster(),
        level: admin.worker.config.level,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        leads: u32::try_from(led).unwrap_or_default(),
        leads_meta: member.and_then(|member| member.group(GroupId::META)).is_some_and(|meta| metrics::is_leader(&meta)),
        space: member.map_or(Space::Enough, |member| member.space.borrow().min(Space::Full)),
        stopped: replicas.iter().filter(|local| !is_running(local)).map(LocalReplica::id).collect(),
        free_bytes,
        lacks_room_to_split: member.is_some_and(|member| member.split_report().lacks_room),
    })
}

async fn create_cluster(State(admin): State<AdminState>, JsonBody(request): JsonBody<BootstrapRequest>) -> Response {
    match bootstrap(&admin.worker, request).await {
        Ok(()) => StatusCode::NO_CONTENT.into_response(),
        Err(error) => {
            let code = match &error {
                BootstrapError::Invalid(_) => Code::BadBootstrap,
                BootstrapError::Refused { .. } | BootstrapError::Meta(_) => Code::StoreRefuses,
                BootstrapError::Unreachable { .. } => Code::StoreUnreachable,
                BootstrapError::NoLeader => Code::NoQuorum,
            };
            problem(code, &error.to_string())
        }
    }
}

async fn cluster(State(admin): State<AdminState>, RawQuery(query): RawQuery) -> Response {
    match admin.member() {
        Some(member) => state(member.meta.borrow().as_ref(), query.as_deref()),
        None => no_cluster(),
    }
}

/// The cluster's state, with everything that was committed before the request. The operator uses it before it removes
/// something for good, so an old state would not do.
async fn committed(State(admin): State<AdminState>, RawQuery(query): RawQuery) -> Response {
    let Some(member) = admin.member() else { return no_cluster() };
    let (Some(group), Some(machine)) = (member.group(GroupId::META), member.meta_machine()) else {
        return problem(Code::NoMetaReplica, "this store has no replica of the meta group: ask another one");
    };
    match catch_up(member, &[group], Instant::now() + META_TIMEOUT).await {
        Ok(_) => state(&machine.state(), query.as_deref()),
        Err(_) => no_quorum(),
    }
}

/// The state as JSON. Its tables are left out if the query string asks for that, since they may be most of it.
fn state(meta: &Meta, query: Option<&str>) -> Response {
    if query == Some(path::WITHOUT_TABLES) {
        Json(meta.with_tables(|_| false)).into_response()
    } else {
        Json(meta).into_response()
    }
}

async fn finalise(State(admin): State<AdminState>, JsonBody(request): JsonBody<FinaliseRequest>) -> Response {
    let at = Feature::Transactions.is_at(request.level).then(|| Stamp::at(wall_clock()));
    propose(&admin, MetaCommand::RaiseLevel { to: request.level, at }).await
}

async fn resize(State(admin): State<AdminState>, JsonBody(request): JsonBody<ResizeRequest>) -> Response {
    let Some(member) = admin.member() else { return no_cluster() };
    // The command would halt a replica of an earlier release.
    if let Err(error) = member.meta.borrow().require(Feature::Resize) {
        return problem(Code::Refused, &error.to_string());
    }
    let ResizeRequest { partitions, replication } = request;
    propose(&admin, MetaCommand::Resize { partitions, replication }).await
}

/// Sends a command to the meta group's leader, on whichever store it is.
async fn propose(admin: &AdminState, command: MetaCommand) -> Response {
    let Some(member) = admin.member() else { return no_cluster() };
    match member.propose_meta(&command, Instant::now() + META_TIMEOUT).await {
        Ok(Ok(_)) => StatusCode::NO_CONTENT.into_response(),
        Ok(Err(error)) => {
            let code = match &error {
                MetaError::NoSuchStore { .. } => Code::NoSuchStore,
                MetaError::Retired { .. } => Code::StoreRetired,
                MetaError::TooFewStores { .. } => Code::TooFewStores,
                MetaError::RestartTaken { .. } => Code::RestartTaken,
                MetaError::StoresBehind { .. } => Code::StoresBehind,
                MetaError::WrongLevel { .. } => Code::WrongLevel,
                _ => Code::Refused,
            };
            problem(code, &error.to_string())
        }
        Err(_) => no_quorum(),
    }
}

fn no_cluster() -> Response {
    problem(Code::NoCluster, "this store belongs to no cluster yet")
}

fn no_quorum() -> Response {
    problem(Code::NoQuorum, "the meta group has no leader that responds: a majority of its stores must be up")
}

/// Ready means that the cluster has registered the store, and that each of its running replicas knows a leader and has
/// caught up with it. When a store is ready, whatever drains nodes continues with the next worker, and that one may
/// have the only other copy of rows that are missing here.
async fn readyz(State(admin): State<AdminState>) -> Response {
    let Some(member) = admin.member() else { return no_cluster() };
    if !member.meta.borrow().stores.contains_key(&member.store) {
        return problem(Code::Unregistered, "the cluster has not registered this store yet");
    }
    // A stopped replica needs an administrator. It does not keep the store from being ready.
    let mut replicas: Vec<LocalReplica> = member.replicas().into_iter().filter(is_running).collect();
    let has_caught_up = admin.has_caught_up.load(Ordering::Relaxed);
    let knows_leader = |local: &LocalReplica| local.leader_store().is_some();
    // If most replicas of a group have stopped, the others cannot catch up, so they are not waited for. Restarting the
    // other stores may help, but a rolling restart continues only once this store is ready.
    let stopped = if has_caught_up && replicas.iter().all(knows_leader) {
        BTreeSet::new()
    } else {
        stopped_groups(member, CATCH_UP_TIMEOUT / 2).await
    };
    // A split's child has its first election in a moment.
    let newborn = member.meta.borrow().open_split().filter(|_| has_caught_up).map(|split| split.child.group());
    replicas.retain(|local| !stopped.contains(&local.id()) && Some(local.id()) != newborn);
    let without = replicas.iter().filter(|local| !knows_leader(local)).count();
    if without > 0 {
        return problem(Code::NoLeader, &format!("{without} of this store's groups know no leader"));
    }
    if !has_caught_up {
        let closed = member.unopened_replicas();
        if closed > 0 {
            return problem(Code::CatchingUp, &format!("{closed} of this store's replicas are not open"));
        }
        if let Err(behind) = catch_up(member, &replicas, Instant::now() + CATCH_UP_TIMEOUT).await {
            let detail = format!("{} of this store's groups lack rows that their leaders have", behind.len());
            return problem(Code::CatchingUp, &detail);
        }
        admin.has_caught_up.store(stopped.is_empty(), Ordering::Relaxed);
    }
    "ready".into_response()
}

fn is_running(local: &LocalReplica) -> bool {
    local.group.status().borrow().halted.is_none()
}

async fn scrape(State(admin): State<AdminState>) -> Response {
    let queues = match admin.member() {
        Some(member) => calls::led_queues(member).await,
        None => Vec::new(),
    };
    let store = admin.worker.opened().cloned();
    // With many queues this takes long, and the groups' heartbeats must not wait for it.
    let text = move || metrics::text(store.as_deref(), &queues).map_err(|error| error.to_string());
    match tokio::task::spawn_blocking(text).await.unwrap_or_else(|error| Err(error.to_string())) {
        Ok(text) => ([(header::CONTENT_TYPE, prometheus::TEXT_FORMAT)], text).into_response(),
        Err(detail) => problem(Code::Metrics, &detail),
    }
}

pub(crate) fn problem(code: Code, detail: &str) -> Response {
    (code.status(), [(header::CONTENT_TYPE, media::PROBLEM)], Json(code.problem(detail))).into_response()
}

#[cfg(test)]
mod tests {
    use axum::body::to_bytes;
    use axum::http::HeaderValue;
    use raftduck_model::table::Table;
    use raftduck_model::{SchemaVersion, TableId};

    use super::*;

    #[tokio::test]
    async fn the_state_includes_its_tables_unless_the_query_excludes_them() {
        let (id, version) = (TableId(1), SchemaVersion(1));
        let table = Table { id, name: "rows".to_owned(), version, columns: Vec::new(), ..Table::default() };
        let meta = Meta::from_iter([table]);
        for (query, tables) in [(None, 1), (Some("tables=all"), 1), (Some(path::WITHOUT_TABLES), 0)] {
            let body = to_bytes(state(&meta, query).into_body(), usize::MAX).await.unwrap();
            let said: Meta = serde_json::from_slice(&body).unwrap();
            assert_eq!(said.tables.len(), tables, "{query:?}");
        }
    }

    #[test]
    fn only_the_credential_authorizes_and_never_a_web_page() {
        let credential = Credential::new("insecure");
        let mut headers = HeaderMap::new();
        assert!(!is_authorized(&credential, &headers));
        for (sent, expected) in [("Bearer other", false), ("insecure", false), ("Bearer insecure", true)] {
            headers.insert(header::AUTHORIZATION, HeaderValue::from_static(sent));
            assert_eq!(is_authorized(&credential, &headers), expected, "{sent}");
        }
        for (name, sent) in [(header::ORIGIN, "http://evil.example:8081"), (header::ACCEPT_LANGUAGE, "en")] {
            let mut page = headers.clone();
            page.insert(name, HeaderValue::from_static(sent));
            assert!(!is_authorized(&credential, &page), "{sent}");
        }
        for (name, sent) in [("accept-language", "*"), ("sec-fetch-mode", "cors")] {
            headers.insert(name, HeaderValue::from_static(sent));
        }
        assert!(is_authorized(&credential, &headers), "Node's fetch");
    }
}
