//! Manual recovery: `raftduck recover` if two of three stores are permanently lost, and `raftduck pass-over` if no
//! store can apply a log entry.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::join_all;
use raftduck_model::GroupId;
use raftduck_tests::cluster::{Cluster, ClusterConfig, Role, TIMEOUT};
use raftduck_tests::load::Load;
use raftduck_tests::process::{self, CommandLine};
use raftduck_tests::{admin, check, launch, wait};
use raftduck_wire::http::SqlRequest;
use serde_json::{Value, json};

/// Enough rows to have some in every partition.
const ROWS: u64 = 20_000;

/// Runs a command to its end. Returns whether it succeeded, and its output.
fn run(cluster: &Cluster, line: CommandLine) -> Result<(bool, String)> {
    let (status, output) = process::run(line, cluster.folder(), TIMEOUT)?;
    Ok((status.success(), output))
}

async fn wait_for_more_rows(load: &Load, what: &str) -> Result<()> {
    load.wait_for_rows(load.rows() + ROWS, what, TIMEOUT).await
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn recovery_from_the_last_store_loses_no_acknowledged_row_and_clients_only_see_a_pause() -> Result<()> {
    // Few partitions, since their replicas are restored one after the other.
    let mut cluster = Cluster::start_with(ClusterConfig { partitions: 4, ..ClusterConfig::default() }).await?;
    let load = Load::start_with_table(&cluster, 9).await?;
    wait_for_more_rows(&load, "three stores write").await?;
    // From now on, the third store has everything that is acknowledged.
    cluster.process(Role::Worker(0))?.kill()?;
    wait_for_more_rows(&load, "two stores write").await?;
    cluster.process(Role::Worker(1))?.kill()?;
    for lost in 0..2 {
        fs::remove_dir_all(cluster.data_folder(lost)).context("losing a volume")?;
    }
    let left = cluster.data_folder(2);
    let (done, output) = run(&cluster, launch::recover(&left, None)?)?;
    ensure!(!done && output.contains("end it first"), "its worker runs: {output}");
    cluster.process(Role::Worker(2))?.kill()?;

    let (done, output) = run(&cluster, launch::recover(&left, None)?)?;
    ensure!(done, "no plan: {output}");
    let plan = output.split_whitespace().last().context("it prints nothing")?.to_owned();
    ensure!(output.matches("without quorum").count() == cluster.partitions() as usize + 1, "{output}");
    let (done, output) = run(&cluster, launch::recover(&left, Some("0123456789abcdef"))?)?;
    ensure!(!done && output.contains("nothing is changed"), "another plan is done: {output}");
    let copy = cluster.folder().join("copy");
    let copied = Command::new("cp").arg("-a").args([&left, &copy]).status()?;
    ensure!(copied.success(), "the volume is not copied");
    for again in [false, true] {
        let (done, output) = run(&cluster, launch::recover(&left, Some(&plan))?)?;
        ensure!(done, "again: {again}: {output}");
    }

    cluster.process(Role::Worker(2))?.restart()?;
    cluster.wait_ready().await?;
    let (done, output) = run(&cluster, launch::recover(&copy, Some(&plan))?)?;
    ensure!(!done && output.contains("of these stores respond"), "the same cluster exists twice: {output}");
    wait_for_more_rows(&load, "one store writes").await?;
    for _ in 0..2 {
        cluster.add_worker()?;
    }
    // One after the other, and each may take a while on a busy machine.
    for copies in 1..=3 * cluster.partitions() as usize {
        wait::until(&format!("there are {copies} replicas again"), TIMEOUT, async || {
            let status = cluster.status().await.ok()?;
            let held: usize = status.partitions.iter().map(|partition| partition.replicas.len()).sum();
            (held >= copies).then_some(())
        })
        .await?;
    }
    cluster.wait_ready().await?;
    wait_for_more_rows(&load, "three stores write again").await?;
    let checked = check::stop_and_verify(&cluster, load).await?;
    println!("two of three volumes lost: {} rows there exactly once", checked.rows);
    Ok(())
}

/// Makes a store's partition stop at a future log entry, `later` entries from now, as if applying it had failed before.
/// Returns the entry's index.
fn fail_at_later_entry(rows: &Path, later: u64) -> Result<u64> {
    // The record of the last transaction, which was for this partition only. It remains after the transaction is done.
    let note = fs::read(rows.join("applying")).context("what was applied last")?;
    let length = note.get(1..5).and_then(|bytes| bytes.try_into().ok()).map_or(0, u32::from_le_bytes);
    let mut record: Value = serde_json::from_slice(note.get(5..5 + length as usize).context("a short note")?)?;
    let entry = record["entries"][0]["last"].as_u64().context("no entry was applied")? + later;
    record["entries"][0]["first"]["index"] = json!(entry);
    record["entries"][0]["last"] = json!(entry);
    record["entries"][0]["failures"] = json!(100);
    fs::write(rows.join("unapplied.json"), serde_json::to_vec(&record)?)?;
    fs::remove_file(rows.join("applying"))?;
    Ok(entry)
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn an_entry_that_no_store_can_apply_stops_its_partition_until_a_person_passes_over_it() -> Result<()> {
    let (mut cluster, client) =
        Cluster::start_with(ClusterConfig { partitions: 1, ..ClusterConfig::default() }).await?.with_client()?;
    client.ddl("CREATE TABLE t (id BIGINT)").await?;
    let insert = |id: u64| SqlRequest::new(format!("INSERT INTO t VALUES ({id})"));
    let _: Value = client.statement(&insert(0), None).await?;
    check::replicas_are_equal(&cluster, "t").await?;
    cluster.kill_all()?;
    let failing_entries = (0..3).map(|worker| fail_at_later_entry(&cluster.data_folder(worker).join("rows"), 20));
    let failing_entries = failing_entries.collect::<Result<Vec<_>>>()?;
    let entry = failing_entries[0];
    ensure!(failing_entries == [entry; 3], "the replicas had different applied indexes: {failing_entries:?}");
    cluster.restart().await?;

    // A row is acknowledged once a quorum has it on disk, including the one that cannot be applied.
    let hasty = cluster.client(Duration::from_secs(10))?;
    let mut written = 1;
    while hasty.statement::<Value>(&insert(written), None).await.is_ok() {
        written += 1;
        ensure!(written < 40, "the partition goes on");
    }
    let said = format!("entry {entry} of partition 1");
    // The third replica may never learn that the entry is committed.
    wait::until("a majority logs at which entry it stopped", TIMEOUT, async || {
        (cluster.log_lines("a replica stops").iter().filter(|line| line.contains(&said)).count() >= 2).then_some(())
    })
    .await
    .with_context(|| cluster.logs())?;
    wait::until("two stores report their replica as stopped", TIMEOUT, async || {
        let stopped = join_all(cluster.worker_addresses().iter().map(|worker| admin::stopped(worker))).await;
        (stopped.iter().flatten().filter(|groups| **groups == [GroupId(1)]).count() >= 2).then_some(())
    })
    .await?;
    // So operators can try another release or more memory on each worker.
    for worker in cluster.worker_addresses() {
        wait::until("a worker is ready and may restart", TIMEOUT, async || admin::may_restart(worker).await).await?;
    }

    let address = cluster.worker_addresses()[0].clone();
    let pass_over = |entry: u64, apply: Option<&str>| run(&cluster, launch::pass_over(&address, 1, entry, apply)?);
    let (done, output) = pass_over(entry - 1, None)?;
    ensure!(!done && output.contains("has applied"), "an entry that was applied: {output}");
    let (done, output) = pass_over(entry, None)?;
    ensure!(done && output.contains("1 rows of table \"t\"") && output.contains("Nothing is changed"), "{output}");
    let number = output.split_whitespace().last().context("it prints nothing")?.to_owned();
    let (done, output) = pass_over(entry, Some("1-1-0123456789abcdef"))?;
    ensure!(!done && output.contains("nothing is changed"), "another entry is passed over: {output}");
    for again in [false, true] {
        let (done, output) = pass_over(entry, Some(&number))?;
        ensure!(done, "again: {again}: {output}\n{}", cluster.logs());
    }

    cluster.wait_ready().await?;
    let _: Value = client.statement(&insert(1_000), None).await?;
    for restarted in [false, true] {
        check::replicas_are_equal(&cluster, "t").await?;
        // All rows but the one whose entry was skipped. The last insert failed for its client, but may have been
        // written. It is counted separately, since it could otherwise hide a lost row.
        let known = format!("count(*) FILTER (WHERE id < {written})");
        let sql = format!("SELECT count(*), count(DISTINCT id), {known}, max(id) FROM t");
        let rows = client.query(&SqlRequest::new(sql)).await?.rows;
        let [count, distinct, acknowledged] = [0, 1, 2].map(|column| rows[0][column].as_u64().unwrap_or_default());
        ensure!(
            count == distinct && count <= written + 1 && acknowledged + 1 >= written && rows[0][3] == json!(1_000),
            "{restarted}: {written}, {rows:?}"
        );
        if !restarted {
            cluster.kill_all()?;
            cluster.restart().await?;
        }
    }
    Ok(())
}
