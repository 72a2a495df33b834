//! Estimates the sizes of tables, which the planner uses.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use raftduck_model::{Table, TableId, limits};
use raftduck_wire::proto::store::TableSizeRequest;
use raftduck_wire::rpc;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::control::Control;
use crate::view::{ClusterView, Stores};

/// The size of a table on all volumes together; none if a store does not answer in time.
pub async fn table_bytes(control: &Control, table: TableId, patience: Duration) -> Option<u64> {
    let stores = control.view().meta.stores.keys().map(|store| control.stores.client(*store)).collect::<Option<_>>()?;
    fetch(stores, table, patience).await.into_iter().sum()
}

async fn fetch(stores: Vec<rpc::Store>, table: TableId, patience: Duration) -> Vec<Option<u64>> {
    let asked = stores.into_iter().map(async |mut store| {
        let answer = timeout(patience, store.table_size(TableSizeRequest { table: table.0 })).await.ok()?;
        Some(answer.ok()?.into_inner().bytes)
    });
    join_all(asked).await
}

/// How long a statement waits for a size that it needs. Sizes affect only the statement's speed, not its result.
pub(super) const MAX_WAIT: Duration = Duration::from_millis(300);
/// How long the call continues for later statements. A store takes up to a second for a table of a GiB.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The bounds of how long a size is recent enough for planning: see [`Size::after`].
const MIN_AGE: Duration = Duration::from_secs(10);
pub(super) const MAX_AGE: Duration = Duration::from_secs(600);
/// The assumed size of a table that has no rows in any checkpoint yet. It is small, or new.
const SMALL_BYTES: u64 = 256 << 10;

#[derive(Clone, Default)]
pub(super) struct TableSizes(Arc<Mutex<HashMap<TableId, TableSize>>>);

/// The last known size of a table.
#[derive(Default)]
struct TableSize {
    size: watch::Sender<Option<Size>>,
    /// When the stores answered last.
    updated: Option<Instant>,
    /// Whether the stores are being asked.
    is_asked: bool,
}

#[derive(Clone, Copy)]
pub(super) struct Size {
    /// The approximate size on a single volume that has the whole table.
    pub bytes: u64,
    /// Whether the size may soon change.
    pub is_new: bool,
    /// When the stores have to be asked again, and plans that depend on the size made again.
    pub valid_until: Instant,
    /// The size when it last changed by much, and the time of that.
    stable: (u64, Instant),
}

impl Size {
    /// The size that follows `last`, if the stores report `bytes`.
    ///
    /// A table may be in the middle of its load, and stores only count what their checkpoints have. So a size is
    /// trusted for half as long as it has been about the same. A large one is trusted for a second per MiB: finding it
    /// out takes a thousandth of that, and more rows would hardly change a plan.
    fn after(last: Option<Self>, bytes: u64, now: Instant) -> Self {
        let stable = last.map(|last| last.stable).filter(|(then, _)| then.abs_diff(bytes) <= then / 4);
        let stable = stable.unwrap_or((bytes, now));
        let age = ((now - stable.1) / 2).max(Duration::from_secs(bytes >> 20)).clamp(MIN_AGE, MAX_AGE);
        Self { bytes: bytes.max(SMALL_BYTES), is_new: bytes == 0, valid_until: now + age, stable }
    }
}

impl TableSizes {
    /// Estimates a table's size from the answers of the connected stores. Returns none if it is not known in time. An
    /// old estimate is still returned, while the stores are asked for a new one for later statements.
    pub async fn of(&self, control: &Control, table: TableId, patience: Duration) -> Option<Size> {
        let (known, mut size) = {
            let mut sizes = self.0.lock();
            if sizes.len() >= limits::TABLES && !sizes.contains_key(&table) {
                sizes.clear();
            }
            let entry = sizes.entry(table).or_default();
            let known = *entry.size.borrow();
            let is_valid = known.is_some_and(|size| !size.is_new && Instant::now() < size.valid_until);
            if !entry.is_asked && !is_valid && entry.updated.is_none_or(|updated| updated.elapsed() >= MAX_WAIT) {
                entry.is_asked = true;
                // This continues for later statements, even if this one does not wait any longer.
                tokio::spawn(self.clone().update(control.view(), control.stores.clone(), table));
            } else if !entry.is_asked || known.is_some() {
                return known;
            }
            (known, entry.size.subscribe())
        };
        if known.is_none_or(|size| size.is_new) {
            let _ = timeout(patience, size.changed()).await;
        }
        *size.borrow()
    }

    async fn update(self, view: Arc<ClusterView>, stores: Arc<Stores>, table: TableId) {
        let asked = view.connected().filter_map(|store| stores.client(store)).collect();
        let all = view.meta.stores.len() as u64;
        let is_everywhere = view.meta.tables.get(&table).is_some_and(Table::is_replicated);
        let copies = if is_everywhere { all } else { u64::from(view.meta.replication.max(1)) };
        let answers: Vec<u64> = fetch(asked, table, CALL_TIMEOUT).await.into_iter().flatten().collect();
        let bytes = (answers.iter().sum::<u64>() * all).checked_div(copies * answers.len() as u64);
        if let Some(entry) = self.0.lock().get_mut(&table) {
            (entry.is_asked, entry.updated) = (false, Some(Instant::now()));
            let size = bytes.map(|bytes| Size::after(*entry.size.borrow(), bytes, Instant::now()));
            // This also ends the wait of statements if no store has answered.
            entry.size.send_modify(|last| *last = size.or(*last));
        }
    }
}

#[cfg(test)]
mod tests {
    use raftduck_wire::proto::store::store_server::Store;

    use super::*;
    use crate::testkit;

    struct Silent;

    impl Store for Silent {}

    /// Regression: a table that was queried during its load counted as small for ten minutes.
    #[test]
    fn a_size_is_trusted_for_longer_if_it_is_large_or_has_not_changed() {
        let (began, mut last) = (Instant::now(), None);
        let mut seconds_valid = |second: u64, mib: u64| {
            let now = began + Duration::from_secs(second);
            let size = Size::after(last, mib << 20, now);
            last = Some(size);
            (size.valid_until - now).as_secs()
        };
        let answers = [(0, 4), (100, 4), (200, 5), (300, 6), (9_000, 6), (9_600, 90), (9_700, 9_000)];
        assert_eq!(answers.map(|(second, mib)| seconds_valid(second, mib)), [10, 50, 100, 10, 600, 90, 600]);
    }

    #[tokio::test]
    async fn statements_do_not_wait_for_a_size_that_no_store_knows() {
        let (control, sizes) = (testkit::control(Silent).await, TableSizes::default());
        let size = sizes.of(&control, TableId(1), Duration::from_secs(3_600));
        assert!(timeout(Duration::from_secs(30), size).await.is_ok_and(|size| size.is_none()));
    }
}
