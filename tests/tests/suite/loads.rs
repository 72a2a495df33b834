//! Bulk loads: their rows are safe before they reach the file, and a worker that hangs does not hold them up.

use anyhow::{Result, ensure};
use raftduck_tests::cluster::{Cluster, ClusterConfig, TIMEOUT};
use raftduck_tests::content::rows;
use raftduck_tests::metrics::Metrics;
use raftduck_tests::process::Role;
use raftduck_tests::{check, wait};
use raftduck_wire::client::Client;
use raftduck_wire::http::SqlRequest;
use serde_json::json;

const STEP: u64 = 300_000;

async fn start() -> Result<(Cluster, Client)> {
    let config = ClusterConfig { partitions: 2, ..ClusterConfig::default() };
    let (cluster, client) = Cluster::start_with(config).await?.with_client()?;
    client.ddl("CREATE TABLE t (k BIGINT, n BIGINT) PARTITIONED BY (k)").await?;
    Ok((cluster, client))
}

/// Loads the rows of these steps, and checks after each that a query sees them.
async fn load(client: &Client, steps: std::ops::Range<u64>) -> Result<()> {
    for step in steps {
        let end = (step + 1) * STEP;
        let insert = format!("INSERT INTO t SELECT range, range % 100 FROM range({}, {end})", step * STEP);
        client.insert_sql(&SqlRequest::new(insert), Some(&format!("step {step}"))).await?;
        has_rows(client, end).await?;
    }
    Ok(())
}

async fn has_rows(client: &Client, count: u64) -> Result<()> {
    let found = rows(client, "SELECT count(*)::INTEGER, sum(k) = count(*) * (count(*) - 1) // 2 FROM t").await?;
    ensure!(found == json!([[count, true]]), "{found} instead of {count} rows");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_load_survives_a_kill_while_its_rows_are_buffered() -> Result<()> {
    let (mut cluster, client) = start().await?;
    let mut steps = 0;
    // A checkpoint may just have emptied the buffer.
    while Metrics::of(&cluster.worker_addresses()[0]).await?.value("raftduck_write_buffer_bytes")? == 0.0 {
        ensure!(steps < 20, "no rows are buffered");
        load(&client, steps..steps + 1).await?;
        steps += 1;
    }
    cluster.kill_all()?;
    cluster.restart().await?;
    has_rows(&client, steps * STEP).await?;
    check::replicas_are_equal(&cluster, "t").await
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_load_goes_on_beside_a_hung_worker_which_catches_up_later() -> Result<()> {
    let (mut cluster, client) = start().await?;
    load(&client, 0..1).await?;
    cluster.process(Role::Worker(2))?.freeze()?;
    // Several times what a leader admits before its replicas have applied it.
    load(&client, 1..7).await?;
    cluster.process(Role::Worker(2))?.thaw()?;
    let hung = &cluster.worker_addresses()[2];
    let applied = async || Metrics::of(hung).await.ok()?.value("raftduck_rows_applied_total").ok();
    wait::until("its rows", TIMEOUT, async || applied().await.filter(|rows| *rows >= (7 * STEP) as f64)).await?;
    check::replicas_are_equal(&cluster, "t").await
}
