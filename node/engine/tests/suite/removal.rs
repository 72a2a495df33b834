//! Removing a partition from a store.

use std::sync::{Arc, Mutex};

use crate::support::snapshot::{ONE, source, state, wide_rows, wider};
use crate::support::*;
use raftduck_engine::{ApplyBatch, ApplyOutcome, EngineEntry, Store};
use raftduck_model::{CommandBody, PartitionId, TableId};

const TWO: PartitionId = PartitionId(2);

/// The number of physical tables, and of the partition's rows in the system tables.
async fn counts(store: &Store, part: PartitionId) -> [i64; 2] {
    let tables =
        "SELECT count(*) FROM duckdb_tables() WHERE database_name = 'store' AND table_name SIMILAR TO 't[0-9]+'";
    let own = ["applied", "memberships", "keys", "schemas"]
        .map(|table| format!("(SELECT count(*) FROM store.main.{table} WHERE part = {part})"));
    [number(store, tables, &[]).await, number(store, &format!("SELECT {}", own.join(" + ")), &[]).await]
}

#[tokio::test]
async fn other_partitions_keep_their_rows_and_a_table_is_dropped_with_its_last_partition() {
    let (folder, mut store, _) = source().await;
    let dropped = raftduck_model::Table { id: TableId(8), name: "dropped".into(), ..events() };
    for (partition, first) in [(1, 11), (3, 1)] {
        let kinds = vec![
            command(20, CommandBody::SetSchema(events())),
            command(20, CommandBody::SetSchema(wider())),
            command(20, append(&events(), vec![part(20, &rows(9_000, 30))])),
            command(20, CommandBody::SetSchema(dropped.clone())),
            command(20, append(&dropped, vec![part(21, &rows(0, 5))])),
        ];
        apply_all(&store, partition, first, kinds).await;
    }
    apply(&store, 1, 16, command(20, CommandBody::DropTable(dropped.id))).await;
    let held = store.partition(ONE);
    let others = [state(&store, 2).await, state(&store, 3).await];
    assert_eq!(counts(&store, ONE).await[0], 3);

    store.remove(ONE).await.unwrap();
    for reopened in [false, true] {
        if reopened {
            store = reopen(store, folder.path());
        }
        assert_eq!([state(&store, 2).await, state(&store, 3).await], others);
        assert_eq!(counts(&store, ONE).await, [2, 0], "the table of all types belonged only to this partition");
        for table in [1, 8] {
            let left = format!("SELECT count(*) FROM store.main.t{table} WHERE _part = 1");
            assert_eq!(number(&store, &left, &[]).await, 0);
        }
        assert_eq!((store.tables(ONE), store.partition(ONE).keys()), (vec![], 0));
        assert_eq!(store.partition(ONE).checkpointed(), None);
        assert_eq!(store.partitions().into_keys().collect::<Vec<_>>(), [TWO, PartitionId(3)]);
    }
    assert_eq!((held.applied(), held.keys(), held.checkpointed()), (Default::default(), 0, None));

    // Removing a partition that was removed already, or that never existed.
    for absent in [ONE, PartitionId(99)] {
        store.remove(absent).await.unwrap();
        assert_eq!([state(&store, 2).await, state(&store, 3).await], others);
    }
    store.remove(TWO).await.unwrap();
    assert_eq!(state(&store, 3).await, others[1]);
    store.remove(PartitionId(3)).await.unwrap();
    assert_eq!(counts(&store, TWO).await, [0, 0]);
    let store = reopen(store, folder.path());
    assert_eq!(counts(&store, TWO).await, [0, 0]);
    assert!(store.partitions().is_empty());
}

#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_removed_partition_can_come_back_from_a_snapshot_or_from_its_first_entry() {
    let (folder, store, _) = source().await;
    let handle = store.partition(ONE);
    let exported = store.export(ONE).await.unwrap();
    let expected = state(&store, 1).await;
    store.remove(ONE).await.unwrap();
    store.install(ONE, &exported.folder).await.unwrap();
    assert_eq!(state(&store, 1).await, expected);
    assert_eq!(handle.applied().last, Some(id(10)), "a handle follows its partition");

    store.remove(ONE).await.unwrap();
    // The same key as before works again, since it was removed too.
    let kinds = vec![
        set_schema(&events()),
        insert(&events(), 2, &rows(0, 40)),
        set_schema(&wider()),
        insert(&wider(), 3, &wide_rows(50, 2)),
    ];
    let outcomes = apply_all(&store, 1, 1, kinds).await;
    assert_eq!(outcomes[1], written(40));
    let expected = state(&store, 1).await;
    assert_eq!((expected.len(), handle.applied().last), (2 + 2 + 42, Some(id(4))));
    close(store);
    assert_eq!(state(&open(folder.path()), 1).await, expected);
}

/// The physical table still had the column that only the removed partition knew.
#[tokio::test]
async fn others_learn_of_a_column_that_only_the_removed_partition_knew() {
    let (folder, mut store, _) = source().await;
    store.remove(ONE).await.unwrap();
    for (index, reopened) in [(3, false), (4, true), (5, true)] {
        if reopened {
            store = reopen(store, folder.path());
        }
        assert_eq!(apply(&store, 2, index, insert(&events(), index.into(), &rows(0, 3))).await, written(3));
    }
    assert_eq!(apply(&store, 2, 6, set_schema(&wider())).await, ApplyOutcome::Done);
    assert_eq!(apply(&store, 2, 7, insert(&wider(), 7, &wide_rows(777, 1))).await, written(1));
    let sql = "SELECT w, count(*) FROM events GROUP BY 1 ORDER BY 1";
    assert_eq!(text(&store, sql, &[wider()]).await, ["1.50|19", "7.77|1"]);
}

#[tokio::test]
async fn waiting_entries_are_removed_with_the_partition_and_later_ones_are_skipped() {
    let (_folder, store) = fresh();
    let row = |index: u64| command(index, append(&events(), vec![part(index.into(), &rows(index as i64, 1))]));
    apply(&store, 1, 1, set_schema(&events())).await;
    apply(&store, 2, 1, set_schema(&events())).await;
    let said = Arc::new(Mutex::new(Vec::new()));
    let batch = |index: u64| {
        let said = Arc::clone(&said);
        let done = Box::new(move |outcome| said.lock().unwrap().push((index, outcome)));
        let entry = EngineEntry { id: id(index), payload: row(index), done: Some(done) };
        ApplyBatch { partition: ONE, entries: vec![entry] }
    };
    // All of these are requested in this order before any of them can be done.
    let (two, three, removed, four, neighbour) = tokio::join!(
        store.apply(batch(2)),
        store.apply(batch(3)),
        store.remove(ONE),
        store.apply(batch(4)),
        apply(&store, 2, 2, row(2)),
    );
    for done in [two, three, removed.map_err(Into::into), four] {
        done.unwrap();
    }
    let written = written(1);
    assert_eq!(neighbour, written);
    assert_eq!(*said.lock().unwrap(), [(2, written.clone()), (3, written.clone())]);
    assert_eq!(counts(&store, ONE).await, [1, 0]);
    assert_eq!(text(&store, "SELECT k FROM events", &[events()]).await, ["2"]);

    apply(&store, 1, 1, set_schema(&events())).await;
    assert_eq!(apply(&store, 1, 2, row(2)).await, written);
    assert_eq!(number(&store, "SELECT count(*) FROM events", &[events()]).await, 2);
}
