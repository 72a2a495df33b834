//! Statements take as long as their users allow, and keep their snapshots.

use anyhow::{Context, Result};
use raftduck_tests::cluster::{Cluster, ClusterConfig, TIMEOUT};
use raftduck_tests::{launch, wait};
use raftduck_wire::http::SqlRequest;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, NoTls};

async fn start() -> Result<Cluster> {
    Cluster::start_with(ClusterConfig { workers: 1, partitions: 1, ..ClusterConfig::default() }).await
}

async fn log_in(cluster: &Cluster, user: &str, password: &str) -> Result<Client> {
    let url = format!("postgres://{user}:{password}@{}/raftduck", cluster.postgres_address(0));
    let (client, connection) = tokio_postgres::connect(&url, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

async fn admin(cluster: &Cluster, sql: &str) -> Result<Client> {
    let client = log_in(cluster, "tests", launch::TOKEN).await?;
    client.batch_execute(sql).await.with_context(|| sql.to_owned())?;
    Ok(client)
}

async fn failure(client: &Client, sql: &str) -> Result<String> {
    let error = client.batch_execute(sql).await.err().with_context(|| format!("no error: {sql}"))?;
    Ok(error.as_db_error().context("the connection broke")?.message().to_owned())
}

async fn wait_until_too_old(reader: &Client, table: &str) -> Result<()> {
    let sql = format!("SELECT * FROM {table}");
    let error =
        wait::until("the snapshot is too old", TIMEOUT, async || reader.batch_execute(&sql).await.err()).await?;
    assert_eq!(error.code().map(SqlState::code), Some("72000"), "{error:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn any_timeout_is_taken_and_the_error_names_the_limit_that_ended_a_statement() -> Result<()> {
    const ENDLESS: &str = "SELECT sum(hash(range)) FROM range(1000000000000)";
    let (cluster, http) = start().await?.with_client()?;
    let boss = admin(&cluster, "CREATE TABLE t AS SELECT 1 AS v").await?;
    for time in ["0", "'5h'", "'365d'"] {
        boss.batch_execute(&format!("SET statement_timeout = {time}")).await?;
        boss.batch_execute("UPDATE t SET v = v + 1; CREATE OR REPLACE TABLE u AS FROM t; FROM u").await?;
    }
    for millis in [0, 18_000_000, u64::MAX] {
        http.query(&SqlRequest { timeout_ms: Some(millis), ..SqlRequest::new("FROM t") }).await?;
    }

    boss.batch_execute("CREATE USER ann PASSWORD 'secret' IN ROLE read").await?;
    boss.batch_execute("ALTER ROLE ann SET statement_timeout = '1s'; ALTER ROLE ann SET max_time = '2s'").await?;
    let ann = log_in(&cluster, "ann", "secret").await?;
    let by_default = failure(&ann, ENDLESS).await?;
    assert!(by_default.contains("after 1000 ms, its statement_timeout"), "{by_default}");
    ann.batch_execute("SET statement_timeout = 0").await?;
    let by_quota = failure(&ann, ENDLESS).await?;
    assert!(by_quota.contains("after 2000 ms, the most that its role or token allows"), "{by_quota}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_load_that_outlasts_its_timeout_is_not_told_to_try_again() -> Result<()> {
    let cluster = Cluster::start_with(ClusterConfig::default()).await?;
    let http = cluster.client(TIMEOUT)?;
    http.ddl("CREATE TABLE t (id BIGINT, v BIGINT)").await?;
    // Whether its rows wait for room at the deadline is chance.
    for millis in [3_000, 3_300, 3_600] {
        let endless = SqlRequest::new("INSERT INTO t SELECT range, range % 1000 FROM range(1000000000000)");
        let error = http.query(&SqlRequest { timeout_ms: Some(millis), ..endless }).await.err().context("no error")?;
        assert_eq!(error.code(), Some("statement_timeout"), "{error}");
        // This waits until the leaders have undone the rows.
        admin(&cluster, "BEGIN; LOCK TABLE t; COMMIT").await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn the_history_of_a_table_stays_while_a_statement_reads_it() -> Result<()> {
    const SNAPSHOT: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT * FROM held, free";
    let cluster = start().await?;
    let writer = admin(&cluster, "CREATE TABLE target AS SELECT 0 AS v").await?;
    for table in ["held", "free"] {
        writer.batch_execute(&format!("CREATE TABLE {table} (v INTEGER) WITH (history = '5 seconds')")).await?;
        writer.batch_execute(&format!("INSERT INTO {table} VALUES (1)")).await?;
    }
    let (of_held, of_free) = (admin(&cluster, SNAPSHOT).await?, admin(&cluster, SNAPSHOT).await?);
    let blocker = admin(&cluster, "BEGIN; UPDATE target SET v = -1").await?;
    let long = admin(&cluster, "SET statement_timeout = 0").await?;
    let update = async { anyhow::Ok(long.batch_execute("UPDATE target SET v = (SELECT max(v) FROM held)").await?) };
    let meanwhile = async {
        let is_waiting = async || {
            let waiting = writer.query("SELECT 1 FROM raftduck.transactions WHERE waits_for IS NOT NULL", &[]).await;
            waiting.ok().filter(|rows| !rows.is_empty())
        };
        wait::until("the update waits", TIMEOUT, is_waiting).await?;
        // In this order, `held` would expire first.
        writer.batch_execute("UPDATE held SET v = 2").await?;
        writer.batch_execute("UPDATE free SET v = 2").await?;
        wait_until_too_old(&of_free, "free").await?;
        assert_eq!(of_held.query_one("SELECT v FROM held", &[]).await?.get::<_, i32>(0), 1);
        anyhow::Ok(blocker.batch_execute("ROLLBACK").await?)
    };
    tokio::try_join!(update, meanwhile)?;
    wait_until_too_old(&of_held, "held").await
}
