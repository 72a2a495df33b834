//! Archives a cluster to MinIO under writes and faults, and checks restores into clusters of other sizes.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use raftduck_wire::http::{ArchiveStatus, OperationInfo, OperationKind, OperationRequest, OperationState, SqlRequest};
use serde_json::{Value, json};

use crate::cluster::{Cluster, ClusterConfig, Role, TIMEOUT};
use crate::minio::Minio;
use crate::{content, launch, process, wait};

mod workload;

use workload::Workload;

const LOCATION: &str = "bucket";
/// A round follows the other, so that most kills interrupt one.
const ARCHIVE: [&str; 2] = ["--archive=bucket", "--archive-interval=200ms"];
/// The most earlier times that a long run restores.
const MAX_RESTORES: usize = 8;

struct Run {
    minio: Minio,
    source: Cluster,
    workload: Workload,
}

/// Kills each process once. With a `duration`, repeats that for so long, and adds the slow scenarios.
pub async fn run(minio: &Path, duration: Duration) -> Result<()> {
    let (minio, is_long) = (Minio::start(minio).await?, !duration.is_zero());
    let config = ClusterConfig {
        partitions: if is_long { 12 } else { 3 },
        fault_injection: is_long,
        ..ClusterConfig::default()
    };
    let source = start(&minio, config, &ARCHIVE).await?;
    let workload = Workload::start(&source.retrying_client()?).await?;
    let mut run = Run { minio, source, workload };
    let outcome = run.scenarios(duration, is_long).await;
    outcome.inspect_err(|_| eprintln!("{}", run.source.logs()))
}

