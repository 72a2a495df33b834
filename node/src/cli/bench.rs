//! The subcommands of `raftduck bench`.

use clap::{Args, Subcommand};
use raftduck_bench::{BenchOptions, CompareOptions, RaftOptions};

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
    /// Rows, keys, jobs and queries, each alone and beside the others; from four workers on, also beside an exchange.
    Mixed(On<BenchOptions>),
    /// Upserts in batches of 10,000 into a table with a primary key, and an UPDATE of all its rows.
    Changes(On<BenchOptions>),
    /// Health, answers, consistency, writes and elections of any running cluster.
    Raft(On<RaftOptions, ServerOptions>),
    /// Your own tables and queries, compared with one DuckDB with the same rows and as much memory as the workers.
    Compare(On<CompareOptions>),
    /// All of them but `changes`, `raft` and `compare` in one run.
    All(On<BenchOptions>),
}

// A benchmark's options, and those of the cluster that it runs on.
#[derive(Args, Debug)]
pub(crate) struct On<O: Args, C: Args = LocalOptions> {
    #[command(flatten)]
    pub options: O,
    #[command(flatten)]
    pub cluster: C,
}
