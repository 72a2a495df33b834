//! Tests the router against stores that lose replies, freeze, or name other leaders. What the stores contain at the end
//! counts.

use std::collections::BTreeMap;

use futures::future::join_all;
use raftduck_model::meta::StoreInfo;
use raftduck_model::{BodyDigest, ColumnType, GroupId, KeyDigest, PartitionId};
use raftduck_wire::proto::store::refused::Code;

mod busy;

use super::*;
use crate::route::testkit::{Cluster, Fault, cluster};
use crate::testkit::{column, table};
use crate::view::Leader;

impl Cluster {
    async fn append(&self, digest: u64) -> Result<Appended, AppendError> {
        self.append_within(digest, Duration::from_secs(10)).await
    }

    async fn append_within(&self, digest: u64, time: Duration) -> Result<Appended, AppendError> {
        self.append_as(Order::AtOnce, digest, time).await
    }

    async fn append_as(&self, order: Order, digest: u64, time: Duration) -> Result<Appended, AppendError> {
        let parts = (1..=3).map(|partition| part(partition, 77, digest)).collect();
        self.append_parts(parts, order, time).await
    }

    async fn append_parts(&self, parts: Vec<Part>, order: Order, time: Duration) -> Result<Appended, AppendError> {
        let table = table(vec![column("k", ColumnType::BigInt)]);
        let appended = self.router.append(&table, parts, order, Instant::now() + time).await?;
        assert_eq!(appended.duplicate, !appended.duplicates.is_empty());
        // Their log indexes depend on the order of the calls.
        Ok(Appended { duplicates: Vec::new(), ..appended })
    }

    /// Sends a small part to the first store, without a timeout that matters. The store was chosen by `known`.
    fn share(&self, known: &Arc<ClusterView>, key: u128) -> impl Future<Output = Outcomes> + use<> {
        let part = part(1, key, 1).on_wire(Some(&table(vec![column("k", ColumnType::BigInt)])));
        let times = CallTimes { admit_by: None, deadline: Instant::now() + Duration::from_secs(3_600) };
        let (router, known, store) = (self.router.clone(), known.clone(), self.stores[0]);
        async move { router.send(known, store, vec![part], times, true).await }
    }
}

fn part(partition: u32, key: u128, digest: u64) -> Part {
    Part {
        partition: PartitionId(partition),
        key: KeyDigest(key),
        digest: BodyDigest(digest),
        rows: 10,
        data: bytes::Bytes::from_static(b"rows"),
        gone: bytes::Bytes::new(),
    }
}

/// What a store says that refuses with [`Code::Busy`].
fn busy() -> NotWrittenReason {
    NotWrittenReason::Busy { why: "said so".to_owned(), retry_after_ms: 1 }
}

/// Less than an attempt's timeout, but enough for every answer on a busy machine.
const SHORT: Duration = Duration::from_millis(1_900);
const ALL: Appended = Appended { rows: 30, duplicate: false, duplicates: Vec::new() };
const AGAIN: Appended = Appended { rows: 30, duplicate: true, duplicates: Vec::new() };

#[tokio::test]
async fn every_partitions_leader_is_asked_once_when_all_is_well() {
    let cluster = cluster().await;
    assert_eq!(cluster.append(1).await, Ok(ALL));
    assert_eq!(cluster.truth.lock().calls.len(), 3);
}

#[tokio::test]
async fn small_parts_share_a_stream_and_each_gets_its_own_outcome_also_if_it_breaks() {
    let cluster = cluster().await;
    let send = |key, digest| cluster.append_parts(vec![part(1, key, digest)], Order::AtOnce, Duration::from_secs(10));
    while cluster.truth.lock().multiplexed == 0 {
        send(5, 2).await.unwrap();
    }
    for (fault, duplicate) in [(None, false), (Some(Fault::LoseReply), true)] {
        cluster.truth.lock().multiplexed = 0;
        cluster.inject(0, fault);
        // With more futures, or with tokio's cooperative budget, only some would be polled at once.
        let outcomes = tokio::task::unconstrained(join_all((0..30).map(|key| send(key, 1)))).await;
        for (key, outcome) in outcomes.into_iter().enumerate() {
            // This key was used for another body.
            let expected = (key != 5).then_some(Appended { rows: 10, duplicate, duplicates: Vec::new() });
            assert_eq!(outcome.ok(), expected, "{key}");
        }
        let truth = cluster.truth.lock();
        // After a lost reply, each part is sent again alone.
        assert_eq!((truth.rows(), truth.multiplexed), (300, 30));
    }
}

