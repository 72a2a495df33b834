//! Reads tables as they were, and follows their changes.

use std::collections::BTreeMap;
use std::process::Command;

use anyhow::{Context, Result, bail};
use futures::future::try_join_all;
use raftduck_tests::cluster::{Cluster, ClusterConfig, TIMEOUT};
use raftduck_tests::content::rows;
use raftduck_tests::{launch, wait};
use raftduck_wire::client::{Changes, ChangesItem, Client};
use raftduck_wire::http::{ChangesRequest, Consistency, SqlRequest};
use serde_json::{Value, json};
use tokio_postgres::NoTls;

async fn run(client: &Client, sql: &str, params: &[&str]) -> Result<Value> {
    let request = SqlRequest { params: params.iter().map(|value| json!(value)).collect(), ..SqlRequest::new(sql) };
    Ok(client.statement::<Value>(&request, None).await.with_context(|| sql.to_owned())?["rows"].take())
}

async fn error(client: &Client, sql: &str, params: &[&str]) -> String {
    run(client, sql, params).await.map_or_else(|error| format!("{error:#}"), |rows| format!("no error: {rows}"))
}

/// The time and position of the newest commit to `t`. A new leader's stamps are ahead of the clocks at first.
async fn last_commit(client: &Client) -> Result<(String, String)> {
    let sql =
        "SELECT max(_commit_timestamp)::VARCHAR, max(_position) FROM changes('t', since => now() - INTERVAL 10 MINUTE)
               HAVING max(_commit_timestamp) <= now()";
    let found = async || serde_json::from_value(rows(client, sql).await.ok()?[0].take()).ok();
    wait::until("the commit is in the past", TIMEOUT, found).await
}

