//! Whatever clients send and query, no process uses a gibibyte of memory.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use raftduck_tests::cluster::{Cluster, ClusterConfig, TIMEOUT};
use raftduck_tests::content::rows;
use raftduck_tests::launch::TOKEN;
use raftduck_tests::{process, wait};
use raftduck_wire::client::direct;
use raftduck_wire::http::{SqlRequest, media};
use reqwest::StatusCode;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The most resident memory that a process and its children may have at any time.
const MAX_MEMORY: u64 = 1 << 30;
/// How often memory is measured.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long the load lasts, unless `RAFTDUCK_MEMORY_SECONDS` is set.
const SECONDS: u64 = 8;
const COLUMNS: usize = 1_600;

struct Sender {
    http: reqwest::Client,
    base: String,
}

impl Sender {
    /// Sends a request, and returns the status once the whole response was read. A request with an unknown outcome is
    /// sent again under its idempotency key, as the response demands, because this test is not about the speed of the
    /// machine.
    async fn send(&self, path: &str, kind: &str, accept: &str, body: String) -> Result<StatusCode> {
        let body = Bytes::from(body);
        let (mut key, give_up) = (None, Instant::now() + 5 * TIMEOUT);
        loop {
            let (status, problem) = self.send_once(path, kind, accept, body.clone(), key.as_deref()).await?;
            // A response has a key if rows may have been stored. Then the request must be retried until it succeeds.
            let named = problem.as_ref().and_then(|problem| problem["idempotency_key"].as_str()).map(str::to_owned);
            key = named.or(key);
            if status.is_success() || key.is_none() || Instant::now() > give_up {
                // The request is too large, permanently or at the moment. Queries also fail if rows need their memory,
                // or if their time is over before the replica has applied all rows that they must see.
                let fine =
                    status.is_success() || key.is_none() && matches!(status.as_u16(), 413 | 429 | 503 | 504 | 507);
                ensure!(fine, "{path}: {status} {problem:?}");
                return Ok(status);
            }
        }
    }

