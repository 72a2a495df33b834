//! The admin contract: the calls below `/admin/v1` with which operators and tools manage a worker and its cluster.
//!
//! The worker serves these paths and codes. The operator, the command line and the tests call them through
//! [`AdminClient`]. The worker's test `every_call_answers_as_it_always_has` checks every response word for word.

use std::time::Duration;

use raftduck_model::meta::{Location, Meta};
use raftduck_model::{PartitionId, StoreId};
use reqwest::{Method, Response, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use self::answer::{error_response, transport_error};
use crate::credential::Credential;
use crate::http::{
    BootstrapRequest, EntryReport, FinaliseRequest, Identity, PassOverRequest, Problem, ResizeRequest, Safety,
};

mod answer;

/// Paths, as the worker's router and the client both use them; `{store}` stands for a store's UUID.
pub mod path {
    /// GET: the store's identity and condition.
    pub const IDENTITY: &str = "/admin/v1/identity";
    /// POST: creates a cluster, or completes its creation.
    pub const BOOTSTRAP: &str = "/admin/v1/bootstrap";
    /// GET: the cluster's state as this store knows it.
    pub const CLUSTER: &str = "/admin/v1/cluster";
    /// GET: the cluster's state with everything that was committed before the call.
    pub const COMMITTED: &str = "/admin/v1/cluster/committed";
    /// The query string that leaves the tables out of these two responses. Earlier releases ignore it and send the
    /// tables.
    pub const WITHOUT_TABLES: &str = "tables=none";
    /// POST: raises the cluster's level.
    pub const FINALISE: &str = "/admin/v1/finalise";
    /// POST: sets how many partitions and replicas there should be.
    pub const RESIZE: &str = "/admin/v1/resize";
    /// PUT: starts moving all replicas away from a store. DELETE: stops that.
    pub const DRAIN: &str = "/admin/v1/stores/{store}/drain";
    /// GET: whether a store can be removed without losing replicas.
    pub const SAFE_TO_REMOVE: &str = "/admin/v1/stores/{store}/safe-to-remove";
    /// POST: removes a store from the cluster for good.
    pub const RETIRE: &str = "/admin/v1/stores/{store}/retire";
    /// PUT: sets where a store runs.
    pub const LOCATION: &str = "/admin/v1/stores/{store}/location";
    /// GET: what a store knows of an entry in a partition's log.
    pub const ENTRY: &str = "/admin/v1/partitions/{partition}/entries/{index}";
    /// POST: makes a store's replica skip that entry.
    pub const PASS_OVER: &str = "/admin/v1/partitions/{partition}/entries/{index}/pass-over";
    /// POST: requests permission to restart a store's process. DELETE: returns the permission.
    pub const RESTART_PERMIT: &str = "/admin/v1/stores/{store}/restart-permit";
}

// Why a worker refuses a call.
crate::codes! {
    /// The call has no cluster token, or the token of another cluster.
    Unauthorized = 401 "unauthorized",
    /// The path or the body cannot be read.
    BadRequest = 400 "bad_request",
    /// The cluster cannot be created as requested.
    BadBootstrap = 400 "bad_bootstrap",
    /// A store chosen for the cluster belongs to another cluster, or refuses to join.
    StoreRefuses = 409 "store_refuses",
    /// A store chosen for the cluster does not respond.
    StoreUnreachable = 503 "store_unreachable",
    /// The store belongs to no cluster yet. Try another store.
    NoCluster = 503 "no_cluster",
    /// The store has no replica of the meta group. Try another store.
    NoMetaReplica = 503 "no_meta_replica",
    /// The meta group has no leader that responds.
    NoQuorum = 503 "no_quorum",
    /// The cluster has no such store.
    NoSuchStore = 404 "no_such_store",
    /// The store was retired.
    StoreRetired = 409 "store_retired",
    /// The store is running and holds replicas, so it cannot be retired.
    StoreRuns = 409 "store_runs",
    /// Fewer stores would remain than a partition has replicas.
    TooFewStores = 409 "too_few_stores",
    /// A group would have no up-to-date quorum without the store.
    QuorumNeeded = 409 "quorum_needed",
    /// Another store is being restarted.
    RestartTaken = 409 "restart_taken",
    /// The release of at least one store does not support the level.
    StoresBehind = 409 "stores_behind",
    /// The requested level is not the next one.
    WrongLevel = 409 "wrong_level",
    /// Refused for a reason without a code of its own.
    Refused = 409 "refused",
    /// The cluster has not registered the store yet.
    Unregistered = 503 "unregistered",
    /// Some of the store's groups know no leader.
    NoLeader = 503 "no_leader",
    /// The store has not yet caught up with what was written while it was away.
    CatchingUp = 503 "catching_up",
    /// The metrics cannot be written.
    Metrics = 500 "metrics",
    /// The store has no replica of the partition. Ask a store that has one.
    NoReplica = 404 "no_replica",
    /// The entry changes the partition's replicas, so it cannot be skipped.
    Membership = 409 "membership",
    /// The entry is applied already.
    Applied = 409 "applied",
    /// The log has a different entry at that index.
    OtherEntry = 409 "other_entry",
    /// The store's volume cannot be read or written.
    Volume = 500 "volume",
}

impl Code {
    /// A problem with this code. `detail` says what happened, and what to do.
    pub fn problem(self, detail: impl Into<String>) -> Problem {
        let status = self.status();
        Problem {
            kind: "about:blank".to_owned(),
            title: status.canonical_reason().unwrap_or_default().to_owned(),
            status: status.as_u16(),
            code: self.as_str().to_owned(),
            detail: detail.into(),
            ..Problem::default()
        }
    }
}

/// A change to the cluster, which any store forwards to the meta group's leader. Repeating an order changes nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Order {
    /// Moves all replicas away from a store. Refused with [`Code::TooFewStores`].
    Drain(StoreId),
    /// Stops a drain: the store keeps its remaining replicas.
    Keep(StoreId),
    /// Removes a store from the cluster for good. Refused with [`Code::StoreRuns`].
    Retire(StoreId),
    /// Sets where a store runs.
    Locate(StoreId, Location),
    /// Requests permission to restart a store, one at a time. Refused with [`Code::QuorumNeeded`] and
    /// [`Code::RestartTaken`].
    PermitRestart(StoreId),
    /// Returns the permission to restart.
    EndRestart(StoreId),
    /// Raises the cluster's level to this one. Afterwards, the cluster refuses older releases.
    Finalise(u32),
    /// Sets how many partitions and replicas there should be. The stores get there in the background.
    Resize(ResizeRequest),
}

