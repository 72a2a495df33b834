//! Waits for the background work that follows a load, which would share the cores with what is measured next.

use std::time::{Duration, Instant};

use anyhow::Context;
use raftduck_wire::client::{Client, ClientConfig};
use tokio::time::sleep;

use crate::{Target, usage};

pub(crate) const PENDING_ROWS: &str = "raftduck_compaction_pending_rows";
const PENDING_INDEXES: &str = "raftduck_index_pending_partitions";
/// Workers count their pending rows once a second.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The wait ends if the work makes no progress for this long.
const MAX_STALL: Duration = Duration::from_secs(60);
/// A cluster is idle if it uses fewer cores than the first number, plus the second for each worker's heartbeats.
const IDLE_CORES: f64 = 0.1;
const IDLE_CORES_PER_WORKER: f64 = 0.04;

/// Waits until no rows are left to compact and the processes are idle. Prints a warning if they never are.
pub(crate) async fn settle(target: &Target) -> anyhow::Result<()> {
    let pids: Vec<u32> = target.pids().collect();
    settle_with(&target.client(ClientConfig::default())?, &pids, target.workers).await
}

/// Like [`settle`], for any cluster. Without `pids`, it only waits for compaction.
pub(crate) async fn settle_with(client: &Client, pids: &[u32], workers: u16) -> anyhow::Result<()> {
    let idle_cores = IDLE_CORES + IDLE_CORES_PER_WORKER * f64::from(workers);
    let (mut last_pending, mut advanced) = (f64::INFINITY, Instant::now());
    loop {
        let used = usage::cpu_seconds(pids.iter().copied());
        sleep(POLL_INTERVAL).await;
        let cores = (usage::cpu_seconds(pids.iter().copied()) - used) / POLL_INTERVAL.as_secs_f64();
        let pending = metric(client, PENDING_ROWS).await?;
        if pending == 0.0 && cores < idle_cores {
            return Ok(());
        }
        // An index is built in all partitions at once, so their number shows no progress.
        if pending != last_pending || cores >= idle_cores && metric(client, PENDING_INDEXES).await? > 0.0 {
            (last_pending, advanced) = (pending, Instant::now());
        }
        if advanced.elapsed() > MAX_STALL {
            if pending > 0.0 {
                print_line!("warning: {pending} rows are not compacted, so queries may be slower. Is the disk full?");
            } else {
                print_line!("warning: the cluster uses {cores:.1} cores without any requests");
            }
            return Ok(());
        }
    }
}

/// The sum of a series over all workers.
pub(crate) async fn metric(client: &Client, series: &str) -> anyhow::Result<f64> {
    let mut sum = 0.0;
    for store in client.cluster().await?.stores {
        sum += worker_metric(&store.address, series).await?;
    }
    Ok(sum)
}

pub(crate) async fn worker_metric(address: &str, series: &str) -> anyhow::Result<f64> {
    let text = Client::new(&format!("http://{address}"), ClientConfig::default())?.metrics().await?;
    value_of(&text, series).with_context(|| format!("{address} has no {series}"))
}

/// The value of a series in Prometheus' text format.
pub(crate) fn value_of(metrics: &str, series: &str) -> Option<f64> {
    metrics.lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok())
}
