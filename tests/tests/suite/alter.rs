//! Tables are altered while they take rows.

use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use raftduck_tests::alterations::Alterations;
use raftduck_tests::cluster::{Cluster, ClusterConfig, Role, TIMEOUT};
use raftduck_tests::load::Load;
use raftduck_tests::metrics::Metrics;
use raftduck_tests::wait;
use raftduck_wire::client::{Client, ClientError, Rows, RowsOptions};
use raftduck_wire::http::{RowsAnswer, SqlRequest, media};
use serde_json::{Value, json};

async fn start(worker_flags: &'static [&'static str]) -> Result<(Cluster, [Client; 2])> {
    let config = ClusterConfig { partitions: 4, controls: 2, worker_flags, ..ClusterConfig::default() };
    let cluster = Cluster::start_with(config).await?;
    let clients = [cluster.client_of(0, TIMEOUT)?, cluster.client_of(1, TIMEOUT)?];
    Ok((cluster, clients.map(|client| client.with_retries(8))))
}

async fn send(client: &Client, row: Value, evolve: bool) -> Result<RowsAnswer, ClientError> {
    let rows = Rows { body: row.to_string().into(), content_type: media::NDJSON };
    let options = RowsOptions { dialect: vec![("evolve", evolve.to_string())], ..RowsOptions::default() };
    client.insert("t", &rows, &options).await
}

async fn select(client: &Client, sql: &str) -> Result<Value> {
    Ok(json!(client.query(&SqlRequest::new(sql)).await?.rows))
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn each_row_is_converted_once_across_kills_snapshots_and_retries() -> Result<()> {
    let (mut cluster, clients) = start(&["--log-size", "1MiB"]).await?;
    let mut alterations = Alterations::start(&clients, Duration::from_millis(300)).await?;
    alterations.wait_for_conversions(2).await?;

    cluster.process(Role::Worker(2))?.kill()?;
    let observed = cluster.worker_addresses()[0].clone();
    let missed = Metrics::of(&observed).await?.of_partitions("raft_commit_index");
    let load = Load::start_with_table(&cluster, 1).await?;
    alterations.wait_for_conversions(2).await?;
    wait::until("log entries that the worker needs are purged", 3 * TIMEOUT, async || {
        let now = Metrics::of(&observed).await.ok()?;
        let (last, kept) = (now.of_partitions("raft_commit_index"), now.of_partitions("raft_log_length"));
        missed.iter().find_map(|(group, index)| (last.get(group)? - kept.get(group)? > *index).then_some(()))
    })
    .await?;
    load.stop().await?;
    cluster.process(Role::Control(0))?.kill()?;
    cluster.restart_ended()?;
    let installed = async || cluster.log_lines("a snapshot was installed").pop();
    wait::until("a snapshot is installed", 2 * TIMEOUT, installed).await?;
    alterations.wait_for_conversions(2).await?;

    cluster.kill_all()?;
    cluster.restart().await?;
    alterations.wait_for_conversions(2).await?;
    alterations.stop_and_verify(&cluster).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn of_a_change_and_a_concurrent_row_that_violates_it_exactly_one_succeeds() -> Result<()> {
    let (_cluster, [first, second]) = start(&[]).await?;
    for round in 0..12 {
        first.ddl("CREATE TABLE t (k INTEGER, v VARCHAR) PARTITIONED BY (k)").await?;
        send(&second, json!({"k": 0, "v": "1"}), false).await?;
        let (change, value) = if round % 2 == 0 { ("TYPE INTEGER", json!("x")) } else { ("SET NOT NULL", Value::Null) };
        let sql = format!("ALTER TABLE t ALTER v {change}");
        let (altered, written) = tokio::join!(first.ddl(&sql), async {
            // Each round meets another phase of the change.
            for _ in 0..round {
                send(&second, json!({"k": 0, "v": "1"}), false).await?;
            }
            send(&second, json!({"k": 1, "v": value}), false).await
        });
        ensure!(altered.is_ok() != written.is_ok(), "{altered:?}, {written:?}");
        let expected = if written.is_ok() { json!([[value]]) } else { json!([]) };
        assert_eq!(select(&first, "SELECT v FROM t WHERE k = 1").await?, expected);
        first.ddl("DROP TABLE t").await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn concurrent_writers_evolve_a_table_and_no_value_is_rounded() -> Result<()> {
    let (_cluster, clients) = start(&[]).await?;
    let client = &clients[0];
    client.ddl("CREATE TABLE t (k TINYINT, n INTEGER, big BIGINT, s STRUCT(a INTEGER)) PARTITIONED BY (k)").await?;
    send(client, json!({"k": 1, "n": 1, "big": (1_i64 << 53) + 1, "s": {"a": 1}}), false).await?;
    let rows = [
        json!({"k": 2, "n": 5_000_000_000_i64, "city": "Oslo"}),
        json!({"k": 3, "n": 0.5, "city": "Rome"}),
        json!({"k": 4, "s": {"a": 2, "b": true}}),
        json!({"k": 500, "n": 1.5}),
    ];
    try_join_all(rows.into_iter().zip(clients.iter().cycle()).map(|(row, client)| send(client, row, true))).await?;
    let found = select(client, "SELECT k::INTEGER, n::VARCHAR, city, s.b FROM t ORDER BY k").await?;
    let expected = json!([
        [1, "1.0", null, null],
        [2, "5000000000.0", "Oslo", null],
        [3, "0.5", "Rome", null],
        [4, null, null, true],
        [500, "1.5", null, null]
    ]);
    assert_eq!(found, expected);

    let rows = Rows { body: "k,Ci-ty,extra\n6,Bern,1\n".into(), content_type: media::CSV };
    let options = RowsOptions { dialect: vec![("evolve", true.to_string())], ..RowsOptions::default() };
    client.insert("t", &rows, &options).await?;
    assert_eq!(select(client, "SELECT city FROM t WHERE extra = 1").await?, json!([["Bern"]]));

    let version = client.table("t").await?.version;
    for (row, evolve, reason) in [
        (json!({"new": 1}), false, "no column"),
        (json!({"new": 1, "n": "many"}), true, "many"),
        (json!({"new": 1, "big": 0.5}), true, "rounded"),
    ] {
        let answer = send(client, row, evolve).await;
        ensure!(answer.as_ref().is_err_and(|error| error.to_string().contains(reason)), "{answer:?}");
    }
    assert_eq!(client.table("t").await?.version, version);
    Ok(())
}
