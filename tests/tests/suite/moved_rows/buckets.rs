//! What queries ask of the bucket, and what works without it.

use std::time::Duration;

use anyhow::Result;
use raftduck_tests::cluster::{Cluster, ClusterConfig, TIMEOUT};
use raftduck_tests::content::rows;
use raftduck_tests::metrics::Metrics;
use raftduck_tests::moved::{Twins, config, execute, settle};
use raftduck_tests::wait::until;
use raftduck_wire::client::Client;
use raftduck_wire::http::{OperationKind, OperationRequest};

use super::{MOVE, refusal};
use crate::buckets::mock::{Fault, Mock};

const RECENT_IN_A_ZONE: &str = "SET TimeZone = 'Asia/Kolkata'; SELECT sum(v) FROM $t WHERE ts > now() - INTERVAL 1 DAY";

/// Without a cache. The gateway rarely looks for dead files, so all requests for files are the worker's.
pub(super) async fn start(mock: &Mock) -> Result<(Cluster, Client)> {
    let config = config(&mock.location.replacen("b=", "cold=", 1));
    let worker_flags = [config.worker_flags, &["--cache-size=0", "--answer-cache=0"]].concat().leak();
    let control_flags = &config.control_flags[..1];
    Cluster::start_with(ClusterConfig { workers: 1, partitions: 2, worker_flags, control_flags, ..config })
        .await?
        .with_client()
}

async fn fetched(cluster: &Cluster) -> Result<f64> {
    Metrics::of(&cluster.worker_addresses()[0]).await?.value(r#"raftduck_moved_traffic_bytes_total{what="downloaded"}"#)
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_backup_fetches_each_file_about_once() -> Result<()> {
    let mock = Mock::start().await?;
    let (cluster, client) = start(&mock).await?;
    execute(&client, "CREATE TABLE t (ts DATE, label VARCHAR) PARTITIONED BY (label)").await?;
    // Each partition's rows become a segment of the backup.
    execute(&client, "INSERT INTO t SELECT '2020-01-01', uuid() FROM range(80000)").await?;
    execute(&client, &format!("ALTER TABLE t SET ({MOVE})")).await?;
    let (stored, before) = (settle(&client, "t").await?.bytes as f64, fetched(&cluster).await?);
    let request = OperationRequest::new(OperationKind::Backup, "cold/backups".to_owned());
    client.run_operation("backup", &request, &|_| {}).await?;
    let times = (fetched(&cluster).await? - before) / stored;
    assert!((0.9..1.3).contains(&times), "{times}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_query_fetches_only_its_days() -> Result<()> {
    let mock = Mock::start().await?;
    let (cluster, client) = start(&mock).await?;
    let twins = Twins::create(&client, 400_000).await?;
    execute(&client, "ALTER TABLE moved SET (move_after = '4 days', move_to = 'cold')").await?;
    let stored = settle(&client, "moved").await?.bytes as f64;
    let fetched_by = async |sql: &str| {
        let before = fetched(&cluster).await?;
        twins.compare_on(sql).await?;
        anyhow::Ok(fetched(&cluster).await? - before)
    };
    for recent in [
        "ts > now() - INTERVAL 1 DAY",
        "ts >= current_date",
        "ts::DATE = current_date",
        "date_trunc('day', ts) = current_date",
        "ts BETWEEN now() - INTERVAL 3 HOUR AND now()",
    ] {
        for zone in ["UTC", "Asia/Kolkata"] {
            let sql = format!("SET TimeZone = '{zone}'; SELECT count(*), sum(v) FROM $t WHERE {recent}");
            assert_eq!(fetched_by(&sql).await?, 0.0, "{sql}");
        }
    }
    for newest in [
        "FROM $t ORDER BY ts DESC, n LIMIT 10",
        "SELECT n, ts AS moment FROM $t WHERE v < 9 ORDER BY 2 DESC NULLS FIRST, n LIMIT 5 OFFSET 3",
        "SELECT e.* FROM $t e WHERE e.ts < current_date - 1 ORDER BY e.ts DESC, e.n LIMIT 100",
        "SELECT max(ts) FROM $t",
        "SELECT current_date - max(e.ts)::DATE AS age FROM $t e WHERE v < 9",
    ] {
        assert_eq!(fetched_by(newest).await?, 0.0, "{newest}");
    }
    twins.change("ALTER TABLE $t ALTER ts TYPE TIMESTAMP").await?;
    // Until then, the files have no bounds of the new type.
    until("the files are written again", TIMEOUT, async || {
        fetched_by(RECENT_IN_A_ZONE).await.ok().filter(|bytes| *bytes == 0.0)
    })
    .await?;
    let one_day =
        fetched_by(&format!("{} WHERE ts >= current_date - 50 AND ts < current_date - 49", Twins::DIGEST)).await?;
    assert!(one_day > 0.0 && one_day <= 0.03 * stored, "{one_day} of {stored} bytes");
    let one_column = fetched_by("SELECT sum(v) FROM $t").await?;
    assert!(one_column < 0.3 * stored, "{one_column} of {stored} bytes");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn only_what_needs_the_bucket_fails_without_it() -> Result<()> {
    let mock = Mock::start().await?;
    let (cluster, client) = start(&mock).await?;
    let twins = Twins::create(&client, 5_000).await?;
    execute(&client, &format!("ALTER TABLE moved SET ({MOVE})")).await?;
    settle(&client, "moved").await?;

    mock.state.lock().faults = vec![Fault::Error(403, "AccessDenied"); 10_000];
    for sql in ["SELECT sum(v) FROM moved", "DELETE FROM moved WHERE n = 4999"] {
        let refusal = refusal(&cluster, sql).await?;
        assert!(refusal.contains(".parquet") && refusal.contains("AccessDenied"), "{refusal}");
    }
    twins.change("INSERT INTO $t VALUES (-1, current_date, 1, 'new'), (-2, current_date - 90, 2, 'late')").await?;
    twins.change("UPDATE $t SET v = 7 WHERE ts > current_date - 5").await?;
    twins.change("DELETE FROM $t WHERE ts > current_date - 3 AND n % 2 = 0").await?;
    twins.change("ALTER TABLE $t ADD COLUMN more INTEGER").await?;
    twins.compare_on(Twins::RECENT).await?;
    let error = "SELECT error FROM raftduck.moved_rows WHERE error LIKE '%AccessDenied%' AND pending_rows = 1";
    until("the error is shown", TIMEOUT, async || rows(&client, error).await.ok()?.get(0).cloned()).await?;

    mock.state.lock().faults.clear();
    settle(&client, "moved").await?;
    twins.compare().await
}

/// The files are read a few at a time, and the mover takes less time than that for the rows that are back.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn rows_that_return_for_an_update_stay_until_all_are_back() -> Result<()> {
    let mock = Mock::start().await?;
    let (_cluster, client) = start(&mock).await?;
    let twins = Twins::create(&client, 5_000).await?;
    for days in [90, 80, 70, 60, 50, 40] {
        execute(&client, &format!("ALTER TABLE moved SET (move_after = '{days} days', move_to = 'cold')")).await?;
        settle(&client, "moved").await?;
    }
    let before = mock.state.lock().objects.len();
    mock.state.lock().read_time = Duration::from_secs(1);
    twins.change("UPDATE $t SET v = v + 1 WHERE n % 10 = 0").await?;
    mock.state.lock().read_time = Duration::ZERO;
    // Each partition may have moved its new rows by now.
    let uploads = mock.state.lock().objects.len() - before;
    assert!(uploads <= 2, "{uploads}");
    twins.compare().await
}
