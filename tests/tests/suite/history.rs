//! Records histories of real clients, and checks that the checkers notice errors.

use std::time::Duration;

use anyhow::{Result, ensure};
use raftduck_tests::cluster::{Cluster, TIMEOUT};
use raftduck_tests::history::{self, Action, Flaw, HistoryConfig, Operation, Recorder};
use raftduck_tests::wait;
use raftduck_wire::client::KeyIs;

/// Enough calls for an injected error to affect some of them.
const CALLS: usize = 1_500;

async fn record(cluster: &Cluster, config: HistoryConfig) -> Result<Vec<Operation>> {
    let recorder = Recorder::start(&[cluster.client(Duration::from_secs(10))?], config).await;
    wait::until("the history is long enough", 2 * TIMEOUT, async || (recorder.calls() > CALLS).then_some(())).await?;
    let (history, violations) = recorder.stop().await?;
    ensure!(violations.is_empty(), "{violations:?}");
    // The next history begins without rows and keys.
    let client = cluster.retrying_client()?;
    client.ddl("DROP TABLE history").await?;
    for found in client.keys("history-", "", 100).await?.keys {
        client.delete(&found.key, KeyIs::Anything).await?;
    }
    Ok(history)
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "needs Go: cargo xtask optimised")]
async fn stale_reads_and_retries_under_new_keys_are_noticed() -> Result<()> {
    let cluster = Cluster::start().await?;
    // If the table were dropped at times, missing rows would be excused.
    let config = HistoryConfig { schema_clients: 0, ..HistoryConfig::default() };
    let right = record(&cluster, config).await?;
    history::check_reads(&right)?;
    history::porcupine(&right, cluster.folder())?;
    let is_noticed = |wrong: &[Operation]| {
        let found = history::porcupine(wrong, cluster.folder());
        found.is_err_and(|error| error.to_string().contains("NOT LINEARIZABLE"))
    };
    ensure!(is_noticed(&with_stale_key(right)), "Porcupine did not notice a stale read of a key");
    for flaw in [Flaw::StaleReads, Flaw::UnkeyedRetries] {
        let wrong = record(&cluster, HistoryConfig { flaw: Some(flaw), ..config }).await?;
        ensure!(history::check_reads(&wrong).is_err(), "{flaw:?} was not noticed");
        ensure!(is_noticed(&wrong), "Porcupine did not notice {flaw:?}");
    }
    Ok(())
}

/// The last read of a key finds the first value that was read.
fn with_stale_key(mut history: Vec<Operation>) -> Vec<Operation> {
    let reads = history.iter_mut().filter_map(|operation| match &mut operation.action {
        Action::Get { key: 0, rows } if rows[0] != 0 => Some(rows),
        _ => None,
    });
    if let [first, .., last] = &mut *reads.collect::<Vec<_>>() {
        last[0] = first[0];
    }
    history
}
