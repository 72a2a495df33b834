//! Acknowledged data survives `kill -9` of all processes, and a full disk.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use raftduck_tests::cluster::{Cluster, ClusterConfig, Role, TIMEOUT};
use raftduck_tests::content::rows;
use raftduck_tests::load::Load;
use raftduck_tests::moved::{Large, execute};
use raftduck_tests::small_volume::SmallVolume;
use raftduck_tests::{check, wait};
use raftduck_wire::client::{Client, KeyIs};
use raftduck_wire::http::SqlRequest;
use serde_json::json;

const VOLUME_BYTES: u64 = 512 << 20;

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn what_was_acknowledged_survives_kill_9_of_everything_at_any_moment() -> Result<()> {
    const TIMES: u64 = 5;
    let config = ClusterConfig { apply_settings: ClusterConfig::MIXED_APPLY_SETTINGS, ..ClusterConfig::default() };
    let mut cluster = Cluster::start_with(config).await?;
    let hasty = cluster.client(Duration::from_secs(10))?;
    let load = Load::start_with_table(&cluster, 7).await?;
    for _ in 0..TIMES {
        load.wait_for_rows(load.rows() + 1, "a batch is acknowledged", TIMEOUT).await?;
        cluster.kill_all()?;
        cluster.restart_ended()?;
        // A query that comes too early gets an error, but never one that says that there is no such table.
        let answer = wait::until("the table is read or missing", TIMEOUT, async || {
            match hasty.query(&SqlRequest::new("SELECT count(*) FROM load")).await {
                Ok(answer) if !answer.is_partial => Some(Ok(())),
                Err(error) if error.code() == Some("no_such_table") => Some(Err(error)),
                _ => None,
            }
        });
        answer.await??;
        cluster.wait_ready().await?;
    }
    let checked = check::stop_and_verify(&cluster, load).await?;
    ensure!(checked.rows > 0, "nothing was written");
    println!("{TIMES} times everything killed: {} rows there exactly once", checked.rows);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "mounts: cargo xtask privileged"]
async fn privileged_a_store_whose_disk_is_full_loses_nothing_and_comes_back() -> Result<()> {
    let small = SmallVolume::mount(VOLUME_BYTES)?;
    let data = small.path().join("data");
    // Declared after `small`, so that the processes end before their file system is unmounted.
    let mut cluster =
        Cluster::start_with_data(ClusterConfig::default(), |number| (number == 0).then(|| data.clone())).await?;
    let load = Load::start_with_table(&cluster, 8).await?;
    load.wait_for_rows(20_000, "rows are written", TIMEOUT).await?;

    let filler = small.path().join("filler");
    fill(&filler)?;
    load.wait_for_rows(load.rows() + 20_000, "the other two go on", TIMEOUT).await?;

    fs::remove_file(&filler).context("making room again")?;
    let ended = cluster.process(Role::Worker(0))?.exit_status();
    let how = ended.map_or("kept running".to_owned(), |how| format!("ended: {how}"));
    println!("with its disk full, the store {how}");
    cluster.restart().await?;
    check::stop_and_verify(&cluster, load).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "mounts: cargo xtask privileged"]
