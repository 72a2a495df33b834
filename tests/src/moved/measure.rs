//! Measures a table that is five times as large as its worker's volume, moved rows beside local ones, and a small query
//! beside moves and scans.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::{FutureExt, TryFutureExt};
use raftduck_wire::client::Client;
use raftduck_wire::http::{OperationKind, OperationRequest, SqlRequest};
use serde_json::Value;
use tokio::time::sleep;

use super::{Large, Moved, execute, settle_within};
use crate::cluster::{Cluster, ClusterConfig, Role};
use crate::metrics::Metrics;
use crate::minio::Minio;
use crate::small_volume::SmallVolume;

const MOVE: &str = "move_after = '2 days', move_to = 'cold'";
/// After a change of the options, the rows that a partition knows to be committed do not wait for a fuller file.
const HURRY: &str = "SET (move_after = '47 hours')";
/// The others wait for up to ten minutes.
const PATIENCE: Duration = Duration::from_secs(900);
const EVENTS: u64 = 20_000_000;
const RUNS: usize = 21;
const PROBE_PAUSE: Duration = Duration::from_millis(20);

/// Prints its figures. Fails if a result is wrong.
pub async fn measure(minio: &Path, volume_bytes: u64) -> Result<()> {
    let minio = Minio::start(minio).await?;
    let location: &str = format!("--location=cold={}", minio.url()).leak();
    let (worker_flags, control_flags) = (vec![location, "--answer-cache=0"].leak(), vec![location].leak());
    let config =
        ClusterConfig { workers: 1, worker_memory: "1GiB", worker_flags, control_flags, ..ClusterConfig::default() };
    compare_speeds(config).await?;
    exceed_volume(config, volume_bytes).await
}

async fn query(client: &Client, sql: &str) -> Result<Value> {
    let request = SqlRequest { timeout_ms: Some(600_000), ..SqlRequest::new(sql) };
    Ok(client.statement::<Value>(&request, None).await.with_context(|| sql.to_owned())?["rows"].take())
}

async fn exceed_volume(config: ClusterConfig, bytes: u64) -> Result<()> {
    let start = async || {
        let volume = SmallVolume::mount(bytes)?;
        let cluster = Cluster::start_with_data(config, |_| Some(volume.path().join("store"))).await?;
        anyhow::Ok((cluster.with_client()?, volume))
    };
    let ((mut cluster, client), volume) = start().await?;
    let (table, began) = (Large::create(&client, 5 * bytes, &format!("WITH ({MOVE})")).await?, Instant::now());
    let batches = table.batches;
    for batch in 0..batches {
        table.insert(batch).await.with_context(|| cluster.logs())?;
        if (batch + 1) % (batches / 5) == 0 {
            report(&mut cluster, &format!("{} of {batches} batches loaded", batch + 1), began)?;
        }
    }
    execute(&client, &format!("ALTER TABLE large {HURRY}")).await?;
    let Moved { files, rows, bytes: moved } = settle_within(&client, "large", PATIENCE).await?;
    println!("{rows} rows take {} MiB in {files} files, beside a volume of {} MiB", moved >> 20, bytes >> 20);
    let (digest, began) = ("SELECT count(*), sum(n), sum(hash(n, ts, payload)) FROM large", Instant::now());
    let expected = query(&client, digest).await?;
    ensure!(rows == batches * Large::BATCH_ROWS && moved >= 5 * bytes, "the table is too small: {expected}");
    report(&mut cluster, "queried", began)?;

    let (request, began) = (|kind| OperationRequest::new(kind, "cold/backups".to_owned()), Instant::now());
    client.run_operation("backup", &request(OperationKind::Backup), &|_| {}).await?;
    report(&mut cluster, "backed up", began)?;
    drop((cluster, volume));
    let (((mut cluster, client), _volume), began) = (start().await?, Instant::now());
    client.run_operation("restore", &request(OperationKind::Restore), &|_| {}).await?;
    report(&mut cluster, "restored", began)?;
    ensure!(query(&client, digest).await? == expected, "other rows were restored");
    Ok(())
}

fn report(cluster: &mut Cluster, what: &str, began: Instant) -> Result<()> {
    let mut peak = |role| anyhow::Ok(cluster.process(role)?.memory().context("a process has ended")?.peak >> 20);
    let (worker, gateway) = (peak(Role::Worker(0))?, peak(Role::Control(0))?);
    println!("{what} in {:.0?}; peak memory so far: worker {worker} MiB, gateway {gateway} MiB", began.elapsed());
    Ok(())
}

