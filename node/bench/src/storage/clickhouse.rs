//! Measures the jobs on a large table in a ClickHouse server, which generates rows of the same kind.

use std::time::Instant;

use anyhow::{Context, ensure};

use super::RUNS;
use super::traces::{MODULUS, SPREAD, TENANTS, micros, older_half, uuid};
use crate::median;

const TABLE: &str = "raftduck_bench_traces";

/// `url` is that of its HTTP interface.
pub(super) async fn measure(url: &str, rows: u64) -> anyhow::Result<()> {
    let server = Server { url, client: reqwest::Client::new() };
    server
        .run(format!(
            "CREATE OR REPLACE TABLE {TABLE} (ts DateTime64(6), tenant Int32, trace_id UUID, kind LowCardinality(String),
             amount Int64, INDEX ids trace_id TYPE bloom_filter(0.001) GRANULARITY 1) ENGINE = MergeTree ORDER BY tenant"
        ))
        .await?;
    let bits = format!("leftPad(hex(toUInt64(toInt128(number) * {SPREAD} % {MODULUS})), 16, '0')");
    let insert = format!(
        "INSERT INTO {TABLE} SELECT fromUnixTimestamp64Micro(toInt64(number * {})), intHash64(number) % {TENANTS},
         toUUID(repeat({bits}, 2)), ['view', 'click', 'cart', 'buy'][1 + intHash32(number) % 4], intHash64(3 * number) % 10000
         FROM numbers({rows})",
        micros(1)
    );
    server.run(insert).await?;
    // Merges in the background would take the queries' cores.
    server.run(format!("OPTIMIZE TABLE {TABLE} FINAL")).await?;
    server.time("a scan", RUNS, |run| format!("SELECT kind, sum(amount + {run}) FROM {TABLE} GROUP BY kind")).await?;
    server.time("one tenant's rows", RUNS, |run| format!("SELECT * FROM {TABLE} WHERE tenant = {}", 7 * run)).await?;
    let by_id = |run| format!("SELECT * FROM {TABLE} WHERE trace_id = '{}' LIMIT 9", uuid(run * (rows / RUNS)));
    server.time("a row by the index", RUNS, by_id).await?;
    let delete = format!("DELETE FROM {TABLE} WHERE ts < fromUnixTimestamp64Micro(toInt64({}))", older_half(rows));
    server.time("DELETE of the older half", 1, |_| delete.clone()).await?;
    server.time("TRUNCATE", 1, |_| format!("TRUNCATE TABLE {TABLE}")).await?;
    server.run(format!("DROP TABLE {TABLE} SYNC")).await
}

struct Server<'a> {
    url: &'a str,
    client: reqwest::Client,
}

impl Server<'_> {
    async fn run(&self, sql: String) -> anyhow::Result<()> {
        let answer = self.client.post(self.url).body(sql).send().await.context("ClickHouse does not answer")?;
        let (status, body) = (answer.status(), answer.text().await?);
        ensure!(status.is_success(), "ClickHouse answers {status}: {body}");
        Ok(())
    }

    async fn time(&self, name: &str, runs: u64, sql: impl Fn(u64) -> String) -> anyhow::Result<()> {
        let mut times = Vec::new();
        for run in 0..runs {
            let began = Instant::now();
            self.run(sql(run)).await?;
            times.push(began.elapsed());
        }
        print_line!("  {name:<28} {:>8.1} ms in ClickHouse", median(times).as_secs_f64() * 1e3);
        Ok(())
    }
}
