//! When the archive's next round begins.
//!
//! A restore point ages until the next round ends. So a round begins as much earlier as the last one took. That says
//! nothing about a load that has just begun, whose rows may take as long to copy as they took to write. So during a
//! load, rounds begin after half the interval, and never earlier.

use std::collections::BTreeMap;
use std::time::Duration;

use raftduck_cluster::control::Control;
use raftduck_model::StoreId;
use tokio::time::{Instant, sleep_until, timeout_at};

/// The bytes per second that all stores together write to their logs during a load, at least.
const LOAD_RATE: f64 = 1e6;

pub(super) struct Pace {
    interval: Duration,
    /// What each store had written when it last answered.
    written: BTreeMap<StoreId, u64>,
    measured: Instant,
}

impl Pace {
    pub(super) fn new(interval: Duration) -> Self {
        Self { interval, written: BTreeMap::new(), measured: Instant::now() }
    }

    /// Waits after a round that began at this time.
    pub(super) async fn wait(&mut self, control: &Control, began: Instant) {
        let due = began + self.interval.saturating_sub(began.elapsed());
        sleep_until(began + self.interval / 2).await;
        let Ok(figures) = timeout_at(due, control.figures()).await else { return };
        let written = figures.into_iter().map(|(store, figures)| (store, figures.written_bytes));
        if self.write_rate(written, Instant::now()) < LOAD_RATE {
            sleep_until(due).await;
        }
    }

    /// The bytes per second since the last call.
    fn write_rate(&mut self, written: impl IntoIterator<Item = (StoreId, u64)>, now: Instant) -> f64 {
        let growth = |(store, bytes): (StoreId, u64)| {
            // A store that has restarted counts from zero.
            bytes - self.written.insert(store, bytes).filter(|before| *before <= bytes).unwrap_or_default()
        };
        let bytes: u64 = written.into_iter().map(growth).sum();
        bytes as f64 / (now - std::mem::replace(&mut self.measured, now)).as_secs_f64()
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn the_write_rate_counts_each_byte_once_although_stores_restart_or_do_not_answer() {
        let mut pace = Pace::new(Duration::from_secs(10));
        let mut rate = |written: &[(u128, u64)]| {
            let written = written.iter().map(|(store, bytes)| (StoreId(Uuid::from_u128(*store)), *bytes));
            pace.write_rate(written, pace.measured + pace.interval)
        };
        assert_eq!(rate(&[(1, 100), (2, 500)]), 60.0);
        assert_eq!(rate(&[(1, 100), (2, 500)]), 0.0);
        assert_eq!(rate(&[(1, 130)]), 3.0);
        assert_eq!(rate(&[(1, 20), (2, 550)]), 7.0);
    }
}
