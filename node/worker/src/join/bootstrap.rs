//! Creates a cluster from stores that belong to none. Every step can be repeated: a second call for the same cluster
//! finishes what the first one began.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftduck_consensus::InitializeError;
use raftduck_model::meta::{InitialPlacement, Meta, MetaCommand, MetaError, PartitionTarget, Replica, StoreInfo};
use raftduck_model::{ClusterId, Feature, GroupId, ReplicaId, StoreId};
use raftduck_replica::{Member, Membership};
use raftduck_wire::http::BootstrapRequest;
use raftduck_wire::proto::store::{IdentifyRequest, JoinRequest};
use raftduck_wire::rpc;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Response, Status};

use crate::join::Worker;

const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(60);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Codes with which a store itself refuses. Other codes come from the connection.
const REFUSAL_CODES: [Code; 3] = [Code::FailedPrecondition, Code::InvalidArgument, Code::Unauthenticated];
/// Possible numbers of replicas of the meta group. Three survive one failure. Five, which need at least five stores,
/// survive two.
const META_REPLICA_COUNTS: [usize; 3] = [5, 3, 1];

/// Why the cluster was not created, or only in part.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BootstrapError {
    #[error("{0}")]
    Invalid(String),
    #[error("the store at {address} refuses: {reason}")]
    Refused { address: String, reason: String },
    /// A store did not answer in time. The next call continues from here.
    #[error("the store at {address} does not respond ({reason}): start it, then ask again")]
    Unreachable { address: String, reason: String },
    #[error(transparent)]
    Meta(#[from] MetaError),
    /// The meta group did not elect a leader in time. The next call continues from here.
    #[error("the meta group elected no leader in {} s: see that its stores reach each other, then ask again", BOOTSTRAP_TIMEOUT.as_secs())]
    NoLeader,
}

/// Creates the cluster. What was done before an error stays done, and the next call continues from there.
pub(crate) async fn bootstrap(worker: &Arc<Worker>, request: BootstrapRequest) -> Result<(), BootstrapError> {
    let deadline = Instant::now() + BOOTSTRAP_TIMEOUT;
    check_request(&request)?;
    let (mut stores, mut member) = (Vec::new(), None);
    for address in &request.stores {
        let (store, is_member) = identify(worker, address, request.cluster_uuid, deadline).await?;
        stores.push(store);
        member = member.or(is_member.then_some(address));
    }
    if stores.first().map(|(store, _)| *store) != Some(worker.store()) {
        let reason = format!("ask the first of the stores, {}: it is the one that begins", request.stores[0]);
        return Err(BootstrapError::Invalid(reason));
    }
    // Read the volume only after the other stores have answered, since another call may be creating the cluster at the
    // same time.
    let membership = match (worker.recorded(), member) {
        (Some(recorded), _) => recorded,
        // This store joins before the others (see below), so it has lost its volume. With a new membership, it would be
        // mistaken for the store that is gone, or create a second cluster with this UUID.
        (None, Some(member)) => return Err(first_store_lost(&request.stores[0], member)),
        (None, None) => membership(request.cluster_uuid, &stores),
    };
    let is_consecutive = stores.iter().all(|(_, info)| Feature::ConsecutivePlacement.is_at(info.level));
    let command = MetaCommand::Bootstrap {
        cluster: request.cluster_uuid,
        stores,
        replicas: membership.meta.clone(),
        partitions: request.partitions,
        replication: request.replication,
        placement: if is_consecutive { InitialPlacement::Consecutive } else { InitialPlacement::RoundRobin },
    };
    if member.is_none() {
        // Check the command before anything is written. Once volumes record this cluster, a wrong list of stores can no
        // longer be corrected.
        Meta::default().apply(command.clone())?;
    }
    // This store joins first. So if another store is a member, this one has been a member too.
    for address in &request.stores {
        join(worker, address, &membership, deadline).await?;
    }
    let store = worker.join(membership.clone()).await.map_err(|error| BootstrapError::Refused {
        address: request.stores[0].clone(),
        reason: format!("{error:#}"),
    })?;

    create_meta_group(&store.member, &membership, &command, deadline).await?;
    if request.auto_split && member.is_none() && Feature::Resize.is_at(membership.level) {
        let auto = MetaCommand::Resize { partitions: Some(PartitionTarget::AUTO), replication: None };
        store.member.propose_meta(&auto, deadline).await.map_err(|_| BootstrapError::NoLeader)??;
    }
    Ok(())
}

fn check_request(request: &BootstrapRequest) -> Result<(), BootstrapError> {
    let (copies, stores) = (request.replication as usize, request.stores.len());
    let distinct: BTreeSet<&String> = request.stores.iter().collect();
    if distinct.len() != stores || distinct.is_empty() {
        return Err(BootstrapError::Invalid("name each store once, and at least one".into()));
    }
    if copies > stores {
        let reason = format!("{copies} copies of each partition need as many stores, {stores} are named");
        return Err(BootstrapError::Invalid(reason));
    }
    Ok(())
}

