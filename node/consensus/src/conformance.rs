//! Openraft's conformance suite on the real log, with one group for each test, and tests of the storage traits.
#![allow(clippy::unwrap_used)]

#[path = "../tests/suite/common/machine.rs"]
pub(crate) mod machine;

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures::TryStreamExt;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{EntryPayload, RaftLogReader, StorageError};
use raftduck_model::{GroupId, LogId, ReplicaId};
use raftduck_wal::testing::{MemDisk, open_folder};
use raftduck_wal::{Options, Wal, abort_process};
use tempfile::TempDir;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::applier::{Applier, ApplyBudget, SnapshotData};
use crate::durable::FlushState;
use crate::machine::StateMachine;
use crate::storage::{LogStore, PassedOver};
use crate::types::{Command, Entry, SnapshotMeta, Types, Vote, from_raft, to_raft};
use machine::MemoryMachine;

struct Builder {
    wal: Wal,
    folder: TempDir,
    next: AtomicU32,
}

fn open(folder: &TempDir) -> Wal {
    open_folder(&folder.path().join("log"), Options::default()).unwrap()
}

impl StoreBuilder<Types, LogStore, Applier> for Builder {
    async fn build(&self) -> Result<((), LogStore, Applier), StorageError<Types>> {
        let group = GroupId(self.next.fetch_add(1, Ordering::Relaxed));
        let machine = Arc::new(MemoryMachine::with_gaps(&self.folder.path().join(format!("machine-{group}"))));
        // The suite applies entries that it never appended.
        let (_, durable) = watch::channel(FlushState::opened(u64::MAX));
        let log = LogStore::new(self.wal.group(group), PassedOver::default());
        let (applier, _, _) = Applier::start(machine, log.clone(), durable, ApplyBudget::default()).await.unwrap();
        Ok(((), log, applier))
    }
}

#[test]
fn the_store_conforms_to_openrafts_suite() {
    let folder = tempfile::tempdir().unwrap();
    let wal = open(&folder);
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(Suite::test_all(Builder { wal, folder, next: AtomicU32::new(1) })).unwrap();
}

fn empty_log() -> LogStore {
    let options = Options { segment_bytes: 1 << 20, ..Options::default() };
    let (wal, _) = Wal::open_driven(Arc::new(MemDisk::new()), "/log".as_ref(), options, abort_process()).unwrap();
    LogStore::new(wal.group(GroupId(1)), PassedOver::default())
}

fn entry(term: u64, index: u64, data: &[u8]) -> Entry {
    let id = LogId { term, leader: ReplicaId(1), index };
    Entry { log_id: to_raft(id), payload: EntryPayload::Normal(Command::new(data)) }
}

#[tokio::test]
async fn a_reopened_log_has_what_was_acknowledged() {
    let folder = tempfile::tempdir().unwrap();
    let vote: Vote = openraft::Vote::new_committed(3, 1);
    {
        let wal = open(&folder);
        let mut log = LogStore::new(wal.group(GroupId(7)), PassedOver::default());
        log.save_vote(&vote).await.unwrap();
        log.blocking_append((0..10).map(|index| entry(3, index, &[index as u8; 100]))).await.unwrap();
        log.truncate_after(Some(entry(3, 7, b"").log_id)).await.unwrap();
        log.purge(entry(3, 2, b"").log_id).await.unwrap();
        log.save_committed(Some(entry(3, 5, b"").log_id)).await.unwrap();
        // Writes everything before it to disk, as an append would.
        log.save_vote(&vote).await.unwrap();
        wal.close();
    }
    let wal = open(&folder);
    let mut log = LogStore::new(wal.group(GroupId(7)), PassedOver::default());
    assert_eq!(log.read_vote().await.unwrap(), Some(vote));
    let state = log.get_log_state().await.unwrap();
    assert_eq!(state.last_purged_log_id, Some(entry(3, 2, b"").log_id));
    assert_eq!(state.last_log_id, Some(entry(3, 7, b"").log_id));
    assert_eq!(log.group.state().committed.map(to_raft), Some(entry(3, 5, b"").log_id));
    let entries = log.try_get_log_entries(..).await.unwrap();
    let expected: Vec<_> = (3..8).map(|index| entry(3, index, &[index as u8; 100])).collect();
    assert_eq!(entries, expected);
}

