use std::pin::pin;
use std::sync::atomic::Ordering;

use futures::future::BoxFuture;
use futures::stream;
use openraft::EntryPayload;
use raftduck_model::meta::Replica;
use raftduck_model::{ClusterId, LogId, LogIndex};
use raftduck_wal::testing::MemDisk;
use raftduck_wal::{Options, Wal, abort_process};
use raftduck_wire::credential::Credential;
use tokio::sync::{mpsc, watch};
use tonic::transport::{Channel, Endpoint};
use uuid::Uuid;

use super::snapshot_sender::SendError;
use super::*;
use crate::conformance::machine::MemoryMachine;
use crate::types::{Entry, SnapshotMeta, StoredMembership, to_raft};
use crate::{AddressBook, Group, Host, HostConfig, Role, Timing};

pub(crate) const GROUP: GroupId = GroupId(1);
const OWN: ReplicaId = ReplicaId(1);
pub(crate) const ADDRESS: FrameAddress = FrameAddress { group: GROUP, from: OWN, to: ReplicaId(2) };

/// An address book without any store, so that nothing is ever sent.
pub(crate) struct NoAddresses;

impl AddressBook for NoAddresses {
    fn address(&self, _: StoreId) -> Option<String> {
        None
    }
}

pub(crate) fn store(number: u128) -> StoreId {
    StoreId(Uuid::from_u128(number))
}

pub(crate) fn config() -> HostConfig {
    HostConfig {
        cluster: ClusterId(Uuid::from_u128(9)),
        store: store(1),
        timing: Timing::default(),
        credential: Credential::new("a cluster token"),
        accepts_entries: Arc::new(|_, _| true),
        snapshots: "no-such-folder".into(),
    }
}

pub(crate) fn at(index: u64) -> LogId {
    LogId { term: 1, leader: OWN, index }
}

pub(crate) fn vote() -> Vote {
    openraft::Vote::new_committed(1, OWN.0)
}

/// A group with a single replica, which leads it, and its host.
pub(crate) async fn single_replica_group() -> (Host, Group) {
    let options = Options { segment_bytes: 1 << 20, ..Options::default() };
    let wal = Wal::open(Arc::new(MemDisk::new()), "/log".as_ref(), options, abort_process()).unwrap();
    let host = Host::new(config(), wal, Arc::new(NoAddresses));
    let machine = Arc::new(MemoryMachine::new("no-such-folder".as_ref()));
    let leader = host.open(GROUP, OWN, machine).await.unwrap();
    leader.initialize(vec![Replica { id: OWN, store: store(1) }]).await.unwrap();
    leader.status().wait_for(|status| status.role == Role::Leader).await.unwrap();
    (host, leader)
}

#[tokio::test]
async fn a_stream_that_holds_up_a_purge_ends_at_the_next_one_and_no_other_does() {
    let (host, leader) = single_replica_group().await;
    let purged = LogIndex(leader.propose(b"something").committed().await.unwrap().index);
    leader.wait_applied(purged).await.unwrap();
    leader.purge(purged).await.unwrap();

    let (_stop, stopped) = watch::channel(false);
    let links = Links::new(&config(), Arc::new(NoAddresses), stopped);
    let is_cut = async |next: u64| {
        let request = AppendEntriesRequest {
            vote: vote(),
            prev_log_id: next.checked_sub(1).map(|index| to_raft(at(index))),
            leader_commit: None,
            entries: vec![Entry { log_id: to_raft(at(next)), payload: EntryPayload::Blank }],
        };
        let (link, purges) = (links.get(store(2), StreamClass::Log), leader.0.purges.clone());
        let mut outcomes = pin!(pipeline::run(link, ADDRESS, purges, stream::iter([request])));
        matches!(outcomes.next().await, Some(Err(CallError::Purged)))
    };
    assert!(!is_cut(purged.0).await, "the follower may be a moment behind");
    leader.purge(purged).await.unwrap();
    assert!(is_cut(purged.0).await);
    assert!(!is_cut(purged.0 + 1).await, "that entry stays");
    host.shutdown().await;
}

pub(super) fn network(links: Arc<Links>) -> Network {
    Network {
        address: ADDRESS,
        peer: store(2),
        links,
        purges: Arc::default(),
        reads: Arc::default(),
        refusals: Arc::default(),
        disk_hangs: Arc::default(),
        for_heartbeats: false,
        accepted: None,
    }
}

/// An address book that reports the timeout of each connection, and never connects.
struct Distant(mpsc::UnboundedSender<Option<Duration>>);

impl AddressBook for Distant {
    fn address(&self, _: StoreId) -> Option<String> {
        Some("distant:1".to_owned())
    }

    fn connect(&self, endpoint: Endpoint) -> BoxFuture<'static, Result<Channel, tonic::transport::Error>> {
        self.0.send(endpoint.get_connect_timeout()).unwrap();
        Box::pin(std::future::pending())
    }
}

#[tokio::test]
async fn connecting_may_take_as_long_as_elections_wait() {
    let mut config = config();
    config.timing.election_min = Duration::from_secs(3);
    let (_stop, stopped) = watch::channel(false);
    let (report, mut timeouts) = mpsc::unbounded_channel();
    let links = Links::new(&config, Arc::new(Distant(report)), stopped);
    let mut call = Call::open(links.get(store(2), StreamClass::Control), ADDRESS);
    call.send(FrameKind::Vote, Bytes::new()).unwrap();
    assert_eq!(timeouts.recv().await.unwrap(), Some(config.timing.election_min));
}

#[tokio::test]
async fn a_leader_whose_disk_hangs_sends_no_heartbeats() {
    let (_stop, stopped) = watch::channel(false);
    let mut network = network(Links::new(&config(), Arc::new(NoAddresses), stopped));
    network.disk_hangs.store(true, Ordering::Relaxed);
    let heartbeat = AppendEntriesRequest { vote: vote(), prev_log_id: None, leader_commit: None, entries: vec![] };
    let sent = network.send_heartbeat(heartbeat).await;
    assert!(matches!(sent, Err(CallError::BackingOff)), "{sent:?}");
}

#[tokio::test]
async fn no_snapshot_is_made_if_the_log_has_gone_further_while_it_waited_for_its_turn() {
    let (_stop, stopped) = watch::channel(false);
    let links = Links::new(&config(), Arc::new(NoAddresses), stopped);
    let folder = tempfile::tempdir().unwrap();
    let machine = Arc::new(MemoryMachine::new(folder.path()));
    let network = network(links);
    network.purges.request(LogIndex(9));
    let is_outdated = async |applied: u64| {
        let last_log_id = Some(to_raft(at(applied)));
        let meta = SnapshotMeta { last_log_id, last_membership: StoredMembership::default() };
        let snapshot = LiveSnapshot { meta, snapshot: SnapshotData::Live(machine.clone()) };
        let sent = snapshot_sender::send(&network, vote(), snapshot).await;
        matches!(sent, Err(SendError::Outdated))
    };
    assert!(is_outdated(8).await);
    assert_eq!(machine.snapshots_made.load(Ordering::Relaxed), 0);
    assert!(!is_outdated(9).await, "the log goes on behind it");
    assert_eq!(machine.snapshots_made.load(Ordering::Relaxed), 1);
    assert!(network.purges.copies().is_empty(), "nobody took it");
}
