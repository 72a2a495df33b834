//! A partition between the division of its rows and its cut, and its halves afterwards.

use std::time::Duration;

use raftduck_engine::{QuerySpec, Store};
use raftduck_model::hash::{KeyValue, key_hash};
use raftduck_model::{CommandBody, PartitionId, Split};
use tokio::time::timeout;

use crate::support::snapshot::{ONE, moved, source, state, wider};
use crate::support::*;

const SPLIT: Split = Split { number: 1, parent: ONE, child: PartitionId(4), bit: 0 };

async fn keys(store: &Store, partition: PartitionId) -> Vec<i64> {
    let query = QuerySpec { partitions: Some(vec![partition]), ..spec("SELECT k FROM events ORDER BY k", &[wider()]) };
    text_of(store, query).await.iter().map(|key| key.parse().unwrap()).collect()
}

#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn replicas_have_the_same_halves_however_far_they_were_prepared() {
    let ((folder, prepared, _), (_folder, unprepared, _)) = (source().await, source().await);
    prepared.prepare_split(SPLIT).await.unwrap();
    assert!(number(&prepared, "SELECT count(*) FROM store.main.t1 WHERE _part = 4", &[]).await > 1_000);
    prepared.checkpoint().await.unwrap();
    let prepared = reopen(prepared, folder.path());
    let (_copy, copied) = moved(&prepared).await;

    let all: Vec<i64> = (100..3_005).chain(5_000..5_500).chain(6_000..6_007).chain(9_000..9_050).collect();
    let halves: (Vec<i64>, Vec<i64>) =
        all.iter().partition(|key| SPLIT.moves(key_hash(KeyValue::Integer((**key).into()))));
    for store in [&unprepared, &prepared, &copied] {
        let change = rewrite(part(77, &rows(9_000, 50)), (0..100).map(|place| (6, place)).collect());
        apply(store, 1, 11, command(12, change)).await;
        assert_eq!(keys(store, ONE).await, all);
        for index in [12, 13] {
            apply(store, 1, index, command(13, CommandBody::Cut(SPLIT))).await;
            assert_eq!((keys(store, SPLIT.child).await, keys(store, ONE).await), halves);
        }
        for half in [1, 4] {
            assert_eq!(state(store, half).await, state(&unprepared, half).await);
        }
    }
    assert_eq!(state(&reopen(prepared, folder.path()), 4).await, state(&unprepared, 4).await);
}

#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn an_install_and_a_removal_take_divided_rows_too() {
    let (_folder, store, _) = source().await;
    let (before, exported) = (state(&store, 1).await, store.export(ONE).await.unwrap());
    let stored = async || number(&store, "SELECT count(*) FROM store.main.t1 WHERE _part <> 2", &[]).await;
    store.prepare_split(SPLIT).await.unwrap();
    store.install(ONE, &exported.folder).await.unwrap();
    assert_eq!((state(&store, 1).await, stored().await), (before, 3_512));
    store.prepare_split(SPLIT).await.unwrap();
    store.remove(ONE).await.unwrap();
    assert_eq!(stored().await, 0);
}

#[tokio::test]
async fn checkpoints_wait_for_an_expected_cut_but_not_for_ever() {
    let ((_folder, store, _), short, long) = (source().await, Duration::from_millis(300), Duration::from_secs(60));
    store.expect_cut(10 * long).await;
    assert!(timeout(short, store.checkpoint()).await.is_err());
    apply(&store, 1, 11, command(12, CommandBody::Cut(SPLIT))).await;
    timeout(long, store.checkpoint()).await.unwrap().unwrap();
    store.expect_cut(short).await;
    store.expect_cut(10 * long).await;
    timeout(long, store.checkpoint()).await.unwrap().unwrap();
}
