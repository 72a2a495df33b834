use raftduck_model::{BodyDigest, ReplicaId, SchemaVersion};

use super::*;

fn rows(count: u32) -> EncodedRows {
    EncodedRows { version: SchemaVersion(1), count, data: Bytes::new(), bytes: 0 }
}

fn entry(index: u64, time: u64, parts: &[(u128, u64, u32)]) -> DecodedEntry {
    let part = |&(key, body, count)| AppendPart { key: KeyDigest(key), body: BodyDigest(body), rows: rows(count) };
    let parts = parts.iter().map(part).collect();
    let action = Action::Rows(AppendRows { table: TableId(1), parts });
    let id = LogId { term: 1, leader: ReplicaId(1), index };
    DecodedEntry::new(PartitionId(1), id, LogTime(time), action)
}

#[test]
fn a_key_counts_from_the_entry_that_wrote_it_within_one_transaction_too() {
    let keys = KeyIndex::new(10);
    let before = StateBefore { keys: &keys, values: &KeyValues::default(), time: LogTime(5) };
    let entries = [entry(7, 9, &[(1, 1, 2), (2, 2, 3)]), entry(8, 3, &[(1, 1, 2), (2, 9, 1), (3, 3, 0)])];
    let plan = plan(&entries, |_| Some(&before));
    let index = LogIndex(7);
    assert_eq!(
        plan.outcomes,
        [
            ApplyOutcome::Parts(vec![PartOutcome::Written { rows: 2 }, PartOutcome::Written { rows: 3 }]),
            ApplyOutcome::Parts(vec![
                PartOutcome::Duplicate { index, rows: 2 },
                PartOutcome::KeyReused { index },
                PartOutcome::Written { rows: 0 },
            ]),
        ]
    );
    let places: Vec<_> = plan.rows[&TableId(1)].iter().map(|placed| (placed.entry.index, placed.first)).collect();
    assert_eq!(places, [(7, 0), (7, 2)]);
    let advance = &plan.advances[&PartitionId(1)];
    assert_eq!((advance.last.index, advance.time), (8, LogTime(9)), "log time never goes back");
}
