//! Finds the other stores after all addresses have changed while they were down, for example because their machines got
//! new addresses.
//!
//! The partition map still has the old addresses. Only the meta group's leader can change them, but no store can reach
//! it. So a store with a group that has no known leader asks which stores are at the addresses in its `--join` option.

use std::sync::Arc;
use std::time::Duration;

use raftduck_model::StoreId;
use raftduck_replica::Member;
use raftduck_wire::credential::Credential;
use raftduck_wire::proto::store::IdentifyRequest;
use raftduck_wire::rpc;
use tokio::time::{sleep, timeout};

/// The time between two searches. An election takes less.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Searches for as long as the store runs.
pub(crate) async fn find_moved_stores(member: Arc<Member>, addresses: Vec<String>, credential: Credential) {
    loop {
        sleep(POLL_INTERVAL).await;
        for store in member.directory.relocated_stores() {
            if is_at_known_address(&member, store, &credential).await {
                member.directory.clear_found_address(store);
            }
        }
        let replicas = member.replicas();
        if !replicas.is_empty() && replicas.iter().all(|local| local.leader_store().is_some()) {
            continue;
        }
        for address in rpc::resolve_all(&addresses).await {
            // The DNS name may be older than the address in the partition map.
            if let Some(store) =
                identify_store(&member, &address, &credential).await.filter(|store| *store != member.store)
                && !is_at_known_address(&member, store, &credential).await
            {
                member.directory.set_found_address(store, &address);
            }
        }
    }
}

async fn is_at_known_address(member: &Member, store: StoreId, credential: &Credential) -> bool {
    let Some(known) = member.directory.known_address(store) else { return false };
    identify_store(member, &known, credential).await == Some(store)
}

/// Asks which store of this cluster is at the address.
async fn identify_store(member: &Member, address: &str, credential: &Credential) -> Option<StoreId> {
    let mut client = rpc::store(address, credential).ok()?;
    let answer = timeout(ANSWER_TIMEOUT, client.identify(IdentifyRequest {})).await.ok()?.ok()?.into_inner();
    (answer.cluster == member.membership.cluster.to_string()).then(|| answer.store.parse().ok())?
}
