//! Notices from metrics whether a process has ended, wherever it runs.

use std::time::Duration;

use futures::future::try_join_all;
use raftduck_wire::client::Client;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::settle::{value_of, worker_metric};

const GATEWAY_START: &str = "process_start_time_seconds";
/// Workers do not say when they started, but this counter then begins at 0 again.
const WORKER_COUNTER: &str = "raftduck_log_syncs_total";
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The processes that have restarted until `ended`, or do not respond then.
pub(super) async fn watch(client: &Client, ended: &CancellationToken) -> anyhow::Result<Vec<String>> {
    let start_time = async || value_of(&client.metrics().await.ok()?, GATEWAY_START);
    let (started, stores) = (start_time().await, client.cluster().await?.stores);
    let restarts = try_join_all(stores.iter().map(|store| restarts(&store.address, ended))).await?;
    let workers = stores.iter().zip(restarts).filter(|(_, has_restarted)| *has_restarted);
    let mut names: Vec<String> = workers.map(|(store, _)| format!("worker {}", store.address)).collect();
    if start_time().await != started {
        names.push("the gateway".to_owned());
    }
    Ok(names)
}

async fn restarts(worker: &str, ended: &CancellationToken) -> anyhow::Result<bool> {
    let mut last = worker_metric(worker, WORKER_COUNTER).await?;
    loop {
        let is_over = ended.run_until_cancelled(sleep(POLL_INTERVAL)).await.is_none();
        match worker_metric(worker, WORKER_COUNTER).await {
            Ok(count) if count < last => return Ok(true),
            outcome if is_over => return Ok(outcome.is_err()),
            Ok(count) => last = count,
            // It may only be slow.
            Err(_) => {}
        }
    }
}