async fn start(minio: &Minio, config: ClusterConfig, flags: &[&'static str]) -> Result<Cluster> {
    let location: &str = format!("--location={LOCATION}={}", minio.url()).leak();
    Cluster::start_with(ClusterConfig { control_flags: [&[location], flags].concat().leak(), ..config }).await
}

fn request(kind: OperationKind) -> OperationRequest {
    OperationRequest::new(kind, LOCATION.to_owned())
}

async fn operate(cluster: &Cluster, id: &str, request: &OperationRequest) -> Result<OperationInfo> {
    cluster.retrying_client()?.run_operation(id, request, &|_| {}).await.with_context(|| format!("{request:?}"))
}

async fn wait_for_archive(
    cluster: &Cluster,
    what: &str,
    is_reached: impl Fn(&ArchiveStatus) -> bool,
) -> Result<ArchiveStatus> {
    wait::until(what, 3 * TIMEOUT, async || cluster.status().await.ok()?.archive.filter(&is_reached)).await
}

/// Waits for a restore point that has everything up to now.
async fn wait_for_point(cluster: &Cluster) -> Result<Timestamp> {
    let ended = |status: &ArchiveStatus| status.restorable_to.as_ref()?.parse::<Timestamp>().ok();
    let mut after = Timestamp::now();
    // The first may have begun earlier.
    for _ in 0..2 {
        let status = wait_for_archive(cluster, "the archive advances", |status| ended(status) > Some(after)).await?;
        after = ended(&status).context("no restore point")?;
    }
    Ok(after)
}

/// Adds a table to an idle cluster, and waits until its archive has that. Returns the archive's id.
async fn mark(cluster: &Cluster, table: &str) -> Result<String> {
    let client = cluster.retrying_client()?;
    client.statement::<Value>(&SqlRequest::new(format!("CREATE TABLE {table} AS SELECT 1 AS n")), None).await?;
    let mut rows = 0;
    for table in client.tables().await?.tables {
        rows += client.table(&table.name).await?.rows.context("a table is not counted")?;
    }
    wait::until(&format!("table {table} is archived"), 3 * TIMEOUT, async || {
        let id = cluster.status().await.ok()?.archive?.backup?;
        client
            .backups(None)
            .await
            .ok()?
            .backups
            .iter()
            .any(|backup| backup.id == id && backup.rows == rows)
            .then_some(id)
    })
    .await
}

impl Run {
    async fn scenarios(&mut self, duration: Duration, is_long: bool) -> Result<()> {
        let (began, mut times) = (Instant::now(), Vec::new());
        self.workload.advance().await?;
        wait_for_point(&self.source).await?;
        while times.is_empty() || began.elapsed() < duration {
            for role in self.source.roles() {
                self.source.process(role)?.kill()?;
                self.source.restart().await?;
                self.workload.advance().await?;
                if is_long {
                    wait_for_point(&self.source).await?;
                }
                times.push(Timestamp::now());
                println!("{role} was killed after {:.0?}", began.elapsed());
            }
            self.outage(is_long).await?;
        }
        self.workload.stop().await?;
        wait_for_point(&self.source).await?;

        let step = times.len().div_ceil(if is_long { MAX_RESTORES } else { 1 });
        for (at, partitions) in times.into_iter().rev().step_by(step).zip([5, 1, 16].into_iter().cycle()) {
            let target = self.target(1, partitions, &[]).await?;
            self.restore(&target, None, Some(at)).await?;
        }
        let target = self.target(if is_long { 5 } else { 1 }, 5, &ARCHIVE).await?;
        self.restore(&target, None, None).await?;
        self.shared_location(target).await?;
        if is_long {
            self.interrupted_restore().await?;
            self.wrong_clock_and_recovery().await?;
            self.expiry().await?;
        }
        Ok(())
    }

    async fn target(&self, workers: u16, partitions: u32, flags: &[&'static str]) -> Result<Cluster> {
        start(&self.minio, ClusterConfig { workers, partitions, ..ClusterConfig::default() }, flags).await
    }

    /// Restores and checks. The workload has stopped, so the latest point must have all of its writes.
    async fn restore(&self, target: &Cluster, backup: Option<String>, at: Option<Timestamp>) -> Result<()> {
        let request = OperationRequest { backup, at: at.map(|at| at.to_string()), ..request(OperationKind::Restore) };
        let mut point = operate(target, "restore", &request).await?.point.context("a restore without a point")?;
        match at {
            Some(at) => ensure!(point.ended.parse::<Timestamp>()? <= at, "a restore to {at} took {point:?}"),
            None => (point.began, point.ended) = (Timestamp::MAX.to_string(), Timestamp::MAX.to_string()),
        }
        let writes = self.workload.check(&target.retrying_client()?, &point).await?;
        println!("point {} in {} partitions has its {writes} writes, each once", point.number, target.partitions());
        Ok(())
    }

    /// A bucket that hangs, and then is gone, holds up no write.
    async fn outage(&mut self, until_reported: bool) -> Result<()> {
        self.minio.process.freeze()?;
        self.workload.advance().await?;
        self.minio.process.kill()?;
        self.workload.advance().await?;
        if until_reported {
            wait_for_archive(&self.source, "the outage is reported", |status| status.error.is_some()).await?;
        }
        self.minio.process.restart()
    }

    /// A restored cluster archives to the location that it came from, and leaves the other archive alone.
    async fn shared_location(&self, target: Cluster) -> Result<()> {
        let backup = Some(mark(&target, "second").await?);
        drop(target);
        let verify = request(OperationKind::Verify);
        let refusal = operate(&self.source, "either", &verify).await.err().context("one of two clusters is picked")?;
        ensure!(format!("{refusal:#}").contains("name one"), "{refusal:#}");
        operate(&self.source, "delete", &OperationRequest { backup, ..request(OperationKind::Delete) }).await?;
        operate(&self.source, "verify", &verify).await?;
        println!("two clusters shared a location, and the archive of one was deleted");
        Ok(())
    }

    /// All processes are killed while a large table is loaded.
    async fn interrupted_restore(&self) -> Result<()> {
        let (source, digest) =
            (self.source.retrying_client()?, "SELECT count(*), sum(hash(n, text))::VARCHAR FROM large");
        let create = "CREATE TABLE large AS SELECT range AS n, md5(range::VARCHAR) AS text FROM range(2000000)";
        source.statement::<Value>(&SqlRequest::new(create), None).await?;
        mark(&self.source, "after_large").await?;
        let (mut target, client) = self.target(3, 7, &[]).await?.with_client()?;
        client.start_operation("restore", &request(OperationKind::Restore)).await?;
        let is_far = |info: &OperationInfo| info.rows > 500_000 || info.state != OperationState::Running;
        let before =
            wait::until("rows arrive", 3 * TIMEOUT, async || client.operation("restore").await.ok().filter(is_far))
                .await?;
        target.kill_all()?;
        target.restart().await?;
        self.restore(&target, None, None).await?;
        ensure!(
            content::rows(&client, digest).await? == content::rows(&source, digest).await?,
            "other rows were restored"
        );
        source.ddl("DROP TABLE large").await?;
        println!("a restore was killed after {} of {} rows", before.rows, before.total_rows.unwrap_or_default());
        Ok(())
    }

    /// The latest point has the latest writes, after clocks were set back and after `recover`.
    async fn wrong_clock_and_recovery(&mut self) -> Result<()> {
        // Enough for a new archive. From 15 minutes on, S3 refuses all requests.
        self.source.roles().try_for_each(|role| self.source.shift_clock(role, -600))?;
        self.mark_and_restore("ten_minutes_ago").await?;
        self.source.roles().try_for_each(|role| self.source.shift_clock(role, 0))?;

        self.source.kill_all()?;
        let recover = |plan: Option<&str>| {
            let (status, output) =
                process::run(launch::recover(&self.source.data_folder(0), plan)?, self.source.folder(), TIMEOUT)?;
            ensure!(status.success(), "recover: {output}");
            Ok(output)
        };
        recover(recover(None)?.split_whitespace().last())?;
        self.source.process(Role::Worker(0))?.restart()?;
        self.source.process(Role::Control(0))?.restart()?;
        self.source.wait_ready().await?;
        self.mark_and_restore("recovered").await
    }

    async fn mark_and_restore(&self, marked: &str) -> Result<()> {
        let (target, client) = self.target(1, 3, &[]).await?.with_client()?;
        self.restore(&target, Some(mark(&self.source, marked).await?), None).await?;
        ensure!(content::rows(&client, &format!("FROM {marked}")).await? == json!([[1]]), "table {marked} differs");
        println!("the latest point has table {marked}");
        Ok(())
    }

    /// Old points are deleted, and the others keep all their files.
    async fn expiry(&self) -> Result<()> {
        let flags = ["--archive=bucket/short", "--archive-interval=200ms", "--archive-retention=10s"];
        let (cluster, client) = self.target(1, 3, &flags).await?.with_client()?;
        let mut workload = Workload::start(&client).await?;
        let early = wait_for_point(&cluster).await?;
        let is_gone =
            |status: &ArchiveStatus| status.restorable_from.as_ref().and_then(|from| from.parse().ok()) > Some(early);
        wait_for_archive(&cluster, "old points expire", is_gone).await?;
        workload.stop().await?;
        drop(cluster);
        let (target, client) = self.target(1, 2, &[]).await?.with_client()?;
        let latest = OperationRequest::new(OperationKind::Restore, "bucket/short".to_owned());
        let expired =
            client.start_operation("early", &OperationRequest { at: Some(early.to_string()), ..latest.clone() }).await;
        ensure!(expired.as_ref().is_err_and(|error| error.code() == Some("no_such_backup")), "{expired:?}");
        workload.check(&client, &operate(&target, "latest", &latest).await?.point.unwrap_or_default()).await?;
        println!("old points expired, and the latest is whole");
        Ok(())
    }
}
