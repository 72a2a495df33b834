//! `raftduck bench`: measures a cluster on this machine and one plain DuckDB, in one run and with the same rows.
//!
//! Absolute numbers differ between machines and between days, so compare the ratios.

use std::fmt::Display;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use raftduck_engine::plain::{Durability, PlainDuckDb};
use raftduck_wire::client::Client;

use crate::cli::{BenchCommand, BenchOptions};
use crate::local::supervisor::{ClusterPlan, LocalCluster, REPLICAS};
use crate::{local, shutdown};

mod chart;
mod compare;
mod data;
mod exchange;
mod ingest;
mod load;
mod mixed;
mod query;
mod raft;
mod small;
mod usage;

/// Runs the selected benchmarks on a new cluster in a temporary folder.
pub(crate) async fn run(command: BenchCommand) -> anyhow::Result<()> {
    let (options, benchmark) = match command {
        BenchCommand::Ingest(options) => (options, Benchmark::Ingest),
        BenchCommand::Insert(options) => (options, Benchmark::Insert),
        BenchCommand::Query(options) => (options, Benchmark::Query),
        BenchCommand::Keys(options) => (options, Benchmark::Keys),
        BenchCommand::Jobs(options) => (options, Benchmark::Jobs),
        BenchCommand::Mixed(options) => (options, Benchmark::Mixed),
        BenchCommand::Raft(options) => return raft::run(options).await,
        BenchCommand::Compare(options) => return compare::run(options).await,
        BenchCommand::All(options) => (options, Benchmark::All),
    };
    ensure!(
        options.chart.is_none() || !matches!(benchmark, Benchmark::Ingest | Benchmark::Mixed),
        "leave out --chart: it draws what `insert`, `query`, `keys`, `jobs` and `all` measure"
    );
    let stop = shutdown::on_signal()?;
    let folder = tempfile::Builder::new().prefix("raftduck-bench-").tempdir()?;
    let plan = local::plan(&options.local, &folder.path().join("cluster"), "warn", &stop).await?;
    let mut bench = Bench::new(&options, folder.path(), &plan)?;
    let local = LocalCluster::start(plan, &stop).await?;
    bench.pids = local.pids().into_iter().map(|(_, pid)| pid).collect();
    let outcome = shutdown::unless_stopped(&stop, bench.run(benchmark)).await;
    local.stop().await;
    outcome
}

/// The benchmarks that share a cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Benchmark {
    Ingest,
    Insert,
    Query,
    Keys,
    Jobs,
    Mixed,
    All,
}

/// What all benchmarks share.
struct Bench<'a> {
    options: &'a BenchOptions,
    folder: &'a Path,
    client: Client,
    /// The cluster's processes, once it has started.
    pids: Vec<u32>,
    /// Memory for plain DuckDB, in bytes: as much as one worker has.
    memory: u64,
    threads: usize,
    /// The duration of the measurement for each number of connections.
    time: Duration,
}

impl<'a> Bench<'a> {
    fn new(options: &'a BenchOptions, folder: &'a Path, plan: &ClusterPlan) -> anyhow::Result<Self> {
        Ok(Self {
            options,
            folder,
            client: plan.client()?,
            pids: Vec::new(),
            memory: plan.shares.worker.0,
            threads: plan.shares.threads.get().into(),
            time: Duration::from_secs(options.seconds.into()),
        })
    }

    async fn run(&self, benchmark: Benchmark) -> anyhow::Result<()> {
        let runs = |one| benchmark == one || benchmark == Benchmark::All;
        let workers = self.options.local.workers;
        print_line!("{workers} workers, a gateway and one plain DuckDB on the same {} cores\n", self.threads);
        let (plain, mut workloads) = (self.plain(Durability::OwnLog)?, Vec::new());
        if runs(Benchmark::Ingest) || runs(Benchmark::Query) {
            self.client.ddl(&format!("{} PARTITIONED BY (device)", data::CREATE)).await.context("CREATE TABLE")?;
            ingest::run(self, &plain, runs(Benchmark::Ingest)).await?;
            if runs(Benchmark::Query) {
                query::run(self, &plain).await?;
                workloads.extend(small::query(self, &plain).await?);
            }
        }
        if runs(Benchmark::Insert) {
            workloads.extend(small::write(self, &plain).await?);
        }
        if runs(Benchmark::Keys) {
            workloads.extend(small::keys(self).await?);
        }
        if runs(Benchmark::Jobs) {
            workloads.extend(small::jobs(self).await?);
        }
        if runs(Benchmark::Mixed) {
            mixed::run(self).await?;
            if workers > REPLICAS {
                exchange::run(self).await?;
            }
        }
        if let Some(path) = &self.options.chart {
            chart::draw(path, &workloads)?;
            print_line!("\n{}: latency against load", path.display());
        }
        Ok(())
    }

    fn plain(&self, durability: Durability) -> anyhow::Result<PlainDuckDb> {
        let path = self.folder.join(format!("{durability:?}.duckdb"));
        let plain = PlainDuckDb::open_file(&path, durability, self.memory, self.threads)?;
        plain.execute(data::CREATE)?;
        Ok(plain)
    }
}

/// The same query with a different comment, since a store caches answers. With more than three workers, stores may
/// still have parts of the answer cached, since the queries that they get have no comments.
fn with_comment(sql: &str, time: impl Display) -> String {
    format!("{sql}\n-- {time}")
}

fn median(mut times: Vec<Duration>) -> Duration {
    times.sort_unstable();
    times.get(times.len() / 2).copied().unwrap_or_default()
}

/// Prints whether a result has reached its goal.
fn print_goal(met: bool, text: &str) -> anyhow::Result<()> {
    print_line!("  aim: {text}: {}", if met { "met" } else { "MISSED" });
    Ok(())
}
