//! Workers write the rows of INSERT … SELECT and CREATE TABLE … AS themselves.

use std::cell::Cell;
use std::sync::Arc;

use anyhow::{Context, Result};
use raftduck_tests::cluster::{Cluster, ClusterConfig, Role, TIMEOUT};
use raftduck_tests::metrics::Metrics;
use raftduck_tests::{launch, wait};
use raftduck_wire::client::Client;
use raftduck_wire::http::SqlRequest;
use serde_json::{Value, json};
use tokio::task::JoinHandle;
use tokio_postgres::NoTls;
use tokio_postgres::error::SqlState;

const ROWS: u64 = 20_000;
const BY_WORKERS: &str = "the workers that run the query send";
const FALLBACK: &str = "workers could not write the rows";
const BEGUN: &str = "a load begins";
const WRITTEN: &str = "a load has written a piece";
const COPY: &str = "INSERT INTO target FROM source";
/// Its rows never end. They are wide, so that few fill a piece.
const CREATE_ENDLESS: &str =
    "CREATE VIEW endless AS SELECT a.id, lpad(a.name, 250, 'x') AS name FROM source a, source b, source c";
const COPY_ENDLESS: &str = "INSERT INTO target FROM endless";

type Running = JoinHandle<Result<(), tokio_postgres::Error>>;

