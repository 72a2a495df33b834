use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::bounds::Bounds;
use crate::kv::{Changes, KeyValues};
use crate::{EntrySpan, LogIndex, PartitionId, Split, Stamp};

const TABLE: TableId = TableId(7);

fn slice(first: u64, last: u64) -> Slice {
    let name = FileName { location: "cold".to_owned(), path: "f".to_owned() };
    let (footer, bounds) = (Chunk { offset: 4, length: 5, hash: 6 }, vec![(1, Bounds::between(-1, 2))]);
    let version = SchemaVersion(2);
    Slice::whole(File {
        name,
        table: TABLE,
        version,
        rows: 10,
        bytes: 9,
        unpacked_bytes: 80,
        footer,
        indexes: (first, last),
        bounds,
    })
}

fn apply(keys: &mut KeyValues, index: u64, changes: impl FnOnce(KeyView<'_>) -> Vec<Change>) -> Vec<Slice> {
    let changes = changes(KeyView { before: keys, since: &Changes::new() });
    keys.change(&changes.into_iter().map(|change| (change.key, (LogIndex(index), change.value))).collect());
    slices(KeyView { before: keys, since: &Changes::new() }, TABLE)
}

#[test]
fn a_slice_keeps_its_bytes() {
    let split = Split { number: 1, parent: PartitionId(1), child: PartitionId(3), bit: 1 };
    let Change { key, value } =
        Slice { deleted_by: Some(99), ..slice(20, 30).without(&[3, 4], 77).half(split, true) }.change();
    assert_eq!(*key, *b"\xffgf\0\0\0\x07\0\0\0\0\0\0\0\x14\0\0\0\0\0\0\0\x06");
    let file = b"\x04cold\x01f\x07\x02\x0a\x09\x50\x04\x05\x06\x14\x1e\x01\x01\x01\0\x01\x01\0\x04\0\x01";
    assert_eq!(*value.unwrap(), [&file[..], b"\x14\x1e\x04\0\x01\x01\x01\x01\x03\x02\x01\x4d\x01\x63"].concat());
}

#[test]
fn a_span_takes_whole_slices_until_it_is_undone_or_purged() {
    let (mut keys, write) = (KeyValues::default(), Stamp::FIRST.last_row_index());
    let both = apply(&mut keys, 1, |_| TierChange::replacing(TABLE, &[], &[slice(10, 19), slice(20, 29)]).keys.then);
    let span = |last| RowIds::of_spans(vec![EntrySpan { first: 0, last, rows: 10 }]);
    let delete = |keys: KeyView<'_>| deletion::delete(keys, TABLE, &span(19), write).unwrap().0;
    assert_eq!(deletion::delete(KeyView { before: &keys, since: &Changes::new() }, TABLE, &span(25), write), None);
    assert_eq!(Vec::from_iter(apply(&mut keys, 1, delete).iter().map(|it| it.deleted_by)), [Some(write), None]);
    assert_eq!(apply(&mut keys, 1, |keys| deletion::undo(keys, TABLE, |it| it == write)), both);
    apply(&mut keys, 2, delete);
    assert_eq!(apply(&mut keys, 3, |keys| deletion::purge(keys, TABLE, Stamp::FIRST.previous())).len(), 2);
    assert_eq!(apply(&mut keys, 3, |keys| deletion::purge(keys, TABLE, Stamp::FIRST)), both[1..]);
}

proptest! {
    #[test]
    fn positions_are_those_that_were_added(added in prop::collection::vec(prop::collection::vec(0_u32..40, 0..20), 0..4)) {
        let positions = added.iter().fold(Positions::default(), |all, more| all.with(more));
        prop_assert!(positions.runs().flatten().eq(BTreeSet::from_iter(added.concat())));
        prop_assert!(positions.runs().zip(positions.runs().skip(1)).all(|(one, next)| one.end < next.start));
    }
}
