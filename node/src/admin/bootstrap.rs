//! Creates a cluster from empty stores through the first store's admin API.

use std::time::Duration;

use anyhow::{bail, ensure};
use backon::{ConstantBuilder, Retryable};
use raftduck_model::ClusterId;
use raftduck_model::meta::{Meta, PartitionState};
use raftduck_wire::admin::{AdminClient, AdminError};
use raftduck_wire::client::{direct, direct_to_workers};
use raftduck_wire::credential::Credential;
use raftduck_wire::http::BootstrapRequest;

use crate::cli::{BootstrapOptions, without_empty};

/// The delay between attempts to connect, and their number: 20 s in all.
const RETRY_DELAY: Duration = Duration::from_millis(200);
const RETRIES: usize = 100;

pub(crate) async fn command(options: BootstrapOptions) -> anyhow::Result<()> {
    let credential = options.secret.credential(true)?;
    let request = BootstrapRequest {
        cluster_uuid: ClusterId(options.cluster_uuid),
        stores: without_empty(&options.stores),
        partitions: options.partitions.unwrap_or(BootstrapRequest::DEFAULT_PARTITIONS),
        auto_split: options.partitions.is_none(),
        replication: options.replication,
    };
    let wait = (!options.no_wait).then(|| Duration::from_secs(options.timeout_s));
    let asked = (request.partitions, request.replication);
    let (partitions, replication) = match run(&request, credential, wait).await? {
        Some(meta) => (meta.partitions.len() as u32, meta.replication),
        None => asked,
    };
    if options.partitions.is_some_and(|asked| asked != partitions) || replication != request.replication {
        eprint_line!(
            "warning: the cluster already exists with --partitions {partitions} and --replication {replication}, \
             which only `raftduck resize` changes"
        );
    }
    print_line!("cluster {}: {} stores, {partitions} partitions", request.cluster_uuid, request.stores.len());
    Ok(())
}

/// Asks the first store to create the cluster. With `wait`, also waits until every partition has a leader.
///
/// Returns the cluster's state if that store has it yet. A cluster that existed already may differ from the request.
pub(crate) async fn run(
    request: &BootstrapRequest,
    credential: Credential,
    wait: Option<Duration>,
) -> anyhow::Result<Option<Meta>> {
    let Some(first) = request.stores.first() else { bail!("--stores names no store") };
    let client = AdminClient::new(direct_to_workers(&credential).build()?, credential);
    // The store may be about to start, for example if one script starts both. A proxy in front of it may accept the
    // connection nevertheless. Repeating the request changes nothing.
    let backoff = ConstantBuilder::new().with_delay(RETRY_DELAY).with_max_times(RETRIES);
    let ask = async || client.bootstrap(first, request).await;
    ask.retry(backoff).when(|error| matches!(error, AdminError::Unreachable(_) | AdminError::Silent(_))).await?;
    if let Some(wait) = wait {
        wait_for_leaders(&client, first, &request.stores, wait).await?;
    }
    Ok(client.cluster(first).await.ok().filter(|meta| meta.cluster.is_some()))
}

async fn wait_for_leaders(client: &AdminClient, first: &str, stores: &[String], wait: Duration) -> anyhow::Result<()> {
    let waiting = async {
        while !(is_created(client, first).await? && are_all_ready(stores).await) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    };
    match tokio::time::timeout(wait, waiting).await {
        Ok(outcome) => outcome,
        Err(_) => {
            let who = format!(
                "some partitions' leaders for {wait:?}: do all stores run, at the addresses given? The cluster is \
                 made: to wait longer, retry the command"
            );
            Err(AdminError::Silent(who).into())
        }
    }
}

/// Whether every partition's group has elected a leader at least once.
async fn is_created(client: &AdminClient, store: &str) -> Result<bool, AdminError> {
    let meta = match client.cluster(store).await {
        Err(AdminError::Silent(_)) => return Ok(false),
        answer => answer?,
    };
    Ok(!meta.partitions.is_empty() && meta.partitions.iter().all(|one| one.state == PartitionState::Created))
}

/// Whether every store knows the leader of each group that it has a replica of.
async fn are_all_ready(stores: &[String]) -> bool {
    let probes = stores.iter().map(async |store| get_succeeds(&format!("http://{store}/readyz")).await);
    futures::future::join_all(probes).await.into_iter().all(|ready| ready)
}

pub(crate) async fn get_succeeds(url: &str) -> bool {
    get(direct(), url).await.is_ok()
}

/// Makes one short attempt to GET `url`.
///
/// # Errors
/// If there is no answer, or another status than success.
pub(crate) async fn get(http: reqwest::ClientBuilder, url: &str) -> anyhow::Result<()> {
    let reply = http.timeout(Duration::from_secs(2)).build()?.get(url).send().await?;
    ensure!(reply.status().is_success(), "HTTP {}", reply.status());
    Ok(())
}
