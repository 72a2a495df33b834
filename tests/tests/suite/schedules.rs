//! Scheduled statements, which any gateway may run: they delete old rows, aggregate new ones and export files.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use parquet::file::reader::SerializedFileReader;
use parquet::record::RowAccessor;
use raftduck_tests::cluster::{Cluster, ClusterConfig, Role, TIMEOUT};
use raftduck_tests::content::rows;
use raftduck_tests::metrics::Metrics;
use raftduck_tests::{replica, wait};
use raftduck_wire::client::{Client, ClientError};
use raftduck_wire::http::{JobState, NewJob, RowsAnswer, STATEMENTS, Schedule, SqlRequest, StatementJob};
use serde_json::json;
use serde_json::value::to_raw_value;

async fn every_second(client: &Client, name: &str, sql: &str, export: Option<&str>) -> Result<(), ClientError> {
    let payload = StatementJob { sql: sql.to_owned(), export: export.map(str::to_owned) };
    let payload = to_raw_value(&payload).unwrap_or_default();
    let schedule = Schedule { cron: None, time_zone: None, every_ms: Some(1_000), job: NewJob::new(payload) };
    client.schedule(STATEMENTS, name, &schedule).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: cargo xtask stress"]
async fn stress_a_rollup_counts_every_row_once_while_gateways_and_workers_are_killed() -> Result<()> {
    let (mut cluster, client) = Cluster::start().await?.with_client()?;
    client.ddl("CREATE TABLE hits (ts TIMESTAMP, n BIGINT)").await?;
    client.ddl("CREATE TABLE seconds (until TIMESTAMP, hits BIGINT, sum BIGINT)").await?;
    // Rows are inserted within ten seconds of their timestamp, so each period is aggregated ten seconds later.
    let lately = "INSERT INTO seconds SELECT CAST($until AS TIMESTAMP), count(*), sum(n) FROM hits
                  WHERE ts >= CAST($since AS TIMESTAMP) - INTERVAL 10 SECOND
                    AND ts < CAST($until AS TIMESTAMP) - INTERVAL 10 SECOND HAVING count(*) > 0";
    every_second(&client, "rollup", lately, None).await?;
    every_second(&client, "export", "SELECT * FROM seconds ORDER BY until", Some("seconds/all.csv")).await?;
    every_second(&client, "backup", "SELECT hits FROM seconds", Some("hits.parquet")).await?;

    let mut sent = 0_i64;
    for process in [Role::Worker(0), Role::Control(0), Role::Worker(1), Role::Worker(2), Role::Control(0)] {
        for _ in 0..20 {
            sent += 1;
            let insert = SqlRequest::new(format!("INSERT INTO hits SELECT now(), {sent}"));
            let written: RowsAnswer = client.insert_sql(&insert, None).await?;
            ensure!(written.rows == 1);
        }
        cluster.process(process)?.kill()?;
        cluster.restart().await?;
    }
    let expected = json!([[sent.to_string(), (sent * (sent + 1) / 2).to_string()]]);
    wait::until("every hit is counted", TIMEOUT, async || {
        (rows(&client, "SELECT sum(hits), sum(sum) FROM seconds").await.ok()? == expected).then_some(())
    })
    .await
    .with_context(|| cluster.logs())?;
    let periods = rows(&client, "SELECT count(*) - count(DISTINCT until) FROM seconds").await?;
    ensure!(periods == json!([[0]]), "a period was counted twice: {periods}");
    let file = cluster.folder().join("exports/seconds/all.csv");
    wait::until("the file has them all", TIMEOUT, async || {
        let text = std::fs::read_to_string(&file).ok()?;
        let hits = text.lines().skip(1).filter_map(|line| line.split(',').nth(1)?.parse::<i64>().ok());
        (hits.sum::<i64>() == sent).then_some(())
    })
    .await?;
    let file = cluster.folder().join("exports/hits.parquet");
    wait::until("the Parquet file has them all", TIMEOUT, async || {
        let rows = SerializedFileReader::try_from(file.as_path()).ok()?.into_iter();
        let hits: Option<i64> = rows.map(|row| row.ok()?.get_long(0).ok()).sum();
        (hits? == sent).then_some(())
    })
    .await
}

/// Regression: the table kept a part of the rows, and all further attempts failed.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: cargo xtask stress"]
async fn stress_another_gateway_writes_the_missing_rows_of_a_job_whose_gateway_was_killed() -> Result<()> {
    const ROWS: u64 = 600;
    let config = ClusterConfig { controls: 2, fault_injection: true, ..ClusterConfig::default() };
    let mut cluster = Cluster::start_with(config).await?;
    cluster.wait_for_balanced_leaders().await?;
    // Only the first gateway takes jobs now.
    cluster.process(Role::Control(1))?.kill()?;
    let client = cluster.client_of(0, TIMEOUT)?;
    client.ddl("CREATE TABLE numbers (job BIGINT, n BIGINT) PARTITIONED BY (n)").await?;
    // What the first gateway sends to the partitions of one worker arrives later than the rest. With a delay of a
    // second, the gateway's pings would time out and end the connection.
    let (gateway, worker) = (Role::Control(0), Role::Worker(2));
    cluster.network()?.delay(gateway, worker, Duration::from_millis(500));
    // A store is asked, since the gateway might wait for the slow worker. Only its metrics show uncommitted rows.
    let (table, store) = (client.table("numbers").await?, &cluster.worker_addresses()[0]);
    let applied = async || Metrics::of(store).await?.value("raftduck_rows_applied_total");
    let mut jobs = 0;
    loop {
        jobs += 1;
        ensure!(jobs <= 20, "no job was seen half-written");
        let sql = format!("INSERT INTO numbers SELECT {jobs}, n FROM range({ROWS}) r(n)");
        let payload = to_raw_value(&StatementJob { sql, export: None })?;
        let before = applied().await?;
        client.add_jobs(STATEMENTS, &[NewJob::new(payload)], None).await?;
        wait::until("rows arrive", TIMEOUT, async || applied().await.ok().filter(|rows| *rows > before)).await?;
        cluster.network()?.cut(gateway, worker, true);
        // On a busy machine, the rest may have arrived before the cut.
        match replica::count(store, &table, cluster.partitions(), &format!("job = {jobs}")).await? {
            0 => break,
            committed => assert_eq!(committed, ROWS),
        }
        cluster.network()?.cut(gateway, worker, false);
    }
    cluster.process(gateway)?.kill()?;
    // Both start again. The first stays cut off from the worker, so it has to leave the job to the second.
    cluster.restart_ended()?;
    let client = cluster.client_of(1, TIMEOUT)?;
    wait::until("all jobs are done", TIMEOUT, async || {
        let done = client.jobs(STATEMENTS, JobState::Done, 100).await.ok()?;
        (done.len() == jobs).then_some(())
    })
    .await
    .with_context(|| cluster.logs())?;
    let counts = rows(&client, "SELECT count(*), count(DISTINCT n) FROM numbers GROUP BY job").await?;
    ensure!(counts == json!(vec![[ROWS; 2]; jobs]), "rows are missing or there twice: {counts}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn scheduled_statements_delete_old_rows_and_invalid_ones_are_reported() -> Result<()> {
    let (_cluster, client) = Cluster::start().await?.with_client()?;
    client.ddl("CREATE TABLE readings (ts TIMESTAMP, v BIGINT)").await?;
    let insert = "INSERT INTO readings SELECT now() - i * INTERVAL 1 DAY, i FROM range(60) r(i)";
    client.insert_sql(&SqlRequest::new(insert), None).await?;
    every_second(&client, "retain", "DELETE FROM readings WHERE ts < now() - INTERVAL 30 DAY", None).await?;
    wait::until("old rows are gone", TIMEOUT, async || {
        (rows(&client, "SELECT max(v) FROM readings").await.ok()? == json!([[29]])).then_some(())
    })
    .await?;

    for (sql, export, code) in [
        ("DELTE FROM readings", None, "bad_statement"),
        ("DROP TABLE readings", None, "forbidden"),
        ("DELETE FROM nowhere", None, "no_such_table"),
        ("", None, "bad_statement"),
        ("SELECT 1", None, "bad_request"),
        ("SELECT 1", Some("../up.csv"), "bad_request"),
    ] {
        let refused = every_second(&client, "odd", sql, export).await;
        let code_of = |error: &ClientError| error.code().map(str::to_owned);
        ensure!(refused.as_ref().err().and_then(code_of).as_deref() == Some(code), "{sql:?}: {refused:?}");
    }
    // This error only shows when the statement runs. It is not retried then.
    every_second(&client, "column", "DELETE FROM readings WHERE nobody = 1", None).await?;
    wait::until("it is dead", TIMEOUT, async || {
        let dead = client.jobs(STATEMENTS, JobState::Dead, 100).await.ok()?;
        let says = |text: &str| dead.iter().flat_map(|job| &job.failures).any(|failure| failure.error.contains(text));
        says("nobody").then_some(())
    })
    .await
}
