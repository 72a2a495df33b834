//! `raftduck bench raft`: tests a running cluster's availability and consistency, and measures how long partitions are
//! without a leader.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::Context;
use raftduck_wire::client::{Client, KeyIs};
use raftduck_wire::http::PartitionStatus;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::RaftOptions;
use crate::measurement::{COLUMN_NAMES, LoadGenerator, Measurement, table};

/// The time between two checks of the leaders.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Runs the measurements, and prints or writes the results.
pub async fn run(options: RaftOptions, client: Client, url: &str) -> anyhow::Result<()> {
    let RaftOptions { calls, clients, json, page } = options;
    let client = client.with_retries(0);
    let cluster = client.cluster().await.with_context(|| format!("{url} does not respond"))?;
    let stop = CancellationToken::new();
    let elections = tokio::spawn(watch_elections(client.clone(), stop.clone()));
    let calls = LoadGenerator::new(client, clients, calls);
    let mut measured = vec![
        calls.measure("health", |client, _| async move { client.health().await.is_ok() }).await?,
        calls
            .measure("writes", |client, key| async move { client.put(&key, "0", KeyIs::Absent).await.is_ok() })
            .await?,
        calls
            .measure(
                "answers",
                |client, key| async move { client.value(&key).await.is_ok_and(|found| found.is_some()) },
            )
            .await?,
        // A read that begins after a change was acknowledged has to return it.
        calls
            .measure("consistency", |client, key| async move {
                client.put(&key, key.clone(), KeyIs::Anything).await.is_ok()
                    && client.value(&key).await.is_ok_and(|found| found.is_some_and(|(read, _)| read == key.as_bytes()))
            })
            .await?,
    ];
    stop.cancel();
    let Elections { timed: elections, untimed, .. } = elections.await??;
    let has_elections = elections.times.len() + elections.failed > 0;
    if has_elections {
        measured.push(elections);
    }
    let (stores, partitions) = (cluster.stores.len(), cluster.partitions.len());
    let about = format!("{stores} stores, {partitions} partitions, {clients} clients");
    if json {
        let all: Vec<Value> = measured.iter().map(Measurement::json).collect();
        let results = json!({
            "stores": stores, "partitions": partitions, "clients": clients, "measured": all, "untimed_elections": untimed
        });
        print_line!("{results}");
    } else {
        print_line!("{about}\n{}", table(&measured));
        if untimed > 0 {
            print_line!("Leaders that handed over, or stalled with their connections open, are not timed: {untimed}.");
        } else if !has_elections {
            print_line!("No partition lost its leader. To see elections, end a worker while this runs.");
        }
    }
    let written = page.map_or(Ok(()), |page| {
        std::fs::write(&page, html(&about, &measured)).with_context(|| format!("{} cannot be written", page.display()))
    });
    // The deletions are as many calls again, so they come after the results are printed.
    eprint_line!("Deleting what was written; Ctrl-C leaves some bytes behind.");
    calls.measure("deletions", |client, key| async move { client.delete(&key, KeyIs::Anything).await.is_ok() }).await?;
    written
}

/// The elections that were seen so far.
struct Elections {
    /// For each partition, its term, and since when it has no leader.
    known: BTreeMap<u32, (u64, Option<Instant>)>,
    timed: Measurement,
    /// Changes of leaders whose beginning was not visible: a leader handed over, or stalled with its connections open.
    untimed: u64,
}

impl Elections {
    fn new() -> anyhow::Result<Self> {
        Ok(Self { known: BTreeMap::new(), timed: Measurement::new("elections")?, untimed: 0 })
    }

    /// An election is timed from when the gateway lost its connection to the leader. The gateway still names that
    /// leader until it knows the next one.
    fn observe(&mut self, partition: &PartitionStatus, now: Instant) {
        let (term, since) = self.known.entry(partition.id).or_insert((partition.term, None));
        if !partition.replicas.iter().any(|replica| replica.role == "leader") {
            since.get_or_insert(now);
            return;
        }
        match since.take() {
            _ if partition.term == *term => {}
            Some(since) => self.timed.add(true, now - since),
            None => self.untimed += 1,
        }
        *term = partition.term;
    }
}

async fn watch_elections(client: Client, stop: CancellationToken) -> anyhow::Result<Elections> {
    let (mut elections, began) = (Elections::new()?, Instant::now());
    while !stop.is_cancelled() {
        let partitions = client.cluster().await.map(|cluster| cluster.partitions).unwrap_or_default();
        let now = Instant::now();
        partitions.iter().for_each(|partition| elections.observe(partition, now));
        stop.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await;
    }
    elections.timed.failed = elections.known.values().filter(|(_, since)| since.is_some()).count() as u64;
    elections.timed.took = began.elapsed();
    Ok(elections)
}

/// The results as a self-contained HTML page.
fn html(about: &str, measured: &[Measurement]) -> String {
    let cells =
        |cells: &[String], tag: &str| cells.iter().map(|cell| format!("<{tag}>{cell}</{tag}>")).collect::<String>();
    let head = cells(&COLUMN_NAMES.map(str::to_owned), "th");
    let rows: String = measured
        .iter()
        .map(|one| {
            let bar =
                format!("<td class=bar><i style=\"width:{:.0}%\"></i> {:.1} %</td>", one.success(), one.success());
            format!("<tr>{}{bar}</tr>", cells(&one.cells(), "td"))
        })
        .collect();
    let when = jiff::Timestamp::now().strftime("%Y-%m-%d %H:%M UTC");
    format!(
        "<!doctype html><meta charset=utf-8><title>Raftduck: a benchmark</title>
<style>body{{font:16px system-ui;margin:3em auto;max-width:64em;color:#222}}table{{border-collapse:collapse;width:100%}}
th,td{{padding:.5em;text-align:right;border-bottom:1px solid #ddd}}th:first-child,td:first-child{{text-align:left}}
.bar i{{display:inline-block;height:.7em;background:#2a7;max-width:6em}}</style>
<h1>Raftduck</h1><p>{about}; {when}</p><table><tr>{head}<th>success</th></tr>{rows}</table>
"
    )
}

#[cfg(test)]
mod tests {
    use raftduck_wire::http::ReplicaStatus;

    use super::*;

    /// Regression: each election took 10 ms, since the gateway never stopped naming a leader.
    #[test]
    fn an_election_is_timed_from_the_loss_of_its_leader_or_not_at_all() {
        let (mut elections, began) = (Elections::new().unwrap(), Instant::now());
        let seen = [(0, 1, "leader"), (100, 1, "unknown"), (200, 1, "unknown"), (400, 2, "leader"), (500, 3, "leader")];
        for (milliseconds, term, role) in seen {
            let replica = ReplicaStatus {
                id: 1,
                store: "a".to_owned(),
                role: role.to_owned(),
                applied: None,
                copied_bytes: None,
            };
            let leader = Some(replica.store.clone());
            let partition = PartitionStatus { id: 1, term, leader, replicas: vec![replica], change: None };
            elections.observe(&partition, began + Duration::from_millis(milliseconds));
        }
        let Elections { timed, untimed, .. } = elections;
        assert_eq!((timed.times.len(), timed.times.max() / 1_000, untimed), (1, 300, 1));
    }
}
