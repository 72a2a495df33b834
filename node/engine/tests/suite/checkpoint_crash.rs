//! Kills a store (SIGKILL) in the middle of checkpoints under load. When it is opened again, it must hold exactly the
//! state of one applied index of every partition's log.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::support::crash::{self, ChildProcess};
use crate::support::*;
use raftduck_engine::{OpenError, Store, StoreOptions};
use raftduck_model::{CommandBody, KeyDigest, LogIndex, PartitionId};

const PARTITIONS: u32 = 4;
const ROUNDS: u64 = 15;
/// The file that tells the child the number of its round.
const ROUND: &str = "round";

/// How many rows entry `index` adds: from none to many at once.
fn count(index: u64) -> i64 {
    (index * 7919 % 1_500) as i64
}

/// Whether an entry deletes every other row of the entry before it: every fifth does.
fn deletes_rows(index: u64) -> bool {
    index.is_multiple_of(5)
}

/// The positions of the rows that remain of entry `index` once `applied` is.
fn remaining_rows(index: u64, applied: u64) -> Vec<i64> {
    let taken = index < applied && deletes_rows(index + 1);
    (0..count(index)).filter(|place| !taken || place % 2 > 0).collect()
}

fn key(partition: u32, index: u64) -> u128 {
    u128::from(partition) << 64 | u128::from(index)
}

fn first(partition: u32, index: u64) -> i64 {
    i64::from(partition) << 40 | (index as i64) << 12
}

/// Opens the store, and waits if the file is still in use: the last query of the parent may release it a little after
/// the parent's store was closed.
fn open_when_free(folder: &Path) -> Store {
    let patient = Instant::now() + Duration::from_secs(30);
    // How long entries are held back, and how many bytes of them share a transaction, differ from round to round.
    let round: usize = fs::read_to_string(folder.join(ROUND)).unwrap().parse().unwrap();
    let gather_time = Duration::from_millis([0, 5, 50][round % 3]);
    let unpacked_bytes = [64 << 10, 64 << 20][round % 2];
    let gather_bytes = [0, 16 << 10, 4 << 20, 32 << 20][round / 2 % 4];
    loop {
        let options =
            StoreOptions { checkpoint_rows: 20_000, gather_time, gather_bytes, unpacked_bytes, ..options(folder) };
        match Store::open(&folder.join("rows"), options) {
            Ok(store) => return store,
            Err(OpenError::InUse(_)) if Instant::now() < patient => std::thread::sleep(Duration::from_millis(10)),
            Err(error) => panic!("{error:?}"),
        }
    }
}

/// The child: continues from each partition's applied index, as the log does after a restart, and requests checkpoints
/// all the time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn child_that_applies_and_checkpoints() {
    let Some(folder) = crash::folder() else { return };
    let store = open_when_free(&folder);
    println!("\nopened");
    for partition in 1..=PARTITIONS {
        let store = store.clone();
        tokio::spawn(async move {
            let mut index = store.partition(PartitionId(partition)).applied().index().0 + 1;
            loop {
                let kind = match index {
                    1 => CommandBody::SetSchema(events()),
                    _ => {
                        let part = part(key(partition, index), &rows(first(partition, index), count(index)));
                        let gone = (0..count(index - 1) as u32).step_by(2).map(|place| (index - 1, place));
                        if deletes_rows(index) { rewrite(part, gone.collect()) } else { append(&events(), vec![part]) }
                    }
                };
                apply(&store, partition, index, command(index, kind)).await;
                index += 1;
            }
        });
    }
    loop {
        println!("checkpoint begins");
        store.checkpoint().await.unwrap();
        println!("checkpoint ends");
    }
}

/// Checks that rows, keys and applied index agree, and that the index is at least `least`. Returns the applied index.
async fn check(store: &Store, partition: u32, least: u64) -> u64 {
    let state = store.partition(PartitionId(partition));
    let applied = state.applied().index().0;
    assert!(applied >= least, "partition {partition} went back from {least} to {applied}");
    assert_eq!(state.checkpointed().map(|id| id.index).unwrap_or_default(), applied);
    let per_entry = format!(
        "SELECT _idx, count(*), count(DISTINCT _ord), min(_ord), max(_ord), sum(c0), count(c1)
         FROM store.main.t1 WHERE _part = {partition} GROUP BY 1 ORDER BY 1"
    );
    let expected: Vec<_> = (2..=applied)
        .filter_map(|index| {
            let (from, places) = (first(partition, index), remaining_rows(index, applied));
            let texts = places.iter().filter(|place| (from + **place) % 7 > 0).count();
            let sum: i128 = places.iter().map(|place| i128::from(from + place)).sum();
            let (least, most, count) = (places.first()?, places.last()?, places.len());
            Some(format!("{index}|{count}|{count}|{least}|{most}|{sum}|{texts}"))
        })
        .collect();
    if applied > 0 {
        assert_eq!(text(store, &per_entry, &[]).await, expected, "partition {partition} at {applied}");
    }
    assert_eq!(state.keys() as u64, applied.saturating_sub(1));
    for index in 2..=applied {
        let found = state.key(KeyDigest(key(partition, index))).map(|found| (found.index, i64::from(found.rows)));
        assert_eq!(found, Some((LogIndex(index), count(index))));
    }
    applied
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn rows_keys_and_applied_index_agree_after_a_kill_during_a_checkpoint_under_load() {
    let folder = tempfile::tempdir().unwrap();
    let mut at = vec![0; PARTITIONS as usize];
    let (mut within, mut moved) = (0, 0);
    for round in 0..ROUNDS {
        fs::write(folder.path().join(ROUND), round.to_string()).unwrap();
        let child = ChildProcess::start("checkpoint_crash::child_that_applies_and_checkpoints", folder.path());
        child.wait_for_line("opened");
        if round % 4 == 3 {
            // The second checkpoint contains some of what was applied during the first, however slow the machine is.
            child.wait_for_line("checkpoint ends");
            child.wait_for_line("checkpoint ends");
        }
        let delay = Duration::from_millis(20 + round * 7919 % 600);
        let said = child.kill_after("never said", delay);
        within += usize::from(said.last().is_some_and(|line| line == "checkpoint begins"));

        let path = folder.path().to_owned();
        let store = tokio::task::spawn_blocking(move || open(&path)).await.unwrap();
        for (partition, at) in (1..).zip(&mut at) {
            let now = check(&store, partition, *at).await;
            moved += usize::from(now > *at);
            *at = now;
        }
        store.close();
    }
    println!("{within} of {ROUNDS} kills came during a checkpoint; partitions are at {at:?}");
    assert!(within >= 3, "only {within} kills came during a checkpoint");
    assert!(moved >= 3, "hardly any checkpoint was ever written");
}
