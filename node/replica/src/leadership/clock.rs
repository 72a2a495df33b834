//! Log time: the time that a leader writes into its entries.

use raftduck_model::LogTime;
use tokio::time::Instant;

/// The log time of one leadership. It continues from the last entry of the previous leadership, by the monotonic clock.
///
/// Idempotency keys expire by log time, so its pace must not depend on a wall clock: a wrong one, on any store, would
/// make a partition forget keys whose requests are still retried. Time without a leader does not count.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogClock {
    from: LogTime,
    since: Instant,
}

impl LogClock {
    /// Continues from `last`, the newest applied entry's time. A partition's first entry gets the wall clock's time,
    /// `now`: no key exists yet that it could expire.
    pub(crate) fn start(last: LogTime, now: u64) -> Self {
        let from = if last == LogTime(0) { LogTime(now) } else { last };
        Self { from, since: Instant::now() }
    }

    pub(crate) fn at(&self, now: Instant) -> LogTime {
        let elapsed = now.saturating_duration_since(self.since).as_micros();
        LogTime(self.from.0.saturating_add(u64::try_from(elapsed).unwrap_or(u64::MAX)))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn log_time_goes_on_from_the_last_entry_whatever_the_wall_clock_says() {
        let year = 365 * 24 * 60 * 60 * 1_000_000;
        let last = LogTime(10 * year);
        for wall in [0, 9 * year, 10 * year, 11 * year, u64::MAX] {
            let clock = LogClock::start(last, wall);
            assert_eq!(clock.at(clock.since), last);
            assert_eq!(clock.at(clock.since + Duration::from_secs(3)), LogTime(last.0 + 3_000_000));
        }
    }

    #[test]
    fn a_partitions_first_entry_has_the_wall_clocks_time() {
        let clock = LogClock::start(LogTime(0), 7);
        assert_eq!(clock.at(clock.since), LogTime(7));
    }
}