#[tokio::test]
async fn a_call_to_a_frozen_leader_ends_if_its_successor_became_known_before() {
    let cluster = cluster().await;
    cluster.always(0, Fault::Freeze);
    let known = cluster.publish.borrow().clone();
    let successor = Leader { store: cluster.stores[1], term: 2, ready: true };
    cluster.publish.send_modify(|view| _ = Arc::make_mut(view).leaders.insert(GroupId(1), successor));
    let outcomes = tokio::time::timeout(Duration::from_secs(30), cluster.share(&known, 1)).await;
    assert_eq!(outcomes, Ok(Err(NoAnswer::TimedOut)));
}

#[tokio::test]
async fn behind_the_first_part_nothing_is_sent_before_that_is_written() {
    let cluster = cluster().await;
    cluster.always(0, Fault::WriteAndFreeze);
    let error = cluster.append_as(Order::FirstAlone, 1, SHORT).await.unwrap_err();
    assert_eq!(error.failed[&PartitionId(1)], Failure::Unknown);
    assert!(error.failed.values().skip(1).all(|failure| matches!(failure, Failure::NotWritten(_))), "{error:?}");
    assert_eq!(cluster.truth.lock().rows(), 10);
    cluster.truth.lock().always.clear();
    assert_eq!(cluster.append_as(Order::FirstAlone, 1, SHORT).await, Ok(AGAIN));
    cluster.append_as(Order::FirstAlone, 2, SHORT).await.unwrap_err();
    assert_eq!(cluster.truth.lock().rows(), 30);
}

#[tokio::test]
async fn a_lost_reply_is_asked_for_again_under_the_same_key_and_nothing_doubles() {
    for faults in [vec![Fault::LoseReply, Fault::LoseReply, Fault::TooFewOutcomes], vec![Fault::WriteAndFreeze]] {
        let cluster = cluster().await;
        cluster.inject(0, faults);
        assert_eq!(cluster.append(1).await, Ok(AGAIN));
        let truth = cluster.truth.lock();
        assert_eq!((truth.rows(), truth.written.len()), (30, 3));
    }
}

#[tokio::test]
async fn a_hint_is_followed() {
    let cluster = cluster().await;
    cluster.lead(1, 2);
    assert_eq!(cluster.append(1).await, Ok(ALL));
    assert_eq!(cluster.truth.lock().calls.len(), 4, "the wrong leader, and then the right one at once");
}

#[tokio::test]
async fn a_frozen_leaders_successor_is_found_though_the_view_and_the_followers_still_name_it() {
    let cluster = cluster().await;
    cluster.always(0, Fault::Freeze);
    let writing = cluster.append(1);
    let electing = async {
        // Followers name the frozen leader until one of them takes over, after several refusals.
        let mut asked = 0;
        while asked < 5 {
            tokio::time::sleep(Duration::from_millis(5)).await;
            asked = cluster.truth.lock().calls.len();
        }
        cluster.lead(1, 1);
    };
    let (written, ()) = tokio::join!(writing, electing);
    assert_eq!(written, Ok(ALL));
    assert_eq!(cluster.truth.lock().rows(), 30);
}

#[tokio::test]
async fn the_error_lists_written_and_unknown_partitions_and_a_repetition_completes_the_write() {
    let cluster = cluster().await;
    cluster.always(2, Fault::WriteAndFreeze);
    let error = cluster.append_within(1, SHORT).await.unwrap_err();
    assert_eq!(error.written, [PartitionId(1), PartitionId(2)]);
    assert_eq!(error.failed, BTreeMap::from([(PartitionId(3), Failure::Unknown)]));
    cluster.truth.lock().always.clear();
    assert_eq!(cluster.append(1).await, Ok(AGAIN));
    assert_eq!(cluster.truth.lock().rows(), 30, "the first attempt had written it all");
}

