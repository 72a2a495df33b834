//! Changes of the catalog in transactions.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Result;
use raftduck_tests::cluster::{Cluster, ClusterConfig, Role};
use raftduck_tests::launch::TOKEN;
use tokio::time::timeout;
use tokio_postgres::Client;

use super::transactions::{outcome, wait_for, wait_for_waiter};
use super::{connect, log_in};

const TABLES: &str = "SELECT table_name FROM information_schema.tables WHERE table_schema IN ('main', 's')";
const ROWS: &str = "SELECT * FROM t ORDER BY 1";

/// Two clients of different gateways.
pub(super) async fn start(workers: u16) -> Result<(Cluster, Client, Client)> {
    let cluster = Cluster::start_with(ClusterConfig { workers, controls: 2, ..ClusterConfig::default() }).await?;
    let (other, own) = (connect(&cluster).await?, log_in(&cluster.postgres_address(1), TOKEN).await?);
    own.batch_execute("CREATE TABLE t (id INTEGER PRIMARY KEY, a VARCHAR NOT NULL, b DOUBLE)").await?;
    own.batch_execute("INSERT INTO t VALUES (1, 'one', 1.25), (2, 'two', 2.75)").await?;
    Ok((cluster, own, other))
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn each_change_is_hidden_from_others_and_can_be_rolled_back() -> Result<()> {
    let (_cluster, own, other) = start(5).await?;
    let before = "1|one|1.25 2|two|2.75";
    for (changes, query, expected) in [
        ("DROP TABLE t", ROWS, "42P01"),
        ("ALTER TABLE t DROP CONSTRAINT t_pkey, DROP b; INSERT INTO t VALUES (2, 'two')", ROWS, "1|one 2|two 2|two"),
        ("DROP TABLE t; CREATE TABLE t (n SERIAL, s TEXT); INSERT INTO t (s) VALUES ('x')", ROWS, "1|x"),
        ("CREATE OR REPLACE TABLE t AS SELECT id + 10 AS id FROM t", ROWS, "11 12"),
        ("ALTER TABLE t RENAME TO u; DELETE FROM u WHERE id = 1; CREATE VIEW t AS SELECT a FROM u", ROWS, "two"),
        ("CREATE SCHEMA s; ALTER TABLE t SET SCHEMA s", "SELECT count(*) FROM s.t", "2"),
        ("CREATE TABLE r WITH (replicated) AS FROM t", "SELECT count(*) FROM t JOIN r USING (id)", "2"),
        ("CREATE MATERIALIZED VIEW m AS SELECT count(*) AS n FROM t; DELETE FROM t WHERE id = 1", "FROM m", "1"),
        (
            "ALTER TABLE t ADD c INTEGER; UPDATE t SET c = id * 2; ALTER TABLE t ALTER c SET NOT NULL",
            ROWS,
            "1|one|1.25|2 2|two|2.75|4",
        ),
        ("ALTER TABLE t DROP a; INSERT INTO t VALUES (3, 3); UPDATE t SET b = 0 WHERE id = 1", ROWS, "1|0 2|2.75 3|3"),
        (
            "ALTER TABLE t ALTER b TYPE INTEGER; ALTER TABLE t ALTER a TYPE INTEGER USING length(a);
             INSERT INTO t VALUES (3, 30, 300)",
            ROWS,
            "1|3|1 2|3|3 3|30|300",
        ),
        (
            "ALTER TABLE t RENAME a TO c; ALTER TABLE t RENAME b TO a; SAVEPOINT s; ALTER TABLE t DROP c;
             INSERT INTO t VALUES (3, 3); ROLLBACK TO s; INSERT INTO t (id, c, a) VALUES (4, 'four', 4)",
            "SELECT c, a FROM t ORDER BY id",
            "one|1.25 two|2.75 four|4",
        ),
    ] {
        own.batch_execute(&format!("BEGIN; {changes}")).await?;
        assert_eq!(outcome(&other, "SELECT id, a, b FROM t ORDER BY id").await, before, "{changes}");
        assert_eq!(outcome(&other, TABLES).await, "t");
        assert_eq!(outcome(&own, query).await, expected, "{changes}");
        own.batch_execute("ROLLBACK").await?;
        for client in [&own, &other] {
            assert_eq!(outcome(client, ROWS).await, before, "{changes}");
        }
    }
    own.batch_execute(
        "BEGIN; ALTER TABLE t DROP a; ALTER TABLE t ALTER b TYPE INTEGER; INSERT INTO t VALUES (3, 4);
         CREATE MATERIALIZED VIEW m AS SELECT sum(b) AS n FROM t; ALTER VIEW m RENAME TO total; COMMIT",
    )
    .await?;
    other.batch_execute("INSERT INTO t VALUES (4, 5)").await?;
    assert_eq!(outcome(&other, ROWS).await, "1|1 2|3 3|4 4|5");
    assert_eq!(outcome(&other, "FROM total").await, "13");
    // A script without BEGIN is one transaction too.
    assert_eq!(outcome(&own, "DROP VIEW total; DROP TABLE t; SELECT error('late')").await, "22023");
    assert_eq!(outcome(&other, "FROM total").await, "13");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn writers_and_changes_wait_for_a_draft_until_it_or_its_gateway_ends() -> Result<()> {
    let (mut cluster, own, other) = start(1).await?;
    let watcher = connect(&cluster).await?;

    own.batch_execute("BEGIN; CREATE TABLE x (a INTEGER)").await?;
    other.batch_execute("BEGIN; CREATE TABLE y (a INTEGER)").await?;
    let second = async {
        wait_for_waiter(&watcher).await?;
        let outcome = outcome(&other, "CREATE TABLE x (a INTEGER)").await;
        other.batch_execute("ROLLBACK").await?;
        anyhow::Ok(outcome)
    };
    let (first, second) = tokio::join!(outcome(&own, "CREATE TABLE y (a INTEGER); COMMIT"), second);
    assert_eq!((first.as_str(), second?.as_str()), ("", "40P01"));

    // An earlier writer goes on, also in other partitions, and the copy has its rows.
    other.batch_execute("BEGIN; INSERT INTO t VALUES (3, 'three', 3)").await?;
    let earlier = async {
        wait_for_waiter(&watcher).await?;
        anyhow::Ok(other.batch_execute("UPDATE t SET b = 0; COMMIT").await?)
    };
    let copy = outcome(&own, "ALTER TABLE t RENAME TO old; CREATE TABLE t AS FROM old; DROP TABLE old");
    let (copied, earlier) = tokio::join!(copy, earlier);
    assert_eq!((copied.as_str(), earlier?), ("", ()));

    other.batch_execute("SET statement_timeout = 300").await?;
    own.batch_execute("BEGIN; SAVEPOINT s; LOCK TABLE t IN EXCLUSIVE MODE; ALTER TABLE t ADD c INTEGER").await?;
    assert_ne!(outcome(&other, "INSERT INTO t VALUES (4, 'four', 4)").await, "");
    own.batch_execute("ROLLBACK TO s").await?;
    watcher.batch_execute("DELETE FROM t WHERE id = 2").await?;
    own.batch_execute("COMMIT").await?;

    own.batch_execute("BEGIN; ALTER TABLE t DROP a; INSERT INTO t VALUES (5, 5); CREATE TABLE z AS FROM t").await?;
    wait_for(&watcher, "SELECT count(*) FROM raftduck.transactions", "1").await?;
    assert_ne!(outcome(&other, "DELETE FROM t").await, "");
    cluster.process(Role::Control(1))?.kill()?;
    watcher.batch_execute("INSERT INTO t VALUES (6, 'six', 6)").await?;
    assert_eq!(outcome(&watcher, ROWS).await, "1|one|0 3|three|0 6|six|6");
    assert_eq!(outcome(&watcher, "FROM z").await, "42P01");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn no_write_goes_to_a_table_that_was_swapped_out() -> Result<()> {
    let (cluster, own, other) = start(3).await?;
    let watcher = connect(&cluster).await?;
    let swap = |table| {
        format!(
            "BEGIN; LOCK TABLE {table}; CREATE TABLE next AS FROM {table}; DROP TABLE IF EXISTS old;
             ALTER TABLE {table} RENAME TO old; ALTER TABLE next RENAME TO {table}"
        )
    };
    for write in
        ["INSERT INTO t VALUES (3, 'three', 3)", "UPDATE t SET b = 0 WHERE id = 1", "DELETE FROM t WHERE id = 2"]
    {
        own.batch_execute(&swap("t")).await?;
        let commit = async {
            wait_for_waiter(&watcher).await?;
            anyhow::Ok(own.batch_execute("COMMIT").await?)
        };
        let (written, committed) = tokio::join!(outcome(&other, write), commit);
        assert_eq!((written.as_str(), committed?), ("", ()), "{write}");
    }
    assert_eq!(outcome(&own, ROWS).await, "1|one|0 3|three|3");

    // The lock does not wait for rows that a gateway still holds.
    other.batch_execute("CREATE TABLE e (k INTEGER)").await?;
    other.batch_execute("BEGIN; INSERT INTO e VALUES (1)").await?;
    own.batch_execute(&format!("{}; COMMIT", swap("e"))).await?;
    assert_eq!(outcome(&other, "COMMIT").await, "40001");
    assert_eq!(outcome(&own, "FROM old UNION ALL FROM e").await, "");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_snapshot_does_not_take_a_replaced_table_for_empty() -> Result<()> {
    let (_cluster, own, other) = start(1).await?;
    own.batch_execute("CREATE MATERIALIZED VIEW m WITH (refresh = 'manual') AS FROM t").await?;
    let replace = "CREATE OR REPLACE TABLE t AS FROM t";
    for (name, change, by, expected) in [
        ("m", "REFRESH MATERIALIZED VIEW m", &other, "40001"),
        ("t", replace, &other, "40001"),
        ("t", replace, &own, "2"),
    ] {
        let count = format!("SELECT count(*) FROM {name}");
        own.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ").await?;
        assert_eq!(outcome(&own, &count).await, "2", "{change}");
        by.batch_execute(change).await?;
        assert_eq!(outcome(&own, &count).await, expected, "{change}");
        own.batch_execute("ROLLBACK").await?;
    }
    Ok(())
}

/// Regression: rows that an `UPDATE` had just replaced, or a `ROLLBACK` removed, made the change fail.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_change_is_checked_against_the_rows_that_transactions_leave() -> Result<()> {
    let (_cluster, own, other) = start(3).await?;
    let add_nulls = "INSERT INTO t SELECT range, '', NULL FROM range(10, 30)";
    let replace_nulls = format!("{add_nulls}; COMMIT; BEGIN; UPDATE t SET b = 0 WHERE b IS NULL");
    for (writes, end, expected) in [
        (add_nulls, "ROLLBACK", ""),
        (add_nulls, "COMMIT", "23502"),
        (&replace_nulls, "COMMIT", ""),
        (&replace_nulls, "ROLLBACK", "23502"),
    ] {
        for overlaps in [false, true] {
            other.batch_execute(&format!("BEGIN; {writes}")).await?;
            let mut change = pin!(outcome(&own, "ALTER TABLE t ALTER b SET NOT NULL"));
            if overlaps {
                assert!(timeout(Duration::from_millis(300), &mut change).await.is_err(), "{writes}");
            }
            other.batch_execute(end).await?;
            assert_eq!(change.await, expected, "{writes}; {end}");
            own.batch_execute("ALTER TABLE t ALTER b DROP NOT NULL").await?;
            own.batch_execute("DELETE FROM t WHERE id >= 10").await?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_reader_sees_a_swapped_table_together_with_the_rows_of_its_transaction() -> Result<()> {
    let (_cluster, own, other) = start(3).await?;
    own.batch_execute("CREATE TABLE version AS SELECT 0 AS n; CREATE TABLE data AS SELECT 0 AS n").await?;
    let is_done = AtomicBool::new(false);
    let write = async {
        for n in 1..=20 {
            let swap = "DROP TABLE data; ALTER TABLE next RENAME TO data; UPDATE version SET n = n + 1";
            own.batch_execute(&format!("BEGIN; CREATE TABLE next AS SELECT {n} AS n; {swap}; COMMIT")).await?;
        }
        is_done.store(true, Ordering::Relaxed);
        anyhow::Ok(())
    };
    let read = async {
        while !is_done.load(Ordering::Relaxed) {
            assert_eq!(outcome(&other, "SELECT version.n - data.n FROM version, data").await, "0");
        }
        anyhow::Ok(())
    };
    tokio::try_join!(write, read)?;
    Ok(())
}