/// The cluster's first membership. The meta group gets as many of the first stores as [`META_REPLICA_COUNTS`] allows.
fn membership(cluster: ClusterId, stores: &[(StoreId, StoreInfo)]) -> Membership {
    let replicas = META_REPLICA_COUNTS.into_iter().find(|count| *count <= stores.len()).unwrap_or(1);
    let meta =
        stores.iter().take(replicas).zip(1..).map(|((store, _), id)| Replica { id: ReplicaId(id), store: *store });
    let seeds = stores.iter().map(|(store, info)| (*store, info.address.clone())).collect();
    // The meta group computes the cluster's level in the same way.
    let level = stores.iter().map(|(_, info)| info.level).min().unwrap_or_default();
    Membership { cluster, level, meta: meta.collect(), seeds }
}

/// The error if the first store is empty although another one is a member.
fn first_store_lost(first: &str, member: &str) -> BootstrapError {
    let reason = format!(
        "it is empty, and the store at {member} belongs to this cluster already. If a volume was lost, start its \
         worker with --join {member}. If most volumes were lost, see docs/operating/recovery.md"
    );
    BootstrapError::Refused { address: first.to_owned(), reason }
}

/// The store at this address, and whether it already belongs to the cluster.
async fn identify(
    worker: &Worker,
    address: &str,
    cluster: ClusterId,
    deadline: Instant,
) -> Result<((StoreId, StoreInfo), bool), BootstrapError> {
    let refused = |reason: String| BootstrapError::Refused { address: address.into(), reason };
    let client = client(worker, address)?;
    let identify = || {
        let mut client = client.clone();
        async move { client.identify(IdentifyRequest {}).await }
    };
    let identity = retry_call(address, deadline, identify).await?;
    if !identity.cluster.is_empty() && identity.cluster != cluster.to_string() {
        return Err(refused(format!("it belongs to cluster {}", identity.cluster)));
    }
    let store = identity.store.parse().map_err(|_| refused("it does not say which store it is".into()))?;
    let info = StoreInfo { address: address.to_owned(), level: identity.level };
    Ok(((store, info), !identity.cluster.is_empty()))
}

async fn join(
    worker: &Worker,
    address: &str,
    membership: &Membership,
    deadline: Instant,
) -> Result<(), BootstrapError> {
    let membership: Bytes = serde_json::to_vec(membership)
        .map_err(|error| BootstrapError::Invalid(format!("the cluster cannot be written as JSON: {error}")))?
        .into();
    let client = client(worker, address)?;
    let join = || {
        let (mut client, membership) = (client.clone(), membership.clone());
        async move { client.join(JoinRequest { membership }).await }
    };
    retry_call(address, deadline, join).await.map(drop)
}

/// Repeats a call until the store answers, accepts or refuses. Connection errors are retried.
async fn retry_call<T, F>(address: &str, deadline: Instant, call: impl Fn() -> F) -> Result<T, BootstrapError>
where
    F: Future<Output = Result<Response<T>, Status>>,
{
    loop {
        let reason = match timeout(ATTEMPT_TIMEOUT, call()).await {
            Ok(Ok(response)) => return Ok(response.into_inner()),
            Ok(Err(status)) if REFUSAL_CODES.contains(&status.code()) => {
                return Err(BootstrapError::Refused { address: address.into(), reason: status.message().into() });
            }
            Ok(Err(status)) => status.message().to_owned(),
            Err(_) => "no response".to_owned(),
        };
        if Instant::now() >= deadline {
            return Err(BootstrapError::Unreachable { address: address.into(), reason });
        }
        sleep(RETRY_DELAY).await;
    }
}

fn client(worker: &Worker, address: &str) -> Result<rpc::Store, BootstrapError> {
    rpc::store(address, &worker.config.credential)
        .map_err(|error| BootstrapError::Invalid(format!("{address:?} is not host:port: {error}")))
}

/// Initialises the meta group and writes the cluster's state into it.
async fn create_meta_group(
    member: &Member,
    membership: &Membership,
    command: &MetaCommand,
    deadline: Instant,
) -> Result<(), BootstrapError> {
    while Instant::now() < deadline {
        if let Some(local) = member.group(GroupId::META)
            && let Err(error) = local.group.initialize(membership.meta.clone()).await
            && !matches!(error, InitializeError::Already)
        {
            tracing::warn!(%error, "the meta group cannot be initialised yet");
        }
        let attempt = deadline.min(Instant::now() + ATTEMPT_TIMEOUT);
        if let Ok(outcome) = member.propose_meta(command, attempt).await {
            outcome?;
            return Ok(());
        }
    }
    Err(BootstrapError::NoLeader)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    async fn call_with_answers(answers: &[Result<u8, Code>]) -> (usize, Result<u8, BootstrapError>) {
        let calls = Cell::new(0);
        let call = || {
            let answer = answers.get(calls.replace(calls.get() + 1)).copied().unwrap();
            std::future::ready(answer.map(Response::new).map_err(|code| Status::new(code, "said so")))
        };
        let answer = retry_call("store:1", Instant::now() + BOOTSTRAP_TIMEOUT, call).await;
        (calls.get(), answer)
    }

    #[tokio::test]
    async fn a_broken_connection_is_no_refusal() {
        let broken = [Err(Code::Unknown), Err(Code::Unavailable), Err(Code::Internal), Ok(7)];
        assert!(matches!(call_with_answers(&broken).await, (4, Ok(7))));
        let refused = call_with_answers(&[Err(Code::Unknown), Err(Code::FailedPrecondition)]).await;
        assert!(matches!(refused, (2, Err(BootstrapError::Refused { .. }))), "{refused:?}");
    }
}
