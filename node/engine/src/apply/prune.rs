//! Deletes replaced rows from the system tables. New values are only appended there, so old rows have to be deleted
//! from time to time.

use std::collections::BTreeSet;

use raftduck_duckdb::Fault;
use raftduck_model::{LogIndex, PartitionId};

use crate::apply::keys::KeyScope;
use crate::apply::{Applier, write};
use crate::store::shared::Shared;
use crate::system_tables;
use crate::system_tables::values::{self, StoredSize, ValueLayout};

/// The number of replaced rows at which they are deleted. It is small enough that reading past them costs nothing, and
/// large enough that the deletions do not either.
const PRUNE_ROWS: usize = 8_192;
/// The same as bytes of replaced values, for a few large values among many small ones.
const PRUNE_BYTES: usize = 256 << 20;

/// Values of keys that newer ones have replaced, and that are not deleted yet.
pub(super) struct ReplacedValues {
    extent: StoredSize,
    /// The partitions that may have replaced values. With hundreds of partitions, scanning all of them took longer than
    /// applying entries.
    partitions: BTreeSet<PartitionId>,
    /// The partitions whose replaced values are still to be deleted in the current round.
    unpruned: BTreeSet<PartitionId>,
}

impl ReplacedValues {
    /// The replaced values that were found when the store was opened. They may be in any of these partitions.
    pub(crate) fn new(extent: StoredSize, partitions: BTreeSet<PartitionId>) -> Self {
        Self { extent, partitions, unpruned: BTreeSet::new() }
    }

    /// Counts values that were written to the file. Those that were replaced in the journal never got there.
    pub(crate) fn note(&mut self, part: PartitionId, written: StoredSize) {
        self.extent += written;
        self.partitions.insert(part);
    }

    /// The next partition whose replaced values are to be deleted, once there are enough of them.
    fn due(&mut self, live: impl FnOnce() -> StoredSize) -> Option<PartitionId> {
        if self.unpruned.is_empty() && should_prune(self.extent, live) {
            self.extent = StoredSize::default();
            self.unpruned = std::mem::take(&mut self.partitions);
        }
        self.unpruned.pop_first()
    }
}

impl Applier {
    /// Deletes replaced rows from the system tables, once there are enough of them.
    pub(super) fn prune(&mut self) -> Result<(), Fault> {
        self.prune_values()?;
        if self.stale_rows < PRUNE_ROWS {
            return Ok(());
        }
        self.stale_rows = 0;
        let partitions = self.shared.partitions.all().into_iter();
        let oldest = partitions.flat_map(|(id, part)| {
            let all_gone = LogIndex(part.0.applied.borrow().index().0 + 1);
            KeyScope::ALL.map(|scope| (id, scope, part.0.keys.lock().oldest_index(scope).unwrap_or(all_gone)))
        });
        let oldest: Vec<_> = oldest.collect();
        self.write(|connection, _, _| system_tables::prune(connection, &oldest))
    }

    /// The same for values of keys, one partition at a time. With a million keys, deleting all of them at once took
    /// seconds, in which nothing was applied.
    fn prune_values(&mut self) -> Result<(), Fault> {
        let shared = &self.shared;
        let Some(part) = self.replaced.due(|| live_values(shared)) else { return Ok(()) };
        let form = ValueLayout::at(self.shared.schemas.level());
        self.write(|connection, _, _| write::atomically(connection, || values::prune(connection, part, form)))
    }
}

fn live_values(shared: &Shared) -> StoredSize {
    let mut live = StoredSize::default();
    for (_, part) in shared.partitions.all() {
        live += values::live(&part.0.values.lock());
    }
    live
}

/// Whether there are enough replaced values to delete them. Finding them means scanning all rows, so this waits until
/// half of the rows or half of the bytes are replaced.
fn should_prune(replaced: StoredSize, live: impl FnOnce() -> StoredSize) -> bool {
    if replaced.rows < PRUNE_ROWS {
        return false;
    }
    let live = live();
    replaced.rows >= live.rows || replaced.bytes >= live.bytes.max(PRUNE_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_the_first_time_values_are_deleted_only_where_keys_were_changed() {
        let mut replaced = ReplacedValues::new(StoredSize::default(), (1..=3).map(PartitionId).collect());
        let mut pruned = |part| {
            replaced.note(PartitionId(part), StoredSize { rows: PRUNE_ROWS, bytes: 0 });
            std::iter::from_fn(|| replaced.due(StoredSize::default)).map(|part| part.0).collect::<Vec<_>>()
        };
        assert_eq!(pruned(2), [1, 2, 3]);
        assert_eq!(pruned(2), [2]);
    }

    #[test]
    fn a_few_large_values_are_deleted_among_many_small_ones() {
        let live = || StoredSize { rows: 1_000_000, bytes: 200 << 20 };
        let replaced = |mib: usize| StoredSize { rows: mib * 64, bytes: mib << 20 };
        assert!(!should_prune(replaced(255), live));
        assert!(should_prune(replaced(256), live));
        assert!(!should_prune(replaced(256), || StoredSize { bytes: 300 << 20, ..live() }));
        assert!(should_prune(StoredSize { rows: 1_000_000, bytes: 0 }, live));
    }
}
