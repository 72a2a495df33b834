//! Measures how many calls to a running cluster succeed, and how long they take.

use std::future::Future;
use std::time::{Duration, Instant};

use anyhow::Context;
use comfy_table::{CellAlignment, Table};
use hdrhistogram::Histogram;
use raftduck_terminal::new_table;
use raftduck_wire::client::Client;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use uuid::Uuid;

pub struct Measurement {
    pub name: &'static str,
    pub failed: u64,
    pub took: Duration,
    /// The durations of successful calls, in microseconds.
    pub times: Histogram<u64>,
}

impl Measurement {
    /// An empty measurement. A call that takes longer than ten minutes counts as ten.
    pub(crate) fn new(name: &'static str) -> anyhow::Result<Self> {
        Ok(Self { name, failed: 0, took: Duration::ZERO, times: Histogram::new_with_bounds(1, 600_000_000, 3)? })
    }

    pub(crate) fn add(&mut self, succeeded: bool, took: Duration) {
        match u64::try_from(took.as_micros()) {
            Ok(micros) if succeeded => self.times.saturating_record(micros.max(1)),
            _ => self.failed += 1,
        }
    }

    /// The time within which this share of the successful calls ended.
    pub(crate) fn quantile(&self, share: f64) -> Duration {
        Duration::from_micros(self.times.value_at_quantile(share))
    }

    /// The share of the calls that succeeded, in percent.
    pub(crate) fn success(&self) -> f64 {
        self.times.len() as f64 * 100.0 / (self.times.len() + self.failed).max(1) as f64
    }

    /// The results as JSON, with times in milliseconds.
    pub(crate) fn json(&self) -> Value {
        let ms = |quantile| self.times.value_at_quantile(quantile) as f64 / 1e3;
        json!({
            "name": self.name, "succeeded": self.times.len(), "failed": self.failed, "per_second": self.rate(),
            "mean_ms": self.times.mean() / 1e3, "p50_ms": ms(0.5), "p99_ms": ms(0.99), "most_ms": ms(1.0),
        })
    }

    fn rate(&self) -> f64 {
        self.times.len() as f64 / self.took.as_secs_f64().max(f64::MIN_POSITIVE)
    }

    pub(crate) fn cells(&self) -> [String; 8] {
        let ms = |micros: f64| format!("{:.2} ms", micros / 1e3);
        let at = |quantile| ms(self.times.value_at_quantile(quantile) as f64);
        [
            self.name.to_owned(),
            self.times.len().to_string(),
            self.failed.to_string(),
            format!("{:.0}", self.rate()),
            ms(self.times.mean()),
            at(0.5),
            at(0.99),
            at(1.0),
        ]
    }
}

/// The headings of [`Measurement::cells`].
pub(crate) const COLUMN_NAMES: [&str; 8] = ["", "succeeded", "failed", "a second", "mean", "p50", "p99", "slowest"];

/// Clients that send a given number of calls, each with a key of its own.
pub struct LoadGenerator {
    client: Client,
    clients: u16,
    calls: u64,
    folder: String,
}

impl LoadGenerator {
    /// `calls` is the number of calls of each kind, by all clients together.
    pub fn new(client: Client, clients: u16, calls: u64) -> Self {
        Self { client, clients, calls, folder: format!("benchmark-{}", Uuid::new_v4()) }
    }

    /// Has all clients send their calls, each client one after the other. `call` gets its key and returns whether it
    /// succeeded. Each kind of call gets the same keys.
    pub async fn measure<F>(
        &self,
        name: &'static str,
        call: impl Fn(Client, String) -> F + Clone + Send + 'static,
    ) -> anyhow::Result<Measurement>
    where
        F: Future<Output = bool> + Send,
    {
        let (began, mut tasks) = (Instant::now(), JoinSet::new());
        for number in 0..u64::from(self.clients) {
            let calls = (number..self.calls).step_by(self.clients.into()).count();
            // Keys with different prefixes are in different partitions.
            let (client, call, folder) = (self.client.clone(), call.clone(), format!("{}-{number}", self.folder));
            tasks.spawn(async move {
                let mut measured = Measurement::new(name)?;
                for number in 0..calls {
                    let sent = Instant::now();
                    let succeeded = call(client.clone(), format!("{folder}/{number}")).await;
                    measured.add(succeeded, sent.elapsed());
                }
                anyhow::Ok(measured)
            });
        }
        let mut all = Measurement::new(name)?;
        while let Some(done) = tasks.join_next().await {
            let measured = done.context("a client ended")??;
            all.times.add(measured.times)?;
            all.failed += measured.failed;
        }
        all.took = began.elapsed();
        Ok(all)
    }
}

pub fn table(measured: &[Measurement]) -> Table {
    let mut table = new_table(COLUMN_NAMES);
    table.add_rows(measured.iter().map(Measurement::cells));
    table.column_iter_mut().skip(1).for_each(|column| column.set_cell_alignment(CellAlignment::Right));
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_calls_count_as_slow() {
        let mut measured = Measurement::new("x").unwrap();
        measured.add(true, Duration::from_millis(1_500));
        measured.add(false, Duration::ZERO);
        assert_eq!((measured.json()["p50_ms"].as_f64().unwrap().round(), measured.success()), (1_500.0, 50.0));
    }
}