#[tokio::test]
async fn another_body_under_the_key_is_refused_permanently() {
    let cluster = cluster().await;
    cluster.append(1).await.unwrap();
    let error = cluster.append(2).await.unwrap_err();
    assert!(error.written.is_empty());
    let reused = Failure::Final(PermanentFailure::KeyReused { remembered: Some(BodyDigest(1)) });
    assert!(error.failed.values().all(|failure| *failure == reused), "{error:?}");
}

#[tokio::test]
async fn a_busy_store_is_waited_for_and_named_when_the_time_is_up() {
    let mut cluster = cluster().await;
    cluster
        .inject(0, [Fault::Refuse(Code::Busy), Fault::Refuse(Code::SchemaBehind), Fault::Refuse(Code::UnknownOutcome)]);
    assert_eq!(cluster.append(1).await, Ok(ALL));
    cluster.always(0, Fault::Refuse(Code::Busy));
    let busy = BTreeMap::from([(PartitionId(1), Failure::NotWritten(busy()))]);
    // If the time is up while the store is being asked, the outcome is unknown.
    let mut tries = 0..5;
    loop {
        // Otherwise the other parts would wait for this one.
        cluster.router.crowded = Arc::default();
        if cluster.append_within(1, SHORT).await.unwrap_err().failed == busy {
            break;
        }
        assert!(tries.next().is_some());
    }
}

#[tokio::test]
async fn a_full_disk_and_a_dropped_table_end_the_request_at_once() {
    for (code, reason) in [
        (Code::DiskFull, PermanentFailure::DiskFull("said so".to_owned())),
        (Code::TableDropped, PermanentFailure::TableDropped),
    ] {
        let cluster = cluster().await;
        cluster.always(0, Fault::Refuse(code));
        let error = cluster.append(1).await.unwrap_err();
        assert_eq!(error.failed, BTreeMap::from([(PartitionId(1), Failure::Final(reason))]));
    }
}

#[tokio::test]
async fn what_a_full_store_or_a_dropped_table_refuses_may_have_been_written_before_its_reply_came() {
    for code in [Code::DiskFull, Code::MemoryFull, Code::TableDropped] {
        let cluster = cluster().await;
        cluster.inject(0, [Fault::LoseReply, Fault::Refuse(code)]);
        let error = cluster.append(1).await.unwrap_err();
        assert_eq!(error.failed, BTreeMap::from([(PartitionId(1), Failure::Unknown)]));
        assert!(!error.is_of_a_dropped_table(), "its rows would be written once more, to the next table of the name");
    }
}

/// A client's key is registered by a part without rows, which may be sent again for the next table with the same name.
#[test]
fn a_part_without_rows_was_never_in_a_dropped_table() {
    let written = |rows| {
        let part = Part { rows, ..part(1, 1, 1) };
        part_result(PendingPart {
            uncertain: true,
            ..PendingPart::new(part, State::Failed(PermanentFailure::TableDropped))
        })
        .written
    };
    assert_eq!(written(0), Err(Failure::Final(PermanentFailure::TableDropped)));
    assert_eq!(written(1), Err(Failure::Unknown));
}

#[tokio::test]
async fn a_refusal_ends_the_request_though_another_partition_has_no_leader_and_hides_no_partition_that_is_written() {
    let cluster = cluster().await;
    cluster.always(0, Fault::Refuse(Code::DiskFull));
    cluster.always(2, Fault::Refuse(Code::Busy));
    let error = cluster.append(1).await.unwrap_err();
    assert!(cluster.truth.lock().calls.len() < 20, "the refused request went on for its whole time");
    assert_eq!(error.written, [PartitionId(2)]);
    let full = Failure::Final(PermanentFailure::DiskFull("said so".to_owned()));
    let busy = Failure::NotWritten(busy());
    assert_eq!(error.failed, BTreeMap::from([(PartitionId(1), full), (PartitionId(3), busy)]));
}

