//! Transactions beside each other, and beside failures.

use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use raftduck_tests::cluster::{Cluster, ClusterConfig, Role, TIMEOUT};
use raftduck_tests::launch::TOKEN;
use raftduck_tests::wait;
use tokio_postgres::Client;

use super::{connect, copy_in, lines, log_in, sqlstate};

/// The rows with blanks between them, or the error's SQLSTATE.
pub(super) async fn outcome(client: &Client, sql: &str) -> String {
    lines(client, sql).await.map(|rows| rows.join(" ")).unwrap_or_else(|error| {
        let code = error.downcast_ref::<tokio_postgres::Error>().and_then(|error| error.code());
        code.map_or_else(|| format!("{error:#}"), |code| code.code().to_owned())
    })
}

pub(super) async fn wait_for(client: &Client, sql: &str, expected: &str) -> Result<()> {
    wait::until(sql, TIMEOUT, async || (outcome(client, sql).await == expected).then_some(())).await
}

pub(super) async fn wait_for_waiter(client: &Client) -> Result<()> {
    let sql = "SELECT count(*) FROM raftduck.transactions WHERE waits_for IN (SELECT id FROM raftduck.transactions)";
    wait_for(client, sql, "1").await
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn the_sum_holds_during_transfers_on_five_workers() -> Result<()> {
    let cluster = Cluster::start_with(ClusterConfig { workers: 5, ..ClusterConfig::default() }).await?;
    let reader = connect(&cluster).await?;
    reader.batch_execute("CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance INTEGER)").await?;
    reader.batch_execute("INSERT INTO accounts SELECT range, 100 FROM range(10)").await?;
    reader.batch_execute("CREATE TABLE transfers (source INTEGER, target INTEGER)").await?;
    let transfer = async |writer: usize| {
        let client = connect(&cluster).await?;
        let level = ["READ COMMITTED", "REPEATABLE READ"][writer % 2];
        for number in 0..15 {
            let (source, target) = ((writer + number) % 10, (writer + 3 * number + 1) % 10);
            let script = format!(
                "BEGIN ISOLATION LEVEL {level};
                 UPDATE accounts SET balance = balance - 1 WHERE id = {source};
                 INSERT INTO transfers VALUES ({source}, {target});
                 UPDATE accounts SET balance = balance + 1 WHERE id = {target};
                 COMMIT"
            );
            loop {
                let error = outcome(&client, &script).await;
                if error.is_empty() {
                    break;
                }
                ensure!(error == "40P01" || error == "40001" && writer % 2 == 1, "{level} has failed with {error}");
                client.batch_execute("ROLLBACK").await?;
            }
        }
        anyhow::Ok(())
    };
    let is_done = AtomicBool::new(false);
    let write = async {
        try_join_all((0..4).map(transfer)).await?;
        is_done.store(true, Ordering::Relaxed);
        anyhow::Ok(())
    };
    let wrong =
        "SELECT sum(balance), count(*) FILTER (balance <> 100 + (SELECT count(*) FROM transfers WHERE target = id)
                     - (SELECT count(*) FROM transfers WHERE source = id)) FROM accounts";
    let read = async {
        while !is_done.load(Ordering::Relaxed) {
            assert_eq!(lines(&reader, wrong).await?, ["1000|0"]);
        }
        anyhow::Ok(())
    };
    tokio::try_join!(write, read)?;
    assert_eq!(lines(&reader, wrong).await?, ["1000|0"]);
    assert_eq!(lines(&reader, "SELECT count(*) FROM transfers").await?, ["60"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_ends_with_its_client_its_gateway_or_on_request() -> Result<()> {
    let mut cluster =
        Cluster::start_with(ClusterConfig { workers: 1, controls: 2, ..ClusterConfig::default() }).await?;
    let other = connect(&cluster).await?;
    other
        .batch_execute(
            "CREATE TABLE t (id INTEGER PRIMARY KEY, v INTEGER); INSERT INTO t SELECT range, 0 FROM range(50)",
        )
        .await?;
    let address = cluster.postgres_address(1);
    let begin = async || {
        let client = log_in(&address, TOKEN).await?;
        let shown = lines(&client, "BEGIN; UPDATE t SET v = v + 100; SHOW TRANSACTION").await?.concat();
        anyhow::Ok((client, shown.trim_end_matches("|in progress").to_owned()))
    };
    let status = async |id: &str| outcome(&other, &format!("SHOW TRANSACTION '{id}'")).await.replace(id, "");

    drop(begin().await?);
    other.batch_execute("UPDATE t SET v = v + 1").await?;

    let (client, id) = begin().await?;
    wait_for(&other, &format!("SELECT tables[1] FROM raftduck.transactions WHERE id = '{id}'"), "t").await?;
    assert_eq!(status(&id).await, "|in progress");
    // Regression: HTTP refused it unless it was part of a script.
    cluster.retrying_client()?.ddl(&format!("KILL TRANSACTION '{id}'")).await?;
    other.batch_execute("UPDATE t SET v = v + 1").await?;
    assert_eq!(sqlstate(client.batch_execute("COMMIT").await)?, "40001");
    assert_eq!(status(&id).await, "|aborted");

    let (client, id) = begin().await?;
    client.batch_execute("COMMIT").await?;
    assert_eq!(status(&id).await, "|committed");

    let (_client, id) = begin().await?;
    cluster.process(Role::Control(1))?.kill()?;
    other.batch_execute("UPDATE t SET v = v + 1").await?;
    assert_eq!(status(&id).await, "|aborted");
    assert_eq!(lines(&other, "SELECT v, count(*) FROM t GROUP BY v").await?, ["103|50"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_large_write_that_fails_at_its_end_leaves_nothing() -> Result<()> {
    let cluster = Cluster::start_with(ClusterConfig { workers: 1, partitions: 3, ..ClusterConfig::default() }).await?;
    let client = connect(&cluster).await?;
    client.batch_execute("CREATE TABLE t (id INTEGER, text VARCHAR) PARTITIONED BY (id)").await?;
    let text = "x".repeat(1_000);
    let rows: String = (0..100_000).map(|id| format!("{id},{text}\n")).collect();
    assert_eq!(sqlstate(copy_in(&client, "COPY t FROM STDIN CSV", rows + "last,line\n").await)?, "22P02");
    let query =
        "SELECT range, CASE WHEN range < 299_999 THEN repeat('x', 1000) ELSE error('late') END FROM range(300_000)";
    assert!(client.batch_execute(&format!("INSERT INTO t {query}")).await.is_err());
    assert_eq!(lines(&client, "SELECT count(*) FROM t").await?, ["0"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chained_transaction_has_the_modes_of_the_one_before() -> Result<()> {
    let cluster = Cluster::start_with(ClusterConfig { workers: 1, ..ClusterConfig::default() }).await?;
    let (client, other) = (connect(&cluster).await?, connect(&cluster).await?);
    client.batch_execute("CREATE TABLE t (k INTEGER)").await?;
    for (sql, expected, committed) in [
        ("COMMIT AND CHAIN", "25P01", ""),
        ("ROLLBACK AND CHAIN", "25P01", ""),
        ("BEGIN; INSERT INTO t VALUES (1); ROLLBACK AND CHAIN; INSERT INTO t VALUES (2)", "", ""),
        ("DECLARE c CURSOR FOR SELECT 1; COMMIT AND CHAIN", "", "2"),
        ("FETCH c", "34000", "2"),
        ("ROLLBACK AND CHAIN; SET TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY; COMMIT AND CHAIN", "", "2"),
        ("INSERT INTO t VALUES (3)", "25006", "2"),
        ("COMMIT AND CHAIN; SHOW transaction_isolation", "repeatable read", "2"),
        ("ROLLBACK AND NO CHAIN; SHOW transaction_isolation", "read committed", "2"),
    ] {
        assert_eq!(outcome(&client, sql).await, expected, "{sql}");
        assert_eq!(outcome(&other, "SELECT k FROM t").await, committed, "{sql}");
    }
    Ok(())
}