async fn reads_several_times_at_once(config: ClusterConfig) -> Result<()> {
    let (_cluster, client) = Cluster::start_with(ClusterConfig { partitions: 6, ..config }).await?.with_client()?;
    client.ddl("CREATE TABLE t (k INTEGER, g INTEGER, v INTEGER) PARTITIONED BY (k)").await?;
    run(&client, "INSERT INTO t SELECT i, 999 - i, 1 FROM range(1000) r(i)", &[]).await?;
    let (first, position) = last_commit(&client).await?;
    run(&client, "UPDATE t SET v = 2 WHERE k < 100", &[]).await?;
    let (second, _) = last_commit(&client).await?;
    let sum = "SELECT sum(v)::INTEGER FROM t AT (TIMESTAMP => $1)";
    assert_eq!(run(&client, sum, &[&second]).await?, json!([[1100]]));
    run(&client, "DELETE FROM t WHERE k >= 500", &[]).await?;
    client.ddl("ALTER TABLE t ALTER v TYPE BIGINT; ALTER TABLE t ADD COLUMN w INTEGER DEFAULT 7").await?;

    for (time, expected) in [(&first, 1000), (&second, 1100), (&first, 1000)] {
        assert_eq!(run(&client, sum, &[time]).await?, json!([[expected]]));
    }
    let stale = SqlRequest { consistency: Consistency::Stale, params: vec![json!(first)], ..SqlRequest::new(sum) };
    assert_eq!(json!(client.query(&stale).await?.rows), json!([[1000]]));
    for on in ["a.k = b.k", "a.k = b.g"] {
        let join = format!(
            "SELECT count(*)::INTEGER, sum(a.v)::INTEGER, sum(b.v)::INTEGER, count(t.k)::INTEGER, min(a.w)
             FROM t a AT (TIMESTAMP => $1) JOIN t b AT (TIMESTAMP => $2) ON {on} LEFT JOIN t ON t.k = b.g"
        );
        assert_eq!(run(&client, &join, &[&first, &second]).await?, json!([[1000, 1000, 1100, 500, 7]]), "{on}");
    }
    let zoned = "SET TimeZone = 'Asia/Tokyo'; SELECT count(*)::INTEGER FROM t AT (TIMESTAMP => ";
    let local = run(&client, "SELECT timezone('Asia/Tokyo', $1::TIMESTAMPTZ)::VARCHAR", &[&first]).await?;
    let local = local[0][0].as_str().context("no time")?;
    assert_eq!(run(&client, &format!("{zoned}'{local}')"), &[]).await?, json!([[1000]]));
    let changes = "SELECT _change_type, v::INTEGER, count(*)::INTEGER FROM changes('t', after => $1)
                   GROUP BY _position, 1, 2 ORDER BY _position, 1";
    let expected = json!([["delete", 1, 100], ["insert", 2, 100], ["delete", 1, 500]]);
    assert_eq!(run(&client, changes, &[&position]).await?, expected);

    let undo = "INSERT INTO t SELECT * FROM t AT (TIMESTAMP => $1) EXCEPT ALL SELECT * FROM t";
    assert_eq!(run(&client, undo, &[&second]).await?, json!(500));
    let reset = "UPDATE t SET v = old.v FROM t old AT (VERSION => $1) WHERE t.k = old.k AND t.v <> old.v";
    assert_eq!(run(&client, reset, &[&position]).await?, json!(100));
    assert_eq!(rows(&client, "SELECT sum(v)::INTEGER FROM t").await?, json!([[1000]]));

    let (stamp, origin) = position.split_once('-').context("no position")?;
    let future = error(&client, "FROM t AT (VERSION => $1)", &[&format!("1{}-{origin}", &stamp[1..])]).await;
    assert!(future.contains("in the future"), "{future}");
    run(&client, "INSERT INTO t SELECT i, 0, 0, 0 FROM range(100) r(i)", &[]).await?;
    // It would never end if the partitions had followed that position.
    last_commit(&client).await?;
    client.ddl("CREATE OR REPLACE TABLE t (k INTEGER)").await?;
    let other = error(&client, "FROM changes('t', after => $1)", &[&position]).await;
    assert!(other.contains("is of another table"), "{other}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn several_times_are_read_at_once_by_stores_that_exchange_rows() -> Result<()> {
    reads_several_times_at_once(ClusterConfig {
        workers: 5,
        control_flags: &["--exchange-from=0B"],
        ..Default::default()
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn several_times_are_read_at_once_by_all_replicas() -> Result<()> {
    reads_several_times_at_once(ClusterConfig { control_flags: &["--spread-from=0B"], ..Default::default() }).await
}

/// Applies the changes up to the next checkpoint to the balances, and returns its position.
async fn apply(changes: &mut Changes, balances: &mut BTreeMap<i64, i64>) -> Result<String> {
    loop {
        let change: Value = match changes.next().await? {
            Some(ChangesItem::Change(line)) => serde_json::from_slice(&line)?,
            Some(ChangesItem::Checkpoint(position)) => return Ok(position),
            other => bail!("the stream has broken: {other:?}"),
        };
        let (id, balance) = change["id"].as_i64().zip(change["balance"].as_i64()).context("no account")?;
        if change["_change_type"] == "insert" {
            assert_eq!(balances.insert(id, balance), None, "{change}");
        } else {
            assert_eq!(balances.remove(&id), Some(balance), "{change}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn the_stream_has_whole_transactions_in_commit_order() -> Result<()> {
    const TRANSFERS: i64 = 5;
    let config = ClusterConfig { workers: 4, partitions: 6, ..ClusterConfig::default() };
    let (cluster, client) = Cluster::start_with(config).await?.with_client()?;
    client.ddl("CREATE TABLE t (id INTEGER PRIMARY KEY, balance INTEGER)").await?;
    run(&client, "INSERT INTO t SELECT i, 0 FROM range(8) r(i)", &[]).await?;
    let (mut changes, mut balances) =
        (client.changes("t", ChangesRequest { after: None, follow: true })?, BTreeMap::new());
    let start = apply(&mut changes, &mut balances).await?;

    // It writes first and commits last.
    let url = format!("postgres://tests:{}@{}/raftduck", launch::TOKEN, cluster.postgres_address(0));
    let (slow, connection) = tokio_postgres::connect(&url, NoTls).await?;
    tokio::spawn(connection);
    slow.batch_execute("BEGIN; INSERT INTO t SELECT i, 0 FROM range(100, 110) r(i); DELETE FROM t WHERE id > 100")
        .await?;
    let transfer = async |to: i64| {
        let sql = format!(
            "UPDATE t SET balance = balance + CASE id WHEN {to} THEN 1 ELSE -1 END WHERE id IN ({to}, {to} + 4)"
        );
        for _ in 0..TRANSFERS {
            run(&client, &sql, &[]).await?;
        }
        anyhow::Ok(())
    };
    let write = async {
        try_join_all((0..4).map(&transfer)).await?;
        Ok(slow.batch_execute("COMMIT").await?)
    };
    let follow = async {
        while !balances.contains_key(&100) {
            apply(&mut changes, &mut balances).await?;
            assert_eq!(balances.values().sum::<i64>(), 0, "{balances:?}");
        }
        anyhow::Ok(())
    };
    tokio::time::timeout(2 * TIMEOUT, async { tokio::try_join!(write, follow) }).await??;
    assert_eq!(json!(Vec::from_iter(balances)), rows(&client, "FROM t ORDER BY id").await?);

    let mut command = Command::new(launch::binary()?);
    command.args(["changes", "t", "--after", &start, "--url", cluster.url(), "--token", launch::TOKEN]);
    let printed = String::from_utf8(tokio::task::spawn_blocking(move || command.output()).await??.stdout)?;
    let kinds = ["insert", "delete"].map(|kind| printed.matches(&format!(r#""_change_type":"{kind}""#)).count() as i64);
    assert_eq!(kinds, [8 * TRANSFERS + 1, 8 * TRANSFERS]);
    assert!(printed.lines().last().is_some_and(|line| line.contains("checkpoint")), "{printed}");

    client.ddl("ALTER TABLE t SET (history = '1 second')").await?;
    let is_refused = async || {
        let mut changes = client.changes("t", ChangesRequest { after: Some(start.clone()), follow: false }).ok()?;
        changes.next().await.err().filter(|error| error.code() == Some("snapshot_too_old"))
    };
    wait::until("the position is too old", TIMEOUT, is_refused).await?;
    Ok(())
}
