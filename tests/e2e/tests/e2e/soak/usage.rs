//! Records what each pod uses, and finds what keeps growing.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs;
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
/// A peak may exceed the earlier one by this factor, plus so many MiB or files.
const TOLERANCE: (f64, f64) = (1.15, 16.0);
/// The log grows and shrinks by whole segments, so its peaks may differ by one instead.
const SEGMENT_MIB: f64 = 64.0;

const MEMORY: &str = "Memory, MiB";
const OPEN_FILES: &str = "Open files and sockets";
const ROWS: &str = "DuckDB's file, MiB";
const LOG: &str = "Raft log, MiB";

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

    /// Describes the quantities that are higher after `middle` than from `start` until then, or were not measured.
    pub(super) fn growing(&self, start: Duration, middle: Duration) -> Vec<String> {
        let judge = |quantity| {
            let samples = || self.0.get(quantity).into_iter().flat_map(BTreeMap::iter);
            let peaks = Vec::from_iter(samples().filter_map(|(pod, series)| {
                let peak = |from, to| {
                    series.iter().filter(|(time, _)| (from..to).contains(time)).map(|it| it.1).reduce(f64::max)
                };
                Some((pod, peak(start, middle)?, peak(middle, Duration::MAX)?))
            }));
            let (factor, slack) = if quantity == LOG { (1.0, SEGMENT_MIB) } else { TOLERANCE };
            match peaks.iter().find(|(_, early, late)| *late > early * factor + slack) {
                Some((pod, early, late)) => Some(format!("{quantity} of {pod}: from {early:.0} to {late:.0}")),
                None => peaks.is_empty().then(|| format!("{quantity}: not measured")),
            }
        };
        [MEMORY, OPEN_FILES, ROWS, LOG].into_iter().filter_map(judge).collect()
    }
}