#[tokio::test]
async fn a_refusal_waits_for_what_another_partition_may_have_written() {
    let cluster = cluster().await;
    cluster.inject(0, [Fault::Refuse(Code::DiskFull)]);
    cluster.inject(2, [Fault::LoseReply, Fault::Refuse(Code::Busy)]);
    let error = cluster.append(1).await.unwrap_err();
    assert_eq!(error.written, [PartitionId(2), PartitionId(3)]);
}

#[tokio::test]
async fn without_a_known_leader_the_replicas_are_asked_in_turn() {
    let cluster = cluster().await;
    cluster.publish.send_modify(|view| Arc::make_mut(view).leaders.clear());
    for partition in 1..=3 {
        cluster.lead(partition, 2);
    }
    assert_eq!(cluster.append(1).await, Ok(ALL));
}

#[tokio::test]
async fn a_cluster_without_a_map_writes_nothing_and_says_so() {
    let cluster = cluster().await;
    cluster.publish.send_replace(Arc::default());
    let error = cluster.append_within(1, Duration::from_millis(100)).await.unwrap_err();
    assert!(
        error.failed.values().all(|failure| *failure == Failure::NotWritten(NotWrittenReason::NoLeader)),
        "{error:?}"
    );
    assert_eq!(cluster.truth.lock().rows(), 0);
}

#[tokio::test]
async fn rows_for_which_no_time_is_left_are_not_sent() {
    let cluster = cluster().await;
    let error = cluster.append_within(1, Duration::ZERO).await.unwrap_err();
    let unsent = Failure::NotWritten(NotWrittenReason::Unsent);
    assert!(error.failed.len() == 3 && error.failed.values().all(|failure| *failure == unsent), "{error:?}");
    assert!(cluster.truth.lock().calls.is_empty());
}

#[tokio::test]
async fn a_busy_store_is_not_asked_again_at_the_last_moment_unless_rows_are_in_doubt() {
    let cluster = cluster().await;
    let (view, now) = (cluster.publish.borrow().clone(), Instant::now());
    let calls = |why, uncertain| {
        let track = PendingPart { why, uncertain, ..PendingPart::new(part(1, 1, 1), State::Due(now)) };
        take_due(&mut [track], &view, now, now + LAST_ATTEMPT / 2).len()
    };
    assert_eq!([calls(NotWrittenReason::NoLeader, false), calls(busy(), false), calls(busy(), true)], [1, 0, 1]);
}

#[tokio::test]
async fn an_unreachable_leader_is_retried_with_backoff_despite_other_elections() {
    let cluster = cluster().await;
    cluster.always(0, Fault::LoseReply);
    let elections = async {
        for _ in 0..500 {
            tokio::time::sleep(Duration::from_millis(1)).await;
            cluster.publish.send_modify(|_| {});
        }
    };
    let (written, ()) = tokio::join!(cluster.append_within(1, Duration::from_millis(700)), elections);
    assert_eq!(written.unwrap_err().written, [PartitionId(2), PartitionId(3)]);
    let calls = cluster.truth.lock().calls.len();
    assert!(calls < 40, "{calls} calls with the same rows");
}

#[test]
fn long_parts_that_are_refused_again_and_again_are_sent_less_often() {
    assert!(backoff(20, 100) <= 2 * LONGEST_BACKOFF && backoff(20, 7 << 20) >= 4 * LONGEST_BACKOFF);
}

#[tokio::test]
async fn rows_that_were_never_sent_are_not_written_and_hold_up_no_refusal() {
    let cluster = cluster().await;
    let meta = cluster.publish.borrow().meta.clone();
    let address = |(store, info): (&StoreId, &StoreInfo)| (*store, info.address.clone());
    let mut addresses: BTreeMap<_, _> = meta.stores.iter().map(address).collect();
    // No server listens at this address.
    addresses.insert(cluster.stores[2], "127.0.0.1:1".to_owned());
    cluster.control().stores.set_addresses(addresses);
    cluster.inject(0, [Fault::Refuse(Code::DiskFull)]);
    let error = cluster.append(1).await.unwrap_err();
    assert!(matches!(error.failed[&PartitionId(3)], Failure::NotWritten(_)), "{error:?}");
}
