//! How a cluster accepts an empty store as a new member, and how a retired store learns that it was retired.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error as _;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use raftduck_model::{LogThrottle, StoreId};
use raftduck_replica::Membership;
use raftduck_wire::credential::Credential;
use raftduck_wire::proto::store::{InviteRequest, InviteResponse};
use raftduck_wire::rpc;
use tokio::time::timeout;
use tonic::{Code, Status};

use crate::config::WorkerConfig;
use crate::join::Worker;
use crate::recover::{StoreProbe, missed_recovery, probe_stores};
use crate::volume::Volume;

/// How long a starting store waits for the others to say whether it still belongs to the cluster. If none answers, it
/// continues: it cannot serve anything before one does.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// If the cluster has retired this store, sets its data aside. Returns the addresses at which the cluster may be
/// reached.
///
/// # Errors
/// If the volume cannot be read or written, if another process runs on a copy of it, or if the cluster was recovered by
/// hand without this volume.
pub(crate) async fn set_aside_if_retired(volume: &mut Volume, config: &WorkerConfig) -> anyhow::Result<Vec<String>> {
    let mut cluster_addresses = config.join.clone();
    let Some(Membership { cluster, seeds, meta, .. }) = volume.membership()? else { return Ok(cluster_addresses) };
    let store = volume.store();
    let (mut own_addresses, others): (BTreeSet<_>, BTreeSet<_>) =
        seeds.into_iter().partition(|(seed, _)| *seed == store);
    cluster_addresses.extend(others.into_iter().map(|(_, address)| address));
    cluster_addresses.sort_unstable();
    cluster_addresses.dedup();
    let (mut has_missed_recovery, mut other) = (false, None);
    let retired = async {
        let (addresses, configured) =
            tokio::join!(rpc::resolve_all(&cluster_addresses), rpc::resolve_all(&config.join));
        let mut answers: FuturesUnordered<_> = addresses
            .iter()
            .map(|address| async move { (address, ask(address, store, &config.credential).await) })
            .collect();
        while let Some((address, answer)) = answers.next().await {
            let Ok(answer) = answer else { continue };
            if answer.retired {
                return true;
            }
            let Ok(reported) = serde_json::from_slice::<Membership>(&answer.membership) else { continue };
            if reported.cluster == cluster {
                has_missed_recovery |= missed_recovery(&meta, &reported.meta);
            } else if configured.contains(address) {
                other = Some(reported.cluster);
            }
            own_addresses.extend(reported.seeds.into_iter().filter(|(seed, _)| *seed == store));
        }
        false
    };
    if timeout(ANSWER_TIMEOUT, retired).await.unwrap_or(false) {
        let aside = volume.set_aside()?;
        tracing::warn!(
            retired = %store, store = %volume.store(), aside = %aside.display(),
            "the cluster has retired this store: its data is set aside, and it joins as another, empty one"
        );
        return Ok(cluster_addresses);
    }
    if let Some(other) = other {
        tracing::warn!(
            %cluster, %other,
            "--join names a store of another cluster, and this volume stays with its own: for the worker to join the \
             other one, give it an empty directory"
        );
    }
    // The recovered cluster's partition map does not name the replicas on this volume, so they would be deleted. But
    // the cluster may have to continue from some of them.
    anyhow::ensure!(
        !has_missed_recovery,
        "the cluster was recovered by hand, but the plan was not applied to store {store}: end all workers, and \
         apply it here too (docs/operating/recovery.md). If this volume comes from a backup, give the worker an \
         empty directory"
    );
    // This process does not listen yet, so an answer comes from another one. Two processes with one store id would vote
    // twice, and acknowledged rows would be lost.
    let own_addresses: Vec<_> = own_addresses.into_iter().collect();
    anyhow::ensure!(
        !probe_stores(&own_addresses, &config.credential).await.contains(&StoreProbe::Running),
        "another worker runs as store {store}, and this volume is a copy of its: end that worker, or give this one an \
         empty directory"
    );
    Ok(cluster_addresses)
}

