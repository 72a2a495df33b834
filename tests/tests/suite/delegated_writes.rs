//! Workers write the rows of INSERT … SELECT and CREATE TABLE … AS themselves.

use anyhow::{Context, Result};
use raftduck_tests::cluster::{Cluster, ClusterConfig, Role, TIMEOUT};
use raftduck_tests::{launch, wait};
use raftduck_wire::client::Client;
use raftduck_wire::http::SqlRequest;
use serde_json::{Value, json};
use tokio_postgres::NoTls;

const ROWS: u64 = 20_000;
const BY_WORKERS: &str = "the workers that run the query send";
const FALLBACK: &str = "workers could not write the rows";
const COPY: &str = "INSERT INTO target FROM source";

/// A cluster with rows in `source`, and an empty `target` that has another partition key.
async fn start(workers: u16) -> Result<(Cluster, Client)> {
    let control_flags = &["--delegate-from=0B"];
    let config = ClusterConfig { workers, partitions: 6, control_flags, ..ClusterConfig::default() };
    let (cluster, client) = Cluster::start_with(config).await?.with_client()?;
    client.ddl("CREATE TABLE source (id BIGINT, name VARCHAR) PARTITIONED BY (id)").await?;
    client.ddl("CREATE TABLE target (id BIGINT NOT NULL, name VARCHAR) PARTITIONED BY (name)").await?;
    write(&client, &format!("INSERT INTO source SELECT i, 'n' || i % 1000 FROM range({ROWS}) r(i)")).await?;
    wait::until("the workers would write", TIMEOUT, async || {
        plan(&client, COPY).await.ok()?.contains("for its own partitions").then_some(())
    })
    .await?;
    Ok((cluster, client))
}

async fn write(client: &Client, sql: &str) -> Result<u64> {
    Ok(client.insert_sql(&SqlRequest::new(sql), None).await.with_context(|| sql.to_owned())?.rows)
}

async fn rows(client: &Client, sql: &str) -> Result<Value> {
    Ok(json!(client.query(&SqlRequest::new(sql)).await.with_context(|| sql.to_owned())?.rows))
}

async fn plan(client: &Client, sql: &str) -> Result<String> {
    Ok(rows(client, &format!("EXPLAIN {sql}")).await?.to_string())
}

/// Runs a write, and returns the size of the rows that have reached the gateway.
async fn bytes_from_stores(client: &Client, sql: &str) -> Result<u64> {
    let answer = client.query(&SqlRequest::new(format!("EXPLAIN ANALYZE {sql}"))).await;
    Ok(answer.with_context(|| sql.to_owned())?.statistics.bytes_from_stores)
}

async fn content(client: &Client, table: &str) -> Result<Value> {
    rows(client, &format!("SELECT count(*), sum(hash(id, name))::VARCHAR FROM {table}")).await
}

