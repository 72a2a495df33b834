use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use raftduck_consensus::{Timing, recover};
use raftduck_model::kv::{Change, Transaction};
use raftduck_model::meta::{LEVEL, Meta, Partition, PartitionState};
use raftduck_model::{
    ClusterId, Column, ColumnType, Epoch, LogId, PartitionId, SchemaVersion, StoreId, Table, TableId,
};
use raftduck_wal::testing::MemDisk;
use raftduck_wal::{Options, Wal, abort_process};
use raftduck_wire::credential::Credential;
use raftduck_wire::http::Space;
use raftduck_wire::multiplex::Call;
use raftduck_wire::proto::store::part_outcome::Outcome;
use raftduck_wire::proto::store::refused::Code;
use raftduck_wire::proto::store::{
    AppendRequest, Consistency, KeysRequest, MultiplexRequest, NumberedAnswer, NumberedCall, RowsPart, WatchRequest,
};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::admission::Admission;
use crate::testing::{MemoryRecords, NoRows};
use crate::{Config, MemberParts, Membership, Tcp, calls};

const GROUP: GroupId = GroupId(1);

fn store(number: u64) -> StoreId {
    format!("{number:032x}").parse().unwrap()
}

fn cluster() -> ClusterId {
    format!("{:032x}", 1).parse().unwrap()
}

/// A member with a log of replica 9, which was opened by the map of epoch 4.
pub(crate) async fn member() -> Arc<Member> {
    let config = Config {
        advertise: "127.0.0.1:1".to_owned(),
        zone: None,
        level: LEVEL,
        replace_after: Duration::MAX,
        log_bytes: 256 << 20,
        max_unapplied_bytes: 1 << 20,
        max_request_bytes: 1 << 20,
        timing: Timing::default(),
        credential: Credential::new("a cluster token"),
        incoming: "no-such-folder".into(),
        wall_clock: || 0,
    };
    let parts = MemberParts {
        store: store(5),
        membership: Membership { cluster: cluster(), level: LEVEL, meta: Vec::new(), seeds: Vec::new() },
        config,
        wal: Wal::open(Arc::new(MemDisk::new()), "/log".as_ref(), Options::default(), abort_process()).unwrap(),
        rows: Arc::new(NoRows),
        records: Arc::new(MemoryRecords::default()),
        network: Arc::new(Tcp(Credential::new("a cluster token"))),
        space: watch::channel(Space::Enough).1,
        stop: CancellationToken::new(),
    };
    let member = Member::open(parts).unwrap();
    member.registry.set(GROUP, Some(ReplicaId(9)), Epoch(4)).await.unwrap();
    let id = LogId { term: 1, leader: ReplicaId(9), index: 0 };
    let entry = raftduck_wal::Entry { id, payload: Bytes::from_static(b"rows") };
    let (durable, written) = oneshot::channel();
    member.wal.group(GROUP).append(vec![entry], Box::new(move || _ = durable.send(())));
    written.await.unwrap();
    member
}

/// A map of this epoch, in which partition 1 has one replica.
pub(crate) fn map(epoch: u64, replica: Replica) -> Meta {
    let state = PartitionState::Created;
    Meta {
        cluster: Some(cluster()),
        epoch: Epoch(epoch),
        next_replica: ReplicaId(replica.id.0 + 1),
        partitions: vec![Partition { id: PartitionId(1), replicas: vec![replica], state, change: None }],
        ..Meta::default()
    }
}

#[tokio::test]
async fn a_map_that_is_older_than_a_replica_does_not_delete_it_and_a_newer_one_does() {
    let member = member().await;
    // This map is from when the store had another replica of the partition, which has moved away since.
    let old = Replica { id: ReplicaId(5), store: member.store };
    member.learn_meta(&map(2, old));
    let error = member.open_replica(GROUP, old).await.unwrap_err();
    assert!(matches!(error, ReplicaError::Newer { .. }), "{error}");
    let error = member.remove_replica(GROUP, ReplicaId(9)).await.unwrap_err();
    assert!(matches!(error, ReplicaError::NotRemoved(..)), "{error}");
    assert!(member.holds(GROUP, ReplicaId(9)));
    // The replica moved to another store.
    member.learn_meta(&map(5, Replica { id: ReplicaId(12), store: store(6) }));
    member.remove_replica(GROUP, ReplicaId(9)).await.unwrap();
    assert!(!member.holds(GROUP, ReplicaId(9)) && member.wal.group(GROUP).state().is_empty());
    assert_eq!((member.registry.epoch(), member.registry.all()), (Epoch(5), Vec::new()));
}