    async fn send_once(
        &self,
        path: &str,
        kind: &str,
        accept: &str,
        body: Bytes,
        key: Option<&str>,
    ) -> Result<(StatusCode, Option<Value>)> {
        let request = self.http.post(format!("{}{path}", self.base)).bearer_auth(TOKEN);
        let request = request.header("content-type", kind).header("accept", accept);
        let request = key.into_iter().fold(request, |request, key| request.header("idempotency-key", key));
        let mut response = request.body(body).send().await?;
        let status = response.status();
        let mut text = Vec::new();
        loop {
            match response.chunk().await {
                Ok(Some(chunk)) if !status.is_success() => text.extend_from_slice(&chunk),
                Ok(Some(_)) => {}
                Ok(None) => break,
                // The query was ended after its response had begun, because rows needed its memory.
                Err(_) if path == "/v1/sql" => return Ok((StatusCode::INSUFFICIENT_STORAGE, None)),
                Err(error) => return Err(error.into()),
            }
        }
        Ok((status, serde_json::from_slice(&text).ok()))
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: cargo xtask stress"]
async fn stress_wide_sparse_rows_wide_answers_and_large_requests_take_no_process_a_gibibyte() -> Result<()> {
    let (worker_memory, control_memory, apply_settings) = ("256MiB", "256MiB", ClusterConfig::MIXED_APPLY_SETTINGS);
    let config = ClusterConfig { worker_memory, control_memory, apply_settings, ..ClusterConfig::default() };
    let (mut cluster, client) = Cluster::start_with(config).await?.with_client()?;
    let columns: Vec<String> = (0..COLUMNS - 1).map(|column| format!("c{column} DOUBLE")).collect();
    client.ddl(&format!("CREATE TABLE wide (id BIGINT, {})", columns.join(", "))).await?;
    client.ddl("CREATE TABLE long (id BIGINT, text VARCHAR)").await?;
    let ids = cluster.process_ids();

    let seconds = std::env::var("RAFTDUCK_MEMORY_SECONDS").ok().and_then(|text| text.parse().ok()).unwrap_or(SECONDS);
    let end = Instant::now() + Duration::from_secs(seconds);
    let mut senders = JoinSet::new();
    for kind in 0..6_u64 {
        let sender =
            Sender { http: direct().timeout(Duration::from_secs(120)).build()?, base: cluster.url().to_owned() };
        senders.spawn(async move {
            let (mut written, mut round) = (0_u64, 0_u64);
            // On a busy machine, all requests of the first round may time out, and those leave no rows.
            while Instant::now() < end || round == 0 || kind == 2 && written == 0 && round < 10 {
                round += 1;
                let (path, body, rows) = match kind {
                    // Each row has a few bytes, but takes 13 KiB when it is unpacked. One in three requests is
                    // permanently too large.
                    0 | 1 => {
                        let rows = [500, 5_000, 40_000][round as usize % 3];
                        let row = |row: u64| format!("{{\"id\":{row},\"c{}\":1.5}}\n", row % 1_000);
                        ("/v1/tables/wide/rows", (0..rows).map(row).collect::<String>(), rows)
                    }
                    // All rows are in one partition.
                    2 => ("/v1/tables/wide/rows", "{\"id\":7}\n".repeat(2_000), 2_000),
                    3 => {
                        let text = "x".repeat(1_000);
                        let row = |row: u64| format!("{{\"id\":{row},\"text\":\"{text}\"}}\n");
                        ("/v1/tables/long/rows", (0..30_000).map(row).collect(), 0)
                    }
                    // The text differs each time, so that no cached result is used.
                    _ => ("/v1/sql", format!("SELECT * FROM wide LIMIT 5000 -- {kind}, {round}"), 0),
                };
                let (content, accept) = match kind {
                    4 => (media::TEXT, media::NDJSON),
                    5 => (media::TEXT, media::ARROW),
                    _ => (media::NDJSON, media::JSON),
                };
                if sender.send(path, content, accept, body).await?.is_success() {
                    written += rows;
                }
            }
            anyhow::Ok(written)
        });
    }
    let mut written = 0;
    let mut most = BTreeMap::new();
    let mut ticks = tokio::time::interval(POLL_INTERVAL);
    loop {
        tokio::select! {
            sent = senders.join_next() => match sent {
                Some(sent) => written += sent?.with_context(|| cluster.logs())?,
                None => break,
            },
            _ = ticks.tick() => for (role, id) in &ids {
                let now = id.map_or(0, process::process_tree_memory);
                most.entry(*role).and_modify(|most: &mut u64| *most = now.max(*most)).or_insert(now);
            },
        }
    }
    ensure!(written > 0, "nothing of it was taken");
    // Workers that are still applying their backlog give a partial result.
    let request = SqlRequest::new("SELECT count(*) FROM wide");
    let complete = async || client.query(&request).await.ok().filter(|result| !result.is_partial);
    let count = wait::until("a complete count", 3 * TIMEOUT, complete).await.with_context(|| cluster.logs())?.rows;
    ensure!(count == vec![vec![json!(written)]], "{written} rows were acknowledged, {count:?} are there");
    ensure!(cluster.process_ids() == ids, "a process ended: {}", cluster.logs());
    println!(
        "{written} wide rows; the most resident, in MiB: {:?}",
        most.values().map(|most| most >> 20).collect::<Vec<_>>()
    );
    ensure!(most.values().all(|most| *most < MAX_MEMORY), "a process took too much: {most:?}");
    Ok(())
}

/// This gateway may hold some 85 MB of rows.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: cargo xtask stress"]
async fn stress_a_new_table_may_get_more_rows_than_the_gateway_may_hold() -> Result<()> {
    let config = ClusterConfig { control_memory: "128MiB", ..ClusterConfig::default() };
    let (_cluster, client) = Cluster::start_with(config).await?.with_client()?;
    client.ddl("CREATE TABLE a (i BIGINT, s VARCHAR)").await?;
    for first in [0, 200_000] {
        let rows = format!("range({first}, {first} + 200000) r(i)");
        let sql = format!("INSERT INTO a SELECT i, repeat(md5(i::VARCHAR), 8) FROM {rows}");
        client.insert_sql(&SqlRequest::new(sql), None).await?;
    }
    client.ddl("CREATE TABLE c (i BIGINT, s VARCHAR)").await?;
    let spooled = client.insert_sql(&SqlRequest::new("INSERT INTO c FROM a"), None).await?;
    ensure!(spooled.rows == 400_000, "{spooled:?}");
    for again in [false, true] {
        let copy = SqlRequest::new("CREATE TABLE b PARTITIONED BY (i) AS FROM a");
        let copied = client.insert_sql(&copy, Some("copy")).await?;
        ensure!((copied.rows, copied.duplicate) == (400_000, again), "{copied:?}");
    }
    let found = rows(&client, "SELECT count(*), count(DISTINCT i), min(length(s)) FROM b").await?;
    ensure!(found == json!([[400_000, 400_000, 256]]), "{found}");
    Ok(())
}
