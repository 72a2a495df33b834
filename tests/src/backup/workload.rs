//! Writers that record when each write began and when it was acknowledged, and the check of a restore against that.
//!
//! Each writer numbers its writes from 1, and repeats one until it is acknowledged. So every partition of a restored
//! cluster must have exactly the first n, where n lies between the writes that were acknowledged before the restore
//! point began and those that had begun when it ended.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use parking_lot::Mutex;
use raftduck_wire::client::{Client, ClientError, KeyIs, Rows, RowsOptions};
use raftduck_wire::http::{NewJob, RestorePoint, SqlRequest, media};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::cluster::TIMEOUT;
use crate::{content, wait};

/// The rows of each append and upsert. The lane is the partition key.
const LANES: usize = 16;
/// More rows than a run of an hour deletes.
const DOOMED: usize = 100_000;

#[derive(Clone, Copy, PartialEq, Debug)]
enum Kind {
    Append,
    Upsert,
    Delete,
    Alter,
    Key,
    Job,
}

const KINDS: [Kind; 6] = [Kind::Append, Kind::Upsert, Kind::Delete, Kind::Alter, Kind::Key, Kind::Job];

#[derive(Default)]
struct History {
    begun: Mutex<Vec<(Kind, Timestamp)>>,
    acknowledged: Mutex<Vec<(Kind, Timestamp)>>,
    is_over: AtomicBool,
}

pub(super) struct Workload {
    history: Arc<History>,
    writers: JoinSet<Result<()>>,
}

impl Workload {
    pub(super) async fn start(client: &Client) -> Result<Self> {
        for sql in [
            "CREATE TABLE appended (lane INTEGER, n BIGINT) PARTITIONED BY (lane)",
            "CREATE TABLE upserted (lane INTEGER PRIMARY KEY, n BIGINT)",
            &format!("CREATE TABLE doomed AS SELECT range + 1 AS n FROM range({DOOMED})"),
        ] {
            client.statement::<Value>(&SqlRequest::new(sql), None).await?;
        }
        let (history, mut writers) = (Arc::<History>::default(), JoinSet::new());
        for kind in KINDS {
            writers.spawn(keep_writing(client.with_retries(0), kind, history.clone()));
        }
        Ok(Self { history, writers })
    }

    /// Waits until a write of each kind is acknowledged.
    pub(super) async fn advance(&mut self) -> Result<()> {
        let since = Timestamp::now();
        let has_advanced =
            |kind| self.history.acknowledged.lock().iter().any(|write| write.0 == kind && write.1 > since);
        let advanced =
            wait::until("all writers advance", TIMEOUT, async || KINDS.into_iter().all(has_advanced).then_some(()));
        tokio::select! {
            advanced = advanced => advanced,
            Some(failed) = self.writers.join_next() => failed?,
        }
    }

    pub(super) async fn stop(&mut self) -> Result<()> {
        self.history.is_over.store(true, Ordering::Relaxed);
        while let Some(ended) = timeout(TIMEOUT, self.writers.join_next()).await.context("a writer does not end")? {
            ended??;
        }
        Ok(())
    }

    /// Checks a cluster that was restored to this point. Returns the number of writes that it had to have.
    pub(super) async fn check(&self, restored: &Client, point: &RestorePoint) -> Result<usize> {
        let (began, ended, mut required) = (point.began.parse()?, point.ended.parse()?, 0);
        for kind in KINDS {
            let count = |writes: &Mutex<Vec<(Kind, Timestamp)>>, until: Timestamp| {
                writes.lock().iter().filter(|write| write.0 == kind && write.1 < until).count()
            };
            let allowed = count(&self.history.acknowledged, began)..=count(&self.history.begun, ended);
            let found = restored_writes(restored, kind).await?;
            ensure!(
                found.iter().all(|n| allowed.contains(n)),
                "{kind:?}: {found:?} writes at {point:?}, not {allowed:?}"
            );
            required += allowed.start();
        }
        Ok(required)
    }
}

