//! Flow control: slows writers of rows down, so that every healthy replica applies a write soon after its commit.
//!
//! A write takes its bytes from the [`Window`] of its leader's store, and gives them back when the replicas have applied
//! it. The window's size follows the rate at which they do, so it bounds a time, whatever the rows and the machines are.
//! [`Replicas`] decides which replicas are waited for.

mod replicas;
mod window;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use raftduck_model::{GroupId, LogIndex, RowIds, StoreId, TableId};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use self::replicas::Replicas;
use self::window::Window;
use crate::Indexes;

pub(crate) use self::replicas::LedGroup;
pub(crate) use self::window::Permit;

#[derive(Default)]
pub(crate) struct FlowControl {
    window: Window,
    replicas: Mutex<Replicas<Permit>>,
    /// Notified when there are replicas to ask again, and when a write has to wait.
    wake: Notify,
}

impl FlowControl {
    /// Waits until rows of this size may be written to the table, and others deleted. The caller has to set a timeout.
    pub(crate) async fn acquire(&self, table: TableId, bytes: usize, gone: Option<&RowIds>) -> Option<Permit> {
        match self.window.acquire(table, bytes + gone.map_or(0, RowIds::work_bytes)) {
            Ok(permit) => Some(permit),
            Err(granted) => {
                self.wake.notify_one();
                granted.await.ok()
            }
        }
    }

    /// Keeps the permit of a committed entry until the replicas have applied that.
    pub(crate) fn hold(&self, group: GroupId, index: LogIndex, permit: Permit) {
        self.update(|replicas| replicas.hold(group, index, permit));
    }

    fn update(&self, change: impl FnOnce(&mut Replicas<Permit>)) {
        let mut replicas = self.replicas.lock();
        let was_idle = replicas.is_idle();
        change(&mut replicas);
        if was_idle && !replicas.is_idle() {
            self.wake.notify_one();
        }
    }

    /// Waits until the replicas should be asked how far they are: at once if writes wait for them, and otherwise after
    /// `pause`. Returns whether they should hurry.
    pub(crate) async fn next_poll(&self, pause: Duration) -> bool {
        while self.replicas.lock().is_idle() {
            self.wake.notified().await;
        }
        if !self.is_urgent() {
            let _ = timeout(pause, self.wake.notified()).await;
        }
        self.is_urgent()
    }

    /// Notes what a store has applied, or that it does not answer.
    pub(crate) fn report(&self, store: StoreId, applied: Option<Indexes>) {
        self.update(|replicas| replicas.report(store, applied, Instant::now()));
    }

    /// Gives back the permits of what is applied. `groups` are all that this store leads.
    pub(crate) fn release(&self, groups: &BTreeMap<GroupId, LedGroup>) {
        let released = self.replicas.lock().release(groups, self.window.has_waiters(), Instant::now());
        released.into_iter().for_each(Permit::applied);
    }

    fn is_urgent(&self) -> bool {
        self.window.is_half_used() || self.replicas.lock().has_stragglers(Instant::now())
    }

    /// The stores that writers do not wait for, since they do not keep up.
    pub(crate) fn slow_stores(&self) -> BTreeSet<StoreId> {
        self.replicas.lock().slow_stores()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use raftduck_model::EntrySpan;
    use raftduck_model::limits::REWRITTEN_ROWS;

    use super::*;

    /// How many of 64 such deletions need not wait for the replicas of an idle store.
    fn admitted(gone: &RowIds) -> usize {
        let flow = FlowControl::default();
        let permits = (0..64).map_while(|_| flow.acquire(TableId(1), 100, Some(gone)).now_or_never().flatten());
        Vec::from_iter(permits).len()
    }

    #[test]
    fn hidden_spans_take_no_room() {
        let span = |rows: usize| RowIds::of_spans(vec![EntrySpan { first: 0, last: 9, rows: rows as u32 }]);
        assert_eq!([REWRITTEN_ROWS, REWRITTEN_ROWS + 1].map(|rows| admitted(&span(rows))), [3, 64]);
    }

    #[test]
    fn consecutive_rows_take_less_room_than_scattered_ones() {
        let listed = |step: u32| RowIds::new((0..4_096).map(|row| (1, row * step)).collect());
        assert_eq!([2, 1].map(|step| admitted(&listed(step))), [3, 24]);
    }
}