/// Asks the stores at these addresses, again and again, until one accepts this store as a member.
///
/// # Errors
/// If the cluster has retired this store or already has one with its id, or if the volume, its log or its rows cannot
/// be opened.
pub(crate) async fn join(worker: Arc<Worker>, cluster_addresses: Vec<String>) -> anyhow::Result<()> {
    let store = worker.store();
    tracing::info!(
        cluster_addresses = cluster_addresses.join(","),
        "this store is empty, and asks to join the cluster"
    );
    let (mut reported, mut is_first) = (ReportedRefusals::default(), true);
    while worker.membership().is_none() {
        for address in rpc::resolve_all(&cluster_addresses).await {
            let answer = match ask(&address, store, &worker.config.credential).await {
                Ok(answer) => answer,
                Err(status) => {
                    // Stores that start together do not all listen yet, so the first failure is not reported.
                    if !is_first {
                        reported.report(&address, &status);
                    }
                    continue;
                }
            };
            anyhow::ensure!(
                !answer.retired,
                "the cluster has retired store {store}: give the worker an empty directory, and it joins as another"
            );
            let membership: Membership =
                serde_json::from_slice(&answer.membership).context("a store sent a membership that cannot be read")?;
            // The replicas of the lost volume have voted, and would vote again. If a bootstrap has added this store
            // meanwhile, the volume records that.
            let is_member = membership.seeds.iter().any(|(seed, _)| *seed == store);
            anyhow::ensure!(
                !is_member || worker.cluster().is_some(),
                "the cluster has store {store} already, and this volume has none of its data: give the worker an \
                 empty directory, and it joins as another"
            );
            tracing::info!(cluster = %membership.cluster, "joined the cluster");
            worker.join(membership).await?;
            return Ok(());
        }
        is_first = false;
        tokio::time::sleep(RETRY_DELAY).await;
    }
    Ok(())
}

async fn ask(address: &str, store: StoreId, credential: &Credential) -> Result<InviteResponse, Status> {
    let mut client = rpc::store(address, credential).map_err(|_| Status::invalid_argument("this is not host:port"))?;
    let answer = timeout(ANSWER_TIMEOUT, client.invite(InviteRequest { store: store.to_string() })).await;
    Ok(answer.map_err(|_| Status::deadline_exceeded("no response"))??.into_inner())
}

/// The refusals that were logged, by address and reason. Both are in the key, since the reasons may alternate.
#[derive(Default)]
struct ReportedRefusals(BTreeMap<(String, String), LogThrottle>);

impl ReportedRefusals {
    fn report(&mut self, address: &str, status: &Status) {
        let reason = rpc::reason(status);
        if !self.is_due(address, &reason) {
            return;
        }
        // All stores answer this before the bootstrap. So does this store until it is a member, and its own address may
        // be among those given.
        if status.code() == Code::Unavailable && status.source().is_none() {
            tracing::info!(address, reason, "a store cannot let this one join yet");
        } else {
            tracing::warn!(
                address,
                reason,
                "this store cannot join through this address: --join has to name workers of the cluster"
            );
        }
    }

    fn is_due(&mut self, address: &str, reason: &str) -> bool {
        let notice = self.0.entry((address.to_owned(), reason.to_owned())).or_default();
        notice.is_due(reason, Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_reason_is_told_once_for_each_address() {
        let store = StoreId(uuid::Uuid::nil());
        let refused =
            ask("127.0.0.1:1", store, &Credential::new("secret")).await.map_err(|status| rpc::reason(&status));
        assert!(refused.as_ref().is_err_and(|reason| reason.contains("refused")), "{refused:?}");
        let mut reported = ReportedRefusals::default();
        for (address, reason, is_due) in [
            ("a:1", "refused", true),
            ("a:1", "no response", true),
            ("a:1", "refused", false),
            ("b:1", "refused", true),
        ] {
            assert_eq!(reported.is_due(address, reason), is_due, "{address} {reason}");
        }
    }
}
