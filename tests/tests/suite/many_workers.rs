//! With more workers than replicas, no store has all rows, and several stores answer a query together.

mod spread;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftduck_tests::cluster::{Cluster, ClusterConfig, Role, TIMEOUT};
use raftduck_tests::wait;
use raftduck_wire::client::Client;
use raftduck_wire::http::SqlRequest;
use serde_json::{Value, json};

const READINGS: u64 = 6_000;
const DEVICES: u64 = 40;
/// More rows than a store sends at once.
const TEXTS: u64 = 500_000;

/// Queries, their results, and a part of their plan that shows what the stores send.
fn queries_with_results() -> Vec<(&'static str, Value, &'static str)> {
    vec![
        ("SELECT count(*), min(id), max(id) FROM readings", json!([[6000, 0, 5999]]), "count_star()"),
        (
            "SELECT device % 4 AS site, count(*) AS n, avg(celsius) FROM readings GROUP BY site ORDER BY site",
            json!([[0, 1500, 2.0], [1, 1500, 2.0], [2, 1500, 2.0], [3, 1500, 2.0]]),
            "GROUP BY (device % 4)",
        ),
        ("SELECT count(DISTINCT device) FROM readings WHERE id < 12", json!([[12]]), "GROUP BY device"),
        ("SELECT id FROM readings ORDER BY id DESC LIMIT 2 OFFSET 1", json!([[5998], [5997]]), "LIMIT 3"),
        (
            "SELECT name, count(*) FROM readings JOIN devices d ON device = d.id WHERE name LIKE 'device 1_' GROUP BY name
             ORDER BY name LIMIT 1",
            json!([["device 10", 150]]),
            // Stores either get the devices, or are asked for the matching readings. It depends on which sizes are
            // known.
            "devices",
        ),
        (
            "SELECT count(*), sum(celsius) FROM readings r JOIN notes n ON r.id = n.id WHERE n.id % 2 = 0",
            json!([[1000, 2000.0]]),
            "ships answers: SELECT count_star()",
        ),
        (
            "SELECT count(*) FROM readings r WHERE NOT EXISTS (SELECT 1 FROM notes n WHERE n.id = r.id)",
            json!([[4000]]),
            "ships answers: SELECT count_star()",
        ),
        (
            "PIVOT (SELECT device % 3 AS d, celsius FROM readings WHERE id < 10) ON d GROUP BY celsius ORDER BY celsius LIMIT 1",
            json!([[0.0, 1, 0, 1]]),
            "ships answers: SELECT celsius AS key0",
        ),
        (
            "SELECT id, celsius FROM readings ORDER BY device DESC, id OFFSET 5998",
            json!([[5920, 0.0], [5960, 0.0]]),
            "the gateway merges them",
        ),
        ("SELECT median(id) FROM readings", json!([[2999.5]]), "ships SELECT id FROM readings"),
        // Groups and windows whose rows are on several stores.
        (
            "SELECT device, median(id) FROM readings GROUP BY device ORDER BY device LIMIT 2",
            json!([[0, 2980.0], [1, 2981.0]]),
            "exchanges readings_given by device: ",
        ),
        (
            "SELECT id, lag(id) OVER (PARTITION BY device ORDER BY id) FROM readings ORDER BY id DESC LIMIT 1",
            json!([[5999, 5959]]),
            "exchanges readings_given by device: ",
        ),
        (
            "SELECT device, max(name), median(r.id) FROM readings r JOIN devices d ON device = d.id GROUP BY device
             ORDER BY device LIMIT 1",
            json!([[0, "device 0", 2980.0]]),
            "exchanges devices_given by id: ",
        ),
        (
            "SELECT device // 2 AS pair, median(id) FROM readings GROUP BY pair ORDER BY pair LIMIT 2",
            json!([[0, 2980.5], [1, 2982.5]]),
            "exchanges readings_given by shuffle_key: ",
        ),
        (
            "SELECT celsius, median(id) FROM readings GROUP BY celsius ORDER BY celsius LIMIT 1",
            json!([[0.0, 2997.5]]),
            "exchanges readings_given by shuffle_key: ",
        ),
        (
            "SELECT device + 1 AS next FROM readings EXCEPT SELECT device FROM readings",
            json!([[40]]),
            "exchanges readings_given by shuffle_key: ",
        ),
        // All rows with the same key are in one partition, so each of its stores can answer alone.
        ("SELECT celsius FROM readings WHERE id = 7", json!([[2.0]]), "Local: "),
        ("SELECT r.id, note FROM readings r JOIN notes n ON r.id = n.id WHERE n.id = '6'", json!([[6, "seen"]]), "Local: "),
    ]
}

