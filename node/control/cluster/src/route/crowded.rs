//! Remembers which partitions have lately had no room for rows.
//!
//! A request is completed once any of its parts is written. If all parts were sent at once, a request for many
//! partitions would nearly always get in through a store that has room. Its other parts would then fill the queue of
//! the crowded store, which would refuse only the requests that depend on it alone, and these again and again. So the
//! part for a crowded partition is sent first, and every request has the same chance there.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use raftduck_model::PartitionId;
use tokio::time::Instant;

use super::split::Part;

/// How long a refusal is remembered: longer than clients wait before they send their rows again.
const MEMORY: Duration = Duration::from_secs(5);

/// When each partition's leader last refused rows as busy.
#[derive(Default)]
pub(super) struct CrowdedPartitions(Mutex<HashMap<PartitionId, Instant>>);

impl CrowdedPartitions {
    pub(crate) fn record(&self, partition: PartitionId, now: Instant) {
        self.0.lock().insert(partition, now);
    }

    /// The position of the part whose partition has refused rows last, unless that was long ago.
    pub(crate) fn most_crowded(&self, parts: &[Part], now: Instant) -> Option<usize> {
        let refused = self.0.lock();
        let times = parts.iter().enumerate().filter_map(|(place, part)| Some((*refused.get(&part.partition)?, place)));
        times.max().filter(|(time, _)| now.saturating_duration_since(*time) < MEMORY).map(|(_, place)| place)
    }
}