#[tokio::test]
async fn an_entry_that_cannot_be_read_at_first_is_read_again() {
    let disk = MemDisk::new();
    let options = Options { segment_bytes: 1 << 20, cache_bytes: 0, ..Options::default() };
    let wal = Wal::open(Arc::new(disk.clone()), "/log".as_ref(), options, abort_process()).unwrap();
    let mut log = LogStore::new(wal.group(GroupId(1)), PassedOver::default());
    log.blocking_append([entry(1, 0, b"x")]).await.unwrap();
    disk.fail_reads(true);
    assert!(futures::poll!(pin!(log.try_get_log_entries(0..1))).is_ready(), "other replicas wait for this one's start");
    let mut reading = pin!(log.limited_get_log_entries(0, 1));
    assert!(futures::poll!(reading.as_mut()).is_pending());
    disk.fail_reads(false);
    assert_eq!(reading.await.unwrap(), vec![entry(1, 0, b"x")]);
}

#[tokio::test]
async fn a_read_for_a_follower_is_bounded_in_bytes_and_has_an_entry_at_least() {
    let folder = tempfile::tempdir().unwrap();
    let wal = open(&folder);
    let mut log = LogStore::new(wal.group(GroupId(1)), PassedOver::default());
    log.blocking_append((0..8).map(|index| entry(1, index, &vec![0; 900 << 10]))).await.unwrap();
    let read = log.limited_get_log_entries(0, 8).await.unwrap();
    assert!((1..=3).contains(&read.len()), "{} entries of 900 KiB in one frame", read.len());
}

#[tokio::test]
async fn openraft_collects_no_commands_and_the_state_machine_gets_all_of_them() {
    let folder = tempfile::tempdir().unwrap();
    let wal = open(&folder);
    let mut log = LogStore::new(wal.group(GroupId(1)), PassedOver::default());
    log.blocking_append((0..8).map(|index| entry(1, index, &vec![0; 900 << 10]))).await.unwrap();
    let collected: Vec<_> = log.entries_stream(0..7).await.try_collect().await.unwrap();
    assert!(collected.iter().all(|entry| entry.payload == EntryPayload::Normal(Command::DEFERRED)));

    let machine = Arc::new(MemoryMachine::with_gaps(folder.path()));
    machine.keeps_commands.store(true, Ordering::Relaxed);
    let started = Applier::start(machine.clone(), log.clone(), log.durable(), ApplyBudget::default()).await;
    let (mut applier, progress, _) = started.unwrap();
    applier.apply(futures::stream::iter(collected.into_iter().map(|entry| Ok((entry, None))))).await.unwrap();
    assert!(progress.wait(6).await);
    assert_eq!(Vec::from_iter(machine.commands.lock().iter().map(|command| command.len())), [900 << 10; 7]);
}

#[tokio::test]
async fn nothing_is_applied_that_is_not_on_this_stores_disk() {
    let folder = tempfile::tempdir().unwrap();
    let machine = Arc::new(MemoryMachine::with_gaps(folder.path()));
    let (on_disk, durable) = watch::channel(FlushState::opened(1));
    let (mut applier, progress, _) =
        Applier::start(machine.clone(), empty_log(), durable, ApplyBudget::default()).await.unwrap();
    let mut applied = progress.subscribe();
    for index in 0..3 {
        let committed = futures::stream::iter([Ok((entry(1, index, b"x"), None))]);
        applier.apply(committed).await.unwrap();
        // On this single-threaded runtime, every task that can make progress has done so after a few yields.
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
    }
    assert_eq!(machine.state().commands, 1);
    let last = from_raft(entry(1, 2, b"").log_id);
    on_disk.send_replace(FlushState::opened(3));
    applied.wait_for(|applied| applied.last == Some(last)).await.unwrap();
    assert_eq!(machine.state().commands, 3);
}

