//! The recent peak of the number of waiting queries.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// How long a peak is remembered.
const CROWDED: Duration = Duration::from_secs(60);

/// The greatest number of queries that waited recently, and since when. With the current number instead, the last
/// waiting query would wait longest for each result that nobody reads.
#[derive(Default)]
pub(crate) struct RecentPeak(Mutex<Option<(usize, Instant)>>);

impl RecentPeak {
    /// Records how many queries wait now, and returns the recent peak.
    pub(crate) fn record(&self, waiting: usize) -> usize {
        let mut known = self.0.lock();
        match *known {
            Some((most, since)) if most >= waiting && since.elapsed() < CROWDED => most,
            _ => {
                *known = Some((waiting, Instant::now()));
                waiting
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: the last of fifty waited for a minute, since unread queries were given more time with each one that
    /// left the queue.
    #[test]
    fn a_peak_is_remembered_while_the_queue_gets_shorter() {
        let crowd = RecentPeak::default();
        assert_eq!([2, 50, 7, 1].map(|waiting| crowd.record(waiting)), [2, 50, 50, 50]);
    }
}
