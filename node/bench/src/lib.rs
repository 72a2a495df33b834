//! `raftduck bench`: measures a cluster on this machine and one plain DuckDB, in one run and with the same rows.
//!
//! Absolute numbers differ between machines and between days, so compare the ratios.

#[macro_use]
extern crate raftduck_terminal;

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use raftduck_duckdb::plain::{Durability, PlainDuckDb};
use raftduck_wire::admin::AdminClient;
use raftduck_wire::client::{Client, ClientConfig};

mod backup;
mod beside;
mod changes;
mod chart;
mod compare;
mod data;
mod dataset;
mod exchange;
mod heavy;
mod ingest;
mod load;
mod long;
pub mod measurement;
mod mixed;
mod options;
mod query;
mod quota;
mod raft;
mod rollup;
mod scale;
mod settle;
mod small;
mod sources;
mod split;
mod storage;
mod usage;
mod writer;

pub use backup::{BackupOptions, Baseline as BackupBaseline};
pub use compare::{QUERY_TIMEOUT, run as compare};
pub use heavy::{HeavyOptions, run as heavy};
pub use long::{LongOptions, run as long};
pub use options::{BenchOptions, CompareOptions, RaftOptions};
pub use raft::run as raft;
pub use scale::{Scale, ScaleOptions};
pub use sources::{SourcesOptions, run as sources};

/// An empty cluster that runs on this machine.
pub struct Target {
    pub url: String,
    pub token: String,
    pub admin: AdminClient,
    pub workers: u16,
    /// Replicas of each partition.
    pub replicas: u16,
    /// DuckDB's memory in each worker, in bytes.
    pub worker_memory: u64,
    pub threads: usize,
    /// The name and id of each process.
    pub processes: Vec<(String, u32)>,
    /// A directory for the files of plain DuckDB.
    pub folder: PathBuf,
}

impl Target {
    fn client(&self, config: ClientConfig) -> anyhow::Result<Client> {
        Ok(Client::new(&self.url, ClientConfig { token: Some(self.token.clone()), ..config })?)
    }

    fn pids(&self) -> impl Iterator<Item = u32> {
        self.processes.iter().map(|(_, pid)| *pid)
    }
}

/// Starts a further worker, which joins the [`Target`].
pub type AddWorker<'a> = dyn FnMut() -> anyhow::Result<()> + 'a;

/// The benchmarks that share a cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Benchmark {
    Ingest,
    Insert,
    Query,
    Keys,
    Jobs,
    Mixed,
    Changes,
    Storage,
    Rollup,
    All,
}

impl Benchmark {
    /// Rejects options that do not apply, before a cluster is started.
    pub fn check(self, options: &BenchOptions) -> anyhow::Result<()> {
        ensure!(
            options.chart.is_none()
                || !matches!(self, Self::Ingest | Self::Mixed | Self::Changes | Self::Storage | Self::Rollup),
            "leave out --chart: it draws what `insert`, `query`, `keys`, `jobs` and `all` measure"
        );
        Ok(())
    }

    /// Measures, and prints the results.
    pub async fn run(
        self,
        options: &BenchOptions,
        target: &Target,
        add_worker: &mut AddWorker<'_>,
    ) -> anyhow::Result<()> {
        Bench::new(options, target)?.run(self, target, add_worker).await
    }
}

/// What all benchmarks share.
struct Bench<'a> {
    options: &'a BenchOptions,
    folder: &'a Path,
    client: Client,
    /// The cluster's processes.
    pids: Vec<u32>,
    /// Memory for plain DuckDB, in bytes: as much as one worker has.
    memory: u64,
    threads: usize,
    /// The duration of the measurement for each number of connections.
    time: Duration,
}

impl<'a> Bench<'a> {
    fn new(options: &'a BenchOptions, target: &'a Target) -> anyhow::Result<Self> {
        Ok(Self {
            options,
            folder: &target.folder,
            client: target.client(ClientConfig::default())?,
            pids: target.pids().collect(),
            memory: target.worker_memory,
            threads: target.threads,
            time: Duration::from_secs(options.seconds.into()),
        })
    }

    async fn run(&self, benchmark: Benchmark, target: &Target, add_worker: &mut AddWorker<'_>) -> anyhow::Result<()> {
        let runs = |one| benchmark == one || benchmark == Benchmark::All;
        let workers = target.workers;
        print_line!("{workers} workers, a gateway and one plain DuckDB on the same {} cores\n", self.threads);
        let (plain, mut workloads) = (self.plain(Durability::OwnLog)?, Vec::new());
        if runs(Benchmark::Ingest) || runs(Benchmark::Query) {
            self.client.ddl(&format!("{} PARTITIONED BY (device)", data::CREATE)).await.context("CREATE TABLE")?;
            ingest::run(self, &plain, runs(Benchmark::Ingest)).await?;
            if runs(Benchmark::Query) {
                settle::settle(target).await?;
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
            if workers > target.replicas {
                exchange::run(self).await?;
            }
        }
        if benchmark == Benchmark::Mixed {
            Box::pin(beside::run(self, target, add_worker)).await?;
        }
        if benchmark == Benchmark::Changes {
            changes::run(self, target, &plain).await?;
        }
        if benchmark == Benchmark::Storage {
            Box::pin(storage::run(self, target, &plain)).await?;
        }
        if benchmark == Benchmark::Rollup {
            Box::pin(rollup::run(self, target)).await?;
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