impl Order {
    fn to_request(&self) -> (Method, String, Option<Value>) {
        let of = |path: &str, store: &StoreId| path.replace("{store}", &store.to_string());
        match self {
            Self::Drain(store) => (Method::PUT, of(path::DRAIN, store), None),
            Self::Keep(store) => (Method::DELETE, of(path::DRAIN, store), None),
            Self::Retire(store) => (Method::POST, of(path::RETIRE, store), None),
            Self::Locate(store, location) => {
                (Method::PUT, of(path::LOCATION, store), serde_json::to_value(location).ok())
            }
            Self::PermitRestart(store) => (Method::POST, of(path::RESTART_PERMIT, store), None),
            Self::EndRestart(store) => (Method::DELETE, of(path::RESTART_PERMIT, store), None),
            Self::Resize(request) => (Method::POST, path::RESIZE.to_owned(), serde_json::to_value(request).ok()),
            Self::Finalise(level) => {
                let request = FinaliseRequest { level: *level };
                (Method::POST, path::FINALISE.to_owned(), serde_json::to_value(request).ok())
            }
        }
    }
}

/// Why an admin call failed.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    /// The store refused the call, for this reason.
    #[error("{0}")]
    Refused(Box<Problem>),
    /// There was no connection, so nothing happened.
    #[error("cannot reach {0}")]
    Unreachable(String),
    /// No complete response arrived. The call may have taken effect, and can be repeated.
    #[error("no response from {0}")]
    Silent(String),
}

