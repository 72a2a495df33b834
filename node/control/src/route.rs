//! Sends rows to the leaders of their partitions: splits them by key, and retries under the same keys until the outcome
//! of each part is known or the time is up.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

pub(crate) mod append;
mod call;
mod crowded;
mod mode;
mod outcome;
mod result;
pub(crate) mod split;
#[cfg(test)]
pub(crate) mod testkit;

pub(crate) use append::Order;
pub(crate) use call::store_time;
pub(crate) use mode::WriteMode;
pub(crate) use outcome::{NotWrittenReason, PermanentFailure, WrittenPart};
pub(crate) use result::{AppendError, Appended, DuplicatePart, Failure};
pub(crate) use split::{Chunk, Part, SplitError, Spread, split};

use crate::metrics::Metrics;
use crate::view::{ClusterView, Stores};
use crowded::CrowdedPartitions;

#[derive(Clone)]
pub(crate) struct Router {
    view: watch::Receiver<Arc<ClusterView>>,
    stores: Arc<Stores>,
    metrics: Arc<Metrics>,
    /// See [`Limits::busy_wait`](crate::Limits::busy_wait).
    busy_wait: Duration,
    crowded: Arc<CrowdedPartitions>,
    mode: WriteMode,
}

impl Router {
    pub(crate) fn new(
        view: watch::Receiver<Arc<ClusterView>>,
        stores: Arc<Stores>,
        metrics: Arc<Metrics>,
        busy_wait: Duration,
    ) -> Self {
        Self { view, stores, metrics, busy_wait, crowded: Arc::default(), mode: WriteMode::default() }
    }

    /// A router that sends all parts in this mode.
    pub(crate) fn with(&self, mode: WriteMode) -> Self {
        Self { mode, ..self.clone() }
    }
}
