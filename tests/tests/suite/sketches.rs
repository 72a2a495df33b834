//! Views of percentiles and distinct counts stay within their errors, whatever happens to their table.

use anyhow::{Context, Result, ensure};
use raftduck_tests::cluster::{Cluster, ClusterConfig, TIMEOUT};
use raftduck_tests::content::rows;
use raftduck_tests::wait;
use raftduck_wire::client::Client;
use raftduck_wire::http::SqlRequest;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

const VIEW: &str = "SELECT kind, approx_quantile(v, 0.95) AS p95, approx_quantile(v, [0.1, 0.5]) FILTER (id % 2 = 0) AS low, \
    approx_count_distinct(id // 3) AS n, percentile_agg(v) AS spread, hyperloglog(256, id) AS ids FROM events GROUP BY kind";

async fn run(client: &Client, sql: &str) -> Result<()> {
    client.statement::<Value>(&SqlRequest::new(sql), None).await.map(drop).with_context(|| sql.to_owned())
}

async fn start(workers: u16, options: &str) -> Result<(Cluster, Client)> {
    let config = ClusterConfig { workers, partitions: 6, ..ClusterConfig::default() };
    let (cluster, client) = Cluster::start_with(config).await?.with_client()?;
    run(&client, "CREATE TABLE events (id BIGINT, ts TIMESTAMP, kind INTEGER, v DOUBLE) PARTITIONED BY (id)").await?;
    run(&client, &format!("CREATE MATERIALIZED VIEW sketched WITH ({options}) AS {VIEW}")).await?;
    Ok((cluster, client))
}

/// The rows with ids from `first`. Their values have both signs and many magnitudes, and some are zero or NULL.
fn events(first: u64, count: u64) -> String {
    format!(
        "SELECT i AS id, if(i % 4 = 0, TIMESTAMP '2200-01-01', TIMESTAMP '2010-01-01') AS ts, (i % 3)::INTEGER AS kind, \
         nullif((hash(i) % 9)::INTEGER - 2, 6) * exp(hash(i, 1) % 2000 / 100 - 10) AS v \
         FROM range({first}, {first} + {count}) AS ids(i)"
    )
}

/// Compares the view with exact aggregates of these rows, and with the sketches that are made from them at once.
async fn check(client: &Client, all: &str) -> Result<()> {
    let sql = format!(
        "SELECT count(*), bool_and(abs(p95 - exact_p95) <= abs(exact_p95) / 100), \
            bool_and(abs(low[1] - exact_low) <= abs(exact_low) / 100), bool_and(abs(n - exact_n) <= exact_n * 0.065), \
            bool_and(spread = whole_spread AND ids = whole_ids) \
         FROM sketched JOIN (\
            SELECT kind, quantile_disc(v, 0.95) AS exact_p95, quantile_disc(v, 0.1) FILTER (id % 2 = 0) AS exact_low, \
                count(DISTINCT id // 3) AS exact_n, percentile_agg(v) AS whole_spread, hyperloglog(256, id) AS whole_ids \
            FROM {all} GROUP BY kind) USING (kind)"
    );
    let found = rows(client, &sql).await?;
    ensure!(found == json!([[3, true, true, true, true]]), "{found}");
    let merged = rows(client, "SELECT rollup(spread), rollup(ids) FROM sketched").await?;
    ensure!(merged == rows(client, &format!("SELECT percentile_agg(v), hyperloglog(256, id) FROM {all}")).await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_view_follows_its_table_on_five_workers() -> Result<()> {
    let (_cluster, client) = start(5, "refresh = 'incremental'").await?;
    let mut random = StdRng::seed_from_u64(1);
    for step in 0..6 {
        run(&client, &format!("INSERT INTO events {}", events(2_000 * step, 2_000))).await?;
        check(&client, "events").await?;
        let before = rows(&client, "FROM sketched ORDER BY kind").await?;
        run(&client, "REFRESH MATERIALIZED VIEW sketched").await?;
        ensure!(rows(&client, "FROM sketched ORDER BY kind").await? == before, "step {step}");
        let some = format!("WHERE id % 11 = {}", random.random_range(0..11));
        match step % 3 {
            1 => run(&client, &format!("UPDATE events SET v = v * -3 {some}")).await?,
            2 => run(&client, &format!("DELETE FROM events {some}")).await?,
            _ => {}
        }
    }
    check(&client, "events").await?;
    let plan = rows(&client, "EXPLAIN SELECT kind, percentile_agg(v) FROM events GROUP BY kind").await?.to_string();
    ensure!(plan.contains("ships answers"), "stores send their rows instead of sketches: {plan}");
    let plan = rows(&client, "EXPLAIN SELECT percentile_agg(v) OVER (PARTITION BY id) FROM events").await?.to_string();
    ensure!(plan.contains("with OVER"), "stores run the window: {plan}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_history_keeps_the_sketches_of_expired_rows() -> Result<()> {
    let (_cluster, client) = start(1, "keep_history").await?;
    run(&client, "ALTER TABLE events SET (retention = '16 seconds')").await?;
    for round in 1..=2 {
        run(&client, &format!("INSERT INTO events {}", events(4_000 * (round - 1), 4_000))).await?;
        let left = json!([[1_000 * round]]);
        let expired = async || rows(&client, "SELECT count(*) FROM events").await.ok().filter(|found| *found == left);
        wait::until("expired rows are deleted", TIMEOUT, expired).await?;
        check(&client, &format!("({})", events(0, 4_000 * round))).await?;
    }
    Ok(())
}
