//! Entries that delete rows.

use std::sync::mpsc;
use std::time::Duration;

use crate::support::*;
use raftduck_engine::{ApplyBatch, ApplyOutcome, EngineEntry, OnApplied, PartOutcome};
use raftduck_model::{ColumnId, CommandBody, KeyDigest, LogIndex, PartitionId};

const ALL: &str = "SELECT c0, _idx, _ord FROM store.main.t1 ORDER BY _part, c0";

#[tokio::test]
async fn an_entry_deletes_and_inserts_rows_atomically() {
    let (folder, store) = fresh();
    for partition in [1, 2] {
        apply(&store, partition, 1, set_schema(&events())).await;
        apply(&store, partition, 2, command(1, append(&events(), vec![part(1, &rows(10, 3)), part(2, &rows(20, 2))])))
            .await;
    }
    // This changes only one partition.
    let changed = rewrite(part(3, &rows(40, 1)), vec![(2, 1), (2, 4)]);
    assert_eq!(apply(&store, 1, 3, command(1, changed.clone())).await, written(1));
    let now = ["10|2|0", "12|2|2", "20|2|3", "40|3|0", "10|2|0", "11|2|1", "12|2|2", "20|2|3", "21|2|4"];
    assert_eq!(text(&store, ALL, &[]).await, now);

    // Repeating the entry returns its first outcome. Another entry that deletes one of the same rows comes too late,
    // and is rejected as a whole.
    let again = ApplyOutcome::Parts(vec![PartOutcome::Duplicate { index: LogIndex(3), rows: 1 }]);
    assert_eq!(apply(&store, 1, 4, command(1, changed)).await, again);
    let late = rewrite(part(4, &rows(50, 1)), vec![(2, 0), (2, 1)]);
    assert!(matches!(apply(&store, 1, 5, command(1, late)).await, ApplyOutcome::Rejected { .. }));
    assert_eq!(text(&store, ALL, &[]).await, now);
    // Its key is not remembered, so that the client can read again and retry.
    assert!(store.partition(PartitionId(1)).key(KeyDigest(4)).is_none());
    let looked = rewrite(part(4, &rows(50, 0)), vec![(2, 0), (3, 0)]);
    assert_eq!(apply(&store, 1, 6, command(1, looked)).await, written(0));
    let then = ["12|2|2", "20|2|3"].iter().chain(&now[4..]).copied().collect::<Vec<_>>();
    assert_eq!(text(&store, ALL, &[]).await, then);

    store.checkpoint().await.unwrap();
    drop(store);
    let store = open(folder.path());
    assert_eq!(text(&store, ALL, &[]).await, then);
    assert_eq!(store.partition(PartitionId(1)).applied().index(), LogIndex(6));
}

#[tokio::test]
async fn deleting_rows_of_a_dropped_table_is_rejected() {
    let (_folder, store) = fresh();
    apply(&store, 1, 1, set_schema(&events())).await;
    apply(&store, 1, 2, insert(&events(), 1, &rows(10, 3))).await;
    apply(&store, 1, 3, command(1, CommandBody::DropTable(events().id))).await;
    let late = rewrite(part(2, &rows(0, 0)), vec![(2, 0)]);
    assert!(matches!(apply(&store, 1, 4, command(1, late)).await, ApplyOutcome::Rejected { .. }));
    assert_eq!(apply(&store, 1, 5, raftduck_model::Payload::Blank).await, ApplyOutcome::Done);
}

/// As many rows as one entry may delete, from many entries.
#[tokio::test]
async fn many_scattered_rows_are_deleted_at_once() {
    let (_folder, store) = fresh();
    apply(&store, 1, 1, set_schema(&events())).await;
    let appended = |entry: i64| insert(&events(), entry as u128, &rows(entry * 10_000, 10_000));
    apply_all(&store, 1, 2, (2..54).map(appended).collect()).await;
    let gone = (2..54).flat_map(|entry| (0..10_000).step_by(2).map(move |place| (entry, place))).collect();
    assert_eq!(apply(&store, 1, 54, command(1, rewrite(part(1, &rows(0, 0)), gone))).await, written(0));
    let left = text(&store, "SELECT count(*), min(c0 % 2) FROM store.main.t1", &[]).await;
    assert_eq!(left, ["260000|1"]);
}

#[tokio::test]
async fn a_caller_does_not_wait_for_the_large_deletions_of_followers() {
    let (_folder, store) = fresh_with(|options| options.gather_time = Duration::from_secs(3_600));
    store.set_waiting(true);
    for partition in [1, 2] {
        apply_all(&store, partition, 1, vec![set_schema(&events()), insert(&events(), 1, &rows(0, 3_000))]).await;
    }
    store.set_waiting(false);
    let delete = |partition, done| {
        let payload = command(1, rewrite(part(2, &rows(0, 0)), (0..2_000).map(|place| (2, place)).collect()));
        let entries = vec![EngineEntry { id: id(3), payload, done }];
        store.apply(ApplyBatch { partition: PartitionId(partition), entries })
    };
    let (follower, (sender, answers)) = (store.partition(PartitionId(1)), mpsc::channel());
    let done: OnApplied = Box::new(move |outcome| sender.send((outcome, follower.applied().index())).unwrap());
    let (first, second, ()) = tokio::join!(delete(1, None), delete(2, Some(done)), async { store.set_waiting(true) });
    first.and(second).unwrap();
    assert_eq!(answers.try_recv().unwrap(), (written(0), LogIndex(2)));
    assert_eq!(
        text(&store, "SELECT _part, count(*) FROM store.main.t1 GROUP BY 1 ORDER BY 1", &[]).await,
        ["1|1000", "2|1000"]
    );
}

/// The new row's sort key is that of the row that it replaces, of another one, and of none.
#[tokio::test]
async fn the_listed_row_is_deleted_whatever_sort_key_its_replacement_has() {
    for key in [11, 12, 13] {
        let (_folder, store) = fresh();
        store.set_sort_keys([(events().id, vec![ColumnId(0)])].into());
        apply_all(&store, 1, 1, vec![set_schema(&events()), insert(&events(), 1, &rows(10, 3))]).await;
        let update = |request| command(1, rewrite(part(request, &rows(key, 1)), vec![(2, 1)]));
        assert_eq!(apply(&store, 1, 3, update(2)).await, written(1));
        assert!(matches!(apply(&store, 1, 4, update(3)).await, ApplyOutcome::Rejected { .. }));
        let found = text(&store, "SELECT c0 FROM store.main.t1 ORDER BY _idx, _ord", &[]).await;
        assert_eq!(found, ["10", "12", &key.to_string()]);
    }
}
