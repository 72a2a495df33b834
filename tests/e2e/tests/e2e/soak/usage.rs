//! Records what each pod uses, and finds what keeps growing.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::ListParams;
use raftduck_e2e::database::Database;
use raftduck_e2e::process;
use raftduck_tests::metrics::Metrics;
use tokio::time::{sleep, timeout};

use super::load::{BATCH_ROWS, SteadyLoad};

const INTERVAL: Duration = Duration::from_secs(5);
const MIB: f64 = (1 << 20) as f64;

const MEMORY: &str = "Memory, MiB";
const OPEN_FILES: &str = "Open files and sockets";
const ROWS: &str = "DuckDB's file, MiB";
const LOG: &str = "Raft log, MiB";

/// The time without events is divided into `windows`. In the last one, a percentile of the quantity may be `factor`
/// times that of the window before, plus `slack` MiB or files.
struct GrowthLimit {
    quantity: &'static str,
    percentile: usize,
    windows: u32,
    factor: f64,
    slack: f64,
}

const GROWTH_LIMITS: [GrowthLimit; 5] = [
    GrowthLimit { quantity: MEMORY, percentile: 100, windows: 2, factor: 1.15, slack: 16.0 },
    // An early peak would hide a slow leak. The first window is left to the caches of restarted pods.
    GrowthLimit { quantity: MEMORY, percentile: 50, windows: 3, factor: 1.05, slack: 8.0 },
    GrowthLimit { quantity: OPEN_FILES, percentile: 100, windows: 2, factor: 1.15, slack: 16.0 },
    GrowthLimit { quantity: ROWS, percentile: 100, windows: 2, factor: 1.15, slack: 16.0 },
    // The log grows and shrinks by whole segments.
    GrowthLimit { quantity: LOG, percentile: 100, windows: 2, factor: 1.0, slack: 64.0 },
];

pub(super) type Series = Vec<(Duration, f64)>;

/// For each quantity, the series of each pod.
#[derive(Default)]
pub(super) struct Usage(pub BTreeMap<&'static str, BTreeMap<String, Series>>);

impl Usage {
    pub(super) async fn record(&mut self, database: &Database, load: &SteadyLoad, began: Instant) -> Infallible {
        loop {
            let (batches, since) = (load.batches(), Instant::now());
            for pod in database.api::<Pod>().list(&ListParams::default()).await.into_iter().flatten() {
                // The pod may be starting, or cut off.
                let _ = timeout(INTERVAL, self.sample(&pod, began.elapsed())).await;
            }
            sleep(INTERVAL).await;
            let rate = ((load.batches() - batches) * BATCH_ROWS) as f64 / since.elapsed().as_secs_f64();
            self.series("Acknowledged rows per second", "client").push((began.elapsed(), rate));
        }
    }

    fn series(&mut self, quantity: &'static str, name: &str) -> &mut Series {
        self.0.entry(quantity).or_default().entry(name.to_owned()).or_default()
    }

    async fn sample(&mut self, pod: &Pod, time: Duration) -> Result<()> {
        let worker = Some(pod.name_any()).filter(|name| name.contains("-workers-"));
        let (name, mut memory, mut files) = (worker.as_deref().unwrap_or("gateway"), 0.0, 0);
        for id in process::of_pod(&pod.uid().unwrap_or_default())? {
            let status = fs::read_to_string(format!("/proc/{id}/status"))?;
            let kib = status.lines().find_map(|line| line.strip_prefix("RssAnon:")?.strip_suffix("kB"));
            memory += kib.context("it has ended")?.trim().parse::<f64>()? / 1024.0;
            files += fs::read_dir(format!("/proc/{id}/fd"))?.count();
        }
        self.series(MEMORY, name).push((time, memory));
        self.series(OPEN_FILES, name).push((time, files as f64));
        if let Some(address) =
            pod.status.as_ref().and_then(|status| status.pod_ip.as_ref()).filter(|_| worker.is_some())
        {
            let metrics = Metrics::of(&format!("{address}:8081")).await?;
            for (quantity, part) in [(ROWS, "rows"), (LOG, "log")] {
                let bytes = metrics.value(&format!("raftduck_storage_bytes{{part=\"{part}\"}}"))?;
                self.series(quantity, name).push((time, bytes / MIB));
            }
        }
        Ok(())
    }

    /// Describes the quantities that still grow in the time without events, or were not measured.
    pub(super) fn growing(&self, calm: &Range<Duration>) -> Vec<String> {
        let judge = |limit: &GrowthLimit| {
            let (quantity, window) = (limit.quantity, (calm.end - calm.start) / limit.windows);
            let pods = self.0.get(quantity).into_iter().flatten();
            let levels = Vec::from_iter(pods.filter_map(|(pod, series)| {
                let level = |end| percentile(series, end - window..end, limit.percentile);
                Some((pod, level(calm.end - window)?, level(calm.end)?))
            }));
            match levels.iter().find(|(_, early, late)| *late > early * limit.factor + limit.slack) {
                Some((pod, early, late)) => {
                    Some(format!("{quantity} of {pod}: p{} from {early:.0} to {late:.0}", limit.percentile))
                }
                None => levels.is_empty().then(|| format!("{quantity}: not measured")),
            }
        };
        GROWTH_LIMITS.iter().filter_map(judge).collect()
    }
}

fn percentile(series: &Series, window: Range<Duration>, percent: usize) -> Option<f64> {
    let mut values = Vec::from_iter(series.iter().filter(|(time, _)| window.contains(time)).map(|(_, value)| *value));
    values.sort_by(f64::total_cmp);
    Some(values[values.len().checked_sub(1)? * percent / 100])
}
