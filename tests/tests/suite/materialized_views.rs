//! Materialized views equal their queries, whatever happens to their tables.

use anyhow::{Context, Result, ensure};
use raftduck_tests::cluster::{Cluster, ClusterConfig, TIMEOUT};
use raftduck_tests::content::rows;
use raftduck_tests::wait;
use raftduck_wire::client::Client;
use raftduck_wire::http::SqlRequest;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

const QUERIES: [&str; 8] = [
    "SELECT time_bucket(INTERVAL 1 HOUR, ts) AS hour, kind, count(*), sum(v), min(v), max(v), round(avg(v), 6) \
     FROM events GROUP BY ALL",
    "SELECT kind, count(DISTINCT v % 7), arg_max(v, id), sum(v) FILTER (v > 50) FROM events WHERE v % 3 <> 0 \
     GROUP BY ROLLUP (kind) HAVING count(*) > 2",
    "SELECT count(*), count(v), round(stddev(v), 6), max(ts) FROM events",
    "SELECT id % 5 AS digit, sum(v) AS total FROM events AS e GROUP BY digit ORDER BY total DESC, digit LIMIT 3",
    "SELECT *, v * 2 AS twice FROM events WHERE kind = 'k1' AND v < 30",
    "SELECT team, count(*), sum(v * weight), count(DISTINCT kind) FROM kinds JOIN events USING (kind) GROUP BY team",
    "SELECT name, count(*), max(v + weight) FROM events AS e LEFT JOIN kinds AS k ON k.kind = e.kind AND v > 9 \
     LEFT JOIN teams USING (team) GROUP BY name",
    "SELECT id, name FROM teams AS t, kinds AS k, events AS e WHERE t.team = k.team AND k.kind = e.kind AND v < 5",
];

async fn run(client: &Client, sql: &str) -> Result<()> {
    client.statement::<Value>(&SqlRequest::new(sql), None).await.map(drop).with_context(|| sql.to_owned())
}

async fn start(workers: u16, partitions: u32) -> Result<(Cluster, Client)> {
    Cluster::start_with(ClusterConfig { workers, partitions, ..ClusterConfig::default() }).await?.with_client()
}

/// A statement that changes `events`. New ids begin at `100 * step`.
fn change(random: &mut StdRng, step: u64) -> String {
    let (first, some, salt) = (100 * step, random.random_range(0..=100 * step), random.random_range(0..1_000));
    let events = |from: u64, hour: u64| {
        format!(
            "SELECT i, TIMESTAMP '2026-01-01' + to_minutes(({hour} * 60 + hash(i) % 90)::INTEGER), \
             nullif('k' || hash(i + {salt}) % 4, 'k0'), nullif((hash(i - {salt}) % 100)::INTEGER, 7) \
             FROM range({from}, {from} + 60) AS ids(i)"
        )
    };
    match random.random_range(0..10) {
        0..=3 => format!("INSERT OR IGNORE INTO events {}", events(first, step)),
        4 => format!("INSERT OR IGNORE INTO events {}", events(first, random.random_range(0..=step))),
        5 => format!("INSERT OR REPLACE INTO events {}", events(some, step)),
        6 => format!("UPDATE events SET v = v + 1, ts = ts - INTERVAL 1 HOUR WHERE id % 97 = {}", salt % 97),
        7 => format!("UPDATE events SET kind = 'k1' WHERE id BETWEEN {some} AND {some} + 50"),
        8 => format!("DELETE FROM events WHERE id BETWEEN {some} AND {some} + 150"),
        _ => format!("DELETE FROM events WHERE ts < TIMESTAMP '2026-01-01' + to_hours({})", step / 3),
    }
}

/// A statement that changes a table that `events` is joined with. No event has the kinds `k0`, `k4` and `k5`.
fn change_of_joined(random: &mut StdRng) -> String {
    let (kind, team) = (random.random_range(0..6), random.random_range(0..4));
    match random.random_range(0..8) {
        0..=3 => format!("INSERT INTO kinds VALUES ('k{kind}', {team}, {kind} + 1)"),
        4 | 5 => format!("INSERT OR REPLACE INTO teams VALUES ({team}, 'n{kind}')"),
        6 => format!("UPDATE kinds SET weight = weight + 1 WHERE team = {team}"),
        _ => format!("DELETE FROM kinds WHERE kind = 'k{kind}'"),
    }
}

