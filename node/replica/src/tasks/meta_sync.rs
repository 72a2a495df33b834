//! Gets the cluster's state from other stores, if this store has no replica of the meta group or its replica hears of
//! no leader. Such a replica may have been removed, and learns that in this way.

use std::sync::Arc;
use std::time::Duration;

use raftduck_model::meta::{Meta, Replica};
use raftduck_model::{GroupId, StoreId};
use raftduck_wire::proto::store::WatchRequest;
use tokio::time::{Instant, timeout_at};

use crate::member::Member;

/// The interval between checks whether this store's own replica hears of a leader, and the pause between stores.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A leader sends several heartbeats within this time.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a store may send nothing before another one is asked. It may know no more than this store.
const STREAM_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a store without a replica of the meta group is followed. It may in turn be following this one.
const RELAY_TIME: Duration = Duration::from_secs(1);

pub(crate) async fn run(member: Arc<Member>) {
    for round in 0.. {
        let others = member.directory.stores().into_iter().filter(|store| *store != member.store);
        let meta = member.meta.borrow().clone();
        for store in sources(others, &meta, &member.membership.meta, round) {
            wait_for_contact(&member, false).await;
            tokio::select! {
                () = follow(&member, store) => tokio::time::sleep(POLL_INTERVAL).await,
                () = wait_for_contact(&member, true) => {}
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The stores that are known to have a replica of the meta group, and one of the others, which take turns.
/// Until this store has the cluster's state, it goes by the replicas that are `recorded` on its volume.
fn sources(stores: impl Iterator<Item = StoreId>, meta: &Meta, recorded: &[Replica], round: usize) -> Vec<StoreId> {
    let replicas = if meta.replicas.is_empty() { recorded } else { &meta.replicas };
    let (mut voters, others): (Vec<_>, Vec<_>) =
        stores.partition(|store| replicas.iter().any(|replica| replica.store == *store));
    voters.extend(round.checked_rem(others.len()).and_then(|turn| others.get(turn)));
    voters
}

/// Waits until this store's own replica hears of a leader, or until it does not if `wanted` is false.
async fn wait_for_contact(member: &Member, wanted: bool) {
    let heard = || member.group(GroupId::META).is_some_and(|local| local.group.time_since_contact() < LEADER_TIMEOUT);
    while heard() != wanted {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Follows a store until its stream ends, or another store may know more.
async fn follow(member: &Member, store: StoreId) {
    let Ok(mut client) = member.directory.client(store) else { return };
    let Ok(response) = client.watch(WatchRequest::default()).await else { return };
    let mut updates = response.into_inner();
    let mut until = Instant::now() + STREAM_TIMEOUT;
    while let Ok(Ok(Some(update))) = timeout_at(until, updates.message()).await {
        let has_replica = update.groups.iter().any(|status| status.group == GroupId::META.0);
        until = if has_replica { Instant::now() + STREAM_TIMEOUT } else { until.min(Instant::now() + RELAY_TIME) };
        if update.meta.is_empty() {
            continue;
        }
        match Meta::from_json(&update.meta) {
            Ok(meta) => member.learn_meta(&meta),
            Err(error) => tracing::warn!(%store, %error, "a store sent a cluster state that cannot be read"),
        }
    }
}

#[cfg(test)]
mod tests {
    use raftduck_model::ReplicaId;

    use super::*;

    /// After all stores have started together, only those with a replica know the cluster's state.
    #[test]
    fn every_round_begins_with_the_meta_group_also_right_after_a_start() {
        let store = |number: u128| StoreId(uuid::Uuid::from_u128(number));
        let on = |number| vec![Replica { id: ReplicaId(1), store: store(number) }];
        let rounds = |meta: Meta| [0, 1, 2].map(|round| sources((1..=3).map(store), &meta, &on(3), round));
        assert_eq!(rounds(Meta::default()), [[3, 1], [3, 2], [3, 1]].map(|round| round.map(store)));
        let known = Meta { replicas: on(2), ..Meta::default() };
        assert_eq!(rounds(known), [[2, 1], [2, 3], [2, 1]].map(|round| round.map(store)));
    }
}
