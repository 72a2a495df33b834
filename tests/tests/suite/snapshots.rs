//! A store that was away for longer than the log is kept gets snapshots. A kill at any step of a snapshot loses
//! nothing.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use raftduck_tests::cluster::{Cluster, ClusterConfig, Role, TIMEOUT};
use raftduck_tests::load::Load;
use raftduck_tests::metrics::Metrics;
use raftduck_tests::process::LogFollower;
use raftduck_tests::{check, wait};
use raftduck_wire::http::SqlRequest;

/// The log messages for the steps of a snapshot in order, from the sender and the receiver.
const STEPS: [&str; 10] = [
    "a snapshot is being received",
    "a partition is being exported",
    STAGED,
    "a partition was exported",
    "a snapshot is being sent",
    "a snapshot was sent",
    "a snapshot was verified",
    "a snapshot's rows were written",
    "a snapshot's rows are there for good",
    "a snapshot was installed",
];
const STAGED: &str = "a snapshot's new rows were staged";
const RESTARTED: Role = Role::Worker(2);
const OBSERVED: usize = 0;
/// How long a step may take. Snapshots grow to a million rows each, which take a while on a busy machine.
const STEP_TIMEOUT: Duration = Duration::from_secs(300);

/// Metrics for each Raft group: the last committed index, and the number of entries in the log.
const COMMIT_INDEX: &str = "raft_commit_index";
const LOG_LENGTH: &str = "raft_log_length";

/// The metrics of a store that is never away for long.
async fn metrics(cluster: &Cluster) -> Result<Metrics> {
    Metrics::of(cluster.worker_addresses().get(OBSERVED).context("no such worker")?).await
}

/// Returns the worker that logs this step next. It polls fast, because the next step may be only milliseconds away.
async fn wait_for_step(cluster: &Cluster, step: &str, mut logs: Vec<LogFollower>) -> Result<Role> {
    let began = Instant::now();
    loop {
        for (worker, log) in logs.iter_mut().enumerate() {
            if log.has_logged(step)? {
                return Ok(Role::Worker(worker));
            }
        }
        ensure!(began.elapsed() < STEP_TIMEOUT, "no snapshot reached this step\n{}", cluster.logs());
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: cargo xtask stress"]
async fn stress_a_kill_at_any_step_of_a_snapshot_loses_nothing() -> Result<()> {
    let flags = &["--log-size", "1MiB", "--log-level", "info,raftduck_consensus=debug,raftduck_engine=debug"];
    // Few partitions, each of which takes a snapshot at every step.
    let config = ClusterConfig { partitions: 4, worker_flags: flags, ..ClusterConfig::default() };
    let mut cluster = Cluster::start_with(config).await?;
    let load = Load::start_with_table(&cluster, 9).await?;
    for step in STEPS {
        cluster.process(RESTARTED)?.kill()?;
        let missed = metrics(&cluster).await?.of_partitions(COMMIT_INDEX);
        // For every partition, so that the next snapshot comes soon.
        wait::until("the log entries that it needs are purged", 2 * TIMEOUT, async || {
            let now = metrics(&cluster).await.ok()?;
            let (committed, kept) = (now.of_partitions(COMMIT_INDEX), now.of_partitions(LOG_LENGTH));
            let gone = |(group, index): (&String, &f64)| {
                committed.get(group).zip(kept.get(group)).is_some_and(|(last, kept)| last - kept > *index)
            };
            missed.iter().all(gone).then_some(())
        })
        .await?;
        let workers = (0..cluster.worker_addresses().len()).map(Role::Worker);
        let logs = workers.map(|worker| cluster.process(worker)?.follow_log()).collect::<Result<_>>()?;
        cluster.process(RESTARTED)?.restart()?;
        let victim = wait_for_step(&cluster, step, logs).await.with_context(|| step.to_owned())?;
        load.wait_for_request().await?;
        cluster.process(victim)?.kill()?;
        println!("{victim} killed where {step}");
        cluster.process(victim)?.restart()?;
        cluster.wait_ready().await.with_context(|| step.to_owned())?;
    }
    let checked = check::stop_and_verify(&cluster, load).await?;
    let snapshots = cluster.log_lines("a snapshot was installed").len();
    println!("{} rows exactly once after {snapshots} snapshots; replicas equal", checked.rows);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_copy_goes_on_after_its_sender_and_its_receiver_have_restarted() -> Result<()> {
    const TABLES: usize = 8;
    const ROWS: usize = 250_000;
    let worker_flags = &["--log-level", "info,raftduck_engine=debug"];
    let config = ClusterConfig { workers: 1, partitions: 1, worker_flags, ..ClusterConfig::default() };
    let (mut cluster, client) = Cluster::start_with(config).await?.with_client()?;
    // Each table is one piece.
    for table in 0..TABLES {
        client.ddl(&format!("CREATE TABLE t{table} (id BIGINT)")).await?;
        client.insert_sql(&SqlRequest::new(format!("INSERT INTO t{table} FROM range({ROWS})")), None).await?;
    }
    // The new replica gets a snapshot only if the log is purged, which follows a checkpoint.
    cluster.process(Role::Worker(0))?.terminate()?;
    cluster.restart_ended()?;
    let is_purged = async || {
        metrics(&cluster).await.ok()?.of_partitions(LOG_LENGTH).into_values().find(|kept| *kept < TABLES as f64)
    };
    wait::until("the log is purged", TIMEOUT, is_purged).await?;
    let receiver = Role::Worker(cluster.add_worker()?);
    let log = cluster.process(receiver)?.follow_log()?;
    wait::until("the worker has joined", TIMEOUT, async || {
        cluster.resize(&["--no-wait", "--replication", "2"]).await.ok()
    })
    .await?;
    wait_for_step(&cluster, STAGED, vec![log]).await?;
    cluster.process(Role::Worker(0))?.kill()?;
    cluster.process(receiver)?.terminate()?;
    cluster.restart_ended()?;
    cluster.wait_ready().await?;
    cluster.resize(&["--replication", "2"]).await?;
    let staged: usize =
        cluster.log_lines(STAGED).iter().filter_map(|line| line.rsplit_once("rows=")?.1.parse::<usize>().ok()).sum();
    ensure!((1..=TABLES * ROWS).contains(&staged), "{staged} rows were staged\n{}", cluster.logs());
    for table in 0..TABLES {
        check::replicas_are_equal(&cluster, &format!("t{table}")).await?;
    }
    Ok(())
}