/// Two tables have the same events of 100 days. One keeps only two days of them on the worker.
async fn compare_speeds(config: ClusterConfig) -> Result<()> {
    let (cluster, client) = Cluster::start_with(config).await?.with_client()?;
    for (table, options) in [("kept", String::new()), ("moved", format!("WITH ({MOVE})"))] {
        client
            .ddl(&format!("CREATE TABLE {table} (ts TIMESTAMPTZ, visitor BIGINT, page VARCHAR, ms DOUBLE) {options}"))
            .await?;
        for first in (0..EVENTS).step_by(1_000_000) {
            let time = format!(
                "current_date::TIMESTAMPTZ - INTERVAL 99 DAY + to_milliseconds(n * {})",
                8_640_000_000 / EVENTS
            );
            let values = format!("{time}, hash(n) % 1000000, '/page/' || hash(n, 1) % 500, hash(n, 2) % 100000 / 100");
            execute(
                &client,
                &format!("INSERT INTO {table} SELECT {values} FROM range({first}, {first} + 1000000) r(n)"),
            )
            .await?;
        }
    }
    execute(&client, &format!("ALTER TABLE moved {HURRY}")).await?;
    let stored = settle_most(&client, "moved").await?;
    execute(&client, "VACUUM").await?;
    let fetched = async || {
        let metrics = Metrics::of(&cluster.worker_addresses()[0]).await?;
        let bytes = |what| metrics.value(&format!("raftduck_moved_traffic_bytes_total{{what=\"{what}\"}}"));
        anyhow::Ok(bytes("downloaded")? + bytes("cached")?)
    };
    let pages = "SELECT page, count(*), round(avg(ms)) FROM $t";
    let day = "ts >= current_date - 50 AND ts < current_date - 49";
    for (name, sql) in [
        (
            "an hour of today",
            "SELECT count(*), max(ms) FROM $t WHERE ts >= current_date AND ts < current_date + INTERVAL 1 HOUR"
                .to_owned(),
        ),
        ("pages of today", format!("{pages} WHERE ts >= current_date GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 5")),
        ("all columns of an old day", format!("SELECT sum(hash(t)) FROM $t t WHERE {day}")),
        ("one column of all days", "SELECT sum(visitor) FROM $t".to_owned()),
        ("pages of all days", format!("{pages} GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 5")),
    ] {
        let (mut times, before) = ([Vec::new(), Vec::new()], fetched().await?);
        for _ in 0..RUNS {
            let mut results = Vec::new();
            for (table, times) in ["kept", "moved"].into_iter().zip(&mut times) {
                let began = Instant::now();
                results.push(query(&client, &sql.replace("$t", table)).await?);
                times.push(began.elapsed());
            }
            ensure!(results[0] == results[1], "{sql} gives {results:?}");
        }
        let (first, share) = (times[1][0], (fetched().await? - before) / RUNS as f64 / stored as f64);
        let [kept, moved] = times.map(median);
        let ratio = moved.div_duration_f64(kept);
        println!(
            "{name}: {kept:.1?} kept, {moved:.1?} moved ({ratio:.2}), {first:.1?} at first, {:.2} % of the files' bytes",
            100.0 * share
        );
    }
    probe_beside_heavy_work(&client, &format!("{pages} GROUP BY 1")).await
}

/// Ends with the rows of `kept` moved too.
async fn probe_beside_heavy_work(client: &Client, scan: &str) -> Result<()> {
    execute(client, "CREATE TABLE small AS FROM range(1000) r(n)").await?;
    query(client, "COPY (FROM kept) TO 'cold/events.parquet'").await?;
    let scans = async |table: &str| {
        for _ in 0..RUNS {
            query(client, &scan.replace("$t", table)).await?;
        }
        Ok(())
    };
    probe_beside(client, "scans of kept rows", scans("kept")).await?;
    probe_beside(client, "scans of moved rows", scans("moved")).await?;
    probe_beside(client, "scans of a file", scans("'cold/events.parquet'")).await?;
    probe_beside(client, "nothing", sleep(Duration::from_secs(3)).map(Ok)).await?;
    execute(client, &format!("ALTER TABLE kept SET ({MOVE})")).await?;
    probe_beside(client, "a move", settle_most(client, "kept").map_ok(drop)).await
}

async fn probe_beside(client: &Client, name: &str, work: impl Future<Output = Result<()>>) -> Result<()> {
    let (mut times, began) = (Vec::new(), Instant::now());
    let probes = async {
        loop {
            let began = Instant::now();
            query(client, "SELECT sum(n) FROM small").await?;
            times.push(began.elapsed());
            sleep(PROBE_PAUSE).await;
        }
    };
    tokio::select! { ended = work => ended, failed = probes => failed }?;
    let slowest = times.iter().max().copied().context("no query has ended")?;
    println!("a small query beside {name} ({:.1?}): {:.1?}, at most {slowest:.1?}", began.elapsed(), median(times));
    Ok(())
}

/// Returns the bytes of the files. Rows keep getting old, so some are always pending.
async fn settle_most(client: &Client, table: &str) -> Result<u64> {
    let is_done = format!("rows > {} AND pending_rows < {}", EVENTS / 2, EVENTS / 1_000);
    let sql = format!("SELECT bytes::DOUBLE FROM raftduck.moved_rows WHERE table_name = '{table}' AND {is_done}");
    let bytes = async || query(client, &sql).await.ok()?[0][0].as_f64();
    Ok(crate::wait::until("rows have moved", PATIENCE, bytes).await? as u64)
}

fn median(mut times: Vec<Duration>) -> Duration {
    times.sort();
    times[times.len() / 2]
}