async fn privileged_a_split_waits_for_room_and_names_the_worker() -> Result<()> {
    let small = SmallVolume::mount(VOLUME_BYTES)?;
    let (data, filler) = (small.path().join("data"), small.path().join("filler"));
    let config = ClusterConfig { partitions: 2, ..ClusterConfig::default() };
    let cluster = Cluster::start_with_data(config, |number| (number == 0).then(|| data.clone())).await?;
    let client = cluster.retrying_client()?;
    client.ddl("CREATE TABLE t (id BIGINT) PARTITIONED BY (id)").await?;
    let insert = SqlRequest::new("INSERT INTO t FROM range(1000)");
    client.insert_sql(&insert, None).await?;
    fill_to(&filler, 88)?;
    let is_full = async || cluster.status().await.ok()?.stores.into_iter().find(|store| store.nearly_full);
    let full = wait::until("the volume is nearly full", TIMEOUT, is_full).await?;

    cluster.resize(&["--partitions=4", "--no-wait"]).await?;
    let notice = format!("a split waits for room on the volume of {}", full.address);
    wait::until(&notice, TIMEOUT, async || cluster.status().await.ok()?.resizing.contains(&notice).then_some(()))
        .await?;
    wait::until("other workers take rows", TIMEOUT, async || client.insert_sql(&insert, Some("again")).await.ok())
        .await?;
    assert_eq!(cluster.status().await?.partitions.len(), 2);

    fs::remove_file(&filler)?;
    assert!(cluster.resize(&["--partitions=4"]).await?.contains("replication factor 3, 4 partitions"));
    let count = client.query(&SqlRequest::new("SELECT count(*) FROM t")).await?;
    assert_eq!(serde_json::to_string(&count.rows)?, "[[2000]]");
    Ok(())
}

/// When a volume is 85 % full, its store stops accepting rows long before space runs out, and its leaders move to
/// stores with more space.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "mounts: cargo xtask privileged"]
async fn privileged_rows_are_refused_while_all_volumes_are_nearly_full_and_taken_once_one_has_room() -> Result<()> {
    let volumes =
        [SmallVolume::mount(VOLUME_BYTES)?, SmallVolume::mount(VOLUME_BYTES)?, SmallVolume::mount(VOLUME_BYTES)?];
    let cluster =
        Cluster::start_with_data(ClusterConfig::default(), |number| Some(volumes.get(number)?.path().join("data")))
            .await?;
    let client = cluster.client(Duration::from_secs(10))?;
    client.ddl("CREATE TABLE t (id BIGINT) PARTITIONED BY (id)").await?;
    // Enough ids to have rows in every partition, and so in some that each worker leads.
    let ids: Vec<String> = (0..100).map(|id| format!("({id})")).collect();
    let insert = SqlRequest::new(format!("INSERT INTO t VALUES {}", ids.join(", ")));
    // On a busy machine, a table's first rows get 429 while the stores try the table.
    cluster.retrying_client()?.insert_sql(&insert, None).await?;
    let locks: Vec<String> = (0..100).map(|id| format!("lock-{id}")).collect();
    let keep_alive = async || {
        for lock in &locks {
            client.put(lock, "me", KeyIs::Anything).await?;
        }
        anyhow::Ok(())
    };
    keep_alive().await?;

    let fillers: Vec<PathBuf> = volumes.iter().map(|volume| volume.path().join("filler")).collect();
    let [first, others @ ..] = &*fillers else { bail!("there are no volumes") };
    fill_to(first, 88)?;
    let left = async || {
        let status = client.cluster().await.ok()?;
        let full = status.stores.iter().find(|store| store.nearly_full)?;
        status.partitions.iter().all(|partition| partition.leader.as_ref() != Some(&full.id)).then_some(())
    };
    wait::until("its leaders have gone to others", TIMEOUT, left).await?;
    client.insert_sql(&insert, None).await.context("the others have room")?;

    others.iter().try_for_each(|filler| fill_to(filler, 88))?;
    let refused =
        async || client.insert_sql(&insert, None).await.err().filter(|error| error.code() == Some("disk_full"));
    let refusal = wait::until("rows are refused", TIMEOUT, refused).await?;
    ensure!(refusal.to_string().contains("add space"), "{refusal}");
    // Reads continue, and locks can still be renewed.
    keep_alive().await.context("a lock is not kept alive")?;
    let before = client.query(&SqlRequest::new("SELECT count(*) FROM t")).await?;
    ensure!(!before.is_partial, "{before:?}");

    fs::remove_file(first).context("making room again")?;
    wait::until("rows are taken again", TIMEOUT, async || client.insert_sql(&insert, None).await.ok()).await?;
    check::replicas_are_equal(&cluster, "t").await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "mounts: cargo xtask privileged"]