async fn load(client: &Client) -> Result<()> {
    // No size is known before the first checkpoint, and then the older table is sent to the stores.
    client.ddl("CREATE TABLE devices (id BIGINT, name VARCHAR) PARTITIONED BY (id)").await?;
    client.ddl("CREATE TABLE notes (id INTEGER, note VARCHAR) PARTITIONED BY (id)").await?;
    client.ddl("CREATE TABLE readings (id BIGINT, device INTEGER, celsius DOUBLE) PARTITIONED BY (id)").await?;
    for insert in [
        format!("INSERT INTO readings SELECT i, i % {DEVICES}, i % 5 FROM range({READINGS}) r(i)"),
        format!("INSERT INTO devices SELECT i, 'device ' || i FROM range({DEVICES}) r(i)"),
        format!("INSERT INTO notes SELECT i, 'seen' FROM range({}) r(i)", READINGS / 3),
    ] {
        client.insert_sql(&SqlRequest::new(insert), None).await?;
    }
    Ok(())
}

async fn check_results(client: &Client) -> Result<()> {
    for (sql, expected, plan) in queries_with_results() {
        let answer = client.query(&SqlRequest::new(sql)).await?;
        ensure!(json!(answer.rows) == expected && !answer.is_partial, "{sql}: {answer:?}");
        let explained = client.query(&SqlRequest::new(format!("EXPLAIN {sql}"))).await?;
        ensure!(json!(explained.rows).to_string().contains(plan), "{sql}: {:?}", explained.rows);
    }
    Ok(())
}

/// `EXPLAIN ANALYZE` shows what the stores read and sent, even if they still have the result in their caches.
async fn check_explain_analyze(client: &Client) -> Result<()> {
    let sql = "SELECT median(id) FROM readings WHERE id < 5000";
    client.query(&SqlRequest::new(sql)).await?;
    let answer = client.query(&SqlRequest::new(format!("EXPLAIN ANALYZE {sql}"))).await?;
    let (last, plan) = answer.rows.split_last().context("no rows")?;
    let by_stores = plan.iter().filter(|row| row[5].as_str().is_some_and(|text| text.contains("by store")));
    let figures: Vec<_> = by_stores.filter_map(|row| row[2].as_u64().zip(row[4].as_u64())).collect();
    let sent = figures.iter().map(|(sent, _)| sent).sum::<u64>();
    let have_read = figures.iter().all(|(_, read)| *read > 0);
    ensure!(figures.len() > 1 && sent == 5000 && have_read && last[2] == 1, "{answer:?}");
    let place = |part: &str| plan.iter().position(|row| row[5].as_str().is_some_and(|text| text.contains(part)));
    let places = ["─ by store 127.0.0.1:", "─ scan ", "─ on the gateway", "─ ungrouped aggregate"].map(place);
    ensure!(places[0].is_some() && places.is_sorted() && place("_part").is_none(), "{answer:?}");
    Ok(())
}

/// A store finds a text that is not a number after it has already sent rows.
async fn check_late_error(client: &Client) -> Result<()> {
    client.ddl("CREATE TABLE texts (id BIGINT, text VARCHAR) PARTITIONED BY (id)").await?;
    let last = TEXTS - 1;
    let insert = format!(
        "INSERT INTO texts SELECT i, if(i = {last}, 'none', i::VARCHAR) FROM range({TEXTS}) r(i) ORDER BY i = {last}"
    );
    client.insert_sql(&SqlRequest::new(insert), None).await?;
    let question = "SELECT median(id) FROM texts WHERE text::INTEGER >= 0";
    let error = client.query(&SqlRequest::new(question)).await.err().context("'none' is a number")?.to_string();
    ensure!(error.contains("Could not convert") && !error.contains("did not all come"), "{error}");
    Ok(())
}

