//! The subcommands of `raftduck bench`.

use clap::{Args, Subcommand};
use raftduck_bench::{
    BackupOptions, BenchOptions, CompareOptions, HeavyOptions, LongOptions, RaftOptions, ScaleOptions, SourcesOptions,
};

use super::{ByteSize, LOCAL_TOKEN};
use super::{LocalOptions, ServerOptions};

/// The benchmarks.
#[derive(Subcommand, Debug)]
pub(crate) enum BenchCommand {
    /// Rows per second of large Arrow batches, and CPU seconds per million rows.
    Ingest(On<BenchOptions>),
    /// Requests per second and latency of one row and of 100, from 1 to 256 connections.
    Insert(On<BenchOptions>),
    /// Five queries over the loaded rows, median of 11, and short queries from 1 to 64 connections.
    Query(On<BenchOptions>),
    /// Requests per second and latency of putting and getting keys, from 1 to 256 connections.
    Keys(On<BenchOptions>),
    /// Requests per second and latency of adding and doing jobs, from 1 to 256 connections.
    Jobs(On<BenchOptions>),
    /// Rows, keys, jobs and queries, beside each other and beside loads, backups and other heavy work.
    Mixed(On<BenchOptions>),
    /// Upserts in batches of 10,000 into a table with a primary key, and an UPDATE of all its rows.
    Changes(On<BenchOptions>),
    /// Lookups, keys, large deletions and the volumes' size at two sizes of a table; a retention; a sort key.
    Storage(On<BenchOptions>),
    /// Materialized views of sums, a p95 and a join beside their queries, after changes of their tables.
    Rollup(On<BenchOptions>),
    /// Queries that need much memory, alone and many at once, on any running cluster. Leaves its tables bench_heavy and
    /// bench_heavy_small there for the next run.
    Heavy(On<HeavyOptions, ServerOptions>),
    /// One statement of many minutes beside writes, an ALTER TABLE and a split, with the workers' memory and logs.
    Long(On<LongOptions>),
    /// A backup beside one DuckDB's Parquet export, its restore beside ingest, and what archiving costs ingest.
    Backup(On<BackupOptions>),
    /// How fast sources follow your Kafka, beside the same rows by HTTP, and your PostgreSQL.
    Sources(On<SourcesOptions>),
    /// Health, responses, consistency, writes and elections of any running cluster.
    Raft(On<RaftOptions, ServerOptions>),
    /// Your own tables and queries, compared with one DuckDB with the same rows and as much memory as the workers.
    /// Before each run, both get a copy of the largest table's first row.
    Compare(On<CompareOptions>),
    /// How much faster queries get with more workers, in CPU time and in wall time with a CPU quota for each process.
    Scale(On<ScaleOptions, ScaleClusters>),
    /// `ingest`, `insert`, `query`, `keys`, `jobs` and the first part of `mixed` in one run.
    All(On<BenchOptions>),
}

#[derive(Args, Debug)]
pub(crate) struct ScaleClusters {
    /// The gateway's port. The workers have the ports after it.
    #[arg(long, env = "RAFTDUCK_BASE_PORT", default_value_t = 8080, value_parser = clap::value_parser!(u16).range(1..))]
    base_port: u16,
    /// Memory for all processes of a cluster together [default: half of the machine's].
    #[arg(long, env = "RAFTDUCK_MEMORY", value_name = "BYTES")]
    pub memory: Option<ByteSize>,
    /// Spreads a query over all workers if it reads this much.
    #[arg(long, env = "RAFTDUCK_SPREAD_FROM", default_value = "8MiB", value_name = "BYTES")]
    spread_from: ByteSize,
}

impl ScaleClusters {
    pub(crate) fn with(&self, workers: u16) -> LocalOptions {
        let Self { base_port, memory, spread_from } = *self;
        LocalOptions { workers, base_port, token: LOCAL_TOKEN.to_owned(), memory, spread_from: Some(spread_from) }
    }
}

// A benchmark's options, and those of the cluster that it runs on.
#[derive(Args, Debug)]
pub(crate) struct On<O: Args, C: Args = LocalOptions> {
    #[command(flatten)]
    pub options: O,
    #[command(flatten)]
    pub cluster: C,
}
