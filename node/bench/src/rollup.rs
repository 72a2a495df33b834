//! Measures queries of materialized views beside the same queries of plain views, while their tables change.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use raftduck_model::limits::INTERNAL_TIME;
use raftduck_terminal::TextTable;
use raftduck_wire::client::{Client, ClientConfig};
use raftduck_wire::http::{SqlRequest, media};

use super::settle::settle;
use super::{Bench, Target, median, print_goal};

const TABLES: [&str; 2] = [
    "CREATE TABLE samples (ts TIMESTAMP, sensor VARCHAR, value BIGINT) PARTITIONED BY (sensor)",
    "CREATE TABLE sensors (sensor VARCHAR PRIMARY KEY, floor INTEGER)",
];
const SENSORS: u64 = 100;
/// A latency in microseconds for the number `i`. It is log-logistic, with a median of 50 ms and a long tail.
const LATENCY: &str = "(50000 * pow(1e6 / (hash(i) % 999999 + 1) - 1, 0.4))::BIGINT";
const MONTH_MICROS: u64 = 30 * 86_400_000_000;
const STATEMENT_ROWS: u64 = 500_000;
/// So many statements load at once, so that the gateway and the workers do not wait for each other.
const LOADERS: usize = 3;
const RUNS: u64 = 5;

/// The query of the views `stored` and `plain`, and the one that reads them.
struct Rollup {
    title: &'static str,
    query: &'static str,
    /// It has `$view` in place of the name.
    summary: &'static str,
    /// By how much the numbers from the two views may differ, relatively.
    tolerance: f64,
}

const HOURLY: Rollup = Rollup {
    title: "count, mean and maximum by sensor and hour",
    query: "SELECT time_bucket(INTERVAL 1 HOUR, ts) AS hour, sensor, count(*) AS n, avg(value) AS mean, \
            max(value) AS peak FROM samples GROUP BY ALL",
    summary: "SELECT hour::DATE, sum(n), round(avg(mean), 6), max(peak) FROM $view GROUP BY 1 ORDER BY 1",
    tolerance: 0.0,
};
const PERCENTILE: Rollup = Rollup {
    title: "p95 by hour",
    query: "SELECT time_bucket(INTERVAL 1 HOUR, ts) AS hour, approx_quantile(value, 0.95) AS p95 FROM samples GROUP BY ALL",
    summary: "SELECT hour::DATE, avg(p95) FROM $view GROUP BY 1 ORDER BY 1",
    tolerance: 0.02,
};
const JOIN: Rollup = Rollup {
    title: "count and sum by hour and the sensor's floor, from a join",
    query: "SELECT time_bucket(INTERVAL 1 HOUR, ts) AS hour, floor, count(*) AS n, sum(value) AS total \
            FROM samples JOIN sensors USING (sensor) GROUP BY ALL",
    summary: "SELECT hour::DATE, floor, sum(n), sum(total) FROM $view GROUP BY ALL ORDER BY ALL",
    tolerance: 0.0,
};

pub(crate) async fn run(bench: &Bench<'_>, target: &Target) -> anyhow::Result<()> {
    let client = &target.client(ClientConfig { attempt_timeout: INTERNAL_TIME, ..ClientConfig::default() })?;
    let rows = bench.options.rows;
    print_line!("rollup: {rows} samples of {SENSORS} sensors over 30 days");
    let insert = |from: u64, to: u64| {
        format!(
            "INSERT INTO samples SELECT make_timestamp(i * {}), 'sensor ' || i % {SENSORS}, {LATENCY} \
             FROM range({from}, {to}) AS numbers(i)",
            MONTH_MICROS / rows.max(1)
        )
    };
    for table in TABLES {
        timed(client, table).await?;
    }
    timed(client, &format!("INSERT INTO sensors SELECT 'sensor ' || range, range % 10 FROM range({SENSORS})")).await?;
    let starts = (0..rows).step_by(STATEMENT_ROWS as usize);
    let loads = Vec::from_iter(starts.map(|from| insert(from, rows.min(from + STATEMENT_ROWS))));
    let load = |sql: String| async move { timed(client, &sql).await.map(drop) };
    stream::iter(loads).map(load).buffered(LOADERS).try_collect::<()>().await?;
    settle(target).await?;

    // A write before each query also keeps the stores from answering from their caches.
    let late = |run| insert(run * rows / RUNS, run * rows / RUNS + 1_000);
    PERCENTILE.create(client).await?;
    let ratio = PERCENTILE.compare(client, "after 1,000 late rows", &late).await?;
    print_goal(ratio >= 10.0, "a p95 10 times as fast as on the source's rows")?;

    JOIN.create(client).await?;
    JOIN.compare(client, "after 1,000 late rows", &late).await?;
    JOIN.compare(client, "after a new sensor", &|run| format!("INSERT INTO sensors VALUES ('new {run}', 0)")).await?;
    let moved = |run| format!("UPDATE sensors SET floor = floor + 1 WHERE sensor = 'sensor {run}'");
    JOIN.compare(client, "after an UPDATE of a sensor", &moved).await?;
    print_time(client, "REFRESH after these", "REFRESH MATERIALIZED VIEW stored").await?;

    HOURLY.create(client).await?;
    let ratio = HOURLY.compare(client, "after 1,000 late rows", &late).await?;
    print_goal(ratio >= 20.0, "20 times as fast as on the source's rows")?;
    let delete = |run| format!("DELETE FROM samples WHERE ts < TIMESTAMP '1970-01-01' + to_minutes({run} + 1)");
    HOURLY.compare(client, "after a DELETE of the oldest", &delete).await?;
    print_time(client, "REFRESH after these", "REFRESH MATERIALIZED VIEW stored").await
}