/// A cluster with rows in `source`, and an empty `target` that has another partition key.
async fn start(workers: u16) -> Result<(Cluster, Client)> {
    let control_flags = &["--delegate-from=0B"];
    let worker_flags = &["--log-level", "info,raftduck_write=debug"];
    let config = ClusterConfig { workers, partitions: 6, control_flags, worker_flags, ..ClusterConfig::default() };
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

/// Checks that `target` has each row of `source` so many times, and no other.
async fn check_copies(client: &Client, copies: u64) -> Result<()> {
    let expected = format!("SELECT count(*) * {copies}, (sum(hash(id, name)) * {copies})::VARCHAR FROM source");
    assert_eq!(content(client, "target").await?, rows(client, &expected).await?, "{copies} copies");
    Ok(())
}

async fn log_in(cluster: &Cluster) -> Result<Arc<tokio_postgres::Client>> {
    let url = format!("postgres://tests:{}@{}/raftduck", launch::TOKEN, cluster.postgres_address(0));
    let (client, connection) = tokio_postgres::connect(&url, NoTls).await?;
    tokio::spawn(connection);
    Ok(Arc::new(client))
}

/// Starts a statement, and returns once a worker has logged the event. Also returns that worker.
async fn run_until(
    event: &str,
    cluster: &Cluster,
    session: &Arc<tokio_postgres::Client>,
    sql: &'static str,
) -> Result<(Running, Role)> {
    let (known, session) = (cluster.log_lines(event), session.clone());
    let running = tokio::spawn(async move { session.batch_execute(sql).await });
    let new_line = async || cluster.log_lines(event).into_iter().find(|line| !known.contains(line));
    let line = wait::until(&format!("{sql}: {event}"), TIMEOUT, new_line).await?;
    let worker = cluster.roles().find(|role| line.starts_with(&format!("{role}:")));
    Ok((running, worker.context("no process has logged the line")?))
}

/// A load writes only what its query finds.
async fn wait_until_workers_stop(cluster: &Cluster) -> Result<()> {
    for worker in cluster.worker_addresses() {
        wait::until("a worker has ended its query", TIMEOUT, async || {
            let running = Metrics::of(worker).await.ok()?.value("raftduck_queries_running").ok()?;
            (running == 0.0).then_some(())
        })
        .await?;
    }
    Ok(())
}

fn sqlstate(outcome: &Result<(), tokio_postgres::Error>) -> Option<&str> {
    outcome.as_ref().err()?.code().map(SqlState::code)
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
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
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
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
    assert_eq!(sqlstate(&locked), Some("55P03"));
    other.batch_execute("ROLLBACK").await?;
    session.batch_execute("ROLLBACK").await?;
    assert_eq!(count().await?, 0);

    session.batch_execute(&format!("BEGIN; {COPY}; SAVEPOINT s; {COPY}; ROLLBACK TO s")).await?;
    assert_eq!(count().await?, ROWS);
    assert_eq!(cluster.log_lines(FALLBACK), Vec::<String>::new());
    assert!(session.batch_execute("INSERT INTO target SELECT nullif(id, 77), name FROM source").await.is_err());
    session.batch_execute(&format!("ROLLBACK TO s; {COPY}; COMMIT")).await?;
    check_copies(&client, 2).await
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn each_row_is_written_once_beside_other_copies_a_split_and_changes_of_the_tables() -> Result<()> {
    const NAMED: &str = "INSERT INTO target (id, name) SELECT id, name FROM source";
    const KEYED: &str = "INSERT INTO keyed SELECT id, name FROM source WHERE id < 500 ON CONFLICT DO NOTHING";
    let (cluster, client) = start(3).await?;
    let (session, other) = (log_in(&cluster).await?, log_in(&cluster).await?);
    let loads = || cluster.log_lines(BEGUN).len();

    // Only a gateway can wait for the other's keys.
    client.ddl("CREATE TABLE keyed (id BIGINT PRIMARY KEY, name VARCHAR)").await?;
    let (first, second) = tokio::try_join!(write(&client, KEYED), write(&client, KEYED))?;
    assert_eq!((first + second, loads()), (500, 0));
    assert_eq!(content(&client, "keyed").await?, content(&client, "(FROM source WHERE id < 500)").await?);

    assert_eq!(tokio::try_join!(write(&client, COPY), write(&client, COPY))?, (ROWS, ROWS));
    let before = loads();
    assert!(before >= 2);
    let request = SqlRequest::new(COPY);
    let once = || client.insert_sql(&request, Some("once"));
    let (first, second) = tokio::try_join!(once(), once())?;
    assert_eq!((first.rows, second.rows), (ROWS, ROWS));
    assert!((first.duplicate || second.duplicate) && loads() > before);
    check_copies(&client, 3).await?;

    // The partitions that this transaction has written to split before its rollback and its commit.
    session.batch_execute(&format!("BEGIN; {COPY}; SAVEPOINT s; {COPY}")).await?;
    assert_eq!(cluster.log_lines(FALLBACK), Vec::<String>::new());
    let (before, is_split, copies) = (loads(), Cell::new(false), Cell::new(4));
    let split = async { cluster.resize(&["--partitions=7"]).await.map(|_| is_split.set(true)) };
    let copying = async {
        loop {
            assert_eq!(write(&client, COPY).await?, ROWS);
            copies.set(copies.get() + 1);
            if is_split.get() {
                return anyhow::Ok(());
            }
        }
    };
    tokio::try_join!(split, copying)?;
    assert!(loads() > before);
    session.batch_execute("ROLLBACK TO s; COMMIT").await?;
    let mut copies = copies.get();
    check_copies(&client, copies).await?;
    // Each of these reads only the partition of its key.
    for name in 0..20 {
        let found = rows(&client, &format!("SELECT count(*) FROM target WHERE name = 'n{name}'")).await?;
        assert_eq!(found, json!([[copies * ROWS / 1000]]), "n{name}");
    }

    // A change may come before the workers' rows, between them, or after them.
    for change in [
        "BEGIN; LOCK TABLE target; COMMIT",
        "ALTER TABLE target ADD COLUMN extra INTEGER DEFAULT 7",
        "ALTER TABLE target ALTER COLUMN extra TYPE BIGINT",
        "ALTER TABLE source ADD COLUMN extra INTEGER",
    ] {
        let (running, _) = run_until(BEGUN, &cluster, &session, NAMED).await?;
        other.batch_execute(change).await.context(change)?;
        running.await?.context(change)?;
        copies += 1;
        check_copies(&client, copies).await?;
    }
    assert_eq!(rows(&client, "SELECT DISTINCT extra FROM target").await?, json!([[7]]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn workers_stop_and_leave_no_row_after_a_cancel_a_timeout_and_the_death_of_the_gateway() -> Result<()> {
    let (mut cluster, client) = start(3).await?;
    client.ddl(CREATE_ENDLESS).await?;
    let session = log_in(&cluster).await?;

    // Further pieces are on their way during the rollback.
    session.batch_execute(&format!("BEGIN; {COPY}; SAVEPOINT s")).await?;
    let (running, _) = run_until(WRITTEN, &cluster, &session, COPY_ENDLESS).await?;
    session.cancel_token().cancel_query(NoTls).await?;
    assert_eq!(sqlstate(&running.await?), Some("57014"));
    session.batch_execute(&format!("ROLLBACK TO s; {COPY}; COMMIT")).await?;
    wait_until_workers_stop(&cluster).await?;
    check_copies(&client, 2).await?;

    // On a busy machine, a short time may be over before a worker is called.
    let before = cluster.log_lines(BEGUN).len();
    for seconds in [1, 2, 4, 8, 16] {
        session.batch_execute(&format!("SET statement_timeout = '{seconds}s'")).await?;
        let outcome = session.batch_execute(COPY_ENDLESS).await;
        if cluster.log_lines(BEGUN).len() > before {
            assert_eq!(sqlstate(&outcome), Some("57014"), "{outcome:?}");
            break;
        }
    }
    assert!(cluster.log_lines(BEGUN).len() > before);
    wait_until_workers_stop(&cluster).await?;
    check_copies(&client, 2).await?;

    session.batch_execute("SET statement_timeout = 0").await?;
    let (running, _) = run_until(WRITTEN, &cluster, &session, COPY_ENDLESS).await?;
    cluster.process(Role::Control(0))?.kill()?;
    assert!(running.await?.is_err());
    wait_until_workers_stop(&cluster).await?;
    cluster.restart().await?;
    check_copies(&client, 2).await?;
    // This waits until the leaders have undone the rows.
    log_in(&cluster).await?.batch_execute("BEGIN; LOCK TABLE target; COMMIT").await?;
    check_copies(&client, 2).await
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_statement_begins_again_if_its_worker_dies_and_its_query_has_other_columns_by_then() -> Result<()> {
    let (mut cluster, client) = start(3).await?;
    client.ddl(CREATE_ENDLESS).await?;
    let session = log_in(&cluster).await?;
    session.batch_execute("SET statement_timeout = '3min'; BEGIN").await?;
    let (running, worker) = run_until(WRITTEN, &cluster, &session, "CREATE TABLE made AS FROM endless").await?;
    client.ddl("CREATE OR REPLACE VIEW endless AS SELECT name, id FROM source").await?;
    cluster.process(worker)?.kill()?;
    running.await??;
    session.batch_execute("COMMIT").await?;
    assert_eq!(content(&client, "made").await?, content(&client, "source").await?);
    let tables: Vec<String> = client.tables().await?.tables.into_iter().map(|table| table.name).collect();
    assert_eq!(tables, ["made", "source", "target"]);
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
