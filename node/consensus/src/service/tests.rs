//! What a follower answers while its disk is slow.

use std::pin::pin;
use std::sync::Arc;

use futures::poll;
use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;
use raftduck_wal::testing::MemDisk;
use raftduck_wal::{Driver, Options, Round, Wal, abort_process};
use tokio::sync::mpsc;
use tokio::task::yield_now;

use super::reply::Responder;
use super::requests::{Request, handle};
use super::snapshot_receiver::{self, SnapshotFrame};
use crate::applier::{LiveSnapshot, SnapshotData};
use crate::conformance::machine::MemoryMachine;
use crate::transport::tests::{ADDRESS, GROUP, NoAddresses, at, config, vote};
use crate::types::{Entry, SnapshotMeta, Types, to_raft};
use crate::{Group, Host, codec};

fn heartbeat() -> AppendEntriesRequest<Types> {
    AppendEntriesRequest { vote: vote(), prev_log_id: None, leader_commit: None, entries: Vec::new() }
}

/// A follower with one committed entry, which is on its disk once the driver has had its rounds.
async fn follower_that_writes() -> (Host, Group, Driver) {
    let options = Options { segment_bytes: 1 << 20, ..Options::default() };
    let (wal, mut disk) =
        Wal::open_driven(Arc::new(MemDisk::new()), "/log".as_ref(), options, abort_process()).unwrap();
    let host = Host::new(config(), wal, Arc::new(NoAddresses));
    let machine = Arc::new(MemoryMachine::new("no-such-folder".as_ref()));
    let follower = host.open(GROUP, ADDRESS.to, machine).await.unwrap();
    let raft = follower.0.raft.clone();
    // A replica answers a new leader only once its vote for it is on disk.
    let mut first = pin!(raft.append_entries(heartbeat()));
    while poll!(first.as_mut()).is_pending() {
        disk.round();
        yield_now().await;
    }
    let entry = Entry { log_id: to_raft(at(0)), payload: EntryPayload::Blank };
    let request = AppendEntriesRequest { leader_commit: Some(entry.log_id), entries: vec![entry], ..heartbeat() };
    let mut append = pin!(raft.append_entries(request));
    while !follower.0.log.group.has_entry(at(0)) {
        assert!(poll!(append.as_mut()).is_pending());
        yield_now().await;
    }
    (host, follower, disk)
}

/// If most disks took longer than the leader's lease, it would refuse writes and be replaced.
#[tokio::test]
async fn a_heartbeat_is_answered_while_entries_are_on_their_way_to_the_disk() {
    let (host, follower, _disk) = follower_that_writes().await;
    let answer = handle(&follower, Request::Heartbeat(heartbeat())).await.unwrap();
    assert_eq!(answer, codec::encode_append_answer(&Ok(None)));
    assert!(!follower.0.log.durable().borrow().has(0));
    host.shutdown().await;
}

/// The replica does not install such a snapshot, and its leader would count on the entries after a crash.
#[tokio::test]
async fn a_snapshot_of_committed_entries_is_confirmed_only_once_these_are_on_disk() {
    let (host, follower, mut disk) = follower_that_writes().await;
    let meta = SnapshotMeta { last_log_id: Some(to_raft(at(0))), ..SnapshotMeta::default() };
    let snapshot = SnapshotData::Live(Arc::new(MemoryMachine::new("no-such-folder".as_ref())));
    let mut answer = pin!(follower.0.raft.install_full_snapshot(vote(), LiveSnapshot { meta, snapshot }));
    // On this single-threaded runtime, every task that can make progress has done so after a few yields.
    for _ in 0..100 {
        assert!(poll!(answer.as_mut()).is_pending());
        yield_now().await;
    }
    while disk.round() == Round::Done {}
    assert_eq!(answer.await.unwrap().vote, vote());
    host.shutdown().await;
}

#[tokio::test]
async fn a_replica_that_cannot_apply_its_log_leaves_the_turn_for_snapshots_to_others() {
    let (host, follower, _disk) = follower_that_writes().await;
    follower.status().wait_for(|status| status.committed.is_some()).await.unwrap();
    let (store, (answers, mut answered)) = (host.peers().0, mpsc::channel(1));
    let (permits, reply) =
        (store.snapshot_permits.available_permits(), Responder { answers, address: ADDRESS, call: 1 });
    let _receiver = snapshot_receiver::start(&store, &follower, SnapshotFrame::Offer(vote()), reply).unwrap();
    assert_eq!(follower.received_bytes(), Some(0));
    let refusal = codec::decode_refusal(answered.recv().await.unwrap().body).unwrap();
    assert!(refusal.code == codec::RefusalCode::Busy && refusal.detail.contains("still applying"), "{refusal}");
    assert!(answered.recv().await.is_none());
    assert_eq!((store.snapshot_permits.available_permits(), follower.received_bytes()), (permits, None));
    host.shutdown().await;
}