async fn log_in(cluster: &Cluster) -> Result<tokio_postgres::Client> {
    let url = format!("postgres://tests:{}@{}/raftduck", launch::TOKEN, cluster.postgres_address(0));
    let (client, connection) = tokio_postgres::connect(&url, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_write_the_same_rows_as_the_gateway_and_send_it_none() -> Result<()> {
    let (cluster, client) = start(3).await?;
    let expected = content(&client, "source").await?;
    client.ddl("CREATE TABLE checked (id BIGINT CHECK (id >= 0), name VARCHAR) PARTITIONED BY (name)").await?;
    assert!(bytes_from_stores(&client, "INSERT INTO checked FROM source").await? > 0);
    assert_eq!(content(&client, "checked").await?, expected);

    client.ddl("CREATE TABLE loose (name VARCHAR, extra INTEGER DEFAULT 7, id INTEGER)").await?;
    for (table, sql) in [
        ("target", COPY),
        ("loose", "INSERT INTO loose (id, name) FROM source"),
        ("made", "CREATE TABLE made AS FROM source"),
        // Only a store that has all partitions can run it.
        ("grouped", "CREATE TABLE grouped AS SELECT id, name FROM source QUALIFY row_number() OVER () > 0"),
    ] {
        assert!(plan(&client, sql).await?.contains(BY_WORKERS), "{sql}");
        assert_eq!(bytes_from_stores(&client, sql).await?, 0, "{sql}");
        assert_eq!(content(&client, &format!("(SELECT id::BIGINT AS id, name FROM {table})")).await?, expected);
    }
    // This reads only the partition of the key.
    assert_eq!(rows(&client, "SELECT count(*) FROM target WHERE name = 'n7'").await?, json!([[ROWS / 1000]]));
    assert_eq!(rows(&client, "SELECT DISTINCT extra FROM loose").await?, json!([[7]]));
    assert_eq!(write(&client, "INSERT INTO target FROM source WHERE name = 'none'").await?, 0);
    assert_eq!(cluster.log_lines(FALLBACK), Vec::<String>::new());

    client.ddl("CREATE TABLE keyed (id BIGINT PRIMARY KEY, name VARCHAR)").await?;
    for sql in [
        "INSERT INTO keyed FROM source",
        "INSERT INTO checked FROM source",
        "INSERT INTO source FROM source",
        "INSERT INTO target FROM source RETURNING id",
        "INSERT INTO target SELECT 1, 'a'",
    ] {
        assert!(plan(&client, sql).await?.contains("the gateway sends"), "{sql}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_row_has_the_gateways_error_and_a_repeated_key_writes_nothing() -> Result<()> {
    let (cluster, client) = start(3).await?;
    for (id, expected) in [("nullif(id, 77)", "NOT NULL"), ("if(id = 77, name, id::VARCHAR)", "Could not convert")] {
        let error = write(&client, &format!("INSERT INTO target SELECT {id}, name FROM source")).await;
        let error = format!("{:#}", error.err().context("a bad row was written")?);
        assert!(error.contains(expected), "{error}");
    }
    assert!(write(&client, "CREATE TABLE made AS SELECT name::INTEGER AS n FROM source").await.is_err());
    assert!(client.definition("made").await?.is_none());
    assert!(!cluster.log_lines(FALLBACK).is_empty());

    for is_duplicate in [false, true] {
        let answer = client.insert_sql(&SqlRequest::new(COPY), Some("once")).await?;
        assert_eq!((answer.rows, answer.duplicate), (ROWS, is_duplicate));
    }
    assert_eq!(content(&client, "target").await?, content(&client, "source").await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rows_belong_to_their_transaction() -> Result<()> {
    const COUNT: &str = "SELECT count(*) FROM target";
    let (cluster, client) = start(3).await?;
    let (session, other) = (log_in(&cluster).await?, log_in(&cluster).await?);
    let count = async || anyhow::Ok(session.query_one(COUNT, &[]).await?.get::<_, i64>(0) as u64);

    session.batch_execute(&format!("BEGIN; INSERT INTO source VALUES (-1, 'own'); {COPY}")).await?;
    assert_eq!((count().await?, rows(&client, COUNT).await?), (ROWS + 1, json!([[0]])));
    let locked = other.batch_execute("SET lock_timeout = '300ms'; BEGIN; LOCK TABLE target").await;
    assert_eq!(locked.err().as_ref().and_then(|error| error.code()).map(|code| code.code()), Some("55P03"));
    other.batch_execute("ROLLBACK").await?;
    session.batch_execute("ROLLBACK").await?;
    assert_eq!(count().await?, 0);

    session.batch_execute(&format!("BEGIN; {COPY}; SAVEPOINT s; {COPY}; ROLLBACK TO s")).await?;
    assert_eq!(count().await?, ROWS);
    assert_eq!(cluster.log_lines(FALLBACK), Vec::<String>::new());
    assert!(session.batch_execute("INSERT INTO target SELECT nullif(id, 77), name FROM source").await.is_err());
    session.batch_execute(&format!("ROLLBACK TO s; {COPY}; COMMIT")).await?;
    assert_eq!(content(&client, "target").await?, content(&client, "(FROM source UNION ALL FROM source)").await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_worker_that_dies_midway_loses_and_doubles_no_row() -> Result<()> {
    const MORE: &str = "INSERT INTO source SELECT i, md5(i::VARCHAR) FROM range(1500000) r(i)";
    let (mut cluster, client) = start(4).await?;
    write(&client, MORE).await?;
    let patient = cluster.client(2 * TIMEOUT)?;
    let request = SqlRequest { timeout_ms: Some(100_000), ..SqlRequest::new(COPY) };
    let copy = tokio::spawn(async move { patient.insert_sql(&request, None).await });
    // The transaction is listed right before the workers are called.
    wait::until("the workers write", TIMEOUT, async || {
        let open = rows(&client, "SELECT 1 FROM raftduck.transactions").await.ok()?;
        (open != json!([]) || copy.is_finished()).then_some(())
    })
    .await?;
    cluster.process(Role::Worker(1))?.kill()?;
    assert_eq!(copy.await??.rows, ROWS + 1_500_000);
    assert_eq!(content(&client, "target").await?, content(&client, "source").await?);
    Ok(())
}
