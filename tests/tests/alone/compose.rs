//! Runs the services of compose.yaml without a container engine. Only on Linux, since other systems have no `flock`.
#![cfg(target_os = "linux")]

use anyhow::{Result, ensure};
use raftduck_tests::cluster::TIMEOUT;
use raftduck_tests::compose::Compose;
use raftduck_tests::wait;
use raftduck_wire::client::Client;
use raftduck_wire::http::{ClusterAnswer, NewJob, STATEMENTS, SqlRequest};
use serde_json::json;
use serde_json::value::to_raw_value;

const ROWS: u32 = 1000;

async fn check_rows(client: &Client) -> Result<()> {
    let answer = client.query(&SqlRequest::new("SELECT count(*), count(DISTINCT n) FROM t")).await?;
    ensure!(answer.rows == [[json!(ROWS), json!(ROWS)]], "{:?}", answer.rows);
    Ok(())
}

/// Whether each of the five stores has several groups, and every group has a majority on the first three stores.
fn is_spread(cluster: &ClusterAnswer, first: &[String]) -> bool {
    let is_first = |id: &str| cluster.stores.iter().any(|store| store.id == id && first.contains(&store.address));
    let used = cluster.stores.iter().filter(|store| store.connected && store.groups > 3).count();
    used == 5
        && cluster.partitions.iter().chain([&cluster.meta]).all(|group| {
            let there = group.replicas.iter().filter(|copy| is_first(&copy.store)).count();
            there * 2 > group.replicas.len()
        })
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_composed_cluster_keeps_its_rows_as_containers_come_and_go() -> Result<()> {
    let _turn = crate::turn().await;
    let compose = Compose::read()?;
    ensure!(compose.can_spill()?, "queries of the gateway have to fit into its memory");
    let up = compose.up(3).await?;
    up.client.ddl("CREATE TABLE t (n BIGINT) PARTITIONED BY (n)").await?;
    let values: Vec<String> = (0..ROWS).map(|n| format!("({n})")).collect();
    up.client.insert_sql(&SqlRequest::new(format!("INSERT INTO t VALUES {}", values.join(", "))), None).await?;
    check_rows(&up.client).await?;
    let job = NewJob::new(to_raw_value(&json!({"sql": "SELECT count(*) AS n FROM t", "export": "rows.csv"}))?);
    up.client.add_jobs(STATEMENTS, &[job], None).await?;
    let exported = wait::until("the rows are exported", TIMEOUT, async || compose.exported("rows.csv")).await?;
    ensure!(exported.lines().nth(1) == Some("1000"), "{exported:?}");
    up.down()?;

    let up = compose.up(5).await?;
    check_rows(&up.client).await?;
    let first: Vec<String> = (1..=3).map(|number| compose.worker(number)).collect();
    let spread = async || up.client.cluster().await.ok().filter(|cluster| is_spread(cluster, &first));
    // Replicas move one after the other, and each may take a while on a busy machine.
    wait::until("five workers share the copies", 4 * TIMEOUT, spread).await?;
    up.down()?;

    // Two of the five workers end at once, and all data is still available.
    let up = compose.up(3).await?;
    check_rows(&up.client).await?;
    up.down()
}
