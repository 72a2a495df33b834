//! A statement during which a store ended is not sent to other stores, where it might do the same, but still gets a
//! result if it is harmless.

use anyhow::{Context, Result, ensure};
use raftduck_model::limits::INTERNAL_TIME;
use raftduck_tests::cluster::{Cluster, Role, TIMEOUT};
use raftduck_tests::metrics::Metrics;
use raftduck_tests::{content, wait};
use raftduck_wire::http::SqlRequest;

/// Compares a hundred million pairs of rows.
const PAIRS: &str = "SELECT count(*) FROM load a, load b WHERE hash(a.id, b.id) % 7 = 0";
/// The same five times over, so that it still runs when a busy machine has found out which store runs it.
const SLOW: &str =
    "SELECT count(*) // 5 FROM load a, load b, (VALUES (1), (2), (3), (4), (5)) WHERE hash(a.id, b.id) % 7 = 0";
const ROWS: u32 = 10_000;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: cargo xtask stress"]
async fn stress_a_statement_during_which_a_store_ended_is_not_run_on_the_others() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    // Long queries have a low priority, so other tests can hold them up for minutes.
    let client = cluster.client_of(0, INTERNAL_TIME)?;
    content::load(&cluster.retrying_client()?, ROWS).await?;
    let patient = |sql| SqlRequest { timeout_ms: Some(INTERNAL_TIME.as_millis() as u64), ..SqlRequest::new(sql) };
    let expected = client.query(&patient(PAIRS)).await?.rows;
    let request = patient(SLOW);
    ensure!(!client.metrics().await?.contains("plan=\"ship\"} 1"), "it was shipped before anything ended");

    let addresses = cluster.worker_addresses().to_vec();
    // The store may count the first statement as running for a moment after its response.
    wait::until("no store runs a statement", TIMEOUT, async || busy(&addresses).await.is_none().then_some(())).await?;
    let asking = tokio::spawn({
        let client = client.clone();
        async move { client.query(&request).await }
    });
    let store = wait::until("a store runs the statement", TIMEOUT, async || busy(&addresses).await).await?;
    cluster.process(Role::Worker(store))?.kill()?;

    let answer = asking.await?.with_context(|| cluster.logs())?;
    ensure!(answer.rows == expected, "{:?} and not {expected:?}", answer.rows);
    let metrics = client.metrics().await?;
    ensure!(metrics.contains("plan=\"ship\"} 1"), "another store ran it:\n{metrics}");
    Ok(())
}

/// The first store that is running a statement.
async fn busy(addresses: &[String]) -> Option<usize> {
    for (worker, address) in addresses.iter().enumerate() {
        let running = Metrics::of(address).await.and_then(|metrics| metrics.value("raftduck_queries_running"));
        if running.is_ok_and(|running| running > 0.0) {
            return Some(worker);
        }
    }
    None
}
