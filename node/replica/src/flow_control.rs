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

/// Deleting a row takes about as long as writing so many bytes: one that is listed, and one in a span of entries.
const LISTED_ROW_BYTES: usize = 256;
const SPANNED_ROW_BYTES: usize = 4;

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
        let row_bytes = |gone: &RowIds| if gone.spans().is_empty() { LISTED_ROW_BYTES } else { SPANNED_ROW_BYTES };
        // Longer spans are only hidden.
        let deleted = gone.map_or(0, |gone| gone.rows().min(raftduck_model::limits::REWRITTEN_ROWS) * row_bytes(gone));
        match self.window.acquire(table, bytes + deleted) {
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
