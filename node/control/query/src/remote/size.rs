//! Estimates the sizes and statistics of tables, which the planner uses.

pub(crate) mod usage;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use raftduck_cluster::control::Control;
use raftduck_cluster::view::{ClusterView, Stores};
use raftduck_model::{ColumnId, Table, TableId, limits};
use raftduck_sql::TableStatistics;
use raftduck_wire::proto::store::{TableSizeRequest, TableSizeResponse};
use raftduck_wire::rpc;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::StatementRequest;

/// The size of a table on all volumes together; none if a store does not answer in time.
pub async fn table_bytes(control: &Control, table: TableId, patience: Duration) -> Option<u64> {
    let stores: Vec<_> =
        control.view().meta.stores.keys().map(|store| control.stores.client(*store)).collect::<Option<_>>()?;
    let request = TableSizeRequest { table: table.0 };
    let answers = join_all(stores.into_iter().map(|store| ask(store, request, patience))).await;
    answers.into_iter().map(|answer| Some(answer?.bytes)).sum()
}

async fn ask(mut store: rpc::Store, request: TableSizeRequest, patience: Duration) -> Option<TableSizeResponse> {
    Some(timeout(patience, store.table_size(request)).await.ok()?.ok()?.into_inner())
}

/// The statistics of a table with so many rows, from the answer of a store that has some of them. `key` is its partition
/// key.
fn extrapolate(answer: &TableSizeResponse, rows: u64, key: Option<ColumnId>) -> TableStatistics {
    let column = |(id, distinct): (&u32, &u64)| {
        // Values that repeat on this store are probably on the others too.
        let is_own = key == Some(ColumnId(*id)) || *distinct > answer.rows / 2;
        let all = (u128::from(*distinct) * u128::from(rows)).checked_div(answer.rows.into()).filter(|_| is_own);
        (ColumnId(*id), all.map_or(*distinct, |all| all.min(rows.into()) as u64))
    };
    TableStatistics { rows, distinct: answer.distinct.iter().map(column).collect() }
}

/// The answers of the calls that end first, which are at least half of them. The other calls are left in `calls`.
async fn first_answers<T>(calls: &mut FuturesUnordered<impl Future<Output = T>>) -> Vec<T> {
    let half = calls.len().div_ceil(2);
    let mut answers: Vec<_> = calls.by_ref().take(half).collect().await;
    answers.extend(calls.take_until(sleep(SHORT_WAIT)).collect::<Vec<_>>().await);
    answers
}

/// How long a statement waits for a size that is not known at all. Sizes affect only its speed, but by much: without
/// them, a join of TPC-H at scale 10 took 16 s instead of 1 s.
const MAX_WAIT: Duration = Duration::from_secs(3);
/// It waits for at most this fraction of its remaining time: a quarter.
const WAIT_FRACTION: u32 = 4;
/// How long it waits for a better size than one that is known, and the least time between two calls for a table.
const SHORT_WAIT: Duration = Duration::from_millis(300);
/// How long the call continues for later statements. On a busy store, it waits for other queries.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The bounds of how long a size is recent enough for planning: see [`Estimate::after`].
const MIN_AGE: Duration = Duration::from_secs(10);
const MAX_AGE: Duration = Duration::from_secs(600);
/// The assumed size of a table that has no rows in any checkpoint yet. It is small, or new.
const SMALL_BYTES: u64 = 256 << 10;

/// How long a statement waits for the sizes that it needs.
pub(crate) fn patience(asked: &StatementRequest) -> Duration {
    MAX_WAIT.min(asked.time_left() / WAIT_FRACTION)
}

#[derive(Clone, Default)]
pub(crate) struct TableSizes(Arc<Mutex<HashMap<TableId, TableSize>>>);

/// The last known size of a table.
#[derive(Default)]
struct TableSize {
    estimate: watch::Sender<Option<Estimate>>,
    /// When the stores answered last.
    updated: Option<Instant>,
    /// Whether the stores are being asked.
    is_asked: bool,
}

