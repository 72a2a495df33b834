//! Measures a backup, its restore, and what archiving costs ingest. Each runs on a new cluster.

use std::cell::Cell;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use jiff::{SignedDuration, Timestamp};
use raftduck_duckdb::plain::{Durability, PlainDuckDb};
use raftduck_terminal::encode_ipc;
use raftduck_wire::client::{ClientConfig, Rows, RowsOptions};
use raftduck_wire::http::{OperationKind, OperationRequest, SqlRequest, media};
use serde_json::Value;
use tokio::time::sleep;

use super::settle::settle;
use super::{Target, data, print_goal, usage};

const BATCH_ROWS: u64 = 50_000;
const CLIENTS: usize = 4;
/// How long the archive may take to catch up after the load.
const CATCH_UP: Duration = Duration::from_secs(600);
/// The aim for the age of the newest restore point.
const RECOVERY_POINT: SignedDuration = SignedDuration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The percentage of the rows that has to be archived when the load ends.
const MIN_SHARE: u64 = 50;

#[derive(clap::Args, Debug)]
pub struct BackupOptions {
    /// Rows to load, back up and restore.
    #[arg(long, default_value_t = 100_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub rows: u64,
}

/// What the first cluster has shown, to which the others are compared.
pub struct Baseline {
    rows: u64,
    location: String,
    ingest_seconds: f64,
    digest: Value,
}

impl Baseline {
    /// Loads the rows and backs them up to `folder`, beside one DuckDB that exports them.
    pub async fn back_up(
        &BackupOptions { rows }: &BackupOptions,
        folder: &Path,
        target: &Target,
    ) -> anyhow::Result<Self> {
        print_line!(
            "{rows} rows; {} workers, a gateway and a directory on the same {} cores",
            target.workers,
            target.threads
        );
        let ingest_seconds = measure("ingest", rows, target, ingest(rows, target)).await?;
        let location = folder.to_string_lossy().into_owned();
        let baseline = Self { rows, location, ingest_seconds, digest: digest(target).await? };
        let plain = PlainDuckDb::open_file(
            &target.folder.join("plain.duckdb"),
            Durability::None,
            target.worker_memory,
            target.threads,
        )?;
        plain.execute(data::CREATE)?;
        for (from, count) in batches(rows, 20 * BATCH_ROWS) {
            plain.append("readings", &data::batch(from, count)?)?;
        }
        plain.execute("CHECKPOINT")?;
        settle(target).await?;
        let backup = baseline.operate("backup", OperationKind::Backup, target).await?;
        let (file, began) = (target.folder.join("plain.parquet").to_string_lossy().replace('\'', "''"), Instant::now());
        plain.execute(&format!("COPY readings TO '{file}' (FORMAT parquet, COMPRESSION zstd)"))?;
        let export = began.elapsed().as_secs_f64();
        print_line!("  {:<24} {export:>7.1} s", "one DuckDB's export");
        print_line!("  time of backup / export: {:.2}", backup / export);
        print_goal(backup <= 2.0 * export, "at most twice the export's time")?;
        Ok(baseline)
    }

    pub async fn restore(&self, target: &Target) -> anyhow::Result<()> {
        let ratio = self.ingest_seconds / self.operate("restore", OperationKind::Restore, target).await?;
        ensure!(digest(target).await? == self.digest, "the restored rows differ from those that were loaded");
        print_line!("  rate of restore / ingest: {ratio:.2}");
        print_goal(ratio >= 0.8, "at least 0.8 of ingest")
    }

