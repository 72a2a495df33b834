//! Transfers the leadership of all groups that this store leads: before the process ends, when its volume is full, or
//! when some of its rows cannot be read.

use std::collections::HashSet;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use raftduck_consensus::Role;
use raftduck_model::meta::Replica;
use raftduck_wire::http::Space;
use tokio::time::timeout;

use crate::local_replica::HandOverError;
use crate::member::Member;
use crate::reconfigure::successor;

/// The pauses between attempts of a full store to transfer its groups.
const MIN_PAUSE: Duration = Duration::from_secs(10);
const MAX_PAUSE: Duration = Duration::from_secs(300);

/// Transfers leadership while the volume is so full that this store acknowledges nothing, since other stores may have
/// room. This repeats, as this store may be elected again. All stores may be as full, so the pauses grow.
pub(crate) async fn when_full(member: Arc<Member>) {
    let mut space = member.space.clone();
    while space.wait_for(|space| *space == Space::Spent).await.is_ok() {
        let mut pause = MIN_PAUSE;
        loop {
            member.transfer_leaderships().await;
            if timeout(pause, space.wait_for(|space| *space != Space::Spent)).await.is_ok() {
                break;
            }
            pause = (2 * pause).min(MAX_PAUSE);
        }
    }
    pending().await
}

/// Reports that other stores should lead, once some rows here cannot be read: lost replicas could not be rebuilt from
/// this store. The leader of the meta group then moves the leaders, one by one, to stores whose rows are intact.
pub(crate) async fn when_damaged(member: Arc<Member>) {
    member.rows.damaged().await;
    member.is_damaged.store(true, Ordering::Relaxed);
    member.groups_changed.send_replace(());
    pending().await
}

impl Member {
    /// Transfers each group that this store leads to another voter, one after the other. Each takes about 25 ms.
    pub fn transfer_leaderships(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            // Stores that did not take over. If all stores end together, none does.
            let mut silent = HashSet::new();
            for local in self.replicas() {
                let to = {
                    let status = local.group.status();
                    let status = status.borrow();
                    let fit = |replica: &Replica| status.voters.contains(replica) && !silent.contains(&replica.store);
                    successor(&status.followers, fit).filter(|_| status.role == Role::Leader)
                };
                let Some(to) = to else { continue };
                match local.hand_over(to.id).await {
                    Ok(()) => {}
                    Err(HandOverError::Transfer(error)) => {
                        tracing::warn!(group = %local.id(), %error, "a leader could not be handed over");
                    }
                    Err(HandOverError::NotTaken(_)) => {
                        tracing::warn!(group = %local.id(), to = %to.store, "a store refuses to lead a partition");
                        silent.insert(to.store);
                    }
                }
            }
        })
    }
}
