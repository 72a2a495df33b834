//! Gets the cluster's state from other stores, if this store has no replica of the meta group or its replica hears of
//! no leader. Such a replica may have been removed, and learns that in this way.

use std::sync::Arc;
use std::time::Duration;

use raftduck_model::{GroupId, StoreId};
use raftduck_wire::proto::store::WatchRequest;
use tokio::time::timeout;

use crate::member::Member;

/// The interval between checks whether this store's own replica hears of a leader, and the pause between stores.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A leader sends several heartbeats within this time.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a store may send nothing before another one is asked. It may know no more than this store.
const STREAM_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) async fn run(member: Arc<Member>) {
    loop {
        for store in others(&member) {
            wait_for_contact(&member, false).await;
            tokio::select! {
                () = follow(&member, store) => tokio::time::sleep(POLL_INTERVAL).await,
                () = wait_for_contact(&member, true) => {}
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Stores that are known to have a replica of the meta group come first.
fn others(member: &Member) -> Vec<StoreId> {
    let voters: Vec<StoreId> = member.meta.borrow().replicas.iter().map(|replica| replica.store).collect();
    let mut stores = member.directory.stores();
    stores.retain(|store| *store != member.store);
    stores.sort_by_key(|store| !voters.contains(store));
    stores
}

/// Waits until this store's own replica hears of a leader, or until it does not if `wanted` is false.
async fn wait_for_contact(member: &Member, wanted: bool) {
    let heard = || member.group(GroupId::META).is_some_and(|local| local.group.time_since_contact() < LEADER_TIMEOUT);
    while heard() != wanted {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Follows a store until its stream ends or is silent for too long.
async fn follow(member: &Member, store: StoreId) {
    let Ok(mut client) = member.directory.client(store) else { return };
    let Ok(response) = client.watch(WatchRequest::default()).await else { return };
    let mut updates = response.into_inner();
    while let Ok(Ok(Some(update))) = timeout(STREAM_TIMEOUT, updates.message()).await {
        if update.meta.is_empty() {
            continue;
        }
        match serde_json::from_slice(&update.meta) {
            Ok(meta) => member.learn_meta(&meta),
            Err(error) => tracing::warn!(%store, %error, "a store sent a cluster state that cannot be read"),
        }
    }
}
