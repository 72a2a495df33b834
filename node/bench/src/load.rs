//! Creates load in a closed loop: each connection sends its next request when the last one is answered.

use std::future::Future;
use std::time::{Duration, Instant};

use anyhow::Context;
use hdrhistogram::Histogram;

use super::usage;

/// The results for one kind of request under growing load.
pub(crate) struct Workload {
    pub name: String,
    /// The results by number of connections.
    pub levels: Vec<LoadLevel>,
}

/// The result for one number of connections.
pub(crate) struct LoadLevel {
    pub connections: u16,
    /// Answered requests per second.
    pub rate: f64,
    /// CPU seconds that the cluster used for a thousand requests.
    pub cpu: f64,
    times: Histogram<u64>,
}

impl LoadLevel {
    /// The latency quantile, in milliseconds.
    pub(crate) fn ms(&self, quantile: f64) -> f64 {
        self.times.value_at_quantile(quantile) as f64 / 1e3
    }

    /// The rate and two latencies, in columns of a fixed width.
    pub(crate) fn figures(&self) -> String {
        format!("{:>6.0}/s p50 {:>6.1} p99 {:>6.1} ms", self.rate, self.ms(0.5), self.ms(0.99))
    }
}

/// Sends requests for as long as `time`. `send` gets the connection's number and the request's number on it, both from
/// 0. `pids` are the cluster's processes.
pub(crate) async fn run_level<F>(
    connections: u16,
    time: Duration,
    pids: &[u32],
    send: impl Fn(u64, u64) -> F + Clone + Send + 'static,
) -> anyhow::Result<LoadLevel>
where
    F: Future<Output = anyhow::Result<()>> + Send,
{
    let (began, used) = (Instant::now(), usage::cpu_seconds(pids.iter().copied()));
    let connection = |number: u16| {
        let send = send.clone();
        async move {
            let mut times = histogram()?;
            for request in 0.. {
                let sent = Instant::now();
                if sent.duration_since(began) >= time {
                    break;
                }
                send(number.into(), request).await?;
                times.saturating_record(u64::try_from(sent.elapsed().as_micros()).unwrap_or(u64::MAX));
            }
            anyhow::Ok(times)
        }
    };
    let tasks: Vec<_> = (0..connections).map(|number| tokio::spawn(connection(number))).collect();
    let mut times = histogram()?;
    for task in tasks {
        times.add(task.await.context("a client ended")??)?;
    }
    let (wall, cpu) = (began.elapsed().as_secs_f64(), usage::cpu_seconds(pids.iter().copied()) - used);
    let requests = times.len().max(1) as f64;
    Ok(LoadLevel { connections, rate: requests / wall, cpu: cpu / requests * 1e3, times })
}

/// A histogram of microseconds up to a minute, with a precision of a thousandth.
fn histogram() -> anyhow::Result<Histogram<u64>> {
    Ok(Histogram::new_with_bounds(1, 60_000_000, 3)?)
}