/// What a plan is based on. It stays the same until the table has grown or shrunk by a quarter.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Size {
    /// The approximate size on a single volume that has the whole table.
    pub bytes: u64,
    pub statistics: Arc<TableStatistics>,
}

#[derive(Clone)]
struct Estimate {
    size: Size,
    /// Since when the table has had about this size.
    since: Instant,
    /// Whether no checkpoint has rows of the table, so that its size may soon change.
    is_new: bool,
    /// When the stores have to be asked again.
    valid_until: Instant,
}

impl Estimate {
    /// The estimate that follows `last`, if the stores report `bytes`.
    ///
    /// A table may be in the middle of its load, and stores only count what their checkpoints have. So a size is
    /// trusted for half as long as it has been about the same. A large one is trusted for a second per MiB, since more
    /// rows would hardly change a plan.
    fn after(last: Option<&Self>, bytes: u64, statistics: TableStatistics, now: Instant) -> Self {
        let size = Size { bytes: bytes.max(SMALL_BYTES), statistics: Arc::new(statistics) };
        let is_near = |old: u64, new: u64| old.abs_diff(new) <= old / 4;
        let same = last.filter(|Self { size: old, .. }| {
            is_near(old.bytes, size.bytes) && is_near(old.statistics.rows, size.statistics.rows)
        });
        let (size, since) = same.map_or((size, now), |same| (same.size.clone(), same.since));
        let age = ((now - since) / 2).max(Duration::from_secs(bytes >> 20)).clamp(MIN_AGE, MAX_AGE);
        Self { size, since, is_new: bytes == 0, valid_until: now + age }
    }
}

impl TableSizes {
    /// Estimates a table's size from the answers of the connected stores. Returns none if it is not known in time. An
    /// old estimate is still returned, while the stores are asked for a new one for later statements.
    pub(crate) async fn of(&self, control: &Control, table: TableId, patience: Duration) -> Option<Size> {
        let (known, mut estimate) = {
            let mut sizes = self.0.lock();
            if sizes.len() >= limits::TABLES && !sizes.contains_key(&table) {
                sizes.clear();
            }
            let entry = sizes.entry(table).or_default();
            let known = entry.estimate.borrow().clone();
            let is_valid = known.as_ref().is_some_and(|known| !known.is_new && Instant::now() < known.valid_until);
            if !entry.is_asked && !is_valid && entry.updated.is_none_or(|updated| updated.elapsed() >= SHORT_WAIT) {
                entry.is_asked = true;
                // This continues for later statements, even if this one does not wait any longer.
                tokio::spawn(self.clone().update(control.view(), control.stores.clone(), table));
            } else if !entry.is_asked || known.is_some() {
                return known.map(|known| known.size);
            }
            (known, entry.estimate.subscribe())
        };
        if known.as_ref().is_none_or(|known| known.is_new) {
            let _ =
                timeout(if known.is_some() { patience.min(SHORT_WAIT) } else { patience }, estimate.changed()).await;
        }
        estimate.borrow().as_ref().map(|estimate| estimate.size.clone())
    }

    async fn update(self, view: Arc<ClusterView>, stores: Arc<Stores>, table: TableId) {
        let asked = view.connected().filter_map(|store| stores.client(store));
        let all = view.meta.stores.len() as u64;
        let is_everywhere = view.meta.tables.get(&table).is_some_and(Table::is_replicated);
        let copies = if is_everywhere { all } else { u64::from(view.meta.replication.max(1)) };
        let key = view.meta.tables.get(&table).and_then(|table| Some(table.column_id(table.key()?)));
        let publish = |answers: &[Option<TableSizeResponse>], is_final: bool| {
            let answers = || answers.iter().flatten();
            let whole = |of: fn(&TableSizeResponse) -> u64| {
                (answers().map(of).sum::<u64>() * all).checked_div(copies * answers().count() as u64)
            };
            let bytes = whole(|answer| answer.bytes + answer.moved_bytes);
            let rows = whole(|answer| answer.rows + answer.moved_rows).unwrap_or_default();
            let statistics = answers().max_by_key(|answer| answer.rows).map(|answer| extrapolate(answer, rows, key));
            let mut sizes = self.0.lock();
            let Some(entry) = sizes.get_mut(&table) else { return };
            let last = entry.estimate.borrow().clone();
            if is_final {
                (entry.is_asked, entry.updated) = (false, Some(Instant::now()));
            } else if last.is_some() || bytes.is_none() {
                // The stores that answer first may be those with the fewest rows.
                return;
            }
            // This also ends the wait of statements if no store has answered.
            let size =
                bytes.zip(statistics).map(|(bytes, it)| Estimate::after(last.as_ref(), bytes, it, Instant::now()));
            entry.estimate.send_replace(size.or(last));
        };
        let request = TableSizeRequest { table: table.0 };
        let mut calls = asked.map(|store| ask(store, request, CALL_TIMEOUT)).collect();
        let mut answers = first_answers(&mut calls).await;
        if !calls.is_empty() {
            // A frozen store must not delay the first plans.
            publish(&answers, false);
            answers.extend(calls.collect::<Vec<_>>().await);
        }
        publish(&answers, true);
    }
}

