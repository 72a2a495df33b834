//! Admission control: limits the bytes that a store, and each partition on it, has accepted and not applied yet.
//!
//! This bounds memory; `flow_control` bounds time, and usually comes first. Rows count as they will be stored, unpacked
//! and with their hidden columns. Only a leader's writes of its own term count: neither what it had not applied when it
//! was elected, nor what a slower follower leaves in its log.

use std::pin::pin;
use std::sync::Arc;

use futures::future::poll_immediate;
use raftduck_consensus::machine::ApplyWaiter;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

use crate::rows::PartitionRows;
use crate::space::SMALL_BYTES;

pub(crate) const KIB: usize = 1024;
/// A store's reserve for writes of up to [`SMALL_BYTES`].
const RESERVE_BYTES: usize = 8 << 20;
/// A partition may take this fraction of its store's limits: a half. If its followers are slow or its log cannot be
/// applied, the other partitions still get their writes.
const PARTITION_FRACTION: usize = 2;

/// Keys and jobs get this fraction of the limit for rows, in addition to it. They hold it only until their commit.
const KEYS_FRACTION: usize = 4;

/// How many permits of a budget, which counts KiB, `bytes` need.
pub(crate) fn permits(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(KIB).max(1)).unwrap_or(u32::MAX)
}

/// The budgets of a store or a partition. Keys and jobs have their own, so that they never wait for rows.
pub(crate) struct Budgets {
    pub rows: Budget,
    pub keys: Budget,
}

impl Budgets {
    pub(crate) fn of_store(row_bytes: usize) -> Self {
        Self { rows: Budget::of_store(row_bytes), keys: Budget::of_store(row_bytes / KEYS_FRACTION) }
    }

    /// The budgets for one partition of the store that has these.
    pub(crate) fn for_partition(&self) -> Self {
        Self { rows: self.rows.for_partition(), keys: self.keys.for_partition() }
    }

    pub(crate) fn used_bytes(&self) -> usize {
        self.rows.used_bytes() + self.keys.used_bytes()
    }
}

/// A limit, and a reserve beyond it for small writes. So a client that sends large ones delays no locks and single rows
/// of others.
pub(crate) struct Budget {
    limit: Pool,
    reserve: Pool,
}

impl Budget {
    pub(crate) fn of_store(limit_bytes: usize) -> Self {
        Self { limit: Pool::new(limit_bytes), reserve: Pool::new(RESERVE_BYTES) }
    }

    /// A budget for one partition of the store that has this one.
    pub(crate) fn for_partition(&self) -> Self {
        let [limit, reserve] = [&self.limit, &self.reserve].map(|pool| Pool::new(pool.bytes / PARTITION_FRACTION));
        Self { limit, reserve }
    }

    pub(crate) fn used_bytes(&self) -> usize {
        self.limit.used_bytes() + self.reserve.used_bytes()
    }
}

struct Pool {
    bytes: usize,
    free_kib: Arc<Semaphore>,
}

impl Pool {
    fn new(bytes: usize) -> Self {
        Self { bytes, free_kib: Arc::new(Semaphore::new(bytes / KIB)) }
    }

    fn used_bytes(&self) -> usize {
        self.bytes.saturating_sub(self.free_kib.available_permits() * KIB)
    }

    async fn take(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        // A request for more than the total would wait for ever, and block all writes behind it.
        self.free_kib.clone().acquire_many_owned(permits(bytes.min(self.bytes))).await.ok()
    }
}

/// A write's share of its partition's budget and of its store's. It is kept until the write is applied.
pub(crate) struct Admission {
    _permits: Vec<OwnedSemaphorePermit>,
}

