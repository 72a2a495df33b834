//! An UPDATE that takes several log entries, and is interrupted and retried under its key.

use std::time::Duration;

use anyhow::{Result, ensure};
use raftduck_wire::client::Client;
use raftduck_wire::http::SqlRequest;
use serde_json::json;
use tokio::task::JoinHandle;

use crate::cluster::{Cluster, TIMEOUT};
use crate::content::rows;
use crate::wait;

/// All rows are in one partition, and hardly compress. So few rows take many steps.
const FILL: &str =
    "INSERT INTO large SELECT 0, i, 0, array_to_string([md5(i || '-' || j) FOR j IN range(32)], '') FROM";
const UPDATE: &str = "UPDATE large SET n = n + 1";
const OPEN: &str = "SELECT count(*)::INTEGER FROM raftduck.transactions WHERE list_contains(tables, 'large')";
const SUMMARY: &str = "SELECT count(*)::INTEGER, min(n), max(n) FROM large";
/// Long queries yield to writes, which leave them little CPU time in a chaos run.
const UPDATE_TIME: Duration = Duration::from_secs(300);

fn update() -> SqlRequest {
    SqlRequest { timeout_ms: Some(UPDATE_TIME.as_secs() * 1_000), ..SqlRequest::new(UPDATE) }
}

#[derive(Debug)]
pub struct LargeUpdates {
    client: Client,
    rows: u64,
    completed: u64,
    attempt: Option<JoinHandle<()>>,
    /// How many updates a retry has done, because their first attempts were rolled back.
    pub resumed: u64,
}

impl LargeUpdates {
    /// Creates the table, with rows of 1 KiB.
    pub async fn create(cluster: &Cluster, rows: u64) -> Result<Self> {
        let client = cluster.client(UPDATE_TIME + TIMEOUT)?.with_retries(20);
        client.ddl("CREATE TABLE large (k INTEGER, id BIGINT, n INTEGER, text VARCHAR, PRIMARY KEY (k, id))").await?;
        client.insert_sql(&SqlRequest::new(format!("{FILL} range({rows}) r(i)")), None).await?;
        Ok(Self { client, rows, completed: 0, attempt: None, resumed: 0 })
    }

    fn key(&self) -> String {
        format!("large-{}", self.completed)
    }

    /// Sends the next update once, and returns when it has been writing for a while, or has ended.
    pub async fn begin(&mut self) -> Result<()> {
        let (once, key) = (self.client.with_retries(0), self.key());
        let attempt = tokio::spawn(async move { _ = once.insert_sql(&update(), Some(&key)).await });
        while !attempt.is_finished() && rows(&self.client, OPEN).await? == json!([[0]]) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        self.attempt = Some(attempt);
        Ok(())
    }

    /// Retries the update, and checks that it has changed each row once.
    pub async fn complete(&mut self) -> Result<()> {
        if let Some(attempt) = self.attempt.take() {
            attempt.await?;
        }
        let before =
            wait::until("the table can be read", TIMEOUT, async || rows(&self.client, SUMMARY).await.ok()).await?;
        ensure!(before[0][1] == before[0][2], "only some rows are updated: {before}");
        self.resumed += u64::from(before[0][2] == self.completed);
        let answer = self.client.insert_sql(&update(), Some(&self.key())).await?;
        self.completed += 1;
        let (found, expected) =
            (rows(&self.client, SUMMARY).await?, json!([[self.rows, self.completed, self.completed]]));
        ensure!(answer.rows == self.rows && found == expected, "{found} instead of {expected} after {answer:?}");
        Ok(())
    }
}
