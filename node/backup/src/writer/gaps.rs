//! Marks the ranges of a table that are to be copied. Pure.

use raftduck_model::SchemaVersion;

use crate::manifest::{PendingWrites, Positions, Segment};

/// Those of the `earlier` writes that are committed or undone by `now`.
pub(super) fn ended(earlier: &[PendingWrites], now: &[PendingWrites]) -> Vec<PendingWrites> {
    let is_open = |old: &PendingWrites| now.iter().any(|it| (it.partition, it.first) == (old.partition, old.first));
    earlier.iter().filter(|old| !is_open(old)).copied().collect()
}

/// Adds a gap up to `bounds`, and joins neighbouring gaps. The last one is divided where `pending` writes begin, so that
/// their commit leaves the segments before that alone.
pub(super) fn extend(
    segments: &mut Vec<Segment>,
    version: SchemaVersion,
    bounds: &Positions,
    pending: &[PendingWrites],
) {
    segments.dedup_by(|next, first| {
        let are_gaps = first.is_gap() && next.is_gap();
        if are_gaps {
            first.upto = next.upto.clone();
        }
        are_gaps
    });
    segments.pop_if(|last| last.is_gap());
    let (after, mut settled) = (end(segments), bounds.clone());
    for PendingWrites { partition, first, .. } in pending.iter().filter(|it| it.first > after.get(it.partition)) {
        settled.set(*partition, settled.get(*partition).min(first - 1));
    }
    if settled != *bounds {
        segments.push(Segment::gap(version, settled));
    }
    segments.push(Segment::gap(version, bounds.clone()));
}

pub(super) fn end(segments: &[Segment]) -> Positions {
    segments.last().map(|last| last.upto.clone()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use raftduck_model::PartitionId;

    use super::*;
    use crate::manifest::File;

    const ONE: PartitionId = PartitionId(1);

    fn at(index: u64) -> Positions {
        let mut positions = Positions::default();
        positions.set(ONE, index);
        positions
    }

    fn writes(first: u64, last: u64) -> PendingWrites {
        PendingWrites { partition: ONE, first, last }
    }

    #[test]
    fn writes_have_not_ended_while_their_transaction_adds_more() {
        assert_eq!(ended(&[writes(5, 6), writes(7, 7)], &[writes(5, 9), writes(8, 8)]), [writes(7, 7)]);
    }

    #[test]
    fn gaps_are_joined_and_the_last_is_divided_at_its_own_pending_writes() {
        let gap = |upto| Segment::gap(SchemaVersion(1), at(upto));
        let copied = |upto| Segment { files: vec![File::new(1, "t1.parquet", b"", 1)], ..gap(upto) };
        let mut segments = vec![gap(10), gap(20), copied(30), gap(40)];
        extend(&mut segments, SchemaVersion(1), &at(90), &[writes(25, 80), writes(70, 70), writes(61, 99)]);
        let ranges: Vec<_> = segments.iter().map(|segment| (segment.upto.get(ONE), segment.is_gap())).collect();
        assert_eq!(ranges, [(20, true), (30, false), (60, true), (90, true)]);
    }
}
