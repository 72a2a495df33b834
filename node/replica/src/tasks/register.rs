//! Registers this store's address and supported level, whenever the cluster state has others.

use std::sync::Arc;
use std::time::Duration;

use raftduck_model::LogThrottle;
use raftduck_model::meta::{Meta, MetaCommand, MetaError, StoreInfo};
use tokio::time::Instant;

use crate::member::Member;

const ATTEMPT: Duration = Duration::from_secs(5);

pub(crate) async fn run(member: Arc<Member>) {
    let known = member.config.level;
    // The cluster's level rises by one at a time, and stores that claim more than the next one are refused.
    let info = |meta: &Meta| StoreInfo {
        address: member.config.advertise.clone(),
        level: known.min(meta.level.saturating_add(1)),
    };
    let (mut meta, mut notice) = (member.meta.clone(), LogThrottle::default());
    loop {
        let wrong = |meta: &Arc<Meta>| meta.cluster.is_some() && meta.stores.get(&member.store) != Some(&info(meta));
        let told = meta.wait_for(|meta| wrong(meta) || meta.level > known).await.map(|meta| (meta.level, info(&meta)));
        let info = match told {
            Err(_) => return,
            Ok((cluster, _)) if cluster > known => {
                let error = MetaError::WrongLevel { level: known, cluster };
                tracing::error!(%error, "run a newer release on this store");
                return;
            }
            Ok((_, info)) => info,
        };
        let command = MetaCommand::RegisterStore { store: member.store, info: info.clone() };
        match member.propose_meta(&command, Instant::now() + ATTEMPT).await {
            // The new state arrives on its own. Until then there is nothing to do.
            Ok(Ok(_)) => {
                let right = |meta: &Arc<Meta>| meta.stores.get(&member.store) == Some(&info);
                let _ = tokio::time::timeout(ATTEMPT, meta.wait_for(right)).await;
            }
            Ok(Err(error @ MetaError::Retired { .. })) => {
                // The end of this task ends the process.
                tracing::error!(%error, "start this worker again: it sets its data aside");
                return;
            }
            // The level was raised twice since the state that this store knows.
            Ok(Err(MetaError::WrongLevel { level, cluster })) if level < cluster && cluster <= known => {
                let _ = tokio::time::timeout(ATTEMPT, meta.wait_for(|meta| meta.level >= cluster)).await;
            }
            Ok(Err(error @ MetaError::WrongLevel { .. })) => {
                tracing::error!(%error, "the cluster refuses this store's release");
                return;
            }
            Ok(Err(error)) => {
                tracing::error!(%error, "the cluster refuses this store");
                tokio::time::sleep(ATTEMPT).await;
            }
            Err(error) => {
                if notice.is_due(&error.to_string(), Instant::now().into_std()) {
                    tracing::warn!(%error, "this store's address could not be registered yet");
                }
            }
        }
    }
}
