//! Kills and freezes processes at each request that moving rows makes to MinIO.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use raftduck_wire::client::Client;

use super::gate::Side::{Request, Response};
use super::gate::{Gate, Step};
use super::{Twins, config, execute, parquet_files, settle};
use crate::cluster::{Cluster, ClusterConfig, Role, TIMEOUT};
use crate::minio::Minio;
use crate::wait;

const MOVE: &str = "ALTER TABLE moved SET (move_after = '30 days', move_to = 'cold')";
const RESET: &str = "ALTER TABLE moved RESET (move_after)";
/// All files are written again.
const CONVERT: &str = "ALTER TABLE $t ALTER v TYPE BIGINT USING v + 1";
const FILE: &str = ".parquet";
/// Each with the statement that leads to it.
const STEPS: [(&str, Step); 8] = [
    (MOVE, Step(Request, "PUT", FILE)),
    (RESET, Step(Request, "GET", FILE)),
    (MOVE, Step(Response, "PUT", FILE)),
    (CONVERT, Step(Request, "PUT", FILE)),
    (CONVERT, Step(Response, "PUT", FILE)),
    (CONVERT, Step(Request, "DELETE", FILE)),
    (CONVERT, Step(Response, "PUT", "claims")),
    (RESET, Step(Response, "GET", FILE)),
];

/// No row may be lost or doubled, and no file may stay that nothing names.
pub async fn kill_at_each_step(minio: &Path) -> Result<()> {
    let minio = Minio::start(minio).await?;
    let gate = Gate::start(minio.address.clone()).await?;
    let config = config(&format!("cold={}", minio.url().replace(&minio.address, &gate.address)));
    // Without a cache, every step makes its requests.
    let worker_flags = [config.worker_flags, &["--cache-size=0"]].concat().leak();
    let mut cluster = Cluster::start_with(ClusterConfig { partitions: 2, controls: 2, worker_flags, ..config }).await?;
    scenarios(&mut cluster, &gate, &minio.objects()).await.inspect_err(|_| eprintln!("{}", cluster.logs()))
}

async fn scenarios(cluster: &mut Cluster, gate: &Gate, objects: &Path) -> Result<()> {
    let client = cluster.retrying_client()?;
    let twins = Twins::create(&client, 10_000).await?;
    let run = async |sql: &str| {
        if sql.contains("$t") { twins.change(sql).await } else { execute(&client, sql).await.map(drop) }
    };
    for (sql, step) in STEPS {
        let hold = gate.hold(step);
        run(sql).await?;
        let hold = hold.await?;
        cluster.kill_all()?;
        drop(hold);
        cluster.restart().await?;
        settle(&client, "moved").await?;
        twins.compare().await?;
        println!("all processes were killed at {step:?}");
    }

    // Other leaders move the same rows, before the first learns that its upload has succeeded.
    let hold = gate.hold(Step(Response, "PUT", FILE));
    run(MOVE).await?;
    let hold = hold.await?;
    for worker in (0..3).map(Role::Worker) {
        cluster.process(worker)?.freeze()?;
        run("INSERT INTO $t SELECT range, current_date - 40, 0, 'late' FROM range(9)").await?;
        cluster.process(worker)?.thaw()?;
    }
    settle(&client, "moved").await?;
    drop(hold);
    expect_only_named_files(&client, objects).await?;
    twins.compare().await?;
    println!("leaders were frozen in an upload");

    // A gateway goes on with what it has listed, after all files were replaced.
    let hold = gate.hold(Step(Response, "GET", "list-type")).await?;
    cluster.process(Role::Control(1))?.freeze()?;
    run(CONVERT).await?;
    let before = parquet_files(objects)?;
    let is_replaced = async || parquet_files(objects).ok().filter(|now| now.iter().any(|file| !before.contains(file)));
    run(CONVERT).await?;
    wait::until("a file is replaced", TIMEOUT, is_replaced).await?;
    drop(hold);
    cluster.process(Role::Control(1))?.thaw()?;
    expect_only_named_files(&client, objects).await?;
    twins.compare().await?;

    run("DROP TABLE moved").await?;
    let is_empty = async || objects.read_dir().ok()?.next().is_none().then_some(());
    wait::until("the bucket is empty", 3 * TIMEOUT, is_empty).await?;
    println!("the bucket had only named files, and has none of the dropped table");
    Ok(())
}

async fn expect_only_named_files(client: &Client, objects: &Path) -> Result<()> {
    let mut counts = (0, 0);
    let waited = wait::until("dead files are deleted", 3 * TIMEOUT, async || {
        counts = (parquet_files(objects).ok()?.len(), settle(client, "moved").await.ok()?.files);
        (counts.0 == counts.1).then_some(())
    });
    waited.await.with_context(|| format!("the bucket has {} files for {} slices", counts.0, counts.1))?;
    ensure!(counts.0 > 0, "no row has moved");
    Ok(())
}
