//! Keeps the history of the tables that long statements read, so that their snapshots stay readable.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use raftduck_model::TableId;
use raftduck_txn::{Call, Hold};
use tokio::time::{Instant, sleep};

use crate::route::Router;

/// The pause between renewals. No store hears of a statement that is shorter.
const INTERVAL: Duration = Duration::from_secs(1);
/// A partition without a leader must not delay the next renewal for the others until their leases end.
const CALL_TIME: Duration = Duration::from_secs(2);

/// Since when a statement reads each table. None stands for all tables.
type Tables = Mutex<BTreeMap<Option<TableId>, Instant>>;

/// What one statement holds, until the last copy is dropped.
#[derive(Clone, Default)]
pub struct HistoryHold(Arc<Tables>);

/// The holds of a gateway's statements.
#[derive(Default)]
pub struct HistoryHolds(Mutex<Vec<Weak<Tables>>>);

impl HistoryHolds {
    /// From now on, whatever can be read of these tables stays readable. Call it before the snapshot is taken.
    pub fn hold(&self, hold: &HistoryHold, tables: impl IntoIterator<Item = TableId>) {
        tables.into_iter().for_each(|table| self.add(hold, Some(table), Instant::now()));
    }

    /// The same for a statement that takes its snapshot before it knows its tables.
    pub fn hold_all(&self, hold: &HistoryHold) {
        self.add(hold, None, Instant::now());
    }

    fn add(&self, hold: &HistoryHold, table: Option<TableId>, now: Instant) {
        let is_first = {
            let mut tables = hold.0.lock();
            let is_first = tables.is_empty();
            tables.entry(table).or_insert(now);
            is_first
        };
        if is_first {
            self.0.lock().push(Arc::downgrade(&hold.0));
        }
    }

    /// The holds that stores have to know. Forgets the statements that have ended.
    fn due(&self, now: Instant) -> Vec<Hold> {
        let mut ages = BTreeMap::<Option<TableId>, Duration>::new();
        self.0.lock().retain(|statement| {
            let Some(tables) = statement.upgrade() else { return false };
            for (table, since) in tables.lock().iter() {
                let oldest = ages.entry(*table).or_default();
                *oldest = now.saturating_duration_since(*since).max(*oldest);
            }
            true
        });
        ages.into_iter().filter(|(_, age)| *age >= INTERVAL).map(|(table, age)| Hold { table, age }).collect()
    }

    /// Tells the partitions' leaders of the gateway's holds, for as long as it has any, and once more afterwards.
    pub(crate) async fn renew(&self, router: &Router, has_ledgers: impl Fn() -> bool) {
        let (holder, mut had_holds) = (rand::random::<u64>(), false);
        loop {
            sleep(INTERVAL).await;
            let holds = self.due(Instant::now());
            let has_holds = !holds.is_empty();
            if (has_holds || had_holds) && has_ledgers() {
                // The next round makes up for a failure. Stores of an earlier release refuse the call.
                let call = Call::Hold { holder, holds };
                let _ = router.call_all_ledgers(call, Some, Instant::now() + CALL_TIME).await;
            }
            had_holds = has_holds;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_statements_that_last_are_told_with_the_age_of_the_oldest() {
        let (holds, first, second) = (HistoryHolds::default(), HistoryHold::default(), HistoryHold::default());
        let hold = |table: Option<u32>, rounds: u32| Hold { table: table.map(TableId), age: rounds * INTERVAL };
        let start = Instant::now();
        let (later, now) = (start + INTERVAL, start + 2 * INTERVAL);
        holds.add(&first, Some(TableId(1)), start);
        assert!(holds.due(start).is_empty());
        for (statement, table) in [(&first, Some(1)), (&first, Some(2)), (&second, Some(1)), (&second, None)] {
            holds.add(statement, table.map(TableId), later);
        }
        assert_eq!(holds.due(now), [hold(None, 1), hold(Some(1), 2), hold(Some(2), 1)]);
        drop(first);
        assert_eq!(holds.due(now), [hold(None, 1), hold(Some(1), 1)]);
        drop(second);
        assert!(holds.due(now).is_empty());
        assert!(holds.0.lock().is_empty());
    }
}
