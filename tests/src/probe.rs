//! Writes to every partition up to fifty times a second, to measure how long a leader's failure interrupts writes.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use parking_lot::Mutex;
use raftduck_model::hash::{KeyValue, key_hash};
use raftduck_model::{PartitionId, Partitioning};
use raftduck_wire::client::{Client, Rows, RowsOptions};
use raftduck_wire::http::{SqlRequest, media};
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use crate::check::integer;
use crate::cluster::{Cluster, TIMEOUT};
use crate::wait;

/// Fifty writes a second.
const PERIOD: Duration = Duration::from_millis(20);
/// The most writes in flight for one partition. While there are so many, no new ones are started. With many more, the
/// probe alone overloads a slow machine, and the load beside it gets nothing written.
const MAX_IN_FLIGHT: usize = 4;

/// For each partition, the smallest key from 0 that is hashed to it.
fn keys(map: Partitioning) -> BTreeMap<u32, i64> {
    let mut keys = BTreeMap::new();
    for key in 0.. {
        let PartitionId(partition) = map.of_hash(key_hash(KeyValue::Integer(key.into())));
        keys.entry(partition).or_insert(key);
        if keys.len() == map.count() as usize {
            break;
        }
    }
    keys
}

#[derive(Debug)]
pub struct Probe {
    client: Client,
    probes: BTreeMap<u32, Arc<PartitionProbe>>,
    tasks: JoinSet<()>,
}

#[derive(Debug, Default)]
struct PartitionProbe {
    key: i64,
    sent: AtomicU64,
    in_flight: AtomicUsize,
    acknowledged: Mutex<Vec<Instant>>,
    /// When the newest of the acknowledged writes was sent.
    newest_sent: Mutex<Option<Instant>>,
    acknowledged_rows: Mutex<Vec<u64>>,
}

impl Probe {
    /// Creates the table for the probe, which is paused at first.
    pub async fn new(cluster: &Cluster) -> Result<Self> {
        Self::after_splits(cluster, 0).await
    }

    /// The same for the partitions that there will be.
    pub async fn after_splits(cluster: &Cluster, splits: u32) -> Result<Self> {
        cluster.retrying_client()?.ddl("CREATE TABLE probe (key BIGINT, seq BIGINT) PARTITIONED BY (key)").await?;
        let partitions = NonZeroU32::new(cluster.partitions()).context("no partitions")?;
        let probe = |key| Arc::new(PartitionProbe { key, ..PartitionProbe::default() });
        let probes = keys(Partitioning { buckets: partitions, splits })
            .into_iter()
            .map(|(partition, key)| (partition, probe(key)))
            .collect();
        Ok(Self { client: cluster.client(Duration::from_secs(10))?, probes, tasks: JoinSet::new() })
    }

    pub fn resume(&mut self) {
        for probe in self.probes.values() {
            self.tasks.spawn(tick(self.client.clone(), probe.clone()));
        }
    }

    /// Stops new writes. Those in flight are still counted when they are acknowledged.
    pub fn pause(&mut self) {
        self.tasks.abort_all();
    }

    /// Waits until every partition has acknowledged a write that was sent after `moment`. The answer to an earlier one
    /// may have been on its way when a fault began.
    pub async fn written_since(&self, what: &str, moment: Instant) -> Result<()> {
        let is_written = |probe: &Arc<PartitionProbe>| *probe.newest_sent.lock() > Some(moment);
        wait::until(what, TIMEOUT, async || self.probes.values().all(is_written).then_some(())).await
    }

    /// For each of the partitions, the longest time without an acknowledgement around and after `fault`, until now.
    pub fn gaps(&self, partitions: &[u32], fault: Instant) -> Vec<Duration> {
        let probes = partitions.iter().filter_map(|partition| self.probes.get(partition));
        probes.map(|probe| longest_gap(&probe.acknowledged.lock(), fault, Instant::now())).collect()
    }

    /// Checks that each acknowledged write is stored and none is stored twice. Returns the number of acknowledged
    /// writes.
    pub async fn check(&self, client: &Client) -> Result<u64> {
        // Read before the query, since rows that are acknowledged later may be missing in its result.
        let acknowledged_rows: Vec<Vec<u64>> =
            self.probes.values().map(|probe| probe.acknowledged_rows.lock().clone()).collect();
        let answer = client.query(&SqlRequest::new("SELECT key, seq FROM probe")).await?;
        let mut there: BTreeMap<i128, Vec<u64>> = BTreeMap::new();
        for row in &answer.rows {
            let [key, seq] = row.as_slice() else { bail!("{row:?} has not 2 columns") };
            there.entry(integer(key)?).or_default().push(integer(seq)?.try_into()?);
        }
        let mut total = 0;
        for ((partition, probe), acknowledged_rows) in self.probes.iter().zip(&acknowledged_rows) {
            let found = there.remove(&i128::from(probe.key)).context("a partition has no probe rows")?;
            compare(found, acknowledged_rows, probe.sent.load(Ordering::Relaxed))
                .with_context(|| format!("the probe's rows of partition {partition}"))?;
            total += acknowledged_rows.len() as u64;
        }
        Ok(total)
    }
}

