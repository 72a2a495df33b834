//! What a store's mover knows of each table, and how it holds back loads that would fill the volume. It is only in memory.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use raftduck_model::{PartitionId, TableId};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::Led;

/// The pause after a failure doubles up to this.
const MAX_BACKOFF: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct Progress {
    searches: Mutex<BTreeMap<(PartitionId, TableId), Search>>,
    /// Of all partitions together, so that a bucket which is down holds up other tables only once.
    failures: Mutex<BTreeMap<TableId, Failure>>,
    moved: Notify,
}

/// The state of the search for a table's old rows in a partition.
#[derive(Clone, Default)]
pub(super) struct Search {
    /// The table's options at the time.
    pub options: BTreeMap<String, String>,
    /// When to search again, and from when on too few rows for a full file move too.
    pub next: Option<Instant>,
    pub next_remainder: Option<Instant>,
    /// While rows wait for the mover: how many more the table may take on a crowded volume.
    pub allowance: Option<i64>,
}

struct Failure {
    message: String,
    backoff: Duration,
    until: Instant,
}

impl Progress {
    pub(super) fn update<T>(&self, partition: PartitionId, table: TableId, change: impl FnOnce(&mut Search) -> T) -> T {
        let changed = change(self.searches.lock().entry((partition, table)).or_default());
        self.moved.notify_waiters();
        changed
    }

    pub(super) fn retain(&self, is_led: impl Fn(PartitionId) -> bool, exists: impl Fn(TableId) -> bool) {
        self.searches.lock().retain(|(partition, table), _| is_led(*partition) && exists(*table));
        self.moved.notify_waiters();
    }

    /// Writes then go on as long as there is room.
    pub(super) fn fail(&self, table: TableId, message: String, pause: Duration) {
        self.searches.lock().retain(|(_, searched), _| *searched != table);
        let mut failures = self.failures.lock();
        let backoff = failures.get(&table).map_or(pause, |last| MAX_BACKOFF.min(2 * last.backoff));
        failures.insert(table, Failure { message, backoff, until: Instant::now() + backoff });
        self.moved.notify_waiters();
    }

    /// Forgets the failures that a pass over all partitions since this time has not repeated.
    pub(super) fn end_pass(&self, began: Instant) {
        self.failures.lock().retain(|_, failure| failure.until > began);
    }

    pub(super) fn is_paused(&self, table: TableId) -> bool {
        self.failures.lock().get(&table).is_some_and(|failure| Instant::now() < failure.until)
    }

    pub(crate) fn error(&self, table: TableId) -> Option<String> {
        self.failures.lock().get(&table).map(|failure| failure.message.clone())
    }

    pub(crate) fn failing_tables(&self) -> usize {
        self.failures.lock().len()
    }
}

impl Led<'_> {
    /// Waits until the table may take so many more rows. The caller has to set a timeout.
    pub(crate) async fn keep_pace(self, table: TableId, rows: u32) {
        let progress = &self.member.tiering;
        loop {
            let moved = progress.moved.notified();
            let is_allowed = match progress.searches.lock().get_mut(&(self.partition(), table)) {
                Some(Search { allowance: Some(allowance), .. }) if self.tier.is_crowded() => {
                    (*allowance > 0).then(|| *allowance -= i64::from(rows)).is_some()
                }
                _ => true,
            };
            if is_allowed {
                return;
            }
            moved.await;
        }
    }
}
