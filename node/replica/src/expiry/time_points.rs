//! Tells a new leader how old values are.
//!
//! The log has a time for each entry, but a stored value only has its entry's index. So while there are values that
//! live for long, the leader writes a [`TimePoint`] now and then. The first one at or after a value's entry says by
//! when the value was written, so the value is at least that old. Points that no value needs are deleted.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use raftduck_model::kv::TimePoint;
use raftduck_model::{LogIndex, LogTime};
use tokio::task::yield_now;

use crate::rows::{PartitionRows, read_all};

/// The most points that are deleted at the same time.
const MAX_DELETIONS: usize = 1_000;
/// After so many values, other tasks have their turn.
const VALUES_AT_ONCE: usize = 10_000;

/// A partition's time points, by their entries.
#[derive(Default)]
pub(super) struct TimePoints(BTreeMap<LogIndex, LogTime>);

impl TimePoints {
    pub(crate) async fn read(rows: &dyn PartitionRows) -> Self {
        let mut points = BTreeMap::new();
        read_all(rows, TimePoint::PREFIX, |key, stored| {
            points.extend(TimePoint::read(&key, &stored.value).map(|point| (point.entry, point.time)));
        })
        .await;
        Self(points)
    }

    /// The time that has passed at least since this entry was written. Zero if that is unknown.
    pub(crate) fn least_age(&self, entry: LogIndex, now: LogTime) -> Duration {
        let written = self.0.range(entry..).next().map_or(now, |(_, time)| *time);
        Duration::from_micros(now.0.saturating_sub(written.0))
    }

    /// The entries of points that no value with one of these revisions needs.
    pub(crate) async fn unneeded(&self, revisions: Vec<LogIndex>) -> Vec<LogIndex> {
        let mut needed = HashSet::new();
        for revisions in revisions.chunks(VALUES_AT_ONCE) {
            let points = revisions.iter().filter_map(|revision| self.0.range(*revision..).next());
            needed.extend(points.map(|(entry, _)| *entry));
            yield_now().await;
        }
        self.0.keys().filter(|entry| !needed.contains(*entry)).take(MAX_DELETIONS).copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: u64 = 60_000_000;

    #[tokio::test]
    async fn a_value_ends_on_time_however_often_the_leader_changes() {
        const LIFE: u64 = 10 * 24 * 60 * MINUTE;
        for tenure in [2, 90, 5_000, 20_000].map(|minutes| minutes * MINUTE) {
            let (value, mut points) = (LogIndex(1), TimePoints::default());
            // The real time since the value was written, and the time of the last entry. Nothing else is written.
            let (mut passed, mut log, mut last, mut changes) = (0, 7, value, 0);
            let late = loop {
                let age = points.least_age(value, LogTime(log)).as_micros() as u64;
                let left = LIFE.saturating_sub(age);
                assert!(passed + left >= LIFE, "it ends early with a leader every {tenure} µs");
                if left <= tenure {
                    break passed + left - LIFE;
                }
                let began = log;
                for since in (0..tenure).step_by(MINUTE as usize) {
                    for unneeded in points.unneeded(vec![value]).await {
                        points.0.remove(&unneeded);
                    }
                    log = began + since;
                    points.0.insert(last, LogTime(log));
                    last.0 += 1;
                }
                (passed, changes) = (passed + tenure, changes + 1);
            };
            assert!(late <= changes * MINUTE && points.0.len() <= 2, "{late} µs late after {changes} changes");
        }
    }

    #[tokio::test]
    async fn a_value_needs_only_the_first_point_after_it() {
        let points =
            TimePoints([(3, 10), (5, 20), (9, 50)].map(|(entry, time)| (LogIndex(entry), LogTime(time))).into());
        for (revision, age) in [(2, 50), (3, 50), (4, 40), (6, 10), (10, 0)] {
            assert_eq!(points.least_age(LogIndex(revision), LogTime(60)), Duration::from_micros(age), "{revision}");
        }
        let unneeded = points.unneeded([6, 2, 7, 10].map(LogIndex).to_vec()).await;
        assert_eq!(unneeded, [LogIndex(5)]);
    }
}
