//! Removing a partition while queries run: each query sees all of it or nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::support::snapshot::ONE;
use crate::support::*;
use arrow::array::AsArray;
use arrow::datatypes::Int64Type;
use raftduck_engine::{ApplyOutcome, QuerySpec, QueryStream, Store};
use raftduck_model::{CommandBody, PartitionId};
use tempfile::TempDir;
use tokio::time::timeout;

const TWO: PartitionId = PartitionId(2);
const SOON: Duration = Duration::from_secs(60);

/// The first row of an entry, and its number of rows.
fn numbers(partition: u32, index: u64) -> (i64, i64) {
    (i64::from(partition) << 40 | (index as i64) << 16, (index as i64 * 37) % 4_000 + 1)
}

async fn grow(store: &Store, partition: u32, index: u64) {
    let (first, count) = numbers(partition, index);
    let kind = match index {
        1 => CommandBody::SetSchema(events()),
        _ => append(&events(), vec![part(index.into(), &rows(first, count))]),
    };
    apply(store, partition, index, command(index, kind)).await;
}

/// Queries each partition's rows, and checks that they match the applied indexes in the result. Returns whether
/// partition 1 was included.
async fn ask(store: &Store, named: Option<Vec<PartitionId>>) -> bool {
    let sql = "SELECT k >> 40 AS p, count(*), sum(k)::VARCHAR FROM events GROUP BY 1 ORDER BY 1";
    let spec = QuerySpec { partitions: named.clone(), ..spec(sql, &[events()]) };
    let mut stream = store.query(spec).await.unwrap();
    let mut found = Vec::new();
    while let Some(batch) = stream.next().await.unwrap() {
        let [part, rows] = [0, 1].map(|column| batch.column(column).as_primitive::<Int64Type>());
        let sums = batch.column(2).as_string::<i32>();
        found.extend((0..batch.num_rows()).map(|row| (part.value(row), rows.value(row), sums.value(row).to_owned())));
    }
    let applied = &stream.info.applied;
    let expected: Vec<_> = applied
        .iter()
        .filter(|(_, last)| last.0 > 1)
        .map(|(part, last)| {
            let entries = (2..=last.0).map(|index| numbers(part.0, index));
            let sum = |(first, count): (i64, i64)| {
                i128::from(first) * i128::from(count) + i128::from(count * (count - 1) / 2)
            };
            let rows = entries.clone().map(|(_, count)| count).sum::<i64>();
            (i64::from(part.0), rows, entries.map(sum).sum::<i128>().to_string())
        })
        .collect();
    assert_eq!(found, expected, "{applied:?}, asked for {named:?}");
    assert!(named.is_none_or(|named| applied.keys().all(|part| named.contains(part))), "{applied:?}");
    applied.contains_key(&ONE)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn queries_beside_removals_and_installs_see_all_of_a_partition_or_nothing() {
    let (_folder, store) = fresh();
    let stop = Arc::new(AtomicBool::new(false));
    let neighbour = tokio::spawn({
        let (store, stop) = (store.clone(), Arc::clone(&stop));
        async move {
            let mut index = 0;
            while !stop.load(Ordering::Relaxed) || index < 3 {
                index += 1;
                grow(&store, 2, index).await;
            }
            index
        }
    });
    let mut askers = Vec::new();
    for named in [None, Some(vec![ONE]), Some(vec![ONE, TWO])] {
        let (store, stop) = (store.clone(), Arc::clone(&stop));
        askers.push(tokio::spawn(async move {
            let (mut with, mut without) = (0, 0);
            while !stop.load(Ordering::Relaxed) {
                if ask(&store, named.clone()).await { with += 1 } else { without += 1 }
            }
            (with, without)
        }));
    }
    // The partition is filled from its log, from a snapshot and from a later one, and is removed each time.
    for round in 0..6 {
        for index in 1..=20 {
            grow(&store, 1, index).await;
        }
        let early = store.export(ONE).await.unwrap();
        grow(&store, 1, 21).await;
        let late = store.export(ONE).await.unwrap();
        timeout(SOON, store.remove(ONE)).await.expect("a removal waits").unwrap();
        assert!(!ask(&store, None).await);
        store.install(ONE, &early.folder).await.unwrap();
        store.install(ONE, &late.folder).await.unwrap();
        grow(&store, 1, 22).await;
        timeout(SOON, store.remove(ONE)).await.expect("a removal waits").unwrap();
        assert!(!ask(&store, Some(vec![ONE])).await, "round {round}");
    }
    stop.store(true, Ordering::Relaxed);
    for asker in askers {
        let (with, without) = asker.await.unwrap();
        println!("{with} answers with the partition, {without} without");
        assert!(with > 0 && without > 0, "{with} with, {without} without");
    }
    let last = neighbour.await.unwrap();
    assert_eq!(store.partition(TWO).applied().last, Some(id(last)));
    ask(&store, None).await;
}

/// A store with more rows than may wait for a reader, in partition 1 and, unless `alone`, in 2. Also a query that has
/// begun to read partition 1.
async fn read_slowly(alone: bool) -> (TempDir, Store, QueryStream) {
    let (folder, store) = fresh();
    for partition in if alone { 1..=1 } else { 1..=2 } {
        apply(&store, partition, 1, set_schema(&events())).await;
        for index in 2..6 {
            let rows = rows(index as i64 * 100_000, 100_000);
            apply(&store, partition, index, insert(&events(), index.into(), &rows)).await;
        }
    }
    store.checkpoint().await.unwrap();
    let spec = QuerySpec { partitions: Some(vec![ONE]), ..spec("SELECT * FROM events", &[events()]) };
    let reader = store.query(spec).await.unwrap();
    (folder, store, reader)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_query_sees_all_of_a_removed_partition() {
    let (_folder, store, reader) = read_slowly(false).await;
    timeout(SOON, store.remove(ONE)).await.expect("the removal waits although no table was dropped").unwrap();
    // The freed space is written to again.
    for index in 6..10 {
        apply(&store, 2, index, insert(&events(), index.into(), &rows(index as i64 * 100_000, 100_000))).await;
        store.checkpoint().await.unwrap();
    }
    assert_eq!(number(&store, "SELECT count(*) FROM events", &[events()]).await, 800_000);
    assert_eq!(read_on(reader).await, (400_000, false));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_removal_of_a_tables_last_partition_waits_for_older_queries() {
    let (folder, store, reader) = read_slowly(true).await;
    let removal = tokio::spawn({
        let store = store.clone();
        async move { store.remove(ONE).await }
    });
    wait_applied(&store, ONE, |applied| applied.last.is_none()).await;
    assert_eq!(number(&store, "SELECT count(*) FROM events", &[events()]).await, 0);
    // Another partition creates the same table.
    apply(&store, 2, 1, set_schema(&events())).await;
    apply(&store, 2, 2, insert(&events(), 1, &rows(0, 9))).await;
    assert_eq!(number(&store, "SELECT count(*) FROM events", &[events()]).await, 9);
    assert!(!removal.is_finished(), "the checkpoint was written although a query was running");

    assert_eq!(read_on(reader).await, (400_000, false));
    timeout(SOON, removal).await.expect("the removal never ends").unwrap().unwrap();
    let store = reopen(store, folder.path());
    assert_eq!(store.partitions().into_keys().collect::<Vec<_>>(), [TWO]);
    assert_eq!(number(&store, "SELECT count(*) FROM events", &[events()]).await, 9);
}

/// Regression: deleting the rows blocked everything else, and clients of other partitions were told that the store was
/// busy.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn other_partitions_are_written_while_a_partitions_rows_are_deleted() {
    let (_folder, store) = fresh();
    apply(&store, 2, 1, set_schema(&events())).await;
    let (mut index, mut meanwhile, mut attempts) = (2, 0, 0..5);
    // On a busy machine, the removal may end before this thread runs again.
    while meanwhile == 0 {
        assert!(attempts.next().is_some(), "nothing was applied meanwhile");
        apply(&store, 1, 1, set_schema(&events())).await;
        for index in 2..32 {
            apply(&store, 1, index, insert(&events(), index.into(), &rows(index as i64 * 100_000, 100_000))).await;
        }
        let removal = tokio::spawn({
            let store = store.clone();
            async move { store.remove(ONE).await }
        });
        wait_applied(&store, ONE, |applied| applied.last.is_none()).await;
        while store.inconsistent(ONE).is_some() {
            apply(&store, 2, index, insert(&events(), index.into(), &rows(index as i64 * 10, 10))).await;
            index += 1;
            meanwhile += u32::from(store.inconsistent(ONE).is_some());
        }
        timeout(SOON, removal).await.expect("the removal never ends").unwrap().unwrap();
    }
    let left = "SELECT count(*) FROM store.main.t1";
    assert_eq!(number(&store, left, &[]).await, (index as i64 - 2) * 10);
    // A partition that is created again while its old rows are still being deleted is complete.
    apply(&store, 1, 1, set_schema(&events())).await;
    apply(&store, 1, 2, insert(&events(), 2, &rows(0, 100_000))).await;
    let (removed, first) = tokio::join!(store.remove(ONE), apply(&store, 1, 1, set_schema(&events())));
    removed.unwrap();
    assert_eq!(first, ApplyOutcome::Done);
    assert_eq!(apply(&store, 1, 2, insert(&events(), 2, &rows(0, 7))).await, written(7));
    assert_eq!(number(&store, "SELECT count(*) FROM events", &[events()]).await, (index as i64 - 2) * 10 + 7);
}
