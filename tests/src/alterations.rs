//! A table whose columns are renamed and converted while clients write to it.
//!
//! Rows are written with the age 0, and each change of type adds 1 to it. So a row's age says when it took effect,
//! which has to be between its request and the response.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftduck_wire::client::{Client, ClientError, Rows, RowsOptions};
use raftduck_wire::http::{DdlAnswer, SqlRequest, media};
use tokio::sync::RwLock;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::cluster::{Cluster, TIMEOUT};
use crate::{check, wait};

const BATCH_ROWS: u64 = 24;
/// The pause between a client's writes, which leaves the processors to others.
const PAUSE: Duration = Duration::from_millis(100);
/// Well below the number of conversions that a table may have.
const MAX_CONVERSIONS: u64 = 200;

/// A batch's number, and how many conversions may have come before it.
type Written = (u64, RangeInclusive<u64>);

/// Running clients. They end when dropped.
#[derive(Debug)]
pub struct Alterations {
    shared: Arc<Shared>,
    clients: JoinSet<Result<Vec<Written>>>,
}

#[derive(Debug, Default)]
struct Shared {
    stopped: AtomicBool,
    /// Held exclusively during a pause.
    running: RwLock<()>,
    batches: AtomicU64,
    /// The conversions that were sent, and those that were acknowledged.
    begun: AtomicU64,
    done: AtomicU64,
}

impl Alterations {
    /// Writes through each of these clients, and alters the table through them in turn, with this pause.
    pub async fn start(controls: &[Client], pause: Duration) -> Result<Self> {
        let create = "CREATE TABLE altered (batch INTEGER, n INTEGER, age BIGINT, label0 VARCHAR DEFAULT 'kept') PARTITIONED BY (n)";
        ddl(controls.first().context("no gateway")?, create, "create").await?;
        let (shared, mut clients) = (Arc::new(Shared::default()), JoinSet::new());
        for control in controls {
            clients.spawn(write(control.clone(), shared.clone()));
        }
        clients.spawn(alter(controls.to_vec(), pause, shared.clone()));
        Ok(Self { shared, clients })
    }

    pub async fn wait_for_conversions(&mut self, more: u64) -> Result<()> {
        let (done, wanted) = (&self.shared.done, self.shared.done.load(SeqCst) + more);
        let converted = async || (done.load(SeqCst) >= wanted.min(MAX_CONVERSIONS)).then_some(());
        tokio::select! {
            Some(ended) = self.clients.join_next() => ended?.map(drop),
            waited = wait::until("the column's type is changed", 2 * TIMEOUT, converted) => waited,
        }
    }

    /// No client begins a write or a change during `work`.
    pub async fn paused<T>(&self, work: impl Future<Output = T>) -> T {
        let _pause = self.shared.running.write().await;
        work.await
    }

    /// Stops the clients, and checks every batch and replica. Returns the number of conversions.
    pub async fn stop_and_verify(mut self, cluster: &Cluster) -> Result<u64> {
        self.shared.stopped.store(true, SeqCst);
        let mut written = Vec::new();
        while let Some(ended) = self.clients.join_next().await {
            written.extend(ended??);
        }
        written.sort_by_key(|(batch, _)| *batch);
        let conversions = self.shared.done.load(SeqCst);
        let sql = format!(
            "SELECT batch, {conversions} - age::INTEGER, count(*)::INTEGER, count(DISTINCT n)::INTEGER FROM altered \
             WHERE label{conversions} = 'kept' GROUP BY ALL ORDER BY ALL"
        );
        let found = cluster.retrying_client()?.query(&SqlRequest::new(&sql)).await?.rows;
        let found: Vec<[u64; 4]> = serde_json::from_value(serde_json::to_value(found)?)?;
        for (&[batch, before, rows, distinct], (sent, possible)) in found.iter().zip(&written) {
            ensure!(
                (batch, rows, distinct) == (*sent, BATCH_ROWS, BATCH_ROWS) && possible.contains(&before),
                "batch {sent} came after {possible:?} conversions; found {rows} rows of batch {batch} after {before}"
            );
        }
        ensure!(found.len() == written.len(), "{} batches of {}", found.len(), written.len());
        ensure!(conversions > 0 && !written.is_empty(), "nothing was converted");
        check::replicas_are_equal(cluster, "altered").await?;
        Ok(conversions)
    }
}

async fn write(client: Client, shared: Arc<Shared>) -> Result<Vec<Written>> {
    let mut written = Vec::new();
    while !shared.stopped.load(SeqCst) {
        drop(shared.running.read().await);
        let (batch, before) = (shared.batches.fetch_add(1, SeqCst), shared.done.load(SeqCst));
        insert(&client, batch).await?;
        written.push((batch, before..=shared.begun.load(SeqCst)));
        // Repeats a request that was first sent for an earlier version.
        insert(&client, written[written.len() / 2].0).await?;
        sleep(PAUSE).await;
    }
    Ok(written)
}

async fn insert(client: &Client, batch: u64) -> Result<()> {
    let body: String = (0..BATCH_ROWS).map(|n| format!("{{\"batch\":{batch},\"n\":{n},\"age\":0}}\n")).collect();
    let rows = Rows { body: body.into(), content_type: media::NDJSON };
    let options = RowsOptions { key: Some(format!("altered-{batch}")), ..RowsOptions::default() };
    until_answered(|| client.insert("altered", &rows, &options)).await.with_context(|| format!("batch {batch}"))
}

async fn alter(controls: Vec<Client>, pause: Duration, shared: Arc<Shared>) -> Result<Vec<Written>> {
    for step in (1..=MAX_CONVERSIONS).take_while(|_| !shared.stopped.load(SeqCst)) {
        drop(shared.running.read().await);
        let (client, key) = (&controls[step as usize % controls.len()], format!("alter-{step}"));
        let kind = ["BIGINT", "VARCHAR", "DOUBLE"][step as usize % 3];
        ddl(client, &format!("ALTER TABLE altered RENAME label{} TO label{step}", step - 1), &key).await?;
        shared.begun.store(step, SeqCst);
        ddl(client, &format!("ALTER TABLE altered ALTER age TYPE {kind} USING age::BIGINT + 1"), &key).await?;
        shared.done.store(step, SeqCst);
        sleep(pause).await;
    }
    Ok(Vec::new())
}

async fn ddl(client: &Client, sql: &str, key: &str) -> Result<()> {
    let request = SqlRequest::new(sql);
    until_answered(|| client.statement::<DdlAnswer>(&request, Some(key))).await.context(sql.to_owned())
}

async fn until_answered<T, F: Future<Output = Result<T, ClientError>>>(call: impl Fn() -> F) -> Result<()> {
    let deadline = Instant::now() + 3 * TIMEOUT;
    loop {
        match call().await {
            Err(error)
                if (error.is_retryable() || error.code() == Some("store_ended")) && Instant::now() < deadline =>
            {
                sleep(PAUSE).await
            }
            answer => return Ok(answer.map(drop)?),
        }
    }
}