#[tokio::test]
async fn a_recovery_that_the_volume_has_missed_deletes_nothing_there() {
    let member = member().await;
    // The group is to be restarted from the data here, under another replica id.
    let again = Replica { id: ReplicaId(1_000_012), store: member.store };
    member.learn_meta(&map(1_000_004, again));
    for refused in [member.remove_replica(GROUP, ReplicaId(9)).await, member.open_replica(GROUP, again).await] {
        assert!(matches!(refused, Err(ReplicaError::MissedRecovery(_))), "{refused:?}");
    }
    assert!(member.holds(GROUP, ReplicaId(9)));
}

#[tokio::test]
async fn another_clusters_map_deletes_nothing() {
    let member = member().await;
    let other = Some(format!("{:032x}", 2).parse().unwrap());
    // The other cluster uses the address of one of this cluster's stores, and has moved a replica with the same id.
    member.learn_meta(&Meta { cluster: other, ..map(5, Replica { id: ReplicaId(12), store: store(6) }) });
    let error = member.remove_replica(GROUP, ReplicaId(9)).await.unwrap_err();
    assert!(matches!(error, ReplicaError::NotRemoved(..)), "{error}");
    assert!(member.holds(GROUP, ReplicaId(9)));
}

#[tokio::test]
async fn a_replica_that_was_given_up_stays_closed_and_counts_as_lost_and_its_successor_does_not() {
    let member = member().await;
    assert_eq!(member.unusable(GROUP, ReplicaId(9), true), None);
    member.give_up(GROUP, ReplicaId(9), "its log is another one's".to_owned()).await;
    assert_eq!(member.unusable(GROUP, ReplicaId(9), true), Some("its log is another one's".to_owned()));
    assert_eq!(member.unusable(GROUP, ReplicaId(10), false), None);
}

#[tokio::test]
async fn closing_a_replica_continues_if_the_caller_is_dropped() {
    let member = member().await;
    let group = GroupId(2);
    member.open_replica(group, Replica { id: ReplicaId(10), store: member.store }).await.unwrap();
    let (says, acted) = oneshot::channel();
    let mut changed = member.groups_changed.subscribe();
    let at_the_end = member.clone();
    let act = move || says.send(at_the_end.host.group(group).is_none()).unwrap();
    let mut closing = Box::pin(member.while_closed(group, act));
    assert!(futures::poll!(&mut closing).is_pending());
    drop(closing);
    assert!(acted.await.unwrap());
    // The task that opens missing replicas is notified.
    changed.changed().await.unwrap();
}

/// Otherwise a partition would seem to have no majority, and a rolling restart of the stores would never continue.
#[tokio::test]
async fn a_replica_that_waits_for_a_leader_to_apply_its_log_is_open_and_told() {
    let member = member().await;
    let replica = Replica { id: ReplicaId(11), store: member.store };
    let mut map = map(5, Replica { id: ReplicaId(12), store: store(6) });
    map.partitions.push(Partition { id: PartitionId(2), replicas: vec![replica], ..map.partitions[0].clone() });
    member.learn_meta(&map);
    // The only voter is on another store, which is down.
    let (group, leader) = (GroupId(2), Replica { id: ReplicaId(10), store: store(6) });
    let log = member.wal.group(group);
    log.save_committed(recover::make_sole_voter(&log, None, leader, 1, &[]).unwrap());
    member.registry.set(group, Some(replica.id), Epoch(4)).await.unwrap();
    assert_eq!(member.unopened_replicas(), 1);

    member.open_replica(group, replica).await.unwrap();
    let local = member.group(group).unwrap();
    assert_eq!((local.is_current(), local.committed()), (false, Some(LogIndex(0))));
    assert_eq!(member.unopened_replicas(), 0);
    let told = calls::watch(member, WatchRequest::default()).next().await.unwrap().unwrap().groups;
    assert_eq!(told.iter().map(|said| (said.replica, said.leader_replica)).collect::<Vec<_>>(), [(11, 0)]);
}

#[tokio::test]
async fn a_replica_whose_state_is_gone_does_not_say_that_there_is_no_key() {
    let member = member().await;
    // Its state machine has no applied index, as during the installation of a snapshot.
    member.open_replica(GroupId(2), Replica { id: ReplicaId(10), store: member.store }).await.unwrap();
    let request = KeysRequest { partition: 2, consistency: Consistency::Stale.into(), ..KeysRequest::default() };
    assert_eq!(calls::keys(&member, request).await.unwrap_err().code(), tonic::Code::Unavailable);
}