async fn views_equal_their_queries(workers: u16, partitions: u32, seed: u64, steps: u64) -> Result<()> {
    let (_cluster, client) = start(workers, partitions).await?;
    run(&client, "CREATE TABLE events (id BIGINT PRIMARY KEY, ts TIMESTAMP, kind VARCHAR, v INTEGER)").await?;
    run(&client, "CREATE TABLE kinds AS SELECT 'k1' AS kind, 0 AS team, 2 AS weight").await?;
    run(&client, "CREATE TABLE teams (team INTEGER PRIMARY KEY, name VARCHAR) WITH (replicated)").await?;
    for (number, query) in QUERIES.iter().enumerate() {
        run(&client, &format!("CREATE MATERIALIZED VIEW v{number} WITH (large_table = 'events') AS {query}")).await?;
    }
    let (mut random, mut used_segments) = (StdRng::seed_from_u64(seed), false);
    for step in 0..steps {
        let mut change = change(&mut random, step);
        run(&client, &change).await?;
        if step % 3 > 0 {
            let other = change_of_joined(&mut random);
            run(&client, &other).await?;
            change = format!("{change}; {other}");
        }
        for (number, query) in QUERIES.iter().enumerate() {
            let found = rows(&client, &format!("FROM v{number} ORDER BY ALL")).await?;
            let expected = rows(&client, &format!("FROM ({query}) ORDER BY ALL")).await?;
            ensure!(found == expected, "seed {seed}, step {step}, {change}\n{query}\n{found}\n{expected}");
            if random.random_bool(0.6) {
                run(&client, &format!("REFRESH MATERIALIZED VIEW v{number}")).await?;
            }
        }
        let covered = rows(&client, "SELECT bool_and(covered_rows > 0) FROM raftduck.materialized_views").await?;
        used_segments |= covered == json!([[true]]);
    }
    ensure!(used_segments, "no segments were stored");
    let filter = "WHERE kind = 'k2' AND hour >= '2026-01-01 02:00:00' ORDER BY ALL";
    let expected = rows(&client, &format!("FROM ({}) {filter}", QUERIES[0])).await?;
    ensure!(rows(&client, &format!("FROM v0 {filter}")).await? == expected);
    run(&client, "REFRESH MATERIALIZED VIEW v0").await?;
    let plan = rows(&client, &format!("EXPLAIN FROM v0 {filter}")).await?.to_string();
    let is_filtered = plan.split("\"],[\"").any(|line| line.contains("ships SELECT stored") && line.contains("'k2'"));
    ensure!(workers <= 3 || is_filtered, "stores send all stored groups: {plan}");
    ensure!(
        workers <= 3 || plan.contains("ships answers"),
        "stores send their newest rows without grouping them: {plan}"
    );
    Ok(())
}

/// With so many partitions, neighbours share the terms of a condition.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn views_equal_their_queries_on_one_worker() -> Result<()> {
    views_equal_their_queries(1, 37, 1, 30).await
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn views_equal_their_queries_on_five_workers() -> Result<()> {
    views_equal_their_queries(5, 12, 2, 12).await
}

async fn wait_for(client: &Client, sql: &str, expected: Value) -> Result<()> {
    wait::until(sql, TIMEOUT, async || rows(client, sql).await.ok().filter(|found| *found == expected)).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn gateways_refresh_views_by_themselves() -> Result<()> {
    const COVERED: &str = "SELECT covered_rows FROM raftduck.materialized_views WHERE view_name = 'sums'";
    let (_cluster, client) = start(1, 3).await?;
    for sql in [
        "CREATE TABLE t (k INTEGER, v VARCHAR)",
        "CREATE MATERIALIZED VIEW sums AS SELECT k % 2, sum(k) FROM t GROUP BY 1",
        "CREATE MATERIALIZED VIEW middle WITH (refresh = '1 second') AS SELECT median(v::INTEGER) FROM t",
        "INSERT INTO t SELECT range, range FROM range(200001)",
    ] {
        run(&client, sql).await?;
    }
    wait_for(&client, COVERED, json!([[200_001]])).await?;
    wait_for(&client, "FROM middle", json!([[100_000.0]])).await?;
    run(&client, "DELETE FROM t WHERE k = 5").await?;
    wait_for(&client, COVERED, json!([[200_000]])).await?;

    run(&client, "INSERT INTO t VALUES (1, 'one')").await?;
    let failed = "SELECT error LIKE '%one%' FROM raftduck.materialized_views WHERE view_name = 'middle'";
    wait_for(&client, failed, json!([[true]])).await?;
    ensure!(rows(&client, "SELECT count(*) FROM middle").await? == json!([[1]]), "the last result is gone");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_history_counts_each_expired_row_once() -> Result<()> {
    const TOTALS: &str = "SELECT sum(n)::INTEGER, sum(total)::INTEGER FROM days";
    let (mut cluster, client) = start(3, 4).await?;
    for sql in [
        "CREATE TABLE t (ts TIMESTAMP, v INTEGER) PARTITIONED BY (v) WITH (retention = '16 seconds')",
        "CREATE MATERIALIZED VIEW days WITH (keep_history) AS \
         SELECT ts::DATE, count(*) AS n, sum(v) AS total FROM t GROUP BY 1",
        "CREATE MATERIALIZED VIEW peak WITH (keep_history) AS SELECT max(v) FROM t WHERE year(ts) < 2020",
    ] {
        run(&client, sql).await?;
    }
    for round in 1..=6 {
        // Nine of these ten rows have expired when they arrive.
        let insert =
            "INSERT INTO t SELECT if(i = 0, DATE '2200-01-01', DATE '2010-01-01' + i::INTEGER), i FROM range(10) r(i)";
        run(&client, insert).await?;
        run(&client, "REFRESH MATERIALIZED VIEW days").await?;
        if round == 4 {
            let begun =
                async || rows(&client, "SELECT count(*) < 13 FROM t").await.ok().filter(|is| *is == json!([[true]]));
            wait::until("rows are deleted", TIMEOUT, begun).await?;
            cluster.kill_all()?;
            cluster.restart().await?;
        }
        let mut seen = Vec::new();
        let expired = async || {
            let left = rows(&client, "SELECT count(*) FROM t").await.ok()?;
            seen.extend(rows(&client, TOTALS).await.ok());
            (left == json!([[round]])).then_some(())
        };
        wait::until("expired rows are deleted", TIMEOUT, expired).await?;
        seen.push(rows(&client, TOTALS).await?);
        ensure!(seen.iter().all(|totals| *totals == json!([[10 * round, 45 * round]])), "round {round}: {seen:?}");
    }
    ensure!(rows(&client, "FROM peak").await? == json!([[9]]));
    run(&client, "DELETE FROM t").await?;
    ensure!(rows(&client, TOTALS).await? == json!([[54, 270]]), "only rows that have not expired leave the view");
    Ok(())
}
