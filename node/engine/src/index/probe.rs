//! Asks an index for keys, and turns its answer into the conditions of scans.

use std::collections::BTreeMap;
use std::sync::Arc;

use raftduck_model::{PartitionId, TableId};

use super::Index;
use super::key_set::KeySet;
use super::segments::Segments;
use crate::ranges::{self, Ranges};
use crate::store::layout::Compaction;
use crate::store::shared::Shared;

/// Fewer rows are read as fast as an index is asked.
const MIN_ROWS: u64 = 1 << 18;
/// With more keys, nearly every segment seems to have one.
pub(crate) const MAX_KEYS: usize = 1 << 16;
/// Each scan compares the statistics of all row groups. But one for several partitions reads all of their ranges in each.
const MAX_SCANS: usize = 4;

/// What an index has answered. It holds for any later commit, as long as no column is changed.
pub(crate) struct Probe {
    table: TableId,
    /// Each partition's segments, and the ranges of those that may have a key.
    parts: BTreeMap<PartitionId, (Arc<Segments>, Ranges)>,
    /// The rows of all these segments, and of those that have no key.
    pub rows: u64,
    pub skipped_rows: u64,
}

impl Shared {
    /// The size from which a table gets its indexes.
    pub(crate) fn min_indexed_rows(&self) -> u64 {
        if self.options.compaction == Compaction::Eager { 0 } else { MIN_ROWS }
    }

    /// Whether the index could spare a query of these partitions enough reading.
    pub(crate) fn is_worth_probing(&self, index: &Index, parts: &[PartitionId]) -> bool {
        self.has_enough(index, |part, segments| if parts.contains(&part) { segments.unordered_rows() } else { 0 })
    }

    /// Whether enough keys are known not to ascend. Most do, and asking a filter would slow down each of their writes.
    pub(crate) fn has_scattered_keys(&self, index: &Index) -> bool {
        self.has_enough(index, |_, segments| segments.scattered_rows)
    }

    fn has_enough(&self, index: &Index, rows: impl Fn(PartitionId, &Segments) -> u64) -> bool {
        let built = self.indexes.of_all_partitions(index.id);
        let rows: u64 = built.iter().map(|(part, segments)| rows(*part, segments)).sum();
        !built.is_empty() && rows >= self.min_indexed_rows()
    }

    /// None if most rows have to be read anyway.
    pub(crate) fn probe<'a>(
        &self,
        index: &Index,
        keys: impl Iterator<Item = (PartitionId, &'a KeySet)>,
    ) -> Option<Probe> {
        let mut probe = Probe { table: index.id.table, parts: BTreeMap::new(), rows: 0, skipped_rows: 0 };
        let mut read_rows = 0;
        for (part, keys) in keys {
            let (segments, mut ranges) = (self.indexes.get(index.id, part), Ranges::default());
            for segment in segments.probe(keys) {
                ranges.insert(segment.first..=segment.last);
                read_rows += segment.rows;
            }
            probe.rows += segments.rows;
            probe.parts.insert(part, (segments, ranges));
        }
        probe.skipped_rows = probe.rows - read_rows;
        (read_rows <= probe.skipped_rows || read_rows <= MIN_ROWS).then_some(probe)
    }
}

impl Probe {
    /// Conditions that exclude each other. Each row of these partitions that has one of the keys meets one of them. Call it
    /// on the apply thread, or with the lock of `commits`.
    pub(crate) fn conditions(&self, shared: &Shared, parts: &[PartitionId]) -> Vec<String> {
        let (mut hits, mut tails, aliases) = (Vec::new(), BTreeMap::<_, Ranges>::new(), shared.aliases());
        for part in parts {
            let known = self.parts.get(part);
            hits.extend(known.filter(|(_, ranges)| ranges.len() > 0).map(|(_, ranges)| (*part, ranges.clone())));
            let changed = shared.partitions.get(*part).0.changes.lock().of(self.table);
            if known.and_then(|(segments, _)| segments.complete_at) < Some(changed) {
                tails.entry(*part).or_default().insert(known.map_or(0, |(segments, _)| segments.next)..=u64::MAX);
            }
        }
        let scans = hits.chunks(hits.len().div_ceil(MAX_SCANS).max(1)).map(|hits| hits.iter().cloned().collect());
        scans.chain([tails]).filter_map(|ranges| ranges::inside(&ranges, &aliases)).collect()
    }
}