#[tokio::test]
async fn a_multiplexed_call_does_not_wait_for_anothers_partition() {
    let member = member().await;
    member.open_replica(GroupId(2), Replica { id: ReplicaId(10), store: member.store }).await.unwrap();
    let get = |partition| {
        let request = KeysRequest { partition, timeout_ms: 60_000, ..KeysRequest::default() };
        NumberedCall { number: partition.into(), call: Some(Call::Keys(request)) }
    };
    // Partition 2 has no leader, and partition 3 is not here.
    let requests = stream::iter([Ok(MultiplexRequest { calls: vec![get(2), get(3)] })]).chain(stream::pending());
    let first = calls::multiplex(member, requests.boxed()).next().await.unwrap().answers;
    assert_eq!(first, [NumberedAnswer { number: 3, answer: None }]);
}

#[tokio::test]
async fn a_store_that_stops_ends_its_streams_of_calls() {
    let member = member().await;
    let responses = calls::multiplex(member.clone(), stream::pending().boxed());
    member.stop.cancel();
    let taken = responses.map(|response| response.last_taken).collect();
    assert_eq!(tokio::time::timeout(Duration::from_secs(20), taken).await, Ok(vec![Some(0)]));
}

/// The only replica of group 2, without rows, which leads it. Its store leads the meta group too.
pub(crate) async fn leading(member: &Arc<Member>) -> LocalReplica {
    for (group, id) in [(GroupId::META, ReplicaId(2)), (GroupId(2), ReplicaId(10))] {
        let replica = Replica { id, store: member.store };
        member.open_replica(group, replica).await.unwrap();
        member.group(group).unwrap().group.initialize(vec![replica]).await.unwrap();
    }
    let (local, mut changed) = (member.group(GroupId(2)).unwrap(), member.groups_changed.subscribe());
    while !local.is_ready() {
        changed.changed().await.unwrap();
    }
    local
}

#[tokio::test]
async fn a_transaction_stays_admitted_if_the_caller_is_dropped() {
    let member = member().await;
    let local = leading(&member).await;
    member.learn_meta(&Meta { level: LEVEL, ..map(5, local.replica) });
    assert!(local.leadership().unwrap().caught_up().await);
    let then = vec![Change { key: "gone".into(), value: None }];
    let transaction = Transaction { then, ..Transaction::default() };
    let part = RowsPart { partition: 2, transaction: true, data: transaction.to_bytes(), ..RowsPart::default() };
    let request = AppendRequest { parts: vec![part], timeout_ms: 60_000, admit_ms: 0 };
    let mut call = Box::pin(calls::append(&member, request));
    // The transaction is proposed, and not applied yet.
    assert!(futures::poll!(&mut call).is_pending());
    drop(call);
    assert_eq!([member.unapplied_bytes(), local.budgets.keys.used_bytes()], [1 << 10; 2]);
}

#[tokio::test]
async fn rows_wait_for_admission_only_as_long_as_their_request_says() {
    let member = member().await;
    let local = leading(&member).await;
    let column = Column::new("a", ColumnType::BigInt);
    let table = Table {
        id: TableId(1),
        name: "t".into(),
        version: SchemaVersion(1),
        columns: vec![column],
        ..Table::default()
    };
    let mut meta = map(5, local.replica);
    (meta.catalog.tables, meta.catalog.next_table) = ([(table.id, table)].into(), TableId(2));
    member.learn_meta(&meta);
    let full = Admission::wait(&member.budgets.rows, &local.budgets.rows, None, 1 << 20, Instant::now()).await;
    let is_refused = async |admit_ms| {
        let (key, data) = (vec![1; 16].into(), vec![0; 256 << 10].into());
        let part = RowsPart { partition: 2, table: 1, schema_version: 1, key, rows: 1, data, ..RowsPart::default() };
        let answer = calls::append(&member, AppendRequest { parts: vec![part], timeout_ms: 60_000, admit_ms }).await;
        matches!(&answer.outcomes[0].outcome, Some(Outcome::Refused(refused)) if refused.code() == Code::Busy)
    };
    let impatient = async {
        let is_refused = is_refused(1).await;
        drop(full);
        is_refused
    };
    assert_eq!(tokio::join!(biased; is_refused(0), impatient), (false, true));
}

#[tokio::test]
async fn all_watchers_of_a_store_share_one_encoded_state() {
    let member = member().await;
    let [mut one, mut other] = [(); 2].map(|()| calls::watch(member.clone(), WatchRequest::default()));
    let (one, other) = (one.next().await.unwrap().unwrap(), other.next().await.unwrap().unwrap());
    assert!(!one.meta.is_empty());
    assert_eq!(one.meta.as_ptr(), other.meta.as_ptr());
}
