//! Checks after a test: each acknowledged row is stored once, and all replicas have the same rows.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail, ensure};
use raftduck_wire::client::Client;
use raftduck_wire::http::{ClusterAnswer, SqlRequest};
use serde_json::Value;

use crate::cluster::{Cluster, TIMEOUT};
use crate::content::{Digest, digest_sql};
use crate::load::{Load, LoadResult, Outcome};
use crate::replica::{self, ReplicaResult};
use crate::wait;

/// The memory that a gateway needs for these checks. If no store has every partition, it computes some results itself.
pub(crate) const CONTROL_MEMORY: &str = "4GiB";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CheckReport {
    /// Batches that were acknowledged and found exactly once.
    pub batches: u64,
    pub rows: u64,
    /// Batches of unknown outcome, which were found completely, in part or not at all.
    pub unknown: u64,
}

/// Stops the load. Then checks that each acknowledged row is stored once, and that the replicas are equal.
pub async fn stop_and_verify(cluster: &Cluster, load: Load) -> Result<CheckReport> {
    let checked = exactly_once(&cluster.retrying_client()?, &load.stop().await?).await?;
    replicas_are_equal(cluster, "load").await?;
    Ok(checked)
}

/// Compares the table's rows with what the load sent and what was acknowledged.
pub async fn exactly_once(client: &Client, written: &LoadResult) -> Result<CheckReport> {
    ensure!(written.violations.is_empty(), "wrong responses to writes:\n{}", written.violations.join("\n"));
    let mut found = BTreeMap::new();
    let clients: BTreeSet<u32> = written.batches.iter().map(|(batch, _)| batch.client).collect();
    for number in clients {
        let answer = client.query(&SqlRequest::new(digest_sql(number))).await?;
        ensure!(!answer.is_partial && !answer.truncated, "the check's result is incomplete");
        for row in &answer.rows {
            let (batch, digest) = read_digest(row).with_context(|| format!("reading {row:?}"))?;
            found.insert((number, batch), digest);
        }
    }
    compare(written, found)
}

/// Deletes one acknowledged row, and checks that [`exactly_once`] then reports its batch, and no other.
pub(crate) async fn lost_row_is_found(client: &Client, written: &LoadResult) -> Result<()> {
    let mut acknowledged = written.batches.iter().filter(|(_, outcome)| *outcome == Outcome::Acknowledged);
    let (batch, _) = acknowledged.next().context("no batch was acknowledged")?;
    let delete =
        format!("DELETE FROM load WHERE client = {} AND batch = {} AND ordinal = 0", batch.client, batch.number);
    let deleted = client.insert_sql(&SqlRequest::new(delete), None).await?;
    match exactly_once(client, written).await {
        Err(error) if deleted.rows == 1 && error.to_string().starts_with("1 batches are wrong") => Ok(()),
        found => bail!("{} rows were deleted, and the check found {found:?}", deleted.rows),
    }
}

fn compare(written: &LoadResult, mut found: BTreeMap<(u32, u64), Digest>) -> Result<CheckReport> {
    let mut checked = CheckReport::default();
    let mut wrong = Vec::new();
    for (batch, outcome) in &written.batches {
        let expected = batch.digest();
        match (outcome, found.remove(&(batch.client, batch.number))) {
            (Outcome::Acknowledged, Some(digest)) if digest == expected => {
                checked.batches += 1;
                checked.rows += digest.count;
            }
            (Outcome::Unknown, None) => checked.unknown += 1,
            (Outcome::Unknown, Some(digest)) if at_most_once(digest, expected) => checked.unknown += 1,
            (outcome, digest) => wrong.push(format!("{batch:?}, {outcome:?}: found {digest:?}, sent {expected:?}")),
        }
    }
    wrong.extend(found.keys().map(|(client, batch)| format!("client {client}, batch {batch}: stored, but never sent")));
    ensure!(wrong.is_empty(), list("batches are wrong", &wrong));
    Ok(checked)
}

/// How many there are, and the first ten.
pub fn list(what: &str, all: &[String]) -> String {
    format!("{} {what}, the first:\n{}", all.len(), all[..10.min(all.len())].join("\n"))
}

/// A request is atomic only within a partition, so one with an unknown outcome may be stored in part.
fn at_most_once(found: Digest, sent: Digest) -> bool {
    let part = found.count < sent.count && found.count == found.distinct && found.wrong_texts == 0;
    part || found == sent
}

fn read_digest(row: &[Value]) -> Result<(u64, Digest)> {
    let [batch, count, distinct, sum, xor, wrong_texts] = row else { bail!("{} columns, not 6", row.len()) };
    let digest = Digest {
        count: integer(count)?.try_into()?,
        distinct: integer(distinct)?.try_into()?,
        sum: integer(sum)?,
        xor: integer(xor)?.try_into()?,
        wrong_texts: integer(wrong_texts)?.try_into()?,
    };
    Ok((integer(batch)?.try_into()?, digest))
}