/// If a table is large, subqueries run before the rest of the statement, which then sees at least the same writes.
async fn check_early_subqueries(client: &Client) -> Result<()> {
    client.ddl("CREATE TABLE samples (id BIGINT, a DOUBLE, b DOUBLE) PARTITIONED BY (id)").await?;
    let insert = format!("INSERT INTO samples SELECT i, random(), random() FROM range({TEXTS}) r(i)");
    client.insert_sql(&SqlRequest::new(insert), None).await?;
    let sql = "SELECT count(*), max(id) FROM samples WHERE id > (SELECT max(id) - 10 FROM samples)";
    // The size of the table is known after the first checkpoint.
    wait::until("a subquery runs first", TIMEOUT, async || {
        let plan = client.query(&SqlRequest::new(format!("EXPLAIN ANALYZE {sql}"))).await.ok()?;
        json!(plan.rows).to_string().contains("First: ").then_some(())
    })
    .await?;
    for (count, last) in [(10, TEXTS - 1), (1, 2 * TEXTS), (2, 2 * TEXTS + 1)] {
        let answer = client.query(&SqlRequest::new(sql)).await?;
        ensure!(json!(answer.rows) == json!([[count, last]]), "{answer:?}");
        let next = last.max(2 * TEXTS - 1) + 1;
        client.insert_sql(&SqlRequest::new(format!("INSERT INTO samples VALUES ({next}, 0, 0)")), None).await?;
    }
    Ok(())
}

/// Stores get the join keys of a small table, and send only the rows of `samples` that have a match.
async fn check_semi_joins(client: &Client) -> Result<()> {
    // The keys must not get the name of this table.
    client.ddl("CREATE TABLE keys_1 (n SMALLINT)").await?;
    let insert = "INSERT INTO keys_1 VALUES (5), (7), (7), (-1), (NULL)";
    client.insert_sql(&SqlRequest::new(insert), None).await?;
    for (condition, expected) in [("true", json!([[3, 7.0]])), ("n > 7", json!([[0, null]]))] {
        let sql = format!("SELECT count(*), median(id) FROM samples JOIN keys_1 ON id = n WHERE {condition}");
        // The plan depends on the sizes of the tables, which are known after their first checkpoint.
        let answer = wait::until("stores send few samples", TIMEOUT, async || {
            let answer = client.query(&SqlRequest::new(&sql)).await.ok()?;
            (answer.statistics.bytes_from_stores < 10_000).then_some(answer)
        })
        .await?;
        ensure!(json!(answer.rows) == expected, "{sql}: {answer:?}");
    }
    Ok(())
}

/// What stores send to the gateway does not grow with the table, if they can do a statement's work. A join with a
/// small table is left out: its plan depends on which sizes are known by then.
async fn check_bytes_from_stores(client: &Client) -> Result<()> {
    const REDUCED: [&str; 8] = [
        "SELECT count(*), avg(n), stddev(n) FROM growing",
        "SELECT device, sum(n) FILTER (n % 2 = 0) FROM growing GROUP BY device",
        "SELECT device, count(*) FROM growing GROUP BY ROLLUP (device)",
        "SELECT count(DISTINCT device) FROM growing",
        "SELECT * FROM growing WHERE n < 100",
        "SELECT * FROM growing ORDER BY n DESC LIMIT 10",
        "SELECT sum(a.n + b.n) FROM growing a JOIN growing b USING (id)",
        "SELECT max(r) FROM (SELECT rank() OVER (PARTITION BY id ORDER BY n) AS r FROM growing)",
    ];
    const NOT_REDUCED: &str = "SELECT median(n) FROM growing";
    client.ddl("CREATE TABLE growing (id BIGINT, device INTEGER, n BIGINT) PARTITIONED BY (id)").await?;
    let bytes_after = async |from: u64, to: u64| {
        let insert = format!("INSERT INTO growing SELECT i, i % {DEVICES}, i FROM range({from}, {to}) r(i)");
        client.insert_sql(&SqlRequest::new(insert), None).await?;
        let mut bytes = Vec::new();
        for sql in REDUCED.into_iter().chain([NOT_REDUCED]) {
            bytes.push((sql, client.query(&SqlRequest::new(sql)).await?.statistics.bytes_from_stores));
        }
        anyhow::Ok(bytes)
    };
    let (few, many) = (bytes_after(0, 10_000).await?, bytes_after(10_000, 200_000).await?);
    for ((sql, few), (_, many)) in few.into_iter().zip(many) {
        // Each store that is asked sends its own groups, and their number can change.
        let has_grown = many > 3 * few;
        ensure!(few > 0 && has_grown == (sql == NOT_REDUCED), "{sql}: {few} bytes, and {many} for 20 times the rows");
    }
    Ok(())
}

