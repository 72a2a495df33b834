//! A replicated table is on every worker. Each worker joins its own rows with it, and all of them must use the same
//! state of the table.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use anyhow::{Result, ensure};
use raftduck_tests::cluster::{Cluster, ClusterConfig, Role, TIMEOUT};
use raftduck_tests::content::rows;
use raftduck_tests::{admin, wait};
use raftduck_wire::client::{Client, ClientError};
use raftduck_wire::http::SqlRequest;
use serde_json::json;

const READINGS: u64 = 4_000;
const DEVICES: u64 = 40;
/// All rows always have the same `round`, so a result with two rounds has mixed two states of the table.
const JOIN: &str = "SELECT count(DISTINCT round), count(*) FROM readings JOIN d ON device = d.id";
/// All workers join the table, and one of them also sends its rows.
const JOIN_AND_SCAN: &str = "SELECT count(DISTINCT round), count(*) FROM (
    SELECT round FROM readings JOIN d ON device = d.id UNION ALL SELECT round FROM d)";

/// Updates all rows of the table repeatedly, until an update fails.
async fn update_until_error(client: &Client) -> ClientError {
    loop {
        let changed = client.insert_sql(&SqlRequest::new("UPDATE d SET round = round + 1"), None).await;
        if let Err(error) = changed {
            return error;
        }
    }
}

/// Checks results until `is_over`. Returns how many there were.
async fn check_for_one_round(client: Client, is_over: Arc<AtomicBool>) -> Result<u64> {
    let mut answers = 0;
    while !is_over.load(Relaxed) {
        let Ok(answer) = client.query(&SqlRequest::new(JOIN)).await else { continue };
        if !answer.is_partial {
            ensure!(json!(answer.rows) == json!([[1, READINGS]]), "after {answers} answers: {answer:?}");
            answers += 1;
        }
    }
    Ok(answers)
}

async fn wait_for_replicas(cluster: &Cluster, stores: usize) -> Result<()> {
    wait::until(&format!("{stores} workers have the table"), TIMEOUT, async || {
        let status = cluster.status().await.ok()?;
        let partition = status.partitions.last()?;
        (partition.replicas.len() == stores && partition.change.is_none()).then_some(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: cargo xtask stress"]
async fn stress_a_replicated_table_is_joined_in_one_state_while_it_changes_and_workers_come_and_go() -> Result<()> {
    // Few partitions, since the drained worker's replicas move one after the other.
    let config = ClusterConfig { workers: 4, partitions: 6, ..ClusterConfig::default() };
    let (mut cluster, client) = Cluster::start_with(config).await?.with_client()?;
    let devices = format!("CREATE TABLE d WITH (replicated) AS SELECT i AS id, 0 AS round FROM range({DEVICES}) r(i)");
    client.insert_sql(&SqlRequest::new(devices), None).await?;
    client.ddl("CREATE TABLE readings (id BIGINT, device BIGINT) PARTITIONED BY (id)").await?;
    let readings = format!("INSERT INTO readings SELECT i, i % {DEVICES} FROM range({READINGS}) r(i)");
    client.insert_sql(&SqlRequest::new(readings), None).await?;
    let info = client.table("d").await?;
    ensure!(info.replicated && info.partitions == 1 && info.partition_key.is_none(), "{info:?}");
    wait_for_replicas(&cluster, 4).await?;
    for question in [JOIN, JOIN_AND_SCAN] {
        wait::until("each worker joins with its own copy", TIMEOUT, async || {
            let plan = client.query(&SqlRequest::new(format!("EXPLAIN {question}"))).await.ok()?;
            json!(plan.rows).to_string().contains("with d, which every store has").then_some(())
        })
        .await?;
    }
    let answers = async {
        for _ in 0..100 {
            let found = rows(&client, JOIN_AND_SCAN).await?;
            ensure!(found == json!([[1, READINGS + DEVICES]]), "{found}");
        }
        anyhow::Ok(())
    };
    tokio::select! {
        ended = answers => ended?,
        error = update_until_error(&client) => return Err(error.into()),
    }

    let is_over = Arc::new(AtomicBool::new(false));
    let changing = client.clone();
    let writer = tokio::spawn(async move {
        loop {
            // Updates may fail with an unknown outcome while a worker is down.
            update_until_error(&changing).await;
        }
    });
    let readers = [(); 3].map(|()| tokio::spawn(check_for_one_round(client.clone(), is_over.clone())));
    cluster.add_worker()?;
    cluster.wait_ready().await?;
    wait_for_replicas(&cluster, 5).await?;
    let addresses = cluster.worker_addresses().to_vec();
    let goes = cluster.store(1).await?;
    admin::drain(&addresses[0], &goes).await?;
    // Its replicas move one after the other, and each may take a while on a busy machine.
    wait::until("the drained worker may go", 4 * TIMEOUT, async || {
        admin::safe_to_remove(&addresses[0], &goes).await?.then_some(())
    })
    .await?;
    wait_for_replicas(&cluster, 4).await?;
    cluster.process(Role::Worker(2))?.kill()?;
    wait::until("a question is answered without the worker", TIMEOUT, async || {
        let answer = client.query(&SqlRequest::new(JOIN)).await.ok()?;
        (!answer.is_partial).then_some(())
    })
    .await?;
    is_over.store(true, Relaxed);
    writer.abort();
    for reader in readers {
        ensure!(reader.await?? > 0, "a reader had no answer");
    }
    Ok(())
}
