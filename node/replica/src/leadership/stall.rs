//! Notices that a leader gets nothing committed any more.
//!
//! A leader without a quorum still leads, as far as it knows, and openraft keeps its last proposals until there is one
//! again. Requests that wait behind them hold memory that all partitions of the store share. So after a while they are
//! refused, and the other partitions go on.

use std::time::Duration;

use tokio::time::{Interval, MissedTickBehavior, interval};

const CHECK: Duration = Duration::from_secs(1);
/// After so many checks without any outcome, requests are refused. Even busy disks write an entry sooner.
const PATIENCE: u32 = 10;

/// Measures for how long a task's proposals have had no outcome.
pub(crate) struct Stall {
    checks: Interval,
    passed: u32,
}

impl Default for Stall {
    fn default() -> Self {
        let mut checks = interval(CHECK);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self { checks, passed: 0 }
    }
}

impl Stall {
    /// Notes that a proposal has an outcome, or that no request has to wait for one.
    pub(crate) fn end(&mut self) {
        self.passed = 0;
    }

    /// Whether further requests should be refused.
    pub(crate) fn is_long(&self) -> bool {
        self.passed >= PATIENCE
    }

    /// Waits until it is time to ask [`Self::is_long`] again. Call this only while requests wait. It may be cancelled.
    pub(crate) async fn check(&mut self) {
        self.checks.tick().await;
        self.passed += 1;
    }

    #[cfg(test)]
    pub(crate) fn long() -> Self {
        Self { passed: PATIENCE, ..Self::default() }
    }
}