/// The truncated entries are of a newer term than those that replace them: the leader of term 2 was disconnected with
/// them, and the leader of term 3 has older entries there.
#[tokio::test]
async fn an_entry_of_an_older_term_is_applied_only_once_it_is_on_this_stores_disk_itself() {
    let folder = tempfile::tempdir().unwrap();
    let wal = open(&folder);
    let mut log = LogStore::new(wal.group(GroupId(1)), PassedOver::default());
    let durable = log.durable();
    log.blocking_append([entry(1, 0, b"a"), entry(2, 1, b"lost")]).await.unwrap();
    assert!(durable.borrow().has(1));
    log.truncate_after(Some(entry(1, 0, b"").log_id)).await.unwrap();
    assert!(durable.borrow().has(0) && !durable.borrow().has(1));
    log.blocking_append([entry(1, 1, b"b")]).await.unwrap();
    assert!(durable.borrow().has(1));
}

#[tokio::test]
async fn a_snapshot_that_could_not_be_installed_is_tried_again_and_a_damaged_one_is_not() {
    let folder = tempfile::tempdir().unwrap();
    let machine = Arc::new(MemoryMachine::with_gaps(folder.path()));
    let (_, durable) = watch::channel(FlushState::opened(u64::MAX));
    let (mut applier, progress, _) =
        Applier::start(machine.clone(), empty_log(), durable, ApplyBudget::default()).await.unwrap();
    let meta = SnapshotMeta::default();
    machine.failing_installs.store(1, Ordering::Relaxed);
    let snapshot = machine.snapshot().await.unwrap();
    applier.install_snapshot(&meta, SnapshotData::Received(Box::new(snapshot))).await.unwrap();
    assert_eq!((machine.installed.load(Ordering::Relaxed), &progress.subscribe().borrow().failed), (1, &None));

    let damaged = machine.snapshot().await.unwrap();
    std::fs::write(damaged.folder().join("state"), b"").unwrap();
    assert!(applier.install_snapshot(&meta, SnapshotData::Received(Box::new(damaged))).await.is_err());
    assert!(progress.subscribe().borrow().failed.is_some());
}

#[tokio::test]
async fn a_state_machine_that_hangs_holds_up_no_other_groups() {
    let folder = tempfile::tempdir().unwrap();
    let (_, durable) = watch::channel(FlushState::opened(u64::MAX));
    let (hung, other) =
        (Arc::new(MemoryMachine::with_gaps(folder.path())), Arc::new(MemoryMachine::with_gaps(folder.path())));
    let budget = ApplyBudget::default();
    let (mut full, ..) = Applier::start(hung.clone(), empty_log(), durable.clone(), budget.clone()).await.unwrap();
    let (mut applier, progress, _) = Applier::start(other, empty_log(), durable, budget).await.unwrap();
    let _closed = hung.gate.write().await;
    // More than the queue may hold.
    let large = entry(1, 0, &vec![0; 1 << 20]);
    let mut waiting = pin!(full.apply(futures::stream::iter((0..100).map(|_| Ok((large.clone(), None))))));
    for _ in 0..100 {
        assert!(futures::poll!(waiting.as_mut()).is_pending());
        tokio::task::yield_now().await;
    }
    for index in 0..3 {
        let entry = entry(1, index, b"x");
        let last = Some(from_raft(entry.log_id));
        let applied = async {
            applier.apply(futures::stream::iter([Ok((entry, None))])).await.unwrap();
            progress.subscribe().wait_for(|applied| applied.last == last).await.unwrap();
        };
        timeout(Duration::from_secs(60), applied).await.unwrap();
    }
}