async fn keep_writing(client: Client, kind: Kind, history: Arc<History>) -> Result<()> {
    let mut n = 0;
    while !history.is_over.load(Ordering::Relaxed) {
        n += 1;
        history.begun.lock().push((kind, Timestamp::now()));
        while let Err(error) = write(&client, kind, n).await {
            ensure!(error.is_retryable() || error.code() == Some("table_dropped"), "{kind:?} {n}: {error}");
            sleep(Duration::from_millis(100)).await;
        }
        history.acknowledged.lock().push((kind, Timestamp::now()));
        // ALTERs become rarer, since a table has a limited number of versions.
        sleep(Duration::from_millis(if kind == Kind::Alter { 800 + 20 * n as u64 } else { 150 })).await;
    }
    Ok(())
}

async fn write(client: &Client, kind: Kind, n: usize) -> Result<(), ClientError> {
    let key = Some(format!("{kind:?}-{n}"));
    let body = (0..LANES).map(|lane| json!({"lane": lane, "n": n})).collect::<Value>().to_string();
    let (rows, options) =
        (Rows { body: body.into(), content_type: media::JSON }, RowsOptions { key, ..RowsOptions::default() });
    match kind {
        Kind::Append => client.insert("appended", &rows, &options).await.map(drop),
        Kind::Upsert => client
            .insert("upserted", &rows, &RowsOptions { on_conflict: Some("replace".into()), ..options })
            .await
            .map(drop),
        Kind::Delete => {
            client.insert_sql(&SqlRequest::new(format!("DELETE FROM doomed WHERE n = {n}")), None).await.map(drop)
        }
        Kind::Alter => {
            client.ddl(&format!("ALTER TABLE appended ADD COLUMN IF NOT EXISTS c{n} INTEGER DEFAULT {n}")).await?;
            client.ddl(&format!("ALTER TABLE appended ALTER c{n} TYPE BIGINT")).await?;
            client.ddl(&format!("ALTER TABLE appended DROP COLUMN IF EXISTS c{}", n - 1)).await.map(drop)
        }
        Kind::Key => client.put("counter", n.to_string(), KeyIs::Anything).await.map(drop),
        Kind::Job => client.add_jobs("jobs", &[NewJob::default()], options.key.as_deref()).await.map(drop),
    }
}

/// How many writes each lane has. Fails unless they are the first ones, each once.
async fn restored_writes(client: &Client, kind: Kind) -> Result<Vec<usize>> {
    let (sql, lanes) = match kind {
        Kind::Append => (
            "SELECT max(n), count(*) = max(n) AND count(DISTINCT n) = max(n) FROM appended GROUP BY lane".to_owned(),
            LANES,
        ),
        Kind::Upsert => ("SELECT max(n), count(*) = 1 FROM upserted GROUP BY lane".to_owned(), LANES),
        Kind::Delete => (
            format!("SELECT min(n) - 1, count(*) = count(DISTINCT n) AND count(*) + min(n) - 1 = {DOOMED} FROM doomed"),
            1,
        ),
        Kind::Alter => {
            let last = client.table("appended").await?.columns.pop().context("no columns")?.name;
            (format!("SELECT max({last}), bool_and(concat('c', {last}) = '{last}') FROM appended"), 1)
        }
        Kind::Key => return Ok(vec![serde_json::from_slice(&client.value("counter").await?.context("no key")?.0)?]),
        Kind::Job => return Ok(vec![client.queue("jobs").await?.jobs.values().sum::<u64>() as usize]),
    };
    let found: Vec<(usize, bool)> = serde_json::from_value(content::rows(client, &sql).await?)?;
    ensure!(found.len() == lanes && found.iter().all(|(_, is_whole)| *is_whole), "{sql}: {found:?}");
    Ok(found.into_iter().map(|(n, _)| n).collect())
}
