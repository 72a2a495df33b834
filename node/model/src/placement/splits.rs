//! Plans when partitions split.

use std::collections::BTreeMap;

use crate::ids::StoreId;
use crate::limits;
use crate::meta::{Meta, MetaCommand};

/// With fewer partitions for each store, their shares of a query differ too much.
const PARTITIONS_PER_STORE: usize = 2;

/// What a store says about splits.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SplitReport {
    /// The number of the split whose rows it has divided, or 0.
    pub prepared: u32,
    /// Its volume has no room to divide a partition.
    pub lacks_room: bool,
    /// The number of partitions at which it has found its own too large, or 0.
    pub oversized_at: u32,
}

/// The next step, if one is due. `reports` has the stores that are reachable.
pub fn plan_split(meta: &Meta, reports: &BTreeMap<StoreId, SplitReport>) -> Option<MetaCommand> {
    let map = meta.partitioning()?;
    if let Some((split, parent)) = meta.due_split() {
        let voters: Vec<_> = parent.replicas.iter().filter_map(|voter| reports.get(&voter.store)).collect();
        let is_prepared = voters.iter().all(|report| report.prepared == split.number);
        return (is_prepared && 2 * voters.len() > parent.replicas.len())
            .then_some(MetaCommand::BeginCut { split: split.number });
    }
    let are_too_few = (map.count() as usize) < PARTITIONS_PER_STORE * meta.staying_stores();
    let are_too_large = meta.is_fully_replicated() && reports.values().any(|report| report.oversized_at == map.count());
    // After a whole round, all partitions have the same share again.
    let count = 2 * map.round_size();
    let may_grow = meta.growth.max_bytes.is_some() && meta.growth.wanted == map.splits && count <= limits::PARTITIONS;
    (may_grow && (are_too_few || are_too_large)).then(|| MetaCommand::WantSplits { splits: count - map.buckets.get() })
}