/// Gateways and stores cache small tables. Each change must invalidate the caches.
async fn check_cache_invalidation(client: &Client) -> Result<()> {
    let sql = "SELECT name, count(*) FROM readings JOIN devices d ON device = d.id WHERE d.id < 2 GROUP BY name ORDER BY name";
    wait_for_plan(client, sql, "gives every store").await?;
    let each = READINGS / DEVICES;
    let mut expected = json!([["device 0", each], ["device 1", each]]);
    for round in 0..12 {
        for _ in 0..3 {
            let answer = client.query(&SqlRequest::new(sql)).await?;
            ensure!(json!(answer.rows) == expected, "round {round}: {answer:?}, not {expected}");
        }
        let name = format!("round {round:02}");
        let change = match round % 3 {
            0 => {
                expected = json!([["device 1", each], [&name, each]]);
                format!("UPDATE devices SET name = '{name}' WHERE id = 0")
            }
            1 => {
                expected = json!([["device 1", each]]);
                "DELETE FROM devices WHERE id = 0".to_owned()
            }
            _ => {
                expected = json!([["device 1", each], [&name, each]]);
                format!("INSERT INTO devices VALUES (0, '{name}')")
            }
        };
        client.insert_sql(&SqlRequest::new(change), None).await?;
    }
    client.insert_sql(&SqlRequest::new("UPDATE devices SET name = 'device 0' WHERE id = 0"), None).await?;
    Ok(())
}

/// Waits until a statement's plan has this part. Plans depend on the sizes of tables, which are known after their first
/// checkpoint.
async fn wait_for_plan(client: &Client, sql: &str, part: &str) -> Result<()> {
    wait::until(&format!("the plan has {part:?}"), TIMEOUT, async || {
        let plan = client.query(&SqlRequest::new(format!("EXPLAIN {sql}"))).await.ok()?;
        json!(plan.rows).to_string().contains(part).then_some(())
    })
    .await
}

/// Stores are given the groups of all sales, and a table that is large enough for them to keep it. Neither may be used
/// after a change.
async fn check_large_given_tables(client: &Client) -> Result<()> {
    for (table, rows) in [
        ("badges", "SELECT i AS id, md5(i::VARCHAR) AS code FROM range(4000) r(i)"),
        ("buyers", "SELECT i AS id, md5(i::VARCHAR) AS name, sha256(i::VARCHAR) AS note FROM range(60000) r(i)"),
        ("sales", "SELECT i AS id, i % 4000 AS buyer, random() AS a, random() AS b FROM range(800000) r(i)"),
    ] {
        let create = format!("CREATE TABLE {table} PARTITIONED BY (id) AS {rows}");
        client.insert_sql(&SqlRequest::new(create), None).await?;
    }
    let best = "SELECT count(*) AS n, b.id, name, note FROM sales JOIN buyers b ON buyer = b.id GROUP BY ALL
        ORDER BY n DESC, b.id LIMIT 1";
    let coded = "SELECT count(*) FILTER (code = buyer::VARCHAR) FROM sales JOIN badges b ON buyer = b.id";
    wait_for_plan(client, best, "gives every store groups").await?;
    wait_for_plan(client, coded, "gives every store badges_given").await?;
    for round in 0..3 {
        for _ in 0..3 {
            let rows = client.query(&SqlRequest::new(best)).await?.rows;
            ensure!(rows.len() == 1 && json!(rows[0][..2]) == json!([200 + round, 7 * round.min(1)]), "{rows:?}");
            let rows = client.query(&SqlRequest::new(coded)).await?.rows;
            ensure!(json!(rows) == json!([[200 * round]]), "round {round}: {rows:?}");
        }
        for change in [
            "INSERT INTO sales VALUES (-1, 7, 0, 0)".to_owned(),
            format!("UPDATE badges SET code = id::VARCHAR WHERE id = {round}"),
        ] {
            client.insert_sql(&SqlRequest::new(change), None).await?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn five_workers_answer_as_one_also_when_one_is_gone() -> Result<()> {
    // Stores exchange the rows of tables of any size.
    let control_flags = &["--exchange-from=0B"];
    let config = ClusterConfig { workers: 5, control_flags, ..ClusterConfig::default() };
    let (mut cluster, client) = Cluster::start_with(config).await?.with_client()?;
    load(&client).await?;
    check_results(&client).await?;
    check_explain_analyze(&client).await?;
    check_late_error(&client).await?;
    check_early_subqueries(&client).await?;
    check_semi_joins(&client).await?;
    check_large_given_tables(&client).await?;
    check_bytes_from_stores(&client).await?;

    cluster.process(Role::Worker(3))?.kill()?;
    let without = cluster.client(Duration::from_secs(10))?;
    wait::until("a question is answered without the worker", TIMEOUT, async || {
        let answer = without.query(&SqlRequest::new("SELECT count(*) FROM readings")).await.ok()?;
        (!answer.is_partial).then_some(())
    })
    .await?;
    check_results(&client).await?;
    // This comes last: its changes can make the devices take more blocks than the readings, which changes plans.
    check_cache_invalidation(&client).await
}
