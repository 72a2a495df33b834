//! Peers that are strangers, send garbage, or never answer.

use std::sync::atomic::Ordering;

use crate::common::cluster::{Cluster, GROUP, TIMEOUT, TOKEN, cluster_id, replica, store};
use bytes::Bytes;
use openraft::raft::AppendEntriesRequest;
use openraft::{StoredMembership, Vote};
use raftduck_consensus::codec::{self, FileHead, RefusalCode, SnapshotChunk, SnapshotHead};
use raftduck_consensus::{FrameKind, StreamClass};
use raftduck_model::{GroupId, LogId, ReplicaId, limits};
use raftduck_wire::credential::Credential;
use raftduck_wire::proto::peer::Frame;
use raftduck_wire::proto::peer::peer_client::PeerClient;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Endpoint;
use tonic::{Code, Request, Status, Streaming};

/// Opens a stream to store 1 with the given metadata.
async fn connect(
    cluster: &Cluster,
    token: &str,
    pairs: &[(&'static str, String)],
) -> Result<(mpsc::Sender<Frame>, Streaming<Frame>), Status> {
    let address = cluster.addresses.0.lock()[&store(1)].clone();
    let channel = Endpoint::from_shared(format!("http://{address}")).unwrap().connect().await.unwrap();
    let (frames, outgoing) = mpsc::channel(64);
    let mut request = Request::new(ReceiverStream::new(outgoing));
    for (key, value) in pairs {
        request.metadata_mut().insert(*key, value.parse().unwrap());
    }
    Credential::new(token).add_to(request.metadata_mut())?;
    let answers = timeout(TIMEOUT, PeerClient::new(channel).connect(request)).await.expect("an answer")?;
    Ok((frames, answers.into_inner()))
}

fn metadata(cluster: &Cluster, class: StreamClass) -> Vec<(&'static str, String)> {
    vec![
        ("raftduck-cluster", cluster_id(cluster.folder.path()).to_string()),
        ("raftduck-from-store", store(2).to_string()),
        ("raftduck-to-store", store(1).to_string()),
        ("raftduck-class", class.name().to_owned()),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_that_is_not_from_this_cluster_to_this_store_is_refused() {
    let mut cluster = Cluster::new(crate::common::cluster::slow_timing());
    cluster.open(1, 1).await;
    let with = |key: &str, value: &str| {
        let mut pairs = metadata(&cluster, StreamClass::Log);
        pairs.iter_mut().find(|pair| pair.0 == key).unwrap().1 = value.to_owned();
        pairs
    };
    let refused =
        async |token: &str, pairs: Vec<_>| connect(&cluster, token, &pairs).await.err().map(|status| status.code());
    assert_eq!(refused("another token", metadata(&cluster, StreamClass::Log)).await, Some(Code::Unauthenticated));
    assert_eq!(refused("", metadata(&cluster, StreamClass::Log)).await, Some(Code::Unauthenticated));
    let other = store(7).to_string();
    assert_eq!(refused(TOKEN, with("raftduck-cluster", &other)).await, Some(Code::FailedPrecondition));
    assert_eq!(refused(TOKEN, with("raftduck-to-store", &other)).await, Some(Code::FailedPrecondition));
    assert_eq!(refused(TOKEN, with("raftduck-class", "gossip")).await, Some(Code::InvalidArgument));
    assert_eq!(refused(TOKEN, with("raftduck-from-store", "me")).await, Some(Code::InvalidArgument));
    assert_eq!(refused(TOKEN, vec![]).await, Some(Code::InvalidArgument));
    assert_eq!(refused(TOKEN, metadata(&cluster, StreamClass::Log)).await, None);
}

/// A frame from the replica on store 2.
fn frame(to_replica: u64, call: u64, kind: u32, body: Bytes) -> Frame {
    let from_replica = replica(GROUP, 2).id.0;
    Frame { group: GROUP.0, from_replica, to_replica, call, kind, body, more: Vec::new() }
}

/// A heartbeat from a leader of an old term. The answer has the current leader's vote, and nothing changes.
fn old_heartbeat() -> Bytes {
    codec::encode_append(&AppendEntriesRequest {
        vote: Vote::new_committed(0, replica(GROUP, 2).id.0),
        prev_log_id: None,
        leader_commit: None,
        entries: vec![],
    })
}

/// Sends one frame, and returns the kind of its answer and, for a refusal, the code.
async fn ask(
    frames: &mpsc::Sender<Frame>,
    answers: &mut Streaming<Frame>,
    frame: Frame,
) -> (Option<FrameKind>, Option<RefusalCode>) {
    frames.send(frame).await.unwrap();
    let answer = timeout(TIMEOUT, answers.message()).await.expect("an answer").unwrap().expect("a frame");
    let code = codec::decode_refusal(answer.body).ok().map(|refusal| refusal.code);
    (FrameKind::from_number(answer.kind), code)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn frames_that_make_no_sense_are_refused_and_the_group_goes_on() {
    let cluster = Cluster::start(1).await;
    let mine = replica(GROUP, 1).id.0;
    let (frames, mut answers) = connect(&cluster, TOKEN, &metadata(&cluster, StreamClass::Control)).await.unwrap();
    let mut refusal = async |frame| {
        let (kind, code) = ask(&frames, &mut answers, frame).await;
        assert_eq!(kind, Some(FrameKind::Refusal));
        code
    };
    let garbage = Bytes::from_static(b"\x01\xFF\xFF garbage");
    assert_eq!(refusal(frame(mine, 1, 3, garbage.clone())).await, Some(RefusalCode::Malformed));
    assert_eq!(refusal(frame(mine, 2, 4, Bytes::new())).await, Some(RefusalCode::Malformed));
    assert_eq!(refusal(frame(mine, 3, 77, garbage.clone())).await, Some(RefusalCode::Malformed));
    assert_eq!(refusal(frame(mine, 4, 1, garbage.clone())).await, Some(RefusalCode::Malformed), "entries as control");
    assert_eq!(refusal(frame(mine + 1, 5, 3, garbage.clone())).await, Some(RefusalCode::WrongReplica));
    let mut elsewhere = frame(mine, 6, 3, garbage.clone());
    elsewhere.group = 99;
    assert_eq!(refusal(elsewhere).await, Some(RefusalCode::NoSuchGroup));

    let heartbeat = |call| frame(mine, call, 3, old_heartbeat());
    let (kind, _) = ask(&frames, &mut answers, heartbeat(7)).await;
    assert_eq!(kind, Some(FrameKind::Answer));

    // Each frame of a message gets an answer. The answers come in separate messages, since this peer did not announce
    // that it reads bundles.
    frames.send(Frame { more: vec![heartbeat(9), heartbeat(10)], ..heartbeat(8) }).await.unwrap();
    let mut calls = Vec::new();
    for _ in 0..3 {
        let answer = timeout(TIMEOUT, answers.message()).await.expect("an answer").unwrap().expect("a frame");
        assert!(answer.kind == FrameKind::Answer as u32 && answer.more.is_empty());
        calls.push(answer.call);
    }
    calls.sort_unstable();
    assert_eq!(calls, [8, 9, 10]);

    let (frames, mut answers) = connect(&cluster, TOKEN, &metadata(&cluster, StreamClass::Log)).await.unwrap();
    for call in 1..100 {
        let (kind, code) = ask(&frames, &mut answers, frame(mine, call, 1, garbage.clone())).await;
        assert_eq!((kind, code), (Some(FrameKind::Refusal), Some(RefusalCode::Malformed)));
    }
    cluster.write(GROUP, b"still here").await;
    assert_eq!(cluster.settled(GROUP).await.commands, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_peer_may_lead_all_groups_that_there_can_be() {
    let cluster = Cluster::start(1).await;
    let (frames, mut answers) = connect(&cluster, TOKEN, &metadata(&cluster, StreamClass::Log)).await.unwrap();
    // The groups of all partitions, of the replicated tables, and the meta group.
    for call in 1..=u64::from(limits::PARTITIONS) + 2 {
        let append = frame(replica(GROUP, 1).id.0, call, FrameKind::Append as u32, old_heartbeat());
        assert_eq!(ask(&frames, &mut answers, append).await.0, Some(FrameKind::Answer), "stream {call}");
    }
}

/// The first frame of a snapshot with one file of 16 bytes.
fn head() -> Bytes {
    codec::encode_snapshot_head(&SnapshotHead {
        vote: Vote::new_committed(1000, replica(GROUP, 2).id.0),
        last: LogId { term: 900, leader: ReplicaId(102), index: 5000 },
        membership: StoredMembership::default(),
        files: vec![FileHead { name: "state".into(), size: 16 }],
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_under_which_the_disk_becomes_full_is_given_up() {
    let cluster = Cluster::start(1).await;
    let (frames, mut answers) = connect(&cluster, TOKEN, &metadata(&cluster, StreamClass::Snapshot)).await.unwrap();
    let frame = |kind: FrameKind, body: Bytes| frame(replica(GROUP, 1).id.0, 1, kind as u32, body);
    assert_eq!(ask(&frames, &mut answers, frame(FrameKind::SnapshotHead, head())).await.0, Some(FrameKind::Answer));
    cluster.nodes[&1].accepts.store(0, Ordering::Relaxed);
    let piece = SnapshotChunk { file: 0, offset: 0, data: Bytes::from_static(&[7; 8]) };
    let piece = frame(FrameKind::SnapshotChunk, codec::encode_snapshot_chunk(&piece));
    assert_eq!(ask(&frames, &mut answers, piece).await, (Some(FrameKind::Refusal), Some(RefusalCode::NoRoom)));
    cluster.until_nothing_incoming(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_whose_pieces_or_hashes_are_wrong_is_refused_and_leaves_nothing() {
    let cluster = Cluster::start(1).await;
    let before = cluster.settled(GROUP).await;
    let (frames, mut answers) = connect(&cluster, TOKEN, &metadata(&cluster, StreamClass::Snapshot)).await.unwrap();
    let frame = |call: u64, kind: FrameKind, body: Bytes| frame(replica(GROUP, 1).id.0, call, kind as u32, body);
    let piece = |offset, data: &'static [u8]| {
        codec::encode_snapshot_chunk(&SnapshotChunk { file: 0, offset, data: Bytes::from_static(data) })
    };
    let bodies = [
        ("a wrong hash", piece(0, &[7; 16])),
        ("a hole", piece(8, &[7; 8])),
        ("too long", piece(0, &[7; 17])),
        ("too short", piece(0, &[7; 15])),
        ("too much at once", piece(0, &[7; 2 << 20])),
    ];
    for (call, (what, chunk)) in (1..).zip(bodies) {
        let begun = ask(&frames, &mut answers, frame(call, FrameKind::SnapshotHead, head())).await;
        assert_eq!(begun.0, Some(FrameKind::Answer), "{what}");
        let mut last = ask(&frames, &mut answers, frame(call, FrameKind::SnapshotChunk, chunk)).await;
        if last.0 == Some(FrameKind::Answer) {
            let end = codec::encode_snapshot_end(&[1]);
            last = ask(&frames, &mut answers, frame(call, FrameKind::SnapshotEnd, end)).await;
        }
        assert_eq!(last, (Some(FrameKind::Refusal), Some(RefusalCode::Damaged)), "{what}");
        frames.send(frame(call, FrameKind::End, Bytes::new())).await.unwrap();
    }
    assert_eq!(cluster.machine(1, GROUP).installed.load(Ordering::Relaxed), 0);
    assert_eq!(cluster.settled(GROUP).await.digest, before.digest);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_store_that_swallows_everything_delays_nobody_else() {
    let mut cluster = Cluster::start(6).await;
    cluster.stop(3).await;
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    cluster.addresses.0.lock().insert(store(3), silent.local_addr().unwrap().to_string());
    let swallow = tokio::spawn(async move {
        let mut kept = vec![];
        while let Ok((connection, _)) = silent.accept().await {
            kept.push(connection);
        }
    });
    for round in 0..20 {
        for group in (1..=6).map(GroupId) {
            cluster.write(group, format!("{round}").as_bytes()).await;
        }
    }
    for group in (1..=6).map(GroupId) {
        assert!(cluster.settled(group).await.commands >= 20);
    }
    swallow.abort();
    cluster.open(3, 6).await;
    for group in (1..=6).map(GroupId) {
        cluster.settled(group).await;
    }
}