impl AdminError {
    /// The code of the refusal. None if the call was not refused, or if this release does not know the code.
    pub fn code(&self) -> Option<Code> {
        match self {
            Self::Refused(problem) => Code::ALL.iter().copied().find(|code| code.as_str() == problem.code),
            Self::Unreachable(_) | Self::Silent(_) => None,
        }
    }

    /// Whether another store may answer the same call.
    pub fn may_ask_another_store(&self) -> bool {
        match self {
            Self::Refused(_) => matches!(self.code(), Some(Code::NoCluster | Code::NoMetaReplica)),
            Self::Unreachable(_) | Self::Silent(_) => true,
        }
    }

    /// Whether the store's release does not support the call.
    pub fn is_unknown_call(&self) -> bool {
        matches!(self, Self::Refused(problem) if problem.status == StatusCode::NOT_FOUND && self.code().is_none())
    }
}

impl From<Code> for AdminError {
    fn from(code: Code) -> Self {
        Self::Refused(Box::new(code.problem("")))
    }
}

/// Timeout of calls that a store answers by itself.
const LOCAL_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout of calls that need the meta group, for which a store waits up to 10 s.
const META_TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout of creating a cluster, whose stores wait for each other for up to a minute.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(75);

/// A client of the admin contract. Each call names a store by its `host:port`. Calls are not retried.
#[derive(Clone, Debug)]
pub struct AdminClient {
    http: reqwest::Client,
    credential: Credential,
}

impl AdminClient {
    /// A client for the cluster that uses this credential. [`direct_to_workers`](crate::client::direct_to_workers)
    /// makes `http`.
    pub fn new(http: reqwest::Client, credential: Credential) -> Self {
        Self { http, credential }
    }

    /// A store's identity and condition.
    pub async fn identity(&self, at: &str) -> Result<Identity, AdminError> {
        self.get(at, path::IDENTITY, LOCAL_TIMEOUT, answer::SMALL_BYTES).await
    }

    /// The cluster's state as that store knows it, without tables.
    ///
    /// # Errors
    /// [`Code::NoCluster`].
    pub async fn cluster(&self, at: &str) -> Result<Meta, AdminError> {
        self.get(at, &without_tables(path::CLUSTER), LOCAL_TIMEOUT, answer::LARGE_BYTES).await
    }

    /// The cluster's state including everything that was committed before this call, without tables.
    ///
    /// # Errors
    /// [`Code::NoQuorum`], [`Code::NoMetaReplica`] and [`Code::NoCluster`].
    pub async fn committed(&self, at: &str) -> Result<Meta, AdminError> {
        self.get(at, &without_tables(path::COMMITTED), META_TIMEOUT, answer::LARGE_BYTES).await
    }

    /// Creates a cluster, or completes its creation, through its first store.
    ///
    /// # Errors
    /// [`Code::BadBootstrap`], [`Code::StoreRefuses`], [`Code::StoreUnreachable`] and [`Code::NoQuorum`].
    pub async fn bootstrap(&self, at: &str, request: &BootstrapRequest) -> Result<(), AdminError> {
        self.send(at, Method::POST, path::BOOTSTRAP, Some(request), BOOTSTRAP_TIMEOUT).await.map(drop)
    }

    /// Whether a store can be removed without losing replicas, according to the meta group's log.
    ///
    /// # Errors
    /// [`Code::NoQuorum`], and [`Code::NoSuchStore`] if the cluster never had the store.
    pub async fn safe_to_remove(&self, at: &str, store: StoreId) -> Result<Safety, AdminError> {
        let path = path::SAFE_TO_REMOVE.replace("{store}", &store.to_string());
        self.get(at, &path, META_TIMEOUT, answer::SMALL_BYTES).await
    }

