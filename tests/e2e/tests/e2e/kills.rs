//! Kills the operator in the middle of its work. `operator/tests/api` does that after every single write, with scripted
//! pods and stores. Here, with real ones, it happens after a few random writes.

use anyhow::{Result, ensure};
use raftduck_e2e::database::Database;
use raftduck_e2e::operator;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

const SEED: u64 = 20261122;

/// Makes a change, and kills the operator after at least `least` steps of it.
async fn edit_and_kill_operator(least: u64, what: &str, database: &Database, change: Value) -> Result<()> {
    let done = database.edit_until_changed(change, least).await?;
    operator::kill(&database.kube).await?;
    println!("{what}: killed after {done} changes");
    database.wait_settled().await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: tests/e2e/run"]
async fn an_operator_that_is_killed_in_the_middle_goes_on_from_there_on_testcluster() -> Result<()> {
    operator::require_test_cluster("processes of pods that can be killed from outside")?;
    let (database, writers) = Database::loaded("e2e-kills", json!({})).await?;
    let mut random = StdRng::seed_from_u64(SEED);
    println!("seed {SEED}");
    let workers = |replicas: u8| json!({"workers": {"replicas": replicas}});
    // The upper limits are the fewest changes that each edit takes. Scaling out: the StatefulSet and two locations.
    // Scaling in: two drains, the StatefulSet and two retirements. Restarting: the StatefulSet, the Deployment, and
    // three times a restart and its end.
    edit_and_kill_operator(random.random_range(1..=3), "scale-out", &database, workers(5)).await?;
    database.wait_spread_over(5).await?;
    edit_and_kill_operator(random.random_range(1..=5), "scale-in", &database, workers(3)).await?;
    let threads = json!({"workers": {"settings": {"threads": 2}}});
    edit_and_kill_operator(random.random_range(1..=6), "roll", &database, threads).await?;
    writers.wait_for_writes().await?;
    ensure!(database.members().await.is_some_and(|members| members.len() == 3));
    database.verify_and_delete(writers).await
}
