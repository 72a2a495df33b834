//! The history that running statements still need.
//!
//! A table's history does not age while a statement reads it: what could be read when the statement began stays
//! readable. So a hold names no stamp, and covers every snapshot that the statement takes, wherever and whenever.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use raftduck_model::TableId;
use serde::{Deserialize, Serialize};

/// How long a store keeps holds that their gateway does not renew.
const LEASE: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Hold {
    /// None for all tables.
    pub table: Option<TableId>,
    /// That of the oldest statement that reads it. It is no point in time, since clocks differ.
    pub age: Duration,
}

/// A store has them only in memory. So a new leader has to wait for their renewal before it lets history expire.
#[derive(Default)]
pub struct Holds(BTreeMap<u64, Renewal>);

struct Renewal {
    received: Instant,
    ages: BTreeMap<Option<TableId>, Duration>,
}

impl Renewal {
    /// None once its lease is over.
    fn elapsed(&self, now: Instant) -> Option<Duration> {
        Some(now.saturating_duration_since(self.received)).filter(|elapsed| *elapsed < LEASE)
    }
}

impl Holds {
    /// Replaces all holds of a gateway.
    pub fn renew(&mut self, holder: u64, holds: &[Hold], now: Instant) {
        self.0.retain(|_, renewal| renewal.elapsed(now).is_some());
        let ages = holds.iter().map(|hold| (hold.table, hold.age)).collect();
        self.0.insert(holder, Renewal { received: now, ages });
    }

    /// By how much the table's history has to be longer than its definition says.
    pub fn extension(&self, table: TableId, now: Instant) -> Duration {
        let of = |renewal: &Renewal| {
            let age = renewal.ages.get(&Some(table)).max(renewal.ages.get(&None))?;
            Some(age.saturating_add(renewal.elapsed(now)?))
        };
        self.0.values().filter_map(of).max().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_hold_counts_until_it_is_replaced_or_its_gateway_is_silent() {
        let (mut holds, start) = (Holds::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let hold = |table: Option<u32>, age| Hold { table: table.map(TableId), age: Duration::from_secs(age) };
        let extensions = |holds: &Holds, now| [1, 2].map(|table| holds.extension(TableId(table), at(now)).as_secs());
        holds.renew(7, &[hold(Some(1), 100)], at(0));
        assert_eq!(extensions(&holds, 3), [103, 0]);
        holds.renew(8, &[hold(None, 20), hold(Some(2), 5)], at(4));
        assert_eq!(extensions(&holds, 5), [105, 21]);
        assert_eq!(extensions(&holds, 10), [26, 26]);
        holds.renew(8, &[], at(11));
        assert_eq!((extensions(&holds, 11), holds.0.len()), ([0, 0], 1));
    }
}
