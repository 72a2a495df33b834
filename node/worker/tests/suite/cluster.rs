//! Three workers in one process, over real loopback connections and real files.

use std::sync::Arc;
use std::time::Duration;

use crate::support::rows::{count_and_sum, rows};
use crate::support::{TOKEN, Workers, eventually, key};
use bytes::Bytes;
use raftduck_engine::{Store, StoreOptions};
use raftduck_model::kv::{Change, Transaction};
use raftduck_model::meta::{LEVEL, MetaCommand, MetaError};
use raftduck_model::{ClusterId, Column, ColumnType, Distribution, PartitionId};
use raftduck_wire::credential::Credential;
use raftduck_wire::multiplex::{Answer, Call};
use raftduck_wire::proto::store::query_frame::Frame;
use raftduck_wire::proto::store::{
    AppendRequest, Consistency, KeysRequest, MetaRequest, MultiplexRequest, MultiplexResponse, NumberedAnswer,
    NumberedCall, PartitionBound, QueryRequest, QueueRequest, RowsPart, WatchRequest, part_outcome, query_error,
    queue_response, refused,
};
use raftduck_wire::rpc::{self, MetaAnswer};
use reqwest::Method;

const PARTITIONS: u32 = 4;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_key_writes_nothing_and_a_reused_one_is_refused() {
    let cluster = Workers::start(3, 1).await;
    let table = cluster.create_table("t").await;
    let first = cluster.append(&table, PartitionId(1), key(1, 1), &[7]).await;
    let mut again = cluster.part(&table, PartitionId(1), key(1, 1), &[7]);
    let repeated = cluster.send(again.clone()).await;
    let part_outcome::Outcome::Written(written) = repeated else { panic!("{repeated:?}") };
    assert!(written.duplicate);
    assert_eq!(written.log_index, first.log_index);
    again.body_digest += 1;
    let reused = cluster.send(again).await;
    let part_outcome::Outcome::Refused(refusal) = reused else { panic!("{reused:?}") };
    assert_eq!((refusal.code(), refusal.remembered), (refused::Code::KeyReused, 1));
    assert_eq!(cluster.count_and_sum(0, &table).await, (1, 7));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn jobs_do_not_displace_clients_idempotency_keys() {
    let mut cluster = Workers::start(1, 1).await;
    let table = cluster.create_table("t").await;
    let add = r#"{"queue": "q", "call": {"add": {"request": "00000000000000000000000000000001", "jobs": [{}]}}}"#;
    eventually(async || {
        let request = QueueRequest { splits: 0, partition: 1, request: add.into(), timeout_ms: 5_000 };
        match cluster.client(0).queue(request).await.unwrap().into_inner().outcome {
            Some(queue_response::Outcome::Reply(_)) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    cluster.apply(&table, PartitionId(1), key(1, 1), &[7]).await;
    cluster.stop(0).await;
    let (rows, spill) = (cluster.folder(0).join("rows"), cluster.folder(0).join("spill"));
    let options = || StoreOptions::new(256 << 20, 1, spill.clone(), Arc::new(|_: &str| {}));
    let store = eventually(async || Store::open(&rows, options())).await;
    let partition = store.partition(PartitionId(1));
    assert!(partition.value_bytes() > 0, "the job is there");
    assert_eq!(partition.keys(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_without_rows_is_remembered_and_can_be_asked_for() {
    let cluster = Workers::start(3, 1).await;
    let table = cluster.create_table("t").await;
    let written = cluster.append(&table, PartitionId(1), key(1, 1), &[]).await;
    assert!(!written.duplicate);
    for (batch, code, remembered) in [(1, refused::Code::KeyReused, 1), (2, refused::Code::KeyUnknown, 0)] {
        let part = cluster.part(&table, PartitionId(1), key(1, batch), &[]);
        let lookup = RowsPart { ask: true, body_digest: 0, data: Bytes::new(), ..part };
        let answer = cluster.send(lookup).await;
        let part_outcome::Outcome::Refused(refusal) = answer else { panic!("{answer:?}") };
        assert_eq!((refusal.code(), refusal.remembered), (code, remembered));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_answers_each_call_except_for_long_values() {
    let cluster = Workers::start(1, 2).await;
    let put = |partition, length| {
        let then = vec![Change { key: "a".into(), value: Some(vec![b'x'; length].into()) }];
        let transaction = Transaction { request: key(partition, 1), then, ..Transaction::default() };
        let part = RowsPart { partition, transaction: true, data: transaction.to_bytes(), ..RowsPart::default() };
        Call::Append(AppendRequest { parts: vec![part], timeout_ms: 10_000, admit_ms: 0 })
    };
    let get = |partition| {
        let prefix = "a".into();
        Call::Keys(KeysRequest { partition, prefix, exact: true, timeout_ms: 10_000, ..KeysRequest::default() })
    };
    let look = QueueRequest {
        splits: 0,
        partition: 1,
        request: r#"{"queue": "q", "call": "look"}"#.into(),
        timeout_ms: 10_000,
    };
    // There is no third partition.
    for (calls, expected) in [
        ([put(1, 1), put(2, 20_000), put(3, 1)], [Some("written"), Some("written"), Some("not written")]),
        ([get(1), get(2), get(3)], [Some("1 key"), None, None]),
        ([get(1), Call::Queue(look), get(3)], [Some("1 key"), Some("reply"), None]),
    ] {
        eventually(async || {
            let calls = (0..).zip(calls.clone()).map(|(number, call)| NumberedCall { number, call: Some(call) });
            let requests = futures::stream::iter([MultiplexRequest { calls: calls.collect() }]);
            let mut responses = cluster.client(0).multiplex(requests).await.unwrap().into_inner();
            let mut found = [Some("nothing"); 3];
            while let Some(MultiplexResponse { answers, .. }) = responses.message().await.unwrap() {
                for NumberedAnswer { number, answer } in answers {
                    found[number as usize] = answer.map(|answer| match answer {
                        Answer::Append(answer) => match answer.outcomes[0].outcome {
                            Some(part_outcome::Outcome::Written(_)) => "written",
                            _ => "not written",
                        },
                        Answer::Keys(answer) if answer.keys.len() == 1 => "1 key",
                        Answer::Keys(_) => "no key",
                        Answer::Queue(answer) => match answer.outcome {
                            Some(queue_response::Outcome::Reply(_)) => "reply",
                            _ => "no reply",
                        },
                        Answer::ReadIndex(_) => "read index",
                    });
                }
            }
            if found == expected { Ok(()) } else { Err(format!("{found:?}")) }
        })
        .await;
    }
}

/// Another store may lead by then, and have written the request.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_a_quorum_does_not_say_that_a_key_is_unknown() {
    let mut cluster = Workers::start(3, 1).await;
    let table = cluster.create_table("t").await;
    let part = cluster.part(&table, PartitionId(1), key(1, 1), &[]);
    let lookup = RowsPart { ask: true, body_digest: 0, data: Bytes::new(), ..part };
    let is_unknown = async |cluster: &Workers, store: usize| {
        let answer = cluster.try_send(store, lookup.clone(), Duration::from_secs(1)).await;
        matches!(answer, part_outcome::Outcome::Refused(refusal) if refusal.code() == refused::Code::KeyUnknown)
    };
    let leader = eventually(async || {
        for store in 0..3 {
            if is_unknown(&cluster, store).await {
                return Ok(store);
            }
        }
        Err("nobody leads")
    })
    .await;
    for other in (0..3).filter(|store| *store != leader) {
        cluster.stop(other).await;
    }
    assert!(!is_unknown(&cluster, leader).await);
    // It does not report itself as a leader to the operator or an alert either.
    eventually(async || match cluster.admin(leader, Method::GET, "identity").await {
        (200, text) if text.contains("\"leads\":0,") => Ok(()),
        (status, text) => Err(format!("{status} {text}")),
    })
    .await;
    let metrics = cluster.metrics(leader).await;
    let states: Vec<&str> = metrics.lines().filter(|line| line.starts_with("raft_state{")).collect();
    assert!(!states.is_empty() && states.iter().all(|state| !state.ends_with(" 3")), "{metrics}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_include_the_volumes_size_and_free_space() {
    let cluster = Workers::start(1, 1).await;
    let metrics = cluster.metrics(0).await;
    let value = |name: &str| {
        let found = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse::<f64>().ok());
        found.unwrap_or_else(|| panic!("{name}: {metrics}"))
    };
    let (size, free) = (value("raftduck_volume_bytes"), value("raftduck_volume_free_bytes"));
    assert!(size > 0.0 && free <= size, "{free} of {size}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_same_request_sent_many_times_at_once_is_written_once() {
    let cluster = Workers::start(3, 1).await;
    let table = cluster.create_table("t").await;
    let part = cluster.part(&table, PartitionId(1), key(1, 1), &[5, 6]);
    let outcomes = futures::future::join_all((0..32).map(|_| cluster.send(part.clone()))).await;
    let fresh = outcomes.iter().filter(|outcome| match outcome {
        part_outcome::Outcome::Written(written) => !written.duplicate,
        other => panic!("{other:?}"),
    });
    assert_eq!(fresh.count(), 1);
    assert_eq!(cluster.count_and_sum(1, &table).await, (2, 11));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaders_spread_out_again_after_a_store_returns() {
    let mut cluster = Workers::start(3, 6).await;
    cluster.stop(0).await;
    cluster.wait(|leaders| leaders.len() == 6).await;
    cluster.restart(0).await;
    cluster.wait(|leaders| (0..3).all(|store| leaders.values().filter(|leader| **leader == store).count() == 2)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_rows_are_refused_and_nothing_is_written() {
    let cluster = Workers::start(1, 1).await;
    let table = cluster.create_table("t").await;
    let good = cluster.part(&table, PartitionId(1), key(1, 1), &[1]);
    let bad = [
        ("a short key", RowsPart { key: vec![1; 3].into(), ..good.clone() }),
        ("another count", RowsPart { rows: 2, ..good.clone() }),
        ("garbage", RowsPart { data: vec![0xff; 64].into(), ..good.clone() }),
        ("half of it", RowsPart { data: good.data.slice(..good.data.len() / 2), ..good.clone() }),
        ("too much", RowsPart { data: vec![0; 2 << 20].into(), ..good.clone() }),
        ("a null", RowsPart { data: rows(&table, &[None]), ..good.clone() }),
    ];
    for (what, part) in bad {
        match cluster.send(part).await {
            part_outcome::Outcome::Refused(refusal) => assert_eq!(refusal.code(), refused::Code::Invalid, "{what}"),
            other => panic!("{what}: {other:?}"),
        }
    }
    assert_eq!(cluster.count_and_sum(0, &table).await, (0, 0));
}

/// Its address may have belonged to the other cluster before.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_answers_no_other_cluster_that_has_the_same_token() {
    let cluster = Workers::start(1, 1).await;
    let other = Credential::new(TOKEN);
    other.set_cluster(ClusterId(uuid::Uuid::nil()));
    let mut store = rpc::store(&cluster.address(0), &other).unwrap();
    let refused = store.watch(WatchRequest::default()).await.unwrap_err();
    assert_eq!(refused.code(), tonic::Code::FailedPrecondition, "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replicated_table_reaches_absent_and_new_stores() {
    let mut cluster = Workers::start(3, 1).await;
    let first = cluster.meta(0).await.partitions[0].replicas[0].store;
    let ids = [cluster.id(0).await, cluster.id(1).await, cluster.id(2).await];
    let away = ids.iter().position(|id| *id == first).unwrap();
    cluster.stop(away).await;
    let table = cluster.create_table_by("d", Distribution::Replicated.into()).await;
    cluster.wait(|leaders| leaders.contains_key(&2)).await;
    cluster.append(&table, PartitionId(2), key(2, 1), &[7]).await;
    cluster.restart(away).await;
    let new = cluster.add().await;
    for store in [away, new] {
        eventually(async || match cluster.count_of(store, &table, PartitionId(2)).await {
            1 => Ok(()),
            rows => Err(format!("store {store} has {rows} rows")),
        })
        .await;
    }
}

/// Its rows may be deleted between two queries of one statement.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dropped_table_is_not_taken_for_an_empty_one() {
    let cluster = Workers::start(1, 1).await;
    let table = cluster.create_table("t").await;
    let written = cluster.append(&table, PartitionId(1), key(1, 1), &[7]).await;
    let command = MetaCommand::DropTable { name: table.name.clone(), if_exists: false };
    let request = MetaRequest { command: serde_json::to_vec(&command).unwrap().into() };
    cluster.client(0).meta(request).await.unwrap();
    let later = QueryRequest {
        partitions: vec![PartitionBound { partition: 1, least_index: written.log_index }],
        consistency: Consistency::Continued.into(),
        // Prevents an answer from the cache.
        watched: vec![table.id.0],
        ..count_and_sum(&table, [PartitionId(1)])
    };
    eventually(async || {
        let mut frames = cluster.client(0).query(later.clone()).await.unwrap().into_inner();
        match frames.message().await.unwrap().unwrap().frame {
            Some(Frame::Error(error)) if error.code() == query_error::Code::CatalogChanged => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
}

/// A definition takes more bytes in the messages to watchers than in a log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_large_catalog_reaches_watchers_and_oversized_tables_are_refused() {
    let cluster = Workers::start(1, 1).await;
    cluster.create_table("t").await;
    let create = async |number: usize, bytes: usize| {
        let default = Some(format!("'{}'", "\"".repeat(bytes)));
        let columns = vec![Column { default, ..Column::new("v", ColumnType::Varchar) }];
        let name = format!("t{number}");
        let command = MetaCommand::CreateTable { name, columns, key: None, if_not_exists: false };
        let request = MetaRequest { command: serde_json::to_vec(&command).unwrap().into() };
        match MetaAnswer::from(cluster.client(0).meta(request).await.unwrap().into_inner()) {
            MetaAnswer::Judged { outcome, .. } => outcome,
            other => panic!("{other:?}"),
        }
    };
    for number in 0..10 {
        create(number, 900 << 10).await.unwrap();
    }
    assert!(matches!(create(10, 2 << 20).await, Err(MetaError::Invalid { .. })));
    let meta = cluster.meta(0).await;
    assert_eq!(meta.tables.len(), 11);
    assert!(serde_json::to_vec(&meta).unwrap().len() > rpc::MESSAGE_BYTES);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_store_at_a_time_may_restart_and_only_if_no_quorum_needs_it() {
    let mut cluster = Workers::start(3, PARTITIONS).await;
    let ids = [cluster.id(0).await, cluster.id(1).await, cluster.id(2).await];
    let request_permit = async |cluster: &Workers, through: usize, method: Method, of: usize| {
        cluster.admin(through, method, &format!("stores/{}/restart-permit", ids[of])).await
    };
    cluster.permit(1, ids[0]).await;
    let (status, text) = eventually(async || match request_permit(&cluster, 2, Method::POST, 1).await {
        // A leader that was just elected has not heard from every follower yet.
        (409, text) if text.contains("quorum_needed") => Err(text),
        answer => Ok(answer),
    })
    .await;
    assert!(status == 409 && text.contains("restart_taken"), "{status} {text}");
    cluster.stop(0).await;
    assert_eq!(request_permit(&cluster, 2, Method::DELETE, 0).await.0, 204);
    // With one store stopped, the quorum needs the other two. Leaders notice its absence after a second.
    eventually(async || match request_permit(&cluster, 2, Method::POST, 1).await {
        (409, text) if text.contains("quorum_needed") => Ok(()),
        (204, _) => {
            let (status, text) = request_permit(&cluster, 2, Method::DELETE, 1).await;
            Err(format!("granted, and given back: {status} {text}"))
        }
        (status, text) => Err(format!("{status} {text}")),
    })
    .await;
    cluster.restart(0).await;
    cluster.permit(0, ids[1]).await;
}

/// For example if all machines got new IP addresses. The partition map has only old addresses, and there is no leader
/// to change that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn stores_whose_addresses_all_changed_find_each_other() {
    let mut cluster = Workers::start(3, 2).await;
    let table = cluster.create_table("t").await;
    cluster.append(&table, PartitionId(1), key(1, 1), &[1; 10]).await;
    cluster.move_all().await;
    cluster.wait(|leaders| leaders.len() == 2).await;
    let addresses: Vec<String> = (0..3).map(|store| cluster.address(store)).collect();
    cluster.wait_meta(0, |meta| meta.stores.values().all(|info| addresses.contains(&info.address))).await;
    cluster.append(&table, PartitionId(1), key(1, 2), &[1; 10]).await;
    assert_eq!(cluster.count_of(0, &table, PartitionId(1)).await, 20);
}

/// Both would vote as the same store.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_of_a_running_stores_volume_is_refused() {
    let mut alone = Workers::start(1, 1).await;
    let was_at = alone.address(0);
    let why = alone.start_copy(0, &was_at).await;
    assert!(why.contains("another worker runs as store"), "{why}");
    // The store has moved since, and the others know its new address.
    let mut cluster = Workers::start(3, 1).await;
    let why = cluster.start_copy(0, "127.0.0.1:1").await;
    assert!(why.contains("another worker runs as store"), "{why}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_with_an_emptied_volume_cannot_join_under_its_old_id() {
    let mut cluster = Workers::start(1, 1).await;
    let new = cluster.add().await;
    let id = cluster.id(new).await;
    cluster.wait_meta(0, |meta| meta.stores.contains_key(&id)).await;
    cluster.stop(new).await;
    for entry in std::fs::read_dir(cluster.folder(new)).unwrap() {
        let path = entry.unwrap().path();
        let removed = match path.is_dir() {
            true => std::fs::remove_dir_all(&path),
            false if path.ends_with("store.json") => continue,
            false => std::fs::remove_file(&path),
        };
        // The worker's last tasks may still be closing DuckDB, which removes files of its own.
        assert!(!path.exists(), "{}: {removed:?}", path.display());
    }
    let why = cluster.start_refused(new, LEVEL).await;
    assert!(why.contains("already"), "{why}");
}
