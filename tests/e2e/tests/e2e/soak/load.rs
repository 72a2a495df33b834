//! Inserts, deletes, queries, transfers, keys and jobs at a fixed rate. The amount of data stays the same, and each
//! write is checked before it is deleted or replaced.

use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftduck_e2e::wait::TIMEOUT;
use raftduck_tests::transfers::Transfers;
use raftduck_wire::client::{Client, JobAction, KeyIs};
use raftduck_wire::http::{CompleteRequest, LeaseRequest, NewJob, SqlRequest};
use serde_json::json;
use serde_json::value::to_raw_value;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

const INTERVAL: Duration = Duration::from_millis(500);
pub(super) const BATCH_ROWS: u64 = 2_000;
/// The number of batches that the table keeps, and how many are deleted at once.
const KEPT: u64 = 400;
const DELETED: u64 = 20;
/// The number of keys, and of queues.
const NAMES: u64 = 32;
/// Enough for the time without a gateway.
const RETRIES: usize = 200;

pub(super) struct SteadyLoad {
    /// The writer ends when this is dropped.
    batches: watch::Receiver<u64>,
    writer: JoinHandle<Result<u64>>,
    transfers: Transfers,
}

impl SteadyLoad {
    pub(super) async fn start(client: Client) -> Result<Self> {
        let client = client.with_retries(RETRIES);
        client
            .ddl("CREATE TABLE events (id BIGINT, text VARCHAR) PARTITIONED BY (id) WITH (history = '2 minutes')")
            .await?;
        let transfers = Transfers::start(&client, std::slice::from_ref(&client)).await?;
        let (acknowledged, batches) = watch::channel(0);
        Ok(Self { batches, writer: tokio::spawn(write(client, acknowledged)), transfers })
    }

    /// How many are acknowledged.
    pub(super) fn batches(&self) -> u64 {
        *self.batches.borrow()
    }

    pub(super) async fn wait_for_writes(&self) -> Result<()> {
        let (wanted, mut batches) = (self.batches() + 3, self.batches.clone());
        timeout(TIMEOUT, batches.wait_for(|batches| *batches >= wanted)).await.context("nothing is written")??;
        Ok(())
    }

    /// Says what was checked.
    pub(super) async fn stop(self) -> Result<String> {
        drop(self.batches);
        let (batches, transfers) = (self.writer.await??, self.transfers.stop().await?);
        ensure!(transfers > 0, "no transfer was acknowledged");
        Ok(format!(
            "Nothing is lost of {} rows, {batches} puts, as many jobs, and {transfers} transfers.",
            batches * BATCH_ROWS
        ))
    }
}

async fn write(client: Client, acknowledged: watch::Sender<u64>) -> Result<u64> {
    let (mut ticks, mut stored) = (interval(INTERVAL), 0..0);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    while acknowledged.send(stored.end).is_ok() {
        ticks.tick().await;
        let (batch, first) = (stored.end, stored.end * BATCH_ROWS);
        change(
            &client,
            format!("INSERT INTO events SELECT range, md5(range::TEXT) FROM range({first}, {first} + {BATCH_ROWS})"),
        )
        .await?;
        stored.end += 1;
        let found = stored_batches(&client).await?;
        ensure!(found == stored, "the table has the batches {found:?} instead of {stored:?}");
        if stored.end - stored.start == KEPT + DELETED {
            stored.start += DELETED;
            change(&client, format!("DELETE FROM events WHERE id < {}", stored.start * BATCH_ROWS)).await?;
        }
        replace_key_and_job(&client, batch).await?;
    }
    for batch in stored.end..stored.end + NAMES {
        replace_key_and_job(&client, batch).await?;
    }
    Ok(stored.end)
}

async fn change(client: &Client, sql: String) -> Result<()> {
    client.insert_sql(&SqlRequest::new(&sql), None).await.map(drop).context(sql)
}

/// Fails unless the table has consecutive, whole batches.
pub(super) async fn stored_batches(client: &Client) -> Result<Range<u64>> {
    let found = client
        .query(&SqlRequest::new(
            "SELECT min(id), max(id) + 1, count(*), (sum(id) - count(*) * min(id))::BIGINT FROM events",
        ))
        .await?;
    let [[first, end, count, sum]]: [[u64; 4]; 1] = serde_json::from_value(json!(found.rows))?;
    let is_whole =
        first % BATCH_ROWS == 0 && end % BATCH_ROWS == 0 && count == end - first && 2 * sum == count * (count - 1);
    ensure!(is_whole, "rows are lost or doubled: there are {count} from {first} to {end}");
    Ok(first / BATCH_ROWS..end / BATCH_ROWS)
}

/// A key and a queue have to have the number of the batch that has used them last.
async fn replace_key_and_job(client: &Client, batch: u64) -> Result<()> {
    let (name, expected) = (format!("name-{}", batch % NAMES), batch.checked_sub(NAMES).map(|last| last.to_string()));
    let value = client.value(&name).await?.map(|(value, _)| String::from_utf8_lossy(&value).into_owned());
    ensure!(value == expected, "the key {name} has {value:?} instead of {expected:?}");
    client.put(&name, batch.to_string(), KeyIs::Anything).await?;

    if let Some(expected) = expected {
        // If the response to a lease is lost, the job comes back when the lease ends.
        let lease = async {
            loop {
                match client.lease(&name, &LeaseRequest::default()).await?.pop() {
                    Some(job) => return anyhow::Ok(job),
                    None => sleep(INTERVAL).await,
                }
            }
        };
        let job = timeout(TIMEOUT, lease).await.with_context(|| format!("{name} has lost its job"))??;
        ensure!(serde_json::to_string(&job.payload)? == expected, "{name} has {job:?} instead of job {expected}");
        let complete = CompleteRequest { lease: job.lease.unwrap_or_default(), result: None };
        client.act(&name, &job.id, &JobAction::Complete(complete)).await?;
    }
    client.add_jobs(&name, &[NewJob::new(to_raw_value(&batch)?)], None).await?;
    Ok(())
}