impl Rollup {
    /// Replaces both views, so that no other is refreshed beside them.
    async fn create(&self, client: &Client) -> anyhow::Result<()> {
        print_line!(" {}", self.title);
        timed(client, "DROP MATERIALIZED VIEW IF EXISTS stored").await?;
        timed(client, &format!("CREATE OR REPLACE VIEW plain AS {}", self.query)).await?;
        let create = format!("CREATE MATERIALIZED VIEW stored WITH (refresh = 'incremental') AS {}", self.query);
        print_time(client, "CREATE MATERIALIZED VIEW", &create).await
    }

    /// Queries both views after each change. Prints the median times, and returns how many times as fast the stored one is.
    async fn compare(&self, client: &Client, name: &str, change: &dyn Fn(u64) -> String) -> anyhow::Result<f64> {
        let query = |view: &str| self.summary.replace("$view", view);
        let (mut stored, mut plain) = (Vec::new(), Vec::new());
        for run in 0..RUNS {
            timed(client, &change(run)).await?;
            // The first query waits until the change is applied, which is no cost of either view.
            timed(client, "SELECT (SELECT count(*) FROM samples), count(*) FROM sensors").await?;
            let (found, expected) = (timed(client, &query("stored")).await?, timed(client, &query("plain")).await?);
            let (cells, wanted) =
                (TextTable::from_ipc(&found.0)?.rows.concat(), TextTable::from_ipc(&expected.0)?.rows.concat());
            let is_same =
                cells.len() == wanted.len() && cells.iter().zip(&wanted).all(|(it, other)| self.are_close(it, other));
            ensure!(is_same, "the materialized view differs from its query");
            stored.push(found.1);
            plain.push(expected.1);
        }
        let [stored, plain] = [stored, plain].map(|times| median(times).as_secs_f64() * 1e3);
        print_line!("  {name:<32} {stored:>8.1} ms, plain view {plain:>8.1} ms, {:.1} times as fast", plain / stored);
        Ok(plain / stored)
    }

    fn are_close(&self, one: &str, other: &str) -> bool {
        match (one.parse::<f64>(), other.parse::<f64>()) {
            (Ok(one), Ok(other)) => (one - other).abs() <= self.tolerance * other.abs(),
            _ => one == other,
        }
    }
}

async fn print_time(client: &Client, name: &str, sql: &str) -> anyhow::Result<()> {
    let (_, time) = timed(client, sql).await?;
    print_line!("  {name:<32} {:>8.1} s", time.as_secs_f64());
    Ok(())
}

async fn timed(client: &Client, sql: &str) -> anyhow::Result<(bytes::Bytes, Duration)> {
    let request = SqlRequest { timeout_ms: Some(INTERNAL_TIME.as_millis() as u64), ..SqlRequest::new(sql) };
    let (format, began) = (if sql.starts_with("SELECT") { media::ARROW } else { media::JSON }, Instant::now());
    Ok((client.bytes(&request, format).await.with_context(|| sql.to_owned())?, began.elapsed()))
}
