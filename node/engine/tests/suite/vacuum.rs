//! A file shrinks to what its rows take, and loses none of them.

use std::sync::Arc;
use std::time::Duration;

use arrow::array::{ArrayRef, Int64Array, RecordBatch, StringArray};
use raftduck_engine::{Store, StoreOptions};
use raftduck_model::{CommandBody, Table, TableId};
use raftduck_rows::arrow_schema;
use xxhash_rust::xxh3::xxh3_128;

use crate::support::snapshot::digest;
use crate::support::volume::SmallVolume;
use crate::support::*;

/// Rows that do not compress.
fn noise(from: i64, count: i64) -> RecordBatch {
    let text =
        |key: i64| String::from_iter((0..4).map(|at| format!("{:032x}", xxh3_128(&(4 * key + at).to_le_bytes()))));
    let values: ArrayRef = Arc::new(StringArray::from_iter_values((from..from + count).map(text)));
    let columns = vec![Arc::new(Int64Array::from_iter_values(from..from + count)), values];
    RecordBatch::try_new(arrow_schema::of_table(&events()), columns).unwrap()
}

/// Leaves so many rows of `events`, and an empty table, behind the free space of a dropped table.
async fn with_free_front(store: &Store, rows: i64) {
    let [dropped, empty] = [2, 3].map(|id| Table { id: TableId(id), ..events() });
    let mut log = vec![set_schema(&dropped)];
    log.extend((0..8).map(|entry| insert(&dropped, entry as u128, &noise(entry * 20_000, 20_000))));
    apply_all(store, 1, 1, log).await;
    store.checkpoint().await.unwrap();
    let log = vec![set_schema(&events()), set_schema(&empty), insert(&events(), 9, &noise(0, rows))];
    apply_all(store, 1, 10, log).await;
    store.checkpoint().await.unwrap();
    apply(store, 1, 13, command(1, CommandBody::DropTable(dropped.id))).await;
    store.checkpoint().await.unwrap();
}

#[tokio::test]
async fn free_space_before_the_rows_goes_and_they_keep_their_order() {
    let (folder, store) = fresh();
    with_free_front(&store, 20_000).await;
    let (bytes, state) = (store.stats().file_bytes, digest(&store, 1).await);
    store.vacuum().await.unwrap();
    let after = store.stats().file_bytes;
    assert!(after < bytes / 3, "{after} of {bytes}");
    let store = reopen(store, folder.path());
    assert_eq!(digest(&store, 1).await, state);
    let disordered = "SELECT count(*) FROM (SELECT k, row_number() OVER () - 1 AS place FROM events) WHERE k <> place";
    assert_eq!(number(&store, disordered, &[events()]).await, 0);
}

#[tokio::test]
#[ignore = "mounts: cargo xtask privileged"]
async fn privileged_a_file_shrinks_on_a_nearly_full_volume() {
    let (small, spill) = (SmallVolume::mount(), tempfile::tempdir().unwrap());
    let store = Store::open(&small.path().join("rows"), options(spill.path())).unwrap();
    with_free_front(&store, 100_000).await;
    let (bytes, state) = (store.stats().file_bytes, digest(&store, 1).await);
    // Just enough for a checkpoint, and less than the rows take.
    small.fill(5 << 20);
    tokio::time::timeout(Duration::from_secs(120), store.vacuum()).await.unwrap().unwrap();
    let after = store.stats().file_bytes;
    assert!(5 << 20 < after && after < bytes / 2, "{after} of {bytes}");
    assert_eq!(digest(&store, 1).await, state);
    close(store);
}

/// A merge writes the remaining rows before it frees their row groups.
#[tokio::test]
#[ignore = "mounts: cargo xtask privileged"]
async fn privileged_scattered_deletions_are_merged_only_once_the_volume_has_room() {
    const ENTRY_ROWS: u32 = 20_000;
    let (small, spill) = (SmallVolume::mount(), tempfile::tempdir().unwrap());
    // A checkpoint would merge with each of these threads.
    let store = Store::open(&small.path().join("rows"), StoreOptions { threads: 8, ..options(spill.path()) }).unwrap();
    let rows = |entry: u64| noise(entry as i64 * i64::from(ENTRY_ROWS), ENTRY_ROWS.into());
    let entries = (2..18).map(|entry| insert(&events(), entry.into(), &rows(entry)));
    apply_all(&store, 1, 1, std::iter::once(set_schema(&events())).chain(entries).collect()).await;
    store.checkpoint().await.unwrap();

    let filler = small.fill(5 << 20);
    let gone = (2..18).flat_map(|entry| (0..ENTRY_ROWS).filter(|row| row % 5 < 2).map(move |row| (entry, row)));
    apply(&store, 1, 18, command(1, rewrite(part(18, &noise(0, 0)), gone.collect()))).await;
    store.checkpoint().await.unwrap();
    let before = store.stats().file_bytes;

    std::fs::remove_file(filler).unwrap();
    store.vacuum().await.unwrap();
    assert!(store.stats().file_bytes < before * 5 / 6, "{} of {before}", store.stats().file_bytes);
    assert_eq!(number(&store, "SELECT count(*) FROM events", &[events()]).await, 16 * 12_000);
    close(store);
}

#[tokio::test]
async fn child_that_vacuums() {
    let Some(folder) = crash::folder() else { return };
    let store = open(&folder);
    println!("\nopened");
    store.vacuum().await.unwrap();
    println!("vacuumed");
    std::future::pending::<()>().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: cargo xtask stress"]
async fn stress_a_kill_during_a_vacuum_loses_nothing() {
    let (base, store) = fresh();
    with_free_front(&store, 20_000).await;
    let state = digest(&store, 1).await;
    close(store);
    let (rows, found) = (base.path().join("rows"), async |store: &Store| digest(store, 1).await);
    crash::check_kills("vacuum::child_that_vacuums", "vacuumed", &[(rows.as_path(), "rows")], [&state, &state], found)
        .await;
}
