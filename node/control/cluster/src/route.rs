//! Sends rows to the leaders of their partitions: splits them by key, and retries under the same keys until the outcome
//! of each part is known or the time is up.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use raftduck_model::Partitioning;
use tokio::sync::watch;
use tokio::time::Instant;

pub(crate) mod append;
mod barrier;
mod call;
mod claim;
mod crowded;
mod ledger;
mod mode;
mod outcome;
mod result;
pub mod split;
pub mod testkit;

pub use append::Order;
pub use call::store_time;
pub use ledger::PartitionFilter;
pub use mode::WriteMode;
pub use outcome::{NotWrittenReason, PermanentFailure, WrittenPart};
pub use result::{AppendError, Appended, DuplicatePart, Failure};
pub use split::{Chunk, Part, SplitError, Spread, split};

use crowded::CrowdedPartitions;
use parking_lot::Mutex;
use raftduck_txn::Coordinator;

use crate::metrics::Metrics;
use crate::view::{ClusterView, Stores};

#[derive(Clone)]
pub struct Router {
    view: watch::Receiver<Arc<ClusterView>>,
    stores: Arc<Stores>,
    metrics: Arc<Metrics>,
    /// See [`Limits::busy_wait`](raftduck_request::config::Limits::busy_wait).
    busy_wait: Duration,
    crowded: Arc<CrowdedPartitions>,
    mode: WriteMode,
    /// See [`Self::stamp`].
    stamp: Arc<AtomicU64>,
    /// That of the transaction to which the parts belong.
    coordinator: Option<Arc<Mutex<Coordinator>>>,
    /// Whether parts without a table are calls to a ledger, and not transactions on keys.
    is_for_ledger: bool,
}

impl Router {
    pub(crate) fn new(
        view: watch::Receiver<Arc<ClusterView>>,
        stores: Arc<Stores>,
        metrics: Arc<Metrics>,
        busy_wait: Duration,
    ) -> Self {
        let (crowded, mode, stamp) = Default::default();
        Self { view, stores, metrics, busy_wait, crowded, mode, stamp, coordinator: None, is_for_ledger: false }
    }

    /// A router that sends all parts in this mode.
    pub fn with(&self, mode: WriteMode) -> Self {
        Self { mode, ..self.clone() }
    }

    /// The newest map. Before the bootstrap it has one partition, for which no store answers.
    pub fn map(&self) -> Partitioning {
        self.view.borrow().meta.partitioning().unwrap_or(NonZeroU32::MIN.into())
    }

    /// A router whose calls fail with [`PermanentFailure::Moved`] if their partitions have split since this map.
    pub fn by(&self, map: Partitioning) -> Self {
        self.with(WriteMode { splits: map.splits, is_indivisible: true, ..self.mode })
    }

    /// Does work that can be repeated with the newest map, and again if it fails and there has been a split.
    pub async fn across_splits<T, E, F: Future<Output = Result<T, E>>>(
        &self,
        deadline: Instant,
        work: impl Fn(Partitioning) -> F,
    ) -> Result<T, E> {
        loop {
            let map = self.map();
            match work(map).await {
                Err(_) if self.map() != map && Instant::now() < deadline => {}
                done => return done,
            }
        }
    }

    pub(crate) fn within(self, coordinator: Arc<Mutex<Coordinator>>) -> Self {
        Self { coordinator: Some(coordinator), ..self }
    }
}