impl Admission {
    /// Takes `bytes` of both budgets. None if they do not become free before `deadline`.
    pub(crate) async fn wait(
        store: &Budget,
        partition: &Budget,
        rows: Option<&dyn PartitionRows>,
        bytes: usize,
        deadline: Instant,
    ) -> Option<Self> {
        let mut admitted = pin!(async {
            tokio::select! {
                biased;
                admission = Self::take(&store.limit, &partition.limit, bytes) => admission,
                admission = Self::take(&store.reserve, &partition.reserve, bytes), if bytes <= SMALL_BYTES => admission,
            }
        });
        if let Some(admission) = poll_immediate(&mut admitted).await {
            return admission;
        }
        // Entries that are held back for a larger transaction may be what fills the budget.
        let _waiter = rows.map(|rows| ApplyWaiter::new(rows));
        timeout_at(deadline, admitted).await.ok()?
    }

    async fn take(store: &Pool, partition: &Pool, bytes: usize) -> Option<Self> {
        // The partition's first: writes that wait for it must not hold what other partitions need.
        Some(Self { _permits: vec![partition.take(bytes).await?, store.take(bytes).await?] })
    }

    #[cfg(test)]
    pub(crate) fn free() -> Self {
        Self { _permits: Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::{FutureExt, poll};

    use super::*;

    const LIMIT: usize = 1 << 20;

    async fn admit(store: &Budget, partition: &Budget, bytes: usize) -> Option<Admission> {
        Admission::wait(store, partition, None, bytes, Instant::now() + Duration::from_secs(60)).await
    }

    fn admit_now(store: &Budget, partition: &Budget, bytes: usize) -> Option<Admission> {
        tokio::task::coop::unconstrained(admit(store, partition, bytes)).now_or_never().flatten()
    }

    #[tokio::test]
    async fn a_write_that_takes_more_than_a_store_may_hold_does_not_wait_for_it() {
        let store = Budget::of_store(LIMIT);
        let admission = admit_now(&store, &store.for_partition(), LIMIT + 1);
        assert_eq!((admission.is_some(), store.used_bytes()), (true, LIMIT));
    }

    /// Regression: locks could not be kept alive while another client loaded many rows.
    #[tokio::test]
    async fn a_small_write_does_not_wait_for_the_large_ones_of_others() {
        let store = Budget::of_store(LIMIT);
        let partition = store.for_partition();
        let _large = admit_now(&store, &partition, LIMIT).unwrap();
        let mut next = pin!(admit(&store, &partition, LIMIT));
        assert!(poll!(&mut next).is_pending());
        let small = admit_now(&store, &partition, KIB);
        assert_eq!((small.is_some(), store.used_bytes()), (true, LIMIT + KIB));
    }

    #[tokio::test]
    async fn a_partition_that_applies_nothing_leaves_room_for_the_others() {
        let store = Budget::of_store(LIMIT);
        let (stuck, other) = (store.for_partition(), store.for_partition());
        let fill = |bytes| std::iter::from_fn(|| admit_now(&store, &stuck, bytes)).collect::<Vec<_>>();
        let (large, _small) = (fill(LIMIT / 8), fill(SMALL_BYTES));
        let mut waiting = pin!(admit(&store, &stuck, LIMIT / 8));
        assert!(poll!(&mut waiting).is_pending());

        let of_other = [LIMIT / 2, SMALL_BYTES].map(|bytes| admit_now(&store, &other, bytes));
        assert!(of_other.iter().all(Option::is_some));
        drop(large);
        assert!(waiting.await.is_some());
    }

    #[tokio::test]
    async fn such_a_partition_leaves_a_part_of_the_reserve_while_others_fill_the_store() {
        let store = Budget::of_store(64 * LIMIT);
        let (stuck, loaded) = (store.for_partition(), store.for_partition());
        let _load = admit_now(&store, &loaded, 64 * LIMIT).unwrap();
        let _small: Vec<_> = std::iter::from_fn(|| admit_now(&store, &stuck, SMALL_BYTES)).collect();
        assert!(admit_now(&store, &loaded, SMALL_BYTES).is_some());
    }
}