/// Looks for each acknowledged row by its number. Counting would not do: a row that was written without a response
/// could hide a lost one.
fn compare(mut found: Vec<u64>, acknowledged_rows: &[u64], sent: u64) -> Result<()> {
    found.sort_unstable();
    let twice = found.windows(2).find(|pair| pair[0] == pair[1]);
    ensure!(twice.is_none(), "one is there twice: {twice:?}");
    let lost: Vec<&u64> = acknowledged_rows.iter().filter(|row| found.binary_search(row).is_err()).collect();
    ensure!(
        lost.is_empty(),
        "{} of {} acknowledged ones are lost, as {:?}",
        lost.len(),
        acknowledged_rows.len(),
        lost.first()
    );
    let last = found.last();
    ensure!(last.is_none_or(|last| *last < sent), "{last:?} is there, and only {sent} were sent");
    Ok(())
}

async fn tick(client: Client, probe: Arc<PartitionProbe>) {
    let mut ticks = tokio::time::interval(PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        ticks.tick().await;
        if probe.in_flight.load(Ordering::Relaxed) >= MAX_IN_FLIGHT {
            continue;
        }
        probe.in_flight.fetch_add(1, Ordering::Relaxed);
        tokio::spawn(write(client.clone(), probe.clone()));
    }
}

async fn write(client: Client, probe: Arc<PartitionProbe>) {
    let seq = probe.sent.fetch_add(1, Ordering::Relaxed);
    let body = format!("{{\"key\":{},\"seq\":{seq}}}\n", probe.key);
    let rows = Rows { body: body.into(), content_type: media::NDJSON };
    let options = RowsOptions { key: Some(format!("probe-{}-{seq}", probe.key)), ..RowsOptions::default() };
    let sent = Some(Instant::now());
    if client.insert("probe", &rows, &options).await.is_ok() {
        let mut newest = probe.newest_sent.lock();
        *newest = sent.max(*newest);
        probe.acknowledged_rows.lock().push(seq);
        probe.acknowledged.lock().push(Instant::now());
    }
    probe.in_flight.fetch_sub(1, Ordering::Relaxed);
}

/// The longest period without an acknowledgement that ends between `fault` and `now`. The first period starts at the
/// last acknowledgement before the fault, as a client sees it.
fn longest_gap(acknowledged: &[Instant], fault: Instant, now: Instant) -> Duration {
    let before = acknowledged.iter().filter(|instant| **instant <= fault).max().copied().unwrap_or(fault);
    let mut after: Vec<Instant> = acknowledged.iter().filter(|instant| **instant > fault).copied().collect();
    after.sort_unstable();
    after.push(now);
    let starts = std::iter::once(before).chain(after.iter().copied());
    starts.zip(&after).map(|(start, end)| end.saturating_duration_since(start)).max().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_row_is_noticed_beside_one_that_was_written_without_an_answer() {
        let acknowledged_rows = [3, 0, 2];
        for right in [vec![0, 2, 3], vec![3, 2, 1, 0, 4]] {
            compare(right, &acknowledged_rows, 5).unwrap();
        }
        // At least as many rows as were acknowledged, and no more than were sent.
        for wrong in [vec![0, 1, 3], vec![0, 1, 3, 4], vec![0, 2, 2, 3], vec![0, 2, 3, 5]] {
            compare(wrong, &acknowledged_rows, 5).unwrap_err();
        }
    }

    #[test]
    fn a_gap_is_measured_from_the_last_acknowledgement_before_the_fault() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let gap = |acknowledged: &[u64], fault, now| {
            let acknowledged: Vec<Instant> = acknowledged.iter().copied().map(at).collect();
            longest_gap(&acknowledged, at(fault), at(now)).as_millis()
        };
        assert_eq!(gap(&[80, 100, 900, 920, 940], 110, 950), 800);
        assert_eq!((gap(&[100], 110, 5_110), gap(&[], 110, 210)), (5_010, 100), "it has not ended");
        assert_eq!(gap(&[0, 3_000, 3_020, 3_040], 3_010, 3_050), 20, "one before the fault does not count");
    }
}
