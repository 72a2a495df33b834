//! The time of day for stamps: the median of the wall clocks of the meta group's stores.
//!
//! Stamps never go back, so one clock that is years ahead would otherwise move them for good.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raftduck_model::StoreId;
use tokio::time::Instant;

/// A store's own clock is used while it is this close to the median, which lags by the time of a call.
const TOLERANCE: Duration = Duration::from_secs(2);

/// The last reading of each store that counts, in microseconds since the Unix epoch, and when it arrived.
#[derive(Clone, Default)]
pub(crate) struct ClusterClock(Arc<Mutex<BTreeMap<StoreId, Option<Reading>>>>);

type Reading = (u64, Instant);

impl ClusterClock {
    /// From now on, exactly these stores count. A store that has not answered keeps its last reading.
    pub(crate) fn update(&self, readings: impl IntoIterator<Item = (StoreId, Option<Reading>)>) {
        let mut known = self.0.lock();
        let latest = |(store, reading): (_, Option<_>)| (store, reading.or_else(|| *known.get(&store)?));
        *known = readings.into_iter().map(latest).collect();
    }

    /// The latest time that a majority of the clocks has reached. None until so many have been read.
    pub(crate) fn median(&self) -> Option<u64> {
        let now = |(time, arrived): Reading| time.saturating_add(arrived.elapsed().as_micros() as u64);
        let mut times: Vec<_> = self.0.lock().values().map(|reading| reading.map(now)).collect();
        times.sort_unstable();
        *times.get(times.len().checked_sub(1)? / 2)?
    }

    /// The time, given that of this store's clock. It is 0 without a median, since low stamps catch up later.
    pub(crate) fn now(&self, own: u64) -> u64 {
        let is_close = |median: u64| Duration::from_micros(own.abs_diff(median)) <= TOLERANCE;
        self.median().map_or(0, |median| if is_close(median) { own } else { median })
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    const HOUR: u64 = 3_600_000_000;

    fn read(clock: &ClusterClock, hours: &[Option<u64>]) {
        let reading = |hours: u64| (hours * HOUR, Instant::now());
        clock.update((0..).zip(hours).map(|(number, hours)| (StoreId(Uuid::from_u128(number)), hours.map(reading))));
    }

    #[test]
    fn a_minority_of_clocks_cannot_move_the_time_ahead() {
        let clock = ClusterClock::default();
        assert_eq!(clock.now(99 * HOUR), 0);
        for (hours, expected) in [
            (&[Some(99), None, None][..], 0),
            (&[None, Some(5), None], 5),
            (&[Some(99), Some(5), Some(1)], 5),
            (&[Some(99), Some(99), Some(5), Some(5)], 5),
            (&[Some(7)], 7),
        ] {
            read(&clock, hours);
            assert_eq!(clock.now(99 * HOUR) / HOUR, expected, "{hours:?}");
        }
    }

    #[test]
    fn a_clock_that_is_about_right_is_used_as_it_is() {
        let clock = ClusterClock::default();
        read(&clock, &[Some(5)]);
        assert_eq!(clock.now(5 * HOUR + 1_999_999), 5 * HOUR + 1_999_999);
    }
}
