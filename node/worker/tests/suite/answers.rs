//! A store's cache of small answers. An answer from the cache has read no rows.

use std::sync::atomic::{AtomicI64, Ordering::SeqCst};

use bytes::BytesMut;
use futures::future::{join, join_all};
use raftduck_model::{Distribution, PartitionId, RowIds, Slot, Stamp};
use raftduck_rows::batch;
use raftduck_wire::proto::store::query_frame::Frame;
use raftduck_wire::proto::store::{Consistency, PartitionBound, QueryRequest, RowsPart};

use crate::support::rows::count_and_sum;
use crate::support::{Workers, eventually, key};

const BOTH: [PartitionId; 2] = [PartitionId(1), PartitionId(2)];

/// Whether the store reads rows for this query. Its result has to be `expected`.
async fn reads_rows(cluster: &Workers, request: &QueryRequest, expected: (i64, i64)) -> bool {
    let (found, end) = cluster.query(0, request).await;
    assert_eq!((found, end.rows), (expected, 1));
    end.rows_read > 0
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_are_read_again_once_they_have_changed() {
    let cluster = Workers::start(1, 2).await;
    let (table, other) = (cluster.create_table("t").await, cluster.create_table("other").await);
    let first = cluster.apply(&table, PartitionId(1), key(1, 1), &[1, 2]).await;
    let linearizable = count_and_sum(&table, BOTH);
    let stale = QueryRequest { consistency: Consistency::Stale.into(), ..linearizable.clone() };
    assert!(reads_rows(&cluster, &linearizable, (2, 3)).await);
    assert!(!reads_rows(&cluster, &linearizable, (2, 3)).await, "the same query over unchanged rows");
    assert!(!reads_rows(&cluster, &stale, (2, 3)).await);
    cluster.apply(&other, PartitionId(1), key(1, 2), &[7]).await;
    assert!(!reads_rows(&cluster, &linearizable, (2, 3)).await, "another table was changed");
    assert!(reads_rows(&cluster, &count_and_sum(&table, [PartitionId(1)]), (2, 3)).await, "other partitions");

    cluster.apply(&table, PartitionId(2), key(2, 1), &[4]).await;
    assert!(reads_rows(&cluster, &linearizable, (3, 7)).await, "a row was added");
    assert!(!reads_rows(&cluster, &linearizable, (3, 7)).await);

    // The same request as for an UPDATE.
    let mut gone = BytesMut::new();
    RowIds::new(vec![(Stamp(first.stamp).row_index(Slot::NONE), 0)]).encode(&mut gone);
    let part = cluster.part(&table, PartitionId(1), key(1, 3), &[10]);
    cluster.send(RowsPart { gone: gone.freeze(), ..part }).await;
    assert!(reads_rows(&cluster, &linearizable, (3, 16)).await, "a row was changed");

    // A stale read has to include rows that the caller wrote, too.
    let written = cluster.apply(&table, PartitionId(1), key(1, 4), &[100]).await;
    let mut own = stale.clone();
    own.partitions[0] = PartitionBound { partition: 1, least_index: written.log_index };
    assert!(reads_rows(&cluster, &own, (4, 116)).await);
    assert!(!reads_rows(&cluster, &stale, (4, 116)).await);
}

/// The caller compares the states that stores had a replicated table in, so the answer says when it was last changed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn joins_with_replicated_tables_are_cached() {
    let cluster = Workers::start(3, 1).await;
    let table = cluster.create_table("t").await;
    let shared = cluster.create_table_by("d", Distribution::Replicated.into()).await;
    cluster.wait(|leaders| leaders.contains_key(&2)).await;
    cluster.apply(&table, PartitionId(1), key(1, 1), &[1, 2]).await;
    let written = cluster.apply(&shared, PartitionId(2), key(2, 1), &[2, 3]).await;
    let request = QueryRequest {
        sql: "SELECT count(*), coalesce(sum(t.v), 0)::BIGINT FROM t JOIN d ON t.v = d.v".to_owned(),
        tables: vec![serde_json::to_vec(&*table).unwrap().into(), serde_json::to_vec(&*shared).unwrap().into()],
        watched: vec![shared.id.0],
        ..count_and_sum(&table, BOTH)
    };
    assert!(reads_rows(&cluster, &request, (1, 2)).await);
    assert!(!reads_rows(&cluster, &request, (1, 2)).await, "the same query over unchanged rows");
    let changed = eventually(async || {
        let answer = cluster.client(0).query(request.clone()).await.map_err(|error| error.to_string())?;
        match answer.into_inner().message().await.map_err(|error| error.to_string())?.and_then(|frame| frame.frame) {
            Some(Frame::Start(start)) => Ok(start.changed),
            other => Err(format!("{other:?}")),
        }
    });
    assert!(changed.await.contains(&PartitionBound { partition: 2, least_index: written.log_index }));

    let explained = QueryRequest { watched: vec![table.id.0, shared.id.0], ..request.clone() };
    assert!(reads_rows(&cluster, &explained, (1, 2)).await, "an explained query has to show the work");
    cluster.apply(&shared, PartitionId(2), key(2, 2), &[1]).await;
    assert!(reads_rows(&cluster, &request, (2, 3)).await, "a row was added");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_and_volatile_answers_are_not_cached() {
    let cluster = Workers::start(1, 1).await;
    let table = cluster.create_table("t").await;
    let values: Vec<i64> = (0..10_000).collect();
    cluster.apply(&table, PartitionId(1), key(1, 1), &values).await;
    // Hashes do not compress: these are 80,000 bytes.
    for sql in ["SELECT v, (hash(v) >> 1)::BIGINT FROM t", "SELECT count(*), max((random() * 1e9)::BIGINT) FROM t"] {
        let request = QueryRequest { sql: sql.to_owned(), ..count_and_sum(&table, [PartitionId(1)]) };
        for _ in 0..2 {
            assert_ne!(cluster.query(0, &request).await.1.rows_read, 0, "{sql}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn rows_that_are_too_long_for_one_frame_come_in_several() {
    const ROWS: i64 = 80;
    let cluster = Workers::start(1, 1).await;
    let table = cluster.create_table("t").await;
    cluster.append(&table, PartitionId(1), key(1, 1), &(0..ROWS).collect::<Vec<_>>()).await;
    cluster.wait_rows(0, &table, ROWS).await;
    let sql = "SELECT repeat('x', 1000000 + v) AS x FROM t".to_owned();
    let request = QueryRequest { sql, timeout_ms: 60_000, ..count_and_sum(&table, [PartitionId(1)]) };
    let mut frames = cluster.client(0).query(request).await.unwrap().into_inner();
    let (mut schema, mut counts, mut end) = (None, Vec::new(), None);
    while let Some(frame) = frames.message().await.unwrap() {
        match frame.frame.unwrap() {
            Frame::Start(start) => schema = Some(batch::decode_schema(&start.schema).unwrap()),
            Frame::Batch(bytes) => counts.push(batch::decode(bytes, schema.as_ref().unwrap()).unwrap().num_rows()),
            Frame::End(last) => end = Some(last.rows),
            Frame::Error(error) => panic!("{error:?}"),
        }
    }
    assert_eq!((counts, end), (vec![4; 20], Some(ROWS as u64)));
}

/// Queries that arrive while an equal one runs wait for its answer, which may have been read too early for them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn equal_queries_during_writes_see_all_earlier_acknowledged_rows() {
    const ROWS: i64 = 100;
    let cluster = Workers::start(3, 1).await;
    let table = cluster.create_table("t").await;
    let (written, request) = (AtomicI64::new(0), count_and_sum(&table, [PartitionId(1)]));
    let write = async {
        for row in 1..=ROWS {
            cluster.append(&table, PartitionId(1), key(1, row as u32), &[1]).await;
            written.store(row, SeqCst);
        }
    };
    let queries = (0..24).map(async |number| {
        let store = number % 3;
        while written.load(SeqCst) < ROWS {
            let before = written.load(SeqCst);
            let ((rows, sum), _) = cluster.query(store, &request).await;
            assert!(rows >= before && rows == sum, "store {store} knows {rows} of {before} rows, with a sum of {sum}");
        }
    });
    join(write, join_all(queries)).await;
    assert_eq!(cluster.count_and_sum(0, &table).await, (ROWS, ROWS));
}