/// An integer of any width. In JSON, those beyond 64 bits are strings.
pub fn integer(value: &Value) -> Result<i128> {
    match value {
        Value::String(text) => text.parse().with_context(|| format!("{text:?} is no integer")),
        other => other.as_i64().map(i128::from).or(other.as_u64().map(i128::from)).context("not an integer"),
    }
}

/// For each partition, waits until all replicas have the same applied index, and compares their rows of the table.
pub async fn replicas_are_equal(cluster: &Cluster, table: &str) -> Result<()> {
    let info = cluster.retrying_client()?.table(table).await?;
    // The sum is needed too, because a duplicated row cancels itself out in the exclusive or.
    // Neither may be NULL, whose bytes are arbitrary.
    let sql = format!("SELECT count(*), ifnull(bit_xor(hash(t)), 0), ifnull(sum(hash(t)::HUGEINT), 0) FROM {table} t");
    let replicated = cluster.partitions() + 1;
    let partitions =
        Vec::from_iter(cluster.status().await?.partitions.iter().map(|it| it.id).filter(|id| *id != replicated));
    let splits = partitions.len() as u32 - cluster.partitions();
    for partition in partitions {
        let (holders, readings) =
            wait::until(&format!("partition {partition}'s replicas reach the same index"), TIMEOUT, async || {
                let mut readings: Vec<ReplicaResult> = Vec::new();
                let holders = holders(&cluster.status().await.ok()?, partition)?;
                for address in &holders {
                    readings.push(replica::query(address, &info, partition, splits, &sql).await.ok()?);
                }
                let first = readings.first()?.index?;
                readings.iter().all(|reading| reading.index == Some(first)).then_some((holders, readings))
            })
            .await?;
        let first = readings.first().context("no replica was asked")?;
        ensure!(!first.batches.is_empty(), "partition {partition}: a result without a row");
        for (holder, reading) in holders.iter().zip(&readings) {
            ensure!(
                reading.batches == first.batches,
                "partition {partition} at index {:?}: {holder} holds other rows than {:?}",
                reading.index,
                holders.first()
            );
        }
    }
    Ok(())
}

/// The addresses of the stores with a replica of the partition. None if one of them is unknown.
fn holders(status: &ClusterAnswer, partition: u32) -> Option<Vec<String>> {
    let copies = &status.partitions.iter().find(|found| found.id == partition)?.replicas;
    let address = |id: &str| status.stores.iter().find(|store| store.id == id).map(|store| store.address.clone());
    copies.iter().map(|copy| address(&copy.store)).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::content::Batch;

    const BATCH: Batch = Batch { seed: 9, client: 1, number: 4, rows: 100 };

    fn written(outcome: Outcome) -> LoadResult {
        LoadResult { batches: vec![(BATCH, outcome)], repeated: 0, violations: Vec::new() }
    }

    fn found(digest: Digest) -> BTreeMap<(u32, u64), Digest> {
        BTreeMap::from([((BATCH.client, BATCH.number), digest)])
    }

    #[test]
    fn a_missing_batch_a_doubled_row_a_changed_value_and_a_wrong_text_fail() {
        let good = BATCH.digest();
        compare(&written(Outcome::Acknowledged), BTreeMap::new()).unwrap_err();
        for bad in [
            Digest { count: good.count + 1, ..good },
            Digest { count: 99, distinct: 99, ..good },
            Digest { sum: good.sum + 1, ..good },
            Digest { xor: good.xor ^ 1, ..good },
            Digest { wrong_texts: 1, ..good },
        ] {
            compare(&written(Outcome::Acknowledged), found(bad)).unwrap_err();
        }
    }

    #[test]
    fn an_unknown_batch_may_be_absent_partial_or_whole_but_not_doubled() {
        let good = BATCH.digest();
        let partial = Digest { count: 40, distinct: 40, sum: 1, ..good };
        for there in [BTreeMap::new(), found(good), found(partial)] {
            assert_eq!(compare(&written(Outcome::Unknown), there).unwrap().unknown, 1);
        }
        compare(&written(Outcome::Unknown), found(Digest { count: 80, distinct: 40, ..good })).unwrap_err();
        compare(&written(Outcome::Unknown), found(Digest { count: 200, ..good })).unwrap_err();
    }

    #[test]
    fn a_batch_that_nobody_sent_fails() {
        let nothing = LoadResult { batches: Vec::new(), repeated: 0, violations: Vec::new() };
        compare(&nothing, found(BATCH.digest())).unwrap_err();
    }

    #[test]
    fn integers_are_read_from_numbers_and_from_strings() {
        let row = json!([4, 100, 100, "-170141183460469231731687303715884105728", i64::MIN, 0]);
        let (batch, digest) = read_digest(row.as_array().unwrap()).unwrap();
        assert_eq!((batch, digest.sum, digest.xor), (4, i128::MIN, i64::MIN));
        read_digest(json!([1.5, 1, 1, 1, 1, 0]).as_array().unwrap()).unwrap_err();
    }
}
