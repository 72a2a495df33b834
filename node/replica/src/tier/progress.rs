//! What a store's mover knows of each table, and how it holds back loads that would fill the volume. It is only in memory.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use raftduck_model::{PartitionId, TableId};
use raftduck_wire::http::Space;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::Led;

/// The pause after a failure doubles up to this.
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// So long after the mover has caught up, a lack of room may still pass: checkpoints free the space, and the log shrinks.
const ROOM_PATIENCE: Duration = Duration::from_secs(60);
const ROOM_POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(crate) struct Progress {
    searches: Mutex<BTreeMap<(PartitionId, TableId), Search>>,
    /// Of all partitions together, so that a bucket which is down holds up other tables only once.
    failures: Mutex<BTreeMap<TableId, Failure>>,
    /// One for each [`Hold`].
    held: Mutex<Vec<(PartitionId, TableId)>>,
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
    /// The last search found too few rows, while the volume had room. Many may have come since.
    pub is_resting: bool,
    /// While rows wait for the mover: how many more the table may take on a crowded volume.
    pub allowance: Option<i64>,
    /// When rows last waited for it.
    pub behind_at: Option<Instant>,
}

impl Search {
    pub(super) fn is_due(&self, now: Instant, is_crowded: bool) -> bool {
        self.is_resting && is_crowded || self.next.is_none_or(|next| next <= now)
    }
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

    pub(super) fn is_held(&self, partition: PartitionId, table: TableId) -> bool {
        self.held.lock().contains(&(partition, table))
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

/// Keeps a table's rows in a partition from moving, until it is dropped.
pub(crate) struct Hold<'a>(&'a Progress, (PartitionId, TableId));

impl Drop for Hold<'_> {
    fn drop(&mut self) {
        let mut held = self.0.held.lock();
        if let Some(place) = held.iter().position(|it| *it == self.1) {
            held.swap_remove(place);
        }
    }
}

impl<'a> Led<'a> {
    pub(crate) fn hold(self, table: TableId) -> Hold<'a> {
        let (progress, key) = (&self.member.tiering, (self.partition(), table));
        progress.held.lock().push(key);
        Hold(progress, key)
    }

    /// Waits until the table may take so many more rows, and for the room that its mover is making. The caller has to set a
    /// timeout.
    pub(crate) async fn keep_pace(self, table: TableId, rows: u32) {
        loop {
            let moved = self.member.tiering.moved.notified();
            if self.try_take(table, rows) {
                return;
            }
            let _ = timeout(ROOM_POLL_INTERVAL, moved).await;
        }
    }

    fn try_take(self, table: TableId, rows: u32) -> bool {
        let (is_short, is_crowded) = (self.space() != Space::Enough, self.tier.is_crowded());
        let mut searches = self.member.tiering.searches.lock();
        match searches.get_mut(&(self.partition(), table)) {
            Some(_) if is_short => !may_make_room(&searches, table, is_crowded),
            Some(Search { allowance: Some(allowance), .. }) if is_crowded => {
                (*allowance > 0).then(|| *allowance -= i64::from(rows)).is_some()
            }
            _ => true,
        }
    }
}

/// Whether the mover is freeing space, or has yet to find out if it can with the table's rows.
fn may_make_room(searches: &BTreeMap<(PartitionId, TableId), Search>, table: TableId, is_crowded: bool) -> bool {
    searches.iter().any(|((_, searched), search)| {
        search.behind_at.is_some_and(|time| time.elapsed() <= ROOM_PATIENCE)
            || is_crowded && search.is_resting && *searched == table
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crowded_volume_ends_the_rest_of_a_search_and_writers_wait_for_it() {
        let (now, table) = (Instant::now(), TableId(1));
        for (is_resting, is_crowded, wanted) in [(true, true, true), (true, false, false), (false, true, false)] {
            let search = Search { next: Some(now + Duration::from_secs(10)), is_resting, ..Search::default() };
            assert_eq!(search.is_due(now, is_crowded), wanted);
            let searches = BTreeMap::from([((PartitionId(1), table), search)]);
            assert_eq!(may_make_room(&searches, table, is_crowded), wanted);
            assert!(!may_make_room(&searches, TableId(2), is_crowded));
        }
    }
}
