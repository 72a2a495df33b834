//! Clients that read slowly or not at all must not affect others.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use raftduck_tests::cluster::{Cluster, TIMEOUT};
use raftduck_tests::content;
use raftduck_tests::launch::TOKEN;
use raftduck_wire::client::direct;
use raftduck_wire::client::{KeyIs, RowsOptions};
use raftduck_wire::http::{KeyWatchRequest, SqlRequest, media};
use reqwest::Response;
use tokio::time::timeout;

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn an_unread_response_does_not_block_others() -> Result<()> {
    let (_cluster, client) = Cluster::start().await?.with_client()?;
    client.ddl(content::CREATE).await?;
    // Rows for all partitions, whose leaders are on all stores.
    let write = async |number| {
        let rows = content::Batch { seed: 1, client: 0, number, rows: 1_000 }.body();
        client.insert("load", &rows, &RowsOptions::default()).await
    };
    write(0).await?;
    // 33 MB that cannot be compressed. Sending stops as soon as all buffers on the way are full.
    let large = SqlRequest::new("SELECT md5(concat(a.id, ' ', b.id)) AS text FROM load a, load b");
    let unread = client.stream(&large, media::CSV).await?;
    // The gateway ends the response after 30 seconds. A busy machine may not have written all batches by then.
    let begun = Instant::now();
    for number in (1..50).take_while(|_| begun.elapsed() < Duration::from_secs(15)) {
        write(number).await?;
        let value = number.to_string();
        client.put("count", value.clone(), KeyIs::Anything).await?;
        let read = client.value("count").await?.context("the key is gone")?.0;
        ensure!(read == value, "{read:?} and not {value}");
    }
    // If others had waited for this response, they would only be served after its end.
    let queries = client.queries().await?.queries;
    ensure!(queries.len() == 1, "the answer is not on its way any more: {queries:?}");
    drop(unread);
    Ok(())
}

/// The keys in the events, up to the key `last`.
async fn received_keys(mut events: Response, last: &str) -> Result<Vec<String>> {
    let mut text: Vec<u8> = Vec::new();
    let is_last = |text: &[u8]| {
        let end = text.get(text.len().saturating_sub(400)..).unwrap_or_default();
        String::from_utf8_lossy(end).contains(last)
    };
    while !is_last(&text) {
        text.extend_from_slice(&events.chunk().await?.context("the events ended")?);
    }
    // The lines look like `data: {"revision":7,"changes":[{"key":"large/0",`.
    let text = String::from_utf8(text)?;
    let told = text.lines().filter(|line| line.starts_with("data: "));
    Ok(told.filter_map(|line| line.split('"').nth(7)).map(str::to_owned).collect())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: cargo xtask stress"]
async fn stress_watchers_of_large_values_share_memory() -> Result<()> {
    const WATCHERS: usize = 200;
    const VALUES: usize = 8;
    /// Far less than a copy of the values for each watcher would take.
    const MAX_MEMORY: u64 = 256 << 20;
    let (mut cluster, client) = Cluster::start().await?.with_client()?;
    let (http, url) = (direct().build()?, format!("{}/v1/kv/watch", cluster.url()));
    let mut watching = Vec::new();
    // The watchers do not get this change, because it is acknowledged before they begin.
    client.put("large/before", "", KeyIs::Anything).await?;
    for _ in 0..WATCHERS {
        let wanted = KeyWatchRequest { prefix: Some("large/".to_owned()), key: None, after: None };
        let events = http.post(&url).bearer_auth(TOKEN).json(&wanted).send().await?;
        watching.push(events.error_for_status()?);
    }
    let before = cluster.peak_memory()?;
    let mut keys: Vec<String> = (0..VALUES).map(|number| format!("large/{number}")).collect();
    for key in &keys {
        client.put(key, "x".repeat(1_000_000), KeyIs::Anything).await?;
    }
    keys.push("large/end".to_owned());
    client.put("large/end", "", KeyIs::Anything).await?;
    // The clients read one after the other.
    for events in watching {
        let heard = timeout(TIMEOUT, received_keys(events, "large/end")).await??;
        ensure!(heard == keys, "a watcher received {heard:?}");
    }
    let grown: Vec<u64> = cluster.peak_memory()?.into_iter().map(|(role, now)| now - before[&role]).collect();
    ensure!(grown.iter().all(|grown| *grown < MAX_MEMORY), "the processes took {grown:?} bytes more");
    Ok(())
}
