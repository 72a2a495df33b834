//! Jobs run as their authors, and the query log has all that runs or is refused.

use anyhow::{Context, Result};
use bytes::Bytes;
use raftduck_tests::cluster::{Cluster, ClusterConfig, TIMEOUT};
use raftduck_tests::launch::TOKEN;
use raftduck_tests::wait;
use raftduck_wire::client::{Client, Rows, RowsOptions};
use raftduck_wire::http::{JobState, NewJob, STATEMENTS, Schedule, media};
use serde_json::json;
use serde_json::value::to_raw_value;

use super::{gateway, run};

async fn start() -> Result<(Cluster, Client)> {
    Cluster::start_with(ClusterConfig { workers: 1, partitions: 2, ..ClusterConfig::default() }).await?.with_client()
}

fn job(sql: &str) -> Result<NewJob> {
    Ok(NewJob::new(to_raw_value(&json!({"sql": sql}))?))
}

/// Returns the job's author.
async fn run_job(client: &Client, sql: &str) -> Result<Option<String>> {
    let added = client.add_jobs(STATEMENTS, &[job(sql)?], None).await?.pop().context("no job was added")?;
    let ended = wait::until("the job has ended", TIMEOUT, async || {
        client.job(STATEMENTS, &added.id).await.ok().filter(|job| job.finished_at.is_some())
    });
    let ended = ended.await?;
    assert_eq!(ended.state, JobState::Done, "{:?}", ended.failures);
    Ok(ended.author)
}

#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_job_gets_what_its_author_would() -> Result<()> {
    let (cluster, admin) = start().await?;
    let (_gateway, bob) = gateway(&cluster, "write name=bob").await?;
    admin.ddl("CREATE SCHEMA s; CREATE TABLE s.audit (job VARCHAR, seen VARCHAR)").await?;
    // Reading the log sends a gateway's own entries first.
    for client in [&admin, &bob] {
        assert!(run(client, "SELECT 1; FROM raftduck.query_log").await.is_ok());
    }
    let copy = |job| format!("INSERT INTO s.audit SELECT DISTINCT '{job}', token FROM raftduck.query_log");
    assert_eq!(run_job(&admin, &copy("admin")).await?.as_deref(), Some("admin"));
    assert_eq!(run_job(&bob, &copy("bob")).await?.as_deref(), Some("bob"));
    let view = run(&admin, "CREATE MATERIALIZED VIEW v AS FROM raftduck.query_log").await;
    assert!(view.is_err_and(|error| error.contains("depend on the token")));
    let zoned = "SET TimeZone = 'Asia/Tokyo'; USE s; INSERT INTO audit SELECT 'zone', hour(to_timestamp(0))";
    run_job(&bob, zoned).await?;
    // Whoever changes a schedule becomes its author.
    for (client, cron, every_ms) in [(&admin, Some("0 0 1 1 *".to_owned()), None), (&bob, None, Some(1_000))] {
        let schedule = Schedule { cron, time_zone: None, every_ms, job: job(&copy("schedule"))? };
        client.schedule(STATEMENTS, "copy", &schedule).await?;
    }
    assert_eq!(admin.queue(STATEMENTS).await?.schedules["copy"].author.as_deref(), Some("bob"));
    let seen = wait::until("the schedule has run", TIMEOUT, async || {
        let rows = run(&admin, "SELECT DISTINCT * FROM s.audit ORDER BY ALL").await.ok()?;
        rows.as_array()?.iter().any(|row| row[0] == "schedule").then_some(rows)
    });
    let expected = json!([["admin", "admin"], ["admin", "bob"], ["bob", "bob"], ["schedule", "bob"], ["zone", "9"]]);
    assert_eq!(seen.await?, expected);

    bob.unschedule(STATEMENTS, "copy").await?;
    let dropped = "SELECT token, sql, outcome FROM raftduck.query_log WHERE kind = 'DROP SCHEDULE'";
    wait::until("the deletion is logged", TIMEOUT, async || {
        (run(&admin, dropped).await.ok()? == json!([["bob", "copy", "ok"]])).then_some(())
    })
    .await?;

    let entries = "SELECT token, protocol, kind, outcome, row_count FROM raftduck.query_log WHERE sql LIKE 'SET%'";
    let expected = json!([["bob", "http", "ENQUEUE", "ok", null], ["bob", "job", "INSERT", "ok", 1]]);
    wait::until("the job is logged", TIMEOUT, async || {
        (run(&admin, &format!("{entries} ORDER BY protocol")).await.ok()? == expected).then_some(())
    })
    .await
}

#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn refused_and_padded_statements_are_logged_once() -> Result<()> {
    let (cluster, admin) = start().await?;
    let (_gateway, eve) = gateway(&cluster, "read name=eve").await?;
    admin.ddl("CREATE TABLE t (a INTEGER)").await?;
    let padding = "x".repeat(2_000);
    for sql in
        ["SELEC 1", "SELECT 1; DELETE FROM t", "USE main; FROM missing", &format!("/* {padding} */ DROP TABLE t")]
    {
        assert!(run(&eve, sql).await.is_err(), "{sql}");
    }
    let rows = Rows { body: r#"[{"a": 1}]"#.into(), content_type: media::JSON };
    assert!(eve.insert("t", &rows, &RowsOptions::default()).await.is_err());
    assert!(eve.add_jobs(STATEMENTS, &[job("DELETE FROM t")?], None).await.is_err());
    let expected = json!([
        ["SQL", "SELEC 1", "bad_statement"],
        ["SQL", "SELECT 1; DELETE FROM t", "forbidden"],
        ["SET", "USE main", "ok"],
        ["SELECT", "FROM missing", "no_such_table"],
        ["DROP TABLE", "DROP TABLE t", "forbidden"],
        ["UPLOAD", "t", "forbidden"],
        ["REQUEST", "POST /v1/queues/raftduck.sql/jobs", "forbidden"],
    ]);
    let entries = "SELECT kind, sql, outcome FROM raftduck.query_log";
    assert_eq!(run(&eve, &format!("{entries} ORDER BY began")).await, Ok(expected));

    let url = format!("postgres://anyone:{TOKEN}@{}/raftduck", cluster.postgres_address(0));
    let (postgres, connection) = tokio_postgres::connect(&url, tokio_postgres::NoTls).await?;
    tokio::spawn(connection);
    assert!(postgres.simple_query("SELEC 2").await.is_err());
    assert!(postgres.copy_in::<_, Bytes>("COPY missing FROM STDIN").await.is_err());
    let expected = json!([["SQL", "SELEC 2", "bad_statement"], ["UPLOAD", "missing", "no_such_table"]]);
    assert_eq!(run(&admin, &format!("{entries} WHERE protocol = 'postgres' ORDER BY began")).await, Ok(expected));
    Ok(())
}
