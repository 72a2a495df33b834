use raftduck_model::ReplicaId;

use super::*;

const ONE: PartitionId = PartitionId(1);
const TWO: PartitionId = PartitionId(2);

fn open(folder: &Path) -> FailedEntries {
    FailedEntries::open(folder, 1 << 30)
}

fn entry(index: u64) -> LogId {
    LogId { term: 2, leader: ReplicaId(5), index }
}

fn attempt(partition: PartitionId, entries: std::ops::RangeInclusive<u64>) -> Attempt {
    Attempt::of(entries.map(|index| (partition, entry(index), Some(TableId(3)))))
}

fn is_suspect(failed_entries: &FailedEntries, partition: PartitionId, index: u64) -> bool {
    failed_entries.piece(partition, index).is_some()
}

fn internal() -> Fault {
    Fault::Storage("INTERNAL Error: x".into())
}

#[test]
fn an_entry_that_fails_alone_thrice_blocks_its_partition_and_no_other() {
    let folder = tempfile::tempdir().unwrap();
    let mut together = attempt(ONE, 6..=7);
    together.0.extend(attempt(TWO, 4..=9).0);
    let fault = open(folder.path()).failed(&together, internal(), true);
    assert!(fault.to_string().contains("entry 4 of partition 2, of table 3, and those up to 9"), "{fault}");

    for expected in [false, false, true] {
        let failed_entries = open(folder.path());
        let suspects = [(ONE, 6), (TWO, 5), (TWO, 10)].map(|(part, index)| is_suspect(&failed_entries, part, index));
        assert_eq!(suspects, [true, true, false]);
        assert!(failed_entries.all_blocked().is_empty());
        failed_entries.failed(&attempt(TWO, 5..=5), internal(), true);
        assert_eq!(open(folder.path()).blocked(TWO).is_some(), expected);
    }
    let failed_entries = open(folder.path());
    failed_entries.applied(ONE, 6);
    assert!(is_suspect(&failed_entries, ONE, 7), "any of them may be the cause");
    failed_entries.applied(ONE, 7);
    let blocked = open(folder.path()).all_blocked();
    assert_eq!(blocked.iter().map(|blocked| (blocked.partition, blocked.entry.index)).collect::<Vec<_>>(), [(TWO, 5)]);
    assert!(FailedEntries::open(folder.path(), 2 << 30).all_blocked().is_empty(), "with more memory it is tried again");
    failed_entries.forget(TWO);
    assert!(open(folder.path()).all_blocked().is_empty());
}

#[test]
fn of_thousands_of_entries_the_one_at_fault_is_found_within_a_few_starts() {
    const AT_FAULT: u64 = 777;
    let folder = tempfile::tempdir().unwrap();
    open(folder.path()).begin(&attempt(ONE, 1..=5_000));
    let mut pieces = Vec::new();
    let blocked = loop {
        let failed_entries = open(folder.path());
        if let Some(blocked) = failed_entries.blocked(ONE) {
            break blocked;
        }
        let piece = failed_entries.piece(ONE, AT_FAULT);
        assert!(piece.is_some(), "it is no longer recorded after {pieces:?}");
        let together: Vec<u64> = (1..=5_000).filter(|index| failed_entries.piece(ONE, *index) == piece).collect();
        pieces.push(together.len());
        // The process ends while it applies them.
        failed_entries.begin(&attempt(ONE, *together.first().unwrap()..=*together.last().unwrap()));
    };
    assert_eq!((blocked.entry.index, pieces), (AT_FAULT, vec![313, 20, 2, 1, 1, 1]));
}

#[test]
fn what_the_release_before_could_not_apply_is_tried_again() {
    let folder = tempfile::tempdir().unwrap();
    for _ in 0..TRIES {
        open(folder.path()).failed(&attempt(ONE, 7..=7), internal(), true);
    }
    assert!(open(folder.path()).blocked(ONE).is_some());
    let file = folder.path().join(FILE);
    let text = fs::read_to_string(&file).unwrap().replace(raftduck_duckdb::build(), "duckdb-2.0.0 raftduck-0.1.0");
    fs::write(file, text).unwrap();
    assert!(open(folder.path()).blocked(ONE).is_none());
}

#[test]
fn a_process_that_ends_within_a_transaction_has_said_what_it_was_applying() {
    let folder = tempfile::tempdir().unwrap();
    let failed_entries = open(folder.path());
    failed_entries.begin(&attempt(ONE, 1..=9));
    failed_entries.end();
    drop(failed_entries);
    let failed_entries = open(folder.path());
    assert!(!is_suspect(&failed_entries, ONE, 1), "that one was done");
    failed_entries.begin(&attempt(ONE, 1..=9));
    drop(failed_entries);
    for _ in 0..TRIES {
        let failed_entries = open(folder.path());
        assert!(is_suspect(&failed_entries, ONE, 4) && failed_entries.blocked(ONE).is_none());
        // This record is shorter than the last one, whose end is still in the file.
        failed_entries.begin(&attempt(ONE, 4..=4));
    }
    let blocked = open(folder.path()).blocked(ONE).unwrap();
    assert!(blocked.to_string().contains("entry 4 of partition 1") && blocked.reason.contains("ended"), "{blocked}");
}

#[test]
fn a_disk_that_fails_is_held_against_no_entry() {
    let folder = tempfile::tempdir().unwrap();
    let failed_entries = open(folder.path());
    // DuckDB 2.0.1 reports a disk failure like this from a statement, an appender and a commit, and afterwards.
    for reason in [
        "IO Error: no space left",
        "Failed to append: Could not write file \"/data/store.duckdb\": No space left on device",
        "TransactionContext Error: Failed to commit: Could not write file \"/data/store.duckdb\": No space \
         left on device",
        "FATAL Error: Failed: database has been invalidated. Original error: \"Failed to flush table t during commit: \
         Could not write file \"/data/store.duckdb\": Input/output error\"",
        "Database store has been invalidated because checkpointing failed. Detach and reattach it before using it. \
         Original error: could not allocate block of size 256.0 KiB (255.9 MiB/256.0 MiB used)",
    ] {
        for _ in 0..=TRIES {
            failed_entries.failed(&attempt(ONE, 7..=7), Fault::Storage(reason.into()), true);
        }
    }
    // Regression: after a volume had been full for a while, its partitions stayed blocked.
    for _ in 0..=TRIES {
        failed_entries.failed(&attempt(ONE, 7..=7), Fault::Memory("255 MiB are in use".into()), false);
    }
    assert!(open(folder.path()).known.lock().is_empty());
}

#[test]
fn the_file_keeps_its_text() {
    let folder = tempfile::tempdir().unwrap();
    open(folder.path()).failed(&attempt(ONE, 7..=8), internal(), true);
    let text = fs::read_to_string(folder.path().join(FILE)).unwrap().replace(raftduck_duckdb::build(), "BUILD");
    let text: String = text.split_whitespace().collect();
    let expected = r#"{"format":1,"entries":[{"partition":1,"first":{"term":2,"leader":5,"index":7},"last":8,"table":3,
        "reason":"INTERNALError:x","under":"BUILD,1073741824bytesofmemory","failures":0}]}"#;
    assert_eq!(text, expected.split_whitespace().collect::<String>());
}
