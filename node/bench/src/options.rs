//! The benchmarks' command-line options.

use std::path::PathBuf;

use clap::Args;

/// The options that the benchmarks share.
#[derive(Args, Clone, Debug)]
pub struct BenchOptions {
    /// Rows to load.
    #[arg(long, default_value_t = 10_000_000)]
    pub rows: u64,
    /// Rows in one request.
    #[arg(long, default_value_t = 50_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub batch: u32,
    /// Concurrent requests.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=64))]
    pub clients: u16,
    /// Seconds for each kind of small request and number of connections.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=600))]
    pub seconds: u16,
    /// Bytes of a key's value, and of a job's payload.
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub value_bytes: u32,
    /// Draws latency against load for each kind of small request into this file.
    #[arg(long, value_name = "FILE.svg")]
    pub chart: Option<PathBuf>,
    /// `storage` also measures the ClickHouse server with this HTTP address, in a table raftduck_bench_traces.
    #[arg(long, value_name = "URL")]
    pub clickhouse: Option<String>,
}

#[derive(Args, Debug)]
pub struct CompareOptions {
    /// Has TABLE.parquet for each table, or TABLE.COLUMN.parquet for one that is partitioned by that column, and a
    /// query in each NAME.sql.
    #[arg(value_name = "DIR")]
    pub folder: PathBuf,
    /// Runs only these queries, such as q1,q5.
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    pub queries: Vec<String>,
    /// These tables are made WITH (replicated), whatever their file's name says.
    #[arg(long, value_delimiter = ',', value_name = "TABLES")]
    pub replicated: Vec<String>,
    /// How often each query runs; the median counts.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..=99))]
    pub runs: u8,
    /// Kills a worker half-way.
    #[arg(long)]
    pub kill: bool,
    /// Runs the queries right after the load, while its rows are being compacted.
    #[arg(long, conflicts_with = "kill")]
    pub during_compaction: bool,
    /// What `cargo xtask tpc` measured with ClickHouse's engine: a line `NAME TIME` for each query.
    #[arg(long, hide = true)]
    pub clickhouse: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub struct RaftOptions {
    /// Calls of each kind.
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    pub calls: u64,
    /// Concurrent clients, each with one call at a time.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub clients: u16,
    /// Prints the figures as JSON.
    #[arg(long)]
    pub json: bool,
    /// Writes them as a page that can be shown to others.
    #[arg(long, value_name = "FILE.html")]
    pub page: Option<PathBuf>,
}
