//! Registers the zone that this store was started with, whenever the cluster state has another one.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use raftduck_model::meta::{Location, Meta, MetaCommand};
use raftduck_model::{LogThrottle, StoreId};
use tokio::time::{Instant, sleep, timeout};

use crate::member::Member;

const ATTEMPT: Duration = Duration::from_secs(5);

/// Runs until the process stops. Without a configured zone, only the operator sets this store's location.
pub(crate) async fn run(member: Arc<Member>) {
    let Some(zone) = member.config.zone.clone() else { return pending().await };
    let elsewhere = |meta: &Arc<Meta>| corrected(meta, member.store, &zone).is_some();
    let (mut meta, mut notice) = (member.meta.clone(), LogThrottle::default());
    loop {
        let location = meta.wait_for(elsewhere).await.map(|meta| corrected(&meta, member.store, &zone));
        let Ok(Some(location)) = location else { return };
        let command = MetaCommand::LocateStore { store: member.store, location };
        match member.propose_meta(&command, Instant::now() + ATTEMPT).await {
            // The new state arrives on its own.
            Ok(Ok(_)) => {
                let _ = timeout(ATTEMPT, meta.wait_for(|meta| !elsewhere(meta))).await;
            }
            refused => {
                if notice.is_due(&format!("{refused:?}"), Instant::now().into_std()) {
                    tracing::warn!(?refused, "this store's zone could not be registered yet");
                }
                sleep(ATTEMPT).await;
            }
        }
    }
}

/// The corrected location, if the map has another zone. The node is kept, since only the operator knows it.
fn corrected(meta: &Meta, store: StoreId, zone: &str) -> Option<Location> {
    let known = meta.locations.get(&store).cloned().unwrap_or_default();
    let differs = meta.stores.contains_key(&store) && known.zone.as_deref() != Some(zone);
    differs.then(|| Location { node: known.node, zone: Some(zone.to_owned()) })
}

#[cfg(test)]
mod tests {
    use raftduck_model::meta::StoreInfo;

    use super::*;

    /// Correcting the zone used to remove the node that the operator had just set.
    #[test]
    fn only_the_zone_is_corrected() {
        let store = StoreId(uuid::Uuid::nil());
        let at =
            |node: Option<&str>, zone: &str| Location { node: node.map(str::to_owned), zone: Some(zone.to_owned()) };
        let mut meta = Meta::default();
        assert_eq!(corrected(&meta, store, "a"), None, "it is not registered yet");
        meta.stores.insert(store, StoreInfo::at("s:1".to_owned()));
        assert_eq!(corrected(&meta, store, "a"), Some(at(None, "a")));
        meta.locations.insert(store, at(Some("n"), "b"));
        assert_eq!(corrected(&meta, store, "a"), Some(at(Some("n"), "a")));
        assert_eq!(corrected(&meta, store, "b"), None);
    }
}
