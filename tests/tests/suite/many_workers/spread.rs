//! All replicas work on one query, even if each of them could answer alone.

use anyhow::{Context, Result, ensure};
use raftduck_tests::cluster::{Cluster, ClusterConfig, Role, TIMEOUT};
use raftduck_tests::metrics::Metrics;
use raftduck_tests::wait;
use raftduck_wire::client::Client;
use raftduck_wire::http::SqlRequest;
use serde_json::{Value, json};

use super::{load, queries_with_results};

const JOIN: &str = "SELECT count(*) FROM readings JOIN devices d ON device = d.id WHERE name LIKE 'device%'";
const QUERY_CALLS: &str = r#"raftduck_store_call_seconds_count{call="query",outcome="ok"}"#;

async fn expect(client: &Client, sql: &str, expected: Value) -> Result<()> {
    let answer = client.query(&SqlRequest::new(sql)).await?;
    ensure!(json!(answer.rows) == expected && !answer.is_partial, "{sql}: {answer:?}");
    Ok(())
}

/// Runs a query until its plan contains `part`. A store that was slow is left out for a while.
async fn wait_for_plan(client: &Client, sql: &str, part: &'static str) -> Result<()> {
    wait::until(part, TIMEOUT, async || {
        let plan = client.query(&SqlRequest::new(format!("EXPLAIN ANALYZE {sql}"))).await.ok()?;
        json!(plan.rows).to_string().contains(part).then_some(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn three_workers_share_a_query_unless_one_alone_is_better() -> Result<()> {
    let config = ClusterConfig { control_flags: &["--spread-from=0B"], ..ClusterConfig::default() };
    let (mut cluster, client) = Cluster::start_with(config).await?.with_client()?;
    load(&client).await?;
    let (unfiltered, _) = JOIN.split_once(" WHERE").context("the join has no condition")?;
    wait_for_plan(&client, unfiltered, "each store reads all of").await?;
    wait_for_plan(&client, JOIN, "gives every store").await?;
    for (sql, expected, _) in queries_with_results() {
        expect(&client, sql, expected).await?;
    }
    // Stores cache their answers until either table changes.
    expect(&client, JOIN, json!([[6000]])).await?;
    expect(&client, unfiltered, json!([[6000]])).await?;
    for (change, count) in [("DELETE FROM devices WHERE id = 1", 5850), ("DELETE FROM readings WHERE id = 0", 5849)] {
        client.insert_sql(&SqlRequest::new(change), None).await?;
        for sql in [JOIN, JOIN, unfiltered, unfiltered] {
            expect(&client, sql, json!([[count]])).await?;
        }
    }
    let invalid = client.query(&SqlRequest::new("SELECT sum(name::INTEGER) FROM devices")).await;
    let error = invalid.err().context("a name is a number")?.to_string();
    ensure!(error.contains("Could not convert"), "{error}");

    client.ddl("CREATE TABLE visits (id BIGINT, page VARCHAR) PARTITIONED BY (id)").await?;
    let insert = "INSERT INTO visits SELECT i, md5((i // 2)::VARCHAR) FROM range(200000) r(i)";
    client.insert_sql(&SqlRequest::new(insert), None).await?;
    let pages = "SELECT count(DISTINCT page) FROM visits";
    wait_for_plan(&client, pages, "each store reads its share by page").await?;
    expect(&client, pages, json!([[100_000]])).await?;
    wait_for_plan(&client, "SELECT mode(page) FROM visits", "would have to gather too many rows").await?;

    cluster.process(Role::Worker(2))?.kill()?;
    let answer = wait::until("the others answer", TIMEOUT, async || {
        client.query(&SqlRequest::new(pages)).await.ok().filter(|answer| !answer.is_partial)
    })
    .await?;
    ensure!(json!(answer.rows) == json!([[100_000]]), "{answer:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn the_fewest_stores_send_a_broadcast_table_and_all_see_its_changes() -> Result<()> {
    let config = ClusterConfig { workers: 5, control_flags: &["--spread-from=0B"], ..ClusterConfig::default() };
    let (_cluster, client) = Cluster::start_with(config).await?.with_client()?;
    load(&client).await?;
    // Any three stores have all partitions. Depending on the placement, four or five get a share of three at most.
    wait::until("three stores at most send the devices to more", TIMEOUT, async || {
        let plan = client.query(&SqlRequest::new(format!("EXPLAIN ANALYZE {JOIN}"))).await.ok()?;
        let plan = json!(plan.rows).to_string();
        let (given, joined) = plan.split_once("gives every store")?.1.split_once("ships answers")?;
        let [senders, readers] = [given, joined].map(|step| step.matches("by store").count());
        (senders <= 3 && readers > 3).then_some(())
    })
    .await?;
    let calls = async || Metrics::through(&client).await.ok()?.value(QUERY_CALLS).ok();
    for (round, (change, count)) in (1..).zip([
        ("DELETE FROM devices WHERE id = 1", 5850),
        ("UPDATE devices SET name = 'spare' WHERE id IN (2, 3, 4)", 5400),
        ("INSERT INTO devices VALUES (1, 'device again')", 5550),
        ("TRUNCATE devices", 0),
    ]) {
        // A new condition, since the stores are asked first for rows that have just changed.
        let join = format!("{JOIN} AND name <> '{round}'");
        wait::until("only the join takes calls", TIMEOUT, async || {
            let before = calls().await?;
            client.query(&SqlRequest::new(&join)).await.ok()?;
            (calls().await? - before <= 5.0).then_some(())
        })
        .await?;
        client.insert_sql(&SqlRequest::new(change), None).await?;
        expect(&client, &join, json!([[count]])).await?;
        expect(&client, &join, json!([[count]])).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn statistics_choose_a_shuffle_for_the_first_run() -> Result<()> {
    let config = ClusterConfig { workers: 5, control_flags: &["--spread-from=0B"], ..ClusterConfig::default() };
    let (_cluster, client) = Cluster::start_with(config).await?.with_client()?;
    client.ddl("CREATE TABLE visits (id BIGINT, page BIGINT, kind INTEGER) PARTITIONED BY (id)").await?;
    let insert = "INSERT INTO visits SELECT i, i // 2, i % 4 FROM range(400000) r(i)";
    client.insert_sql(&SqlRequest::new(insert), None).await?;
    let top =
        |key: &str| format!("SELECT {key}, count(*) AS n FROM visits GROUP BY {key} ORDER BY n DESC, {key} LIMIT 1");
    // A plain EXPLAIN runs nothing, so the gateway has no earlier run to learn from.
    let plan = async |key: &str| {
        let plan = client.query(&SqlRequest::new(format!("EXPLAIN {}", top(key)))).await.ok()?;
        Some(json!(plan.rows).to_string())
    };
    wait::until("the gateway has the table's statistics", TIMEOUT, async || {
        plan("page").await.filter(|plan| plan.contains("exchanges groups by key0")).map(drop)
    })
    .await?;
    let few = plan("kind").await.context("EXPLAIN failed")?;
    ensure!(few.contains("ships answers") && !few.contains("exchanges"), "{few}");
    expect(&client, &top("page"), json!([[0, 2]])).await
}
