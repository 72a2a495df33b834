//! Measures a query of a materialized view beside the same query of a plain view, while the source changes.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use raftduck_model::limits::INTERNAL_TIME;
use raftduck_terminal::TextTable;
use raftduck_wire::client::{Client, ClientConfig};
use raftduck_wire::http::{SqlRequest, media};

use super::settle::settle;
use super::{Bench, Target, median, print_goal};

const CREATE: &str = "CREATE TABLE samples (ts TIMESTAMP, sensor VARCHAR, value BIGINT) PARTITIONED BY (sensor)";
const HOURLY: &str = "SELECT time_bucket(INTERVAL 1 HOUR, ts) AS hour, sensor, count(*) AS n, avg(value) AS mean, \
                      max(value) AS peak FROM samples GROUP BY ALL";
const SENSORS: u64 = 100;
const MONTH_MICROS: u64 = 30 * 86_400_000_000;
const STATEMENT_ROWS: u64 = 500_000;
const RUNS: u64 = 5;

pub(crate) async fn run(bench: &Bench<'_>, target: &Target) -> anyhow::Result<()> {
    let client = target.client(ClientConfig { attempt_timeout: INTERNAL_TIME, ..ClientConfig::default() })?;
    let rows = bench.options.rows;
    print_line!("rollup: {rows} samples of {SENSORS} sensors over 30 days, by sensor and hour");
    let insert = |from: u64, to: u64| {
        format!(
            "INSERT INTO samples SELECT make_timestamp(i * {}), 'sensor ' || i % {SENSORS}, hash(i) % 1000 \
             FROM range({from}, {to}) AS numbers(i)",
            MONTH_MICROS / rows.max(1)
        )
    };
    timed(&client, CREATE).await?;
    for from in (0..rows).step_by(STATEMENT_ROWS as usize) {
        timed(&client, &insert(from, rows.min(from + STATEMENT_ROWS))).await?;
    }
    settle(target).await?;
    timed(&client, &format!("CREATE VIEW plain AS {HOURLY}")).await?;
    let (_, created) = timed(&client, &format!("CREATE MATERIALIZED VIEW stored AS {HOURLY}")).await?;
    print_line!("  {:<32} {:>8.1} s", "CREATE MATERIALIZED VIEW", created.as_secs_f64());

    // A write before each query also keeps the stores from answering from their caches.
    let late = |run| insert(run * rows / RUNS, run * rows / RUNS + 1_000);
    let ratio = compare(&client, "after 1,000 late rows", &late).await?;
    print_goal(ratio >= 20.0, "20 times as fast as on the source's rows")?;
    let delete = |run| format!("DELETE FROM samples WHERE ts < TIMESTAMP '1970-01-01' + to_minutes({run} + 1)");
    compare(&client, "after a DELETE of the oldest", &delete).await?;
    let (_, refreshed) = timed(&client, "REFRESH MATERIALIZED VIEW stored").await?;
    print_line!("  {:<32} {:>8.1} s", "REFRESH after these", refreshed.as_secs_f64());
    Ok(())
}

/// Queries both views after each change. Prints the median times, and returns how many times as fast the stored one is.
async fn compare(client: &Client, name: &str, change: &dyn Fn(u64) -> String) -> anyhow::Result<f64> {
    let query =
        |view| format!("SELECT hour::DATE, sum(n), round(avg(mean), 6), max(peak) FROM {view} GROUP BY 1 ORDER BY 1");
    let (mut stored, mut plain) = (Vec::new(), Vec::new());
    for run in 0..RUNS {
        timed(client, &change(run)).await?;
        // The first query waits until the change is applied, which is no cost of either view.
        timed(client, "SELECT count(*) FROM samples").await?;
        let (found, expected) = (timed(client, &query("stored")).await?, timed(client, &query("plain")).await?);
        let [found_rows, expected_rows] =
            [&found.0, &expected.0].map(|ipc| TextTable::from_ipc(ipc).map(|all| all.rows));
        ensure!(found_rows? == expected_rows?, "the materialized view differs from its query");
        stored.push(found.1);
        plain.push(expected.1);
    }
    let [stored, plain] = [stored, plain].map(|times| median(times).as_secs_f64() * 1e3);
    print_line!("  {name:<32} {stored:>8.1} ms, plain view {plain:>8.1} ms, {:.1} times as fast", plain / stored);
    Ok(plain / stored)
}

async fn timed(client: &Client, sql: &str) -> anyhow::Result<(bytes::Bytes, Duration)> {
    let request = SqlRequest { timeout_ms: Some(INTERNAL_TIME.as_millis() as u64), ..SqlRequest::new(sql) };
    let (format, began) = (if sql.starts_with("SELECT") { media::ARROW } else { media::JSON }, Instant::now());
    Ok((client.bytes(&request, format).await.with_context(|| sql.to_owned())?, began.elapsed()))
}
