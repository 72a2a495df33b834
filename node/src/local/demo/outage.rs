//! Kills the worker that leads the most partitions while clients write, and checks that no row is missing afterwards.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::Context;
use bytes::Bytes;
use raftduck_wire::client::{Client, Rows, RowsOptions};
use raftduck_wire::http::{ClusterAnswer, SqlRequest, media};
use tokio_util::sync::CancellationToken;

use crate::local::supervisor::LocalCluster;

/// How long the writers run before the kill, and between the kill and the restart.
const WRITE_BEFORE_KILL: Duration = Duration::from_secs(2);
const WRITE_AFTER_KILL: Duration = Duration::from_secs(3);
/// The number of concurrent writers. Each sends one row in a request and waits for its acknowledgement.
const WRITERS: u64 = 4;

/// An acknowledged row, with the time of its acknowledgement.
struct Acknowledged {
    id: u64,
    at: Instant,
    took: Duration,
}

/// Runs the test. Returns whether every acknowledged row is in the table exactly once.
pub(crate) async fn run(local: &mut LocalCluster, client: &Client) -> anyhow::Result<bool> {
    client.ddl("CREATE TABLE probes (id BIGINT, written TIMESTAMP)").await.context("CREATE TABLE")?;
    let (target, leads, partitions) = busiest_worker(local, &client.cluster().await?)?;
    print_line!("\n── Worker {target} leads {leads} of {partitions} partitions: kill -9 while {WRITERS} clients write");
    let stop = CancellationToken::new();
    let writers: Vec<_> =
        (0..WRITERS).map(|writer| tokio::spawn(write(client.clone(), writer, stop.clone()))).collect();
    tokio::time::sleep(WRITE_BEFORE_KILL).await;
    let killed = Instant::now();
    local.kill_worker(target).await?;
    tokio::time::sleep(WRITE_AFTER_KILL).await;
    let restarted = Instant::now();
    local.start_worker(target)?;
    // A worker is ready when it has applied everything that its leaders have committed.
    let ready = local.wait(&format!("http://{}/readyz", local.worker_address(target))).await;
    let recovery = restarted.elapsed();
    stop.cancel();
    let mut acknowledged = Vec::new();
    for writer in writers {
        acknowledged.extend(writer.await.context("a writer ended")??);
    }
    report(&acknowledged, killed)?;
    if ready.is_ok() {
        print_line!("restarted, worker {target} had applied what its leaders had after {recovery:.1?}");
    }
    let whole = count(client, &acknowledged).await;
    ready.and(whole)
}

fn busiest_worker(local: &LocalCluster, cluster: &ClusterAnswer) -> anyhow::Result<(u16, usize, usize)> {
    let mut leads: BTreeMap<&str, usize> = BTreeMap::new();
    for leader in cluster.partitions.iter().filter_map(|partition| partition.leader.as_deref()) {
        *leads.entry(leader).or_default() += 1;
    }
    let (store, led) = leads.into_iter().max_by_key(|(_, led)| *led).context("no partition has a leader")?;
    let address = cluster.stores.iter().find(|one| one.id == store).map(|one| one.address.as_str());
    let target = address.and_then(|address| local.worker_at(address)).context("a leader is not in this demo")?;
    Ok((target, led, cluster.partitions.len()))
}

/// Writes one row after the other, each with its own idempotency key, which the client also uses for retries.
async fn write(client: Client, writer: u64, stop: CancellationToken) -> anyhow::Result<Vec<Acknowledged>> {
    let (mut id, mut acknowledged) = (writer, Vec::new());
    while !stop.is_cancelled() {
        let now = jiff::Timestamp::now().strftime("%Y-%m-%d %H:%M:%S%.6f");
        let body = Bytes::from(format!("[{{\"id\": {id}, \"written\": \"{now}\"}}]"));
        let rows = Rows { body, content_type: media::JSON };
        let began = Instant::now();
        client.insert("probes", &rows, &RowsOptions::default()).await.context("writing while a worker is away")?;
        acknowledged.push(Acknowledged { id, at: Instant::now(), took: began.elapsed() });
        id += WRITERS;
    }
    Ok(acknowledged)
}

/// Prints how long writes were interrupted: the longest time without any acknowledgement, and the slowest single write.
fn report(acknowledged: &[Acknowledged], killed: Instant) -> anyhow::Result<()> {
    let mut times: Vec<Instant> = acknowledged.iter().map(|row| row.at).collect();
    times.sort_unstable();
    let pause = times.windows(2).filter_map(|pair| match pair {
        [before, after] if *after > killed => Some(after.duration_since(*before)),
        _ => None,
    });
    let pause = pause.max().unwrap_or_default();
    let slowest = acknowledged.iter().filter(|row| row.at > killed).map(|row| row.took).max().unwrap_or_default();
    let before = acknowledged.iter().filter(|row| row.at <= killed).count();
    print_line!(
        "{} rows acknowledged, {before} before the kill and {} after it",
        acknowledged.len(),
        acknowledged.len() - before
    );
    print_line!(
        "writes to the killed leader's partitions waited {:.0} ms at most; the longest time in which no write at \
         all was acknowledged was {:.0} ms",
        slowest.as_secs_f64() * 1e3,
        pause.as_secs_f64() * 1e3
    );
    Ok(())
}

/// Compares the table with the acknowledged rows: their number, their distinct ids and the sum of these.
async fn count(client: &Client, acknowledged: &[Acknowledged]) -> anyhow::Result<bool> {
    let sql = "SELECT count(*), count(DISTINCT id), CAST(sum(id) AS BIGINT) FROM probes";
    let answer = client.query(&SqlRequest::new(sql)).await?;
    let found: Vec<u64> =
        answer.rows.first().into_iter().flatten().map(|value| value.as_u64().unwrap_or_default()).collect();
    let sent = acknowledged.len() as u64;
    let expected = [sent, sent, acknowledged.iter().map(|row| row.id).sum()];
    let verdict = if found == expected { "nothing missing, nothing twice" } else { "WRONG" };
    print_line!("acknowledged rows, distinct ids, their sum: {expected:?}; in the table: {found:?}: {verdict}");
    Ok(found == expected)
}