async fn privileged_dropped_tables_are_given_up_when_a_volume_runs_short() -> Result<()> {
    let small = SmallVolume::mount(VOLUME_BYTES)?;
    let cluster =
        Cluster::start_with_data(ClusterConfig::default(), |number| (number == 0).then(|| small.path().join("data")))
            .await?;
    let client = cluster.retrying_client()?;
    client.ddl("CREATE TABLE t (id BIGINT)").await?;
    client.ddl("DROP TABLE t").await?;
    let dropped = SqlRequest::new("FROM raftduck.dropped_tables");
    ensure!(client.query(&dropped).await?.rows.len() == 1, "the table is not kept");
    fill_to(&small.path().join("filler"), 88)?;
    wait::until("the table is given up", TIMEOUT, async || {
        client.query(&dropped).await.ok()?.rows.is_empty().then_some(())
    })
    .await
}

async fn start_on_small_volume(config: ClusterConfig) -> Result<(Cluster, Client, SmallVolume)> {
    let small = SmallVolume::mount(VOLUME_BYTES)?;
    let config = ClusterConfig { workers: 1, worker_memory: "1GiB", ..config };
    let cluster = Cluster::start_with_data(config, |_| Some(small.path().join("data"))).await?;
    cluster.with_client().map(|(cluster, client)| (cluster, client, small))
}

/// The worker's memory holds more rows than its volume has left.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "mounts: cargo xtask privileged"]
async fn privileged_a_load_is_refused_while_its_rows_still_fit_into_a_checkpoint() -> Result<()> {
    let (cluster, client, _small) = start_on_small_volume(ClusterConfig::default()).await?;
    let (table, mut batches) = (Large::create(&client, VOLUME_BYTES, "").await?, 0);
    let refusal = loop {
        match table.insert(batches).await {
            Ok(()) => batches += 1,
            Err(refusal) => break refusal,
        }
    };
    ensure!(batches > 0 && format!("{refusal:#}").contains("add space"), "{refusal:#}\n{}", cluster.logs());
    execute(&client, "VACUUM").await.with_context(|| cluster.logs())?;
    assert_eq!(rows(&client, "SELECT count(*)::INTEGER FROM large").await?, json!([[batches * Large::BATCH_ROWS]]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "mounts: cargo xtask privileged"]
async fn privileged_a_load_of_old_rows_waits_for_the_room_that_their_move_makes() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let flags = vec![&*format!("--location=cold={}", folder.path().display()).leak()].leak();
    let config = ClusterConfig { worker_flags: flags, control_flags: flags, ..ClusterConfig::default() };
    let (cluster, client, _small) = start_on_small_volume(config).await?;
    let table = Large::create(&client, VOLUME_BYTES, "WITH (move_after = '2 days', move_to = 'cold')").await?;
    for batch in 0..table.batches {
        table.insert(batch).await.with_context(|| cluster.logs())?;
    }
    let count = rows(&client, "SELECT count(DISTINCT n)::INTEGER FROM large").await?;
    assert_eq!(count, json!([[table.batches * Large::BATCH_ROWS]]));
    Ok(())
}

/// Writes a file until this share of the file system is used.
fn fill_to(path: &Path, percent: u64) -> Result<()> {
    let mut file = File::create(path).context("making the filler")?;
    let block = vec![0_u8; 1 << 20];
    loop {
        let volume = rustix::fs::statvfs(path)?;
        if (volume.f_blocks - volume.f_bavail) * 100 >= volume.f_blocks * percent {
            return Ok(());
        }
        file.write_all(&block)?;
    }
}

/// Writes until there is no space left.
fn fill(path: &Path) -> Result<()> {
    let mut file = File::create(path).context("making the filler")?;
    for size in [1 << 20, 4096, 1] {
        let block = vec![0_u8; size];
        while file.write_all(&block).is_ok() {}
    }
    Ok(())
}
