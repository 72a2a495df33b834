//! Which requests are given up early if stores have no room, and which wait until their deadlines.

use super::*;
use crate::route::testkit::BUSY_WAIT;

const HOUR: Duration = Duration::from_secs(3_600);

async fn busy_cluster() -> Cluster {
    let cluster = cluster().await;
    (0..3).for_each(|store| cluster.always(store, Fault::Refuse(Code::Busy)));
    cluster
}

#[tokio::test]
async fn a_request_does_not_wait_for_its_whole_time_if_stores_are_too_busy_for_all_of_it() {
    for (order, refused) in [(Order::AtOnce, 3), (Order::FirstAlone, 1)] {
        let cluster = busy_cluster().await;
        let error = cluster.append_as(order, 1, HOUR).await.unwrap_err();
        assert!(!error.may_have_rows(), "{error:?}");
        assert_eq!(error.failed.values().filter(|why| **why == Failure::NotWritten(busy())).count(), refused);
        // Nor do the rows wait any longer in the stores.
        let limits = cluster.truth.lock().admit_ms.clone();
        assert!(limits.iter().all(|ms| (1..=BUSY_WAIT.as_millis()).contains(&u128::from(*ms))), "{limits:?}");
    }
}

/// Regression: requests for all partitions were never refused, and starved those for a crowded partition alone.
#[tokio::test]
async fn a_request_has_to_pass_the_partition_that_refused_rows_last_before_it_writes_to_others() {
    let mut cluster = cluster().await;
    cluster.router.busy_wait = Duration::ZERO;
    cluster.always(1, Fault::Refuse(Code::Busy));
    cluster.append_parts(vec![part(2, 1, 1)], Order::AtOnce, HOUR).await.unwrap_err();
    let error = cluster.append(1).await.unwrap_err();
    assert_eq!((&error.failed[&PartitionId(2)], cluster.truth.lock().rows()), (&Failure::NotWritten(busy()), 0));
    cluster.truth.lock().always.clear();
    assert_eq!(cluster.append(1).await, Ok(ALL));

    let (parts, now) = ([part(1, 1, 1), part(2, 1, 1)], Instant::now());
    cluster.router.crowded.record(PartitionId(2), now);
    assert_eq!([now, now + HOUR].map(|then| cluster.router.crowded.most_crowded(&parts, then)), [Some(1), None]);
}

#[tokio::test]
async fn the_marker_of_its_key_waits_no_longer() {
    let (cluster, table) = (busy_cluster().await, table(vec![column("k", ColumnType::BigInt)]));
    let marker = Part { rows: 0, ..part(1, 1, 1) };
    let error = cluster.router.register(&table, marker, Instant::now() + HOUR).await.unwrap_err();
    assert_eq!(error.failed, BTreeMap::from([(PartitionId(1), Failure::NotWritten(busy()))]));
}

#[tokio::test]
async fn a_request_is_given_up_early_only_if_all_of_it_is_new_rows_that_are_not_written() {
    let change = Part { gone: bytes::Bytes::from_static(b"rows"), ..part(2, 1, 1) };
    // The second part, and what its store does with it at first.
    let cases = [
        (part(2, 1, 1), None),
        (part(2, 1, 1), Some(Fault::LoseReply)),
        (change, Some(Fault::Refuse(Code::Busy))),
        (Part { rows: 0, ..part(2, 1, 1) }, Some(Fault::Refuse(Code::Busy))),
    ];
    let waits = cases.map(async |(second, fault)| {
        let mut cluster = busy_cluster().await;
        cluster.router.busy_wait = Duration::ZERO;
        match fault {
            Some(fault) => cluster.inject(1, [fault]),
            None => drop(cluster.truth.lock().always.remove(&cluster.stores[1])),
        }
        let written = cluster.append_parts(vec![part(1, 1, 1), second], Order::AtOnce, HOUR);
        let make_room = async {
            // The request goes on, and lets its parts wait in the stores.
            while cluster.truth.lock().admit_ms.iter().filter(|ms| **ms == 0).count() < 4 {
                tokio::task::yield_now().await;
            }
            cluster.truth.lock().always.clear();
            std::future::pending().await
        };
        tokio::select! { written = written => written, never = make_room => never }
    });
    for (case, written) in join_all(waits).await.into_iter().enumerate() {
        assert!(written.is_ok(), "case {case}: {written:?}");
    }
}

#[test]
fn a_call_may_wait_in_flow_control_if_its_deletions_make_it_bulk() {
    let time = |rows: u64| {
        let mut gone = bytes::BytesMut::new();
        raftduck_model::RowIds::new((0..rows).map(|entry| (entry, 0)).collect()).encode(&mut gone);
        call_time(1, [&Part { gone: gone.freeze(), ..part(1, 1, 1) }].into_iter())
    };
    assert!(time(100) < BULK_WAIT && time(1_000) > BULK_WAIT);
}