#[cfg(test)]
mod tests {
    use raftduck_cluster::testkit;
    use raftduck_wire::proto::store::store_server::Store;

    use super::*;

    struct Silent;

    impl Store for Silent {}

    /// Regression: a table that was queried during its load counted as small for ten minutes.
    #[test]
    fn a_size_is_trusted_for_longer_if_it_is_large_or_has_not_changed() {
        let (began, mut last) = (Instant::now(), None);
        let mut seconds_valid = |second: u64, mib: u64| {
            let now = began + Duration::from_secs(second);
            let size = Estimate::after(last.as_ref(), mib << 20, TableStatistics::default(), now);
            (last.insert(size).valid_until - now).as_secs()
        };
        let answers = [(0, 4), (100, 4), (200, 5), (300, 6), (9_000, 6), (9_600, 90), (9_700, 9_000)];
        assert_eq!(answers.map(|(second, mib)| seconds_valid(second, mib)), [10, 50, 100, 10, 600, 90, 600]);
    }

    /// Regression: each new answer of the stores had all statements over the table planned again.
    #[test]
    fn a_size_stays_the_same_until_bytes_or_rows_differ_by_a_quarter() {
        let after = |last: Option<&Estimate>, mib: u64, rows: u64| {
            Estimate::after(last, mib << 20, TableStatistics { rows, ..Default::default() }, Instant::now())
        };
        let first = after(None, 100, 1_000);
        let is_same = |(mib, rows)| after(Some(&first), mib, rows).size == first.size;
        assert_eq!([(120, 800), (130, 1_000), (100, 700)].map(is_same), [true, false, false]);
    }

    #[test]
    fn other_stores_have_further_values_of_the_key_and_of_nearly_unique_columns() {
        let answer = TableSizeResponse {
            bytes: 1,
            rows: 1_000,
            distinct: [(0, 50), (1, 50), (2, 1_100)].into(),
            ..Default::default()
        };
        let statistics = extrapolate(&answer, 4_000, Some(ColumnId(0)));
        assert_eq!(statistics.distinct.into_values().collect::<Vec<_>>(), [200, 50, 4_000]);
    }

    #[tokio::test]
    async fn frozen_stores_are_waited_for_only_if_most_are_frozen() {
        let answers = async |sizes: [Option<u64>; 3]| {
            let call = async |size: Option<u64>| if size.is_some() { size } else { std::future::pending().await };
            first_answers(&mut sizes.into_iter().map(call).collect()).await
        };
        assert_eq!(answers([Some(7), None, Some(7)]).await, [Some(7); 2]);
        assert!(timeout(2 * SHORT_WAIT, answers([Some(7), None, None])).await.is_err());
    }

    #[tokio::test]
    async fn statements_do_not_wait_for_a_size_that_no_store_knows() {
        let (control, sizes) = (testkit::control(Silent).await, TableSizes::default());
        let size = sizes.of(&control, TableId(1), Duration::from_secs(3_600));
        assert!(timeout(Duration::from_secs(30), size).await.is_ok_and(|size| size.is_none()));
    }
}
