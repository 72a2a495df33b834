//! `cargo xtask chaos --minutes 8`.

use std::time::Duration;

use clap::Args;
use raftduck_tests::chaos::{self, ChaosConfig};

/// Rows to acknowledge between two faults when jobs are counted.
const ROWS_BESIDE_JOBS: u64 = 5_000;

/// Kills and freezes real processes, cuts their links and shifts their clocks under load, and checks that no row is
/// lost or duplicated and no read is wrong.
#[derive(Args)]
pub(crate) struct Arguments {
    /// New rounds of faults are begun until this time has passed [default: 8; 0 with --short].
    #[arg(long)]
    minutes: Option<u64>,
    /// The seed of rows and random choices.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Rounds have only one fault of each kind, and fewer rows between them.
    #[arg(long)]
    short: bool,
    /// Leaves out the faults whose name contains this text, such as `clock`. May be given more than once.
    #[arg(long)]
    skip: Vec<String>,
    /// Continues until this many jobs are done, with more clients for jobs and fewer for rows.
    #[arg(long, default_value_t = 0)]
    jobs: u64,
    /// The number of workers, of which the first three are hit by faults.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(3..=13))]
    workers: u16,
    /// Goes from 3 workers and 3 partitions to 6 and 24 during the faults.
    #[arg(long, conflicts_with = "workers")]
    grow: bool,
}

pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<()> {
    let duration = Duration::from_secs(60 * arguments.minutes.unwrap_or(if arguments.short { 0 } else { 8 }));
    let mut config = if arguments.short {
        ChaosConfig { duration, seed: arguments.seed, ..ChaosConfig::short() }
    } else {
        ChaosConfig::full(duration, arguments.seed)
    };
    if arguments.jobs > 0 {
        config.jobs = arguments.jobs;
        config.rows_between = ROWS_BESIDE_JOBS;
    }
    (config.workers, config.grows) = (if arguments.grow { 3 } else { arguments.workers }, arguments.grow);
    config.round.retain(|fault| !arguments.skip.iter().any(|skip| fault.to_string().contains(skip)));
    chaos::run(config).await
}