    /// Loads the rows into a cluster that archives.
    pub async fn archive(&self, target: &Target) -> anyhow::Result<()> {
        let (client, archived) = (target.client(ClientConfig::default())?, Cell::new(0));
        let load = async {
            let seconds = measure("ingest with an archive", self.rows, target, ingest(self.rows, target)).await?;
            anyhow::Ok((seconds, 100 * archived.get() / self.rows))
        };
        let watch = async {
            let (mut newest, mut oldest) = (Timestamp::now(), SignedDuration::ZERO);
            while archived.get() < self.rows {
                sleep(POLL_INTERVAL).await;
                oldest = oldest.max(Timestamp::now().duration_since(newest));
                ensure!(oldest.unsigned_abs() < CATCH_UP, "the archive does not catch up");
                if let Some(archive) = client.backups(None).await?.backups.pop() {
                    newest = newest.max(archive.last.parse()?);
                    archived.set(archive.rows);
                }
            }
            Ok(oldest)
        };
        let ((seconds, share), oldest) = tokio::try_join!(load, watch)?;
        print_line!("  the newest restore point was at most {:.1} s old", oldest.as_secs_f64());
        print_goal(oldest <= RECOVERY_POINT, "a recovery point of 15 s")?;
        print_line!("  {share} % of the rows were archived during the load");
        ensure!(share >= MIN_SHARE, "too few rows were archived during the load to show the cost: raise --rows");
        let ratio = self.ingest_seconds / seconds;
        print_line!("  rate with / without an archive: {ratio:.2}");
        print_goal(ratio >= 0.9, "archiving costs at most a tenth")
    }

    async fn operate(&self, name: &str, kind: OperationKind, target: &Target) -> anyhow::Result<f64> {
        let (client, request) =
            (target.client(ClientConfig::default())?, OperationRequest::new(kind, self.location.clone()));
        measure(name, self.rows, target, async { Ok(client.run_operation(name, &request, &|_| {}).await.map(drop)?) })
            .await
    }
}

/// Prints the time, CPU time and peak memory of `work`. Returns its seconds.
async fn measure(
    name: &str,
    rows: u64,
    target: &Target,
    work: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<f64> {
    target.pids().try_for_each(usage::reset_peak).context("cannot reset the peak memory")?;
    let (began, used) = (Instant::now(), usage::cpu_seconds(target.pids()));
    work.await.with_context(|| name.to_owned())?;
    let (seconds, cpu) = (began.elapsed().as_secs_f64(), usage::cpu_seconds(target.pids()) - used);
    let [gateway, worker] = ["control", "worker"].map(|role| {
        let processes = target.processes.iter().filter(|(name, _)| name.starts_with(role));
        processes.filter_map(|(_, pid)| usage::peak_bytes(*pid)).max().unwrap_or_default() >> 20
    });
    let memory = format!("peak MiB: gateway {gateway}, worker {worker}");
    let rate = rows as f64 / seconds;
    print_line!("  {name:<24} {seconds:>7.1} s {rate:>10.0} rows/s {cpu:>7.1} CPU s; {memory}");
    Ok(seconds)
}

fn batches(rows: u64, each: u64) -> impl Iterator<Item = (u64, u32)> {
    (0..rows).step_by(each as usize).map(move |from| (from, (rows - from).min(each) as u32))
}

/// The rows are made while they are sent, since they may not fit into memory.
async fn ingest(rows: u64, target: &Target) -> anyhow::Result<()> {
    let client = &target.client(ClientConfig { retries: 60, ..ClientConfig::default() })?;
    client.ddl(&format!("{} PARTITIONED BY (device)", data::CREATE)).await?;
    let send = |(from, count)| async move {
        let rows = Rows { body: encode_ipc(&data::batch(from, count)?)?, content_type: media::ARROW };
        anyhow::Ok(client.insert("readings", &rows, &RowsOptions::default()).await.map(drop)?)
    };
    stream::iter(batches(rows, BATCH_ROWS)).map(Ok).try_for_each_concurrent(CLIENTS, send).await?;
    // Rows are acknowledged before they are applied.
    client.query(&SqlRequest::new("SELECT count(*) FROM readings")).await?;
    Ok(())
}

async fn digest(target: &Target) -> anyhow::Result<Value> {
    let sql = SqlRequest::new("SELECT count(*), sum(hash(device, id, ts, celsius, state))::VARCHAR FROM readings");
    Ok(target.client(ClientConfig::default())?.query(&sql).await?.rows.into())
}
