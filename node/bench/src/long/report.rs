//! Prints a line about the workers for each tenth of the long statement's time.

use std::time::Duration;

use raftduck_terminal::TextTable;
use raftduck_wire::client::Client;

use super::statement::REQUEST_ID;
use crate::compare::{answer, error_code, ms};
use crate::measurement::Measurement;
use crate::settle::metric;
use crate::{Target, print_goal, usage};

const LOG_BYTES: &str = "raftduck_storage_bytes{part=\"log\"}";
const CACHE_BYTES: &str = "raftduck_block_cache_bytes";
const CHECKPOINTS: &str = "raftduck_checkpoints_total";
/// A size is level if it grows by at most this factor from the first half of the time to the second.
const MAX_GROWTH: f64 = 1.5;

pub(super) struct Report<'a> {
    client: &'a Client,
    workers: Vec<u32>,
    checkpoints: f64,
    failed_writes: u64,
    /// In MiB, for each line: the largest worker's peak less a worker's cache, which fills up to a limit as the tables
    /// grow, and the mean of the logs.
    memory: Vec<f64>,
    logs: Vec<f64>,
}

impl<'a> Report<'a> {
    pub(super) async fn begin(client: &'a Client, target: &Target) -> anyhow::Result<Self> {
        let workers = target.processes.iter().filter(|(name, _)| name.starts_with("worker")).map(|(_, pid)| *pid);
        let (workers, checkpoints) = (workers.collect(), metric(client, CHECKPOINTS).await?);
        let report = Self { client, workers, checkpoints, failed_writes: 0, memory: Vec::new(), logs: Vec::new() };
        report.take_peaks();
        print_row([
            "time",
            "a log",
            "checkpoints",
            "writes",
            "failed",
            "p99",
            "progress",
            "a cache",
            "each worker's peak memory",
        ])?;
        Ok(report)
    }

    /// `writes` are those since the last line.
    pub(super) async fn print_line(&mut self, time: Duration, writes: &Measurement) -> anyhow::Result<()> {
        let peaks = self.take_peaks();
        let (log, cache) = (self.mean_mib(LOG_BYTES).await?, self.mean_mib(CACHE_BYTES).await?);
        let before = std::mem::replace(&mut self.checkpoints, metric(self.client, CHECKPOINTS).await?);
        self.memory.push(peaks.iter().copied().max().unwrap_or_default() as f64 - cache);
        self.logs.push(log);
        self.failed_writes += writes.failed;
        let peaks: Vec<String> = peaks.iter().map(u64::to_string).collect();
        let cells = [
            format!("{:.0} s", time.as_secs_f64()),
            format!("{log:.0} MiB"),
            (self.checkpoints - before).to_string(),
            writes.times.len().to_string(),
            writes.failed.to_string(),
            ms(writes.quantile(0.99)),
            self.progress().await.unwrap_or_else(|error| error_code(&error)),
            format!("{cache:.0} MiB"),
            format!("{} MiB", peaks.join(", ")),
        ];
        print_row(cells.each_ref().map(String::as_str))
    }

    pub(super) fn print_goals(&self) -> anyhow::Result<()> {
        print_goal(self.failed_writes == 0, "no write fails")?;
        for (name, sizes) in [("memory besides the cache", &self.memory), ("logs", &self.logs)] {
            print_goal(is_level(sizes), &format!("{name} in the second half within {MAX_GROWTH} times the first"))?;
        }
        Ok(())
    }

    async fn mean_mib(&self, series: &str) -> anyhow::Result<f64> {
        Ok(metric(self.client, series).await? / self.workers.len() as f64 / f64::from(1 << 20))
    }

    /// Each worker's peak resident memory since the last call, in MiB.
    fn take_peaks(&self) -> Vec<u64> {
        let take = |pid: &u32| {
            let peak = usage::peak_bytes(*pid)?;
            usage::reset_peak(*pid).ok().map(|()| peak >> 20)
        };
        self.workers.iter().filter_map(take).collect()
    }

    async fn progress(&self) -> anyhow::Result<String> {
        let sql = format!("SELECT max(progress) FROM raftduck.queries WHERE id = '{REQUEST_ID}'");
        let share = TextTable::from_batches(&answer(self.client, &sql).await?)?.rows.concat().concat();
        Ok(share.parse::<f64>().map_or_else(|_| "-".to_owned(), |share| format!("{:.0} %", 100.0 * share)))
    }
}

fn print_row([time, log, checkpoints, writes, failed, p99, progress, cache, memory]: [&str; 9]) -> anyhow::Result<()> {
    print_line!(
        "{time:>7} {log:>9} {checkpoints:>12} {writes:>7} {failed:>7} {p99:>10} {progress:>9} {cache:>9}  {memory}"
    );
    Ok(())
}

fn is_level(sizes: &[f64]) -> bool {
    let most = |sizes: &[f64]| sizes.iter().copied().fold(0.0, f64::max);
    let (first, second) = sizes.split_at(sizes.len().div_ceil(2));
    most(second) <= MAX_GROWTH * most(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steady_growth_is_not_level() {
        assert!(is_level(&[1.0, 4.0, 2.0, 5.0]) && is_level(&[1.0]));
        assert!(!is_level(&[1.0, 2.0, 3.0, 4.0]));
    }
}
