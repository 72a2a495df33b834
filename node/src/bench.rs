//! `raftduck bench`: gives a benchmark the cluster that it measures.

use std::convert::identity;

use raftduck_bench::{BackupBaseline, BackupOptions, Benchmark, QUERY_TIMEOUT, Scale, ScaleOptions, Target};
use raftduck_control::ConnectionSettings;
use raftduck_duckdb::resources::Machine;
use raftduck_wire::admin::AdminClient;
use raftduck_wire::client::direct_to_workers;
use raftduck_wire::credential::Credential;

use crate::cli::LocalOptions;
use crate::cli::bench::{BenchCommand, On, ScaleClusters};
use crate::local::supervisor::{ClusterPlan, LocalCluster, REPLICAS};
use crate::{client, local, machine, shutdown};

pub(crate) async fn run(command: BenchCommand) -> anyhow::Result<()> {
    let (On { options, cluster }, benchmark) = match command {
        BenchCommand::Ingest(on) => (on, Benchmark::Ingest),
        BenchCommand::Insert(on) => (on, Benchmark::Insert),
        BenchCommand::Query(on) => (on, Benchmark::Query),
        BenchCommand::Keys(on) => (on, Benchmark::Keys),
        BenchCommand::Jobs(on) => (on, Benchmark::Jobs),
        BenchCommand::Mixed(on) => (on, Benchmark::Mixed),
        BenchCommand::Changes(on) => (on, Benchmark::Changes),
        BenchCommand::Storage(on) => (on, Benchmark::Storage),
        BenchCommand::Rollup(on) => (on, Benchmark::Rollup),
        BenchCommand::All(on) => (on, Benchmark::All),
        BenchCommand::Raft(On { options, cluster }) => {
            return raftduck_bench::raft(options, client::connect(&cluster).await?, &cluster.url).await;
        }
        BenchCommand::Heavy(On { options, cluster }) => {
            let client = client::for_statements(&cluster, QUERY_TIMEOUT.as_secs()).await?;
            let (stop, folder) = (shutdown::on_signal()?, temporary_folder()?);
            let heavy = raftduck_bench::heavy(&options, client, folder.path(), machine::cores().get().into());
            return shutdown::unless_stopped(&stop, Box::pin(heavy)).await;
        }
        BenchCommand::Long(On { options, cluster }) => {
            return on_new_cluster(&cluster, identity, async |target, _| raftduck_bench::long(&options, target).await)
                .await;
        }
        BenchCommand::Scale(On { options, cluster }) => return scale(&options, &cluster).await,
        BenchCommand::Backup(On { options, cluster }) => return backup(&options, &cluster).await,
        BenchCommand::Sources(On { options, cluster }) => {
            let connections = ConnectionSettings(options.connections().join(" "));
            let connected = |plan| ClusterPlan { connections, ..plan };
            return on_new_cluster(&cluster, connected, async |target, _| {
                raftduck_bench::sources(&options, target).await
            })
            .await;
        }
        BenchCommand::Compare(On { options, cluster }) => {
            // The single DuckDB caches no results either.
            return on_new_cluster(&cluster, without_cache, async |target, local| {
                raftduck_bench::compare(&options, target, async || local.kill_worker(1).await).await
            })
            .await;
        }
    };
    benchmark.check(&options)?;
    on_new_cluster(&cluster, identity, async |target, local| {
        benchmark.run(&options, target, &mut || local.start_worker(target.workers + 1)).await
    })
    .await
}

async fn scale(options: &ScaleOptions, clusters: &ScaleClusters) -> anyhow::Result<()> {
    let folder = temporary_folder()?;
    let memory = clusters.memory.map_or_else(|| Machine::current().memory_bytes / 2, |memory| memory.0);
    let scale = Scale::prepare(options, folder.path(), memory / 2, machine::cores().get().into())?;
    for workers in &options.workers {
        on_new_cluster(&clusters.with(*workers), without_cache, async |target, _| scale.measure(target).await).await?;
    }
    Ok(())
}

async fn backup(options: &BackupOptions, cluster: &LocalOptions) -> anyhow::Result<()> {
    let folder = temporary_folder()?;
    let [single, archive] = ["single", "archive"].map(|name| folder.path().join(name));
    let baseline =
        on_new_cluster(cluster, identity, async |target, _| BackupBaseline::back_up(options, &single, target).await)
            .await?;
    on_new_cluster(cluster, identity, async |target, _| baseline.restore(target).await).await?;
    let gateway_flags = vec![format!("--archive={}", archive.display())];
    let archiving = |plan| ClusterPlan { gateway_flags, ..plan };
    on_new_cluster(cluster, archiving, async |target, _| baseline.archive(target).await).await
}

fn temporary_folder() -> std::io::Result<tempfile::TempDir> {
    tempfile::Builder::new().prefix("raftduck-bench-").tempdir()
}

fn without_cache(plan: ClusterPlan) -> ClusterPlan {
    ClusterPlan { caches_answers: false, ..plan }
}

/// Starts a cluster in a temporary directory, and stops it after `benchmark` or on a signal.
async fn on_new_cluster<T>(
    options: &LocalOptions,
    configure: impl FnOnce(ClusterPlan) -> ClusterPlan,
    benchmark: impl AsyncFnOnce(&Target, &mut LocalCluster) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let stop = shutdown::on_signal()?;
    let folder = temporary_folder()?;
    let plan = local::plan(options, &folder.path().join("cluster"), "warn", &stop).await?;
    let mut local = LocalCluster::start(configure(plan), &stop).await?;
    let plan = &local.plan;
    let credential = Credential::new(&plan.data_folder.cluster_token()?);
    let target = Target {
        url: plan.url(),
        token: plan.token.clone(),
        admin: AdminClient::new(direct_to_workers(&credential).build()?, credential),
        workers: plan.workers,
        replicas: REPLICAS,
        worker_memory: plan.shares.worker.0,
        threads: plan.shares.threads.get().into(),
        processes: local.pids(),
        folder: folder.path().to_owned(),
    };
    let outcome = shutdown::unless_stopped(&stop, benchmark(&target, &mut local)).await;
    local.stop().await;
    outcome
}