    /// Sends an order through any store.
    ///
    /// # Errors
    /// [`Code::NoQuorum`], [`Code::NoSuchStore`], and the codes that [`Order`] lists.
    pub async fn order(&self, at: &str, order: &Order) -> Result<(), AdminError> {
        let (method, path, body) = order.to_request();
        self.send(at, method, &path, body.as_ref(), META_TIMEOUT).await.map(drop)
    }

    /// What a store knows of an entry in a partition's log.
    ///
    /// # Errors
    /// [`Code::NoReplica`].
    pub async fn entry(&self, at: &str, partition: PartitionId, index: u64) -> Result<EntryReport, AdminError> {
        self.get(at, &entry_path(path::ENTRY, partition, index), META_TIMEOUT, answer::LARGE_BYTES).await
    }

    /// Makes a store's replica skip the entry with the number in `request`. Repeating the call changes nothing.
    ///
    /// # Errors
    /// [`Code::NoReplica`], [`Code::Applied`], [`Code::OtherEntry`] and [`Code::Membership`].
    pub async fn pass_over(
        &self,
        at: &str,
        partition: PartitionId,
        index: u64,
        request: &PassOverRequest,
    ) -> Result<(), AdminError> {
        let path = entry_path(path::PASS_OVER, partition, index);
        self.send(at, Method::POST, &path, Some(request), META_TIMEOUT).await.map(drop)
    }

    /// Sends a GET request, and reads at most `max_bytes` bytes of the response.
    async fn get<T: DeserializeOwned>(
        &self,
        at: &str,
        path: &str,
        timeout: Duration,
        max_bytes: usize,
    ) -> Result<T, AdminError> {
        answer::read_json(at, self.send(at, Method::GET, path, None::<&()>, timeout).await?, max_bytes).await
    }

    async fn send(
        &self,
        at: &str,
        method: Method,
        path: &str,
        body: Option<&impl Serialize>,
        timeout: Duration,
    ) -> Result<Response, AdminError> {
        let request = |scheme: &str| {
            let request = self.http.request(method.clone(), format!("{scheme}://{at}{path}"));
            let request = request.bearer_auth(self.credential.outgoing_secret()).timeout(timeout);
            if let Some(body) = body { request.json(body) } else { request }
        };
        let sent = match self.credential.tls() {
            None => request("http").send().await,
            Some(tls) => match request("https").send().await {
                Err(error) if error.is_connect() && tls.is_optional() => request("http").send().await,
                sent => sent,
            },
        };
        let response = sent.map_err(|error| transport_error(at, &error))?;
        if response.status().is_success() { Ok(response) } else { Err(error_response(at, response).await) }
    }
}

fn entry_path(path: &str, partition: PartitionId, index: u64) -> String {
    path.replace("{partition}", &partition.0.to_string()).replace("{index}", &index.to_string())
}

fn without_tables(path: &str) -> String {
    format!("{path}?{}", path::WITHOUT_TABLES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_code_of_a_refusal_is_parsed() {
        let refused = AdminError::from(Code::NoMetaReplica);
        assert_eq!(refused.code(), Some(Code::NoMetaReplica));
        assert!(refused.may_ask_another_store() && !refused.is_unknown_call());
        assert!(!AdminError::from(Code::NoQuorum).may_ask_another_store());
        assert!(!AdminError::from(Code::NoSuchStore).is_unknown_call());
        // A code of a newer release, and a response of an older release that does not know the path.
        let said = |status, code: &str| {
            AdminError::Refused(Box::new(Problem { status, code: code.to_owned(), ..Problem::default() }))
        };
        assert_eq!(said(409, "too_warm").code(), None);
        assert!(said(404, "").is_unknown_call());
    }
}
