//! Tests and measurements that take too long for the test suite, or need an idle machine. `cargo xtask` has a command
//! for each.

mod chaos;
mod logic;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use clap::Parser;
use raftduck_tests::scale::{self, ScaleConfig};
use raftduck_tests::{backup, idle, moved, opening, results, rowfuzz, statements, upgrade};

/// Checks and measures clusters of real processes.
#[derive(Parser)]
enum Run {
    Chaos(chaos::Arguments),
    Logic(logic::Arguments),
    /// Archives to MinIO under writes and kills, and checks restores.
    Backup {
        /// The program `minio`.
        #[arg(long)]
        minio: PathBuf,
        /// Faults are repeated until this time has passed. Above 0, the slow scenarios run too.
        #[arg(long, default_value_t = 0)]
        minutes: u64,
    },
    /// Moves rows to MinIO, and kills all processes at each step.
    Moved {
        /// The program `minio`.
        #[arg(long)]
        minio: PathBuf,
        /// Instead measures queries, and a table five times as large as a volume of so many MiB. It needs root.
        #[arg(long)]
        measure: Option<u64>,
    },
    /// Sends random rows in every format and checks that all formats store the same, then sends damaged ones.
    Rows {
        /// New tables of random types are begun until this time has passed.
        #[arg(long, default_value_t = 10)]
        minutes: u64,
        /// The seed of all random choices.
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Grows and shrinks a cluster under load and kills, and checks that no row is lost or duplicated.
    Scale {
        /// New rounds, in which stores leave and rejoin, are begun until this time has passed.
        #[arg(long, default_value_t = 5)]
        minutes: u64,
        /// The seed of rows and random choices.
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Sends statements of every kind, and checks that none crashes or blocks a process.
    Statements {
        /// New statements are begun until this time has passed.
        #[arg(long, default_value_t = 600)]
        seconds: u64,
        /// The seed of the statements.
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Upgrades a cluster of an earlier release under load, one process after the other.
    Upgrade {
        /// The earlier release's `raftduck`.
        #[arg(long)]
        from: PathBuf,
    },
    /// Measures what idle clusters cost.
    Idle {
        /// For how long each cluster is measured.
        #[arg(long, default_value_t = 20)]
        seconds: u64,
    },
    /// Measures a large result over HTTP and through Flight SQL.
    Results {
        /// Its rows, in millions.
        #[arg(long, default_value_t = 10)]
        millions: usize,
    },
    /// Measures how long a store takes to open.
    Opening {
        /// The size that DuckDB's file has before the store is restarted.
        #[arg(long, default_value_t = 10)]
        gigabytes: u64,
    },
}

#[tokio::main]
async fn main() -> Result<()> {
    match Run::parse() {
        Run::Chaos(arguments) => chaos::run(arguments).await?,
        Run::Logic(arguments) => logic::run(arguments).await?,
        Run::Backup { minio, minutes } => backup::run(&minio, Duration::from_secs(minutes * 60)).await?,
        Run::Moved { minio, measure: None } => moved::kill_at_each_step(&minio).await?,
        Run::Moved { minio, measure: Some(volume) } => moved::measure(&minio, volume << 20).await?,
        Run::Rows { minutes, seed } => {
            println!("{:#?}", rowfuzz::run(seed, 1, Duration::from_secs(minutes * 60)).await?);
        }
        Run::Scale { minutes, seed } => {
            let config = ScaleConfig { duration: Duration::from_secs(minutes * 60), seed, ..ScaleConfig::default() };
            scale::run(config).await?;
        }
        Run::Statements { seconds, seed } => statements::run(Duration::from_secs(seconds), seed).await?,
        Run::Upgrade { from } => upgrade::run(&from).await?,
        Run::Idle { seconds } => idle::run(Duration::from_secs(seconds)).await?,
        Run::Results { millions } => results::measure(millions).await?,
        Run::Opening { gigabytes } => opening::measure(gigabytes * 1_000_000_000).await?,
    }
    Ok(())
}
