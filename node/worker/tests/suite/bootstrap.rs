//! Bootstrapping clusters, and requests that are refused.

use raftduck_model::{ClusterId, PartitionId};
use raftduck_wire::proto::store::WatchRequest;
use reqwest::Method;
use serde_json::json;
use uuid::Uuid;

use crate::support::{Workers, eventually, key};

/// Asks a store to bootstrap a cluster from the stores at these addresses.
async fn bootstrap(workers: &Workers, through: usize, cluster: ClusterId, stores: &[String]) -> (u16, String) {
    let body = json!({"cluster_uuid": cluster, "stores": stores, "partitions": 1, "replication": 2});
    workers.admin_with(through, Method::POST, "bootstrap", Some(body)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_bootstrap_leaves_the_stores_free() {
    let workers = Workers::start_empty(2);
    let [first, second] = [0, 1].map(|store| workers.address(store));
    // The first store again, under another address.
    let twice = first.replace("127.0.0.1", "0.0.0.0");
    for (other, wanted) in [(twice, 409), (second, 204)] {
        // Each attempt has another cluster UUID, which a store that already joined a cluster would refuse.
        let (status, text) = bootstrap(&workers, 0, ClusterId(Uuid::now_v7()), &[first.clone(), other]).await;
        assert_eq!(status, wanted, "{text}");
    }
}

/// Otherwise it would be mistaken for the lost store, and the cluster could never replace that one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_store_cannot_bootstrap_an_existing_cluster_again() {
    let mut cluster = Workers::start(3, 1).await;
    let table = cluster.create_table("t").await;
    cluster.append(&table, PartitionId(1), key(1, 1), &[7]).await;
    let (uuid, lost) = (cluster.meta(1).await.cluster.unwrap(), cluster.id(0).await);
    cluster.lose(0).await;
    let new = cluster.add_empty();
    let [first, second, third] = [new, 1, 2].map(|store| cluster.address(store));
    let (status, text) = bootstrap(&cluster, new, uuid, &[first.clone(), second.clone(), third.clone()]).await;
    assert!(status == 409 && text.contains(&format!("--join {second}")), "{status} {text}");

    // Another member lets it join, and it gets the lost store's replicas.
    let (status, text) = bootstrap(&cluster, 1, uuid, &[second, third, first]).await;
    assert_eq!(status, 204, "{text}");
    let (status, text) = cluster.admin(1, Method::POST, &format!("stores/{lost}/retire")).await;
    assert_eq!(status, 204, "{text}");
    cluster.wait_meta(new, |meta| meta.retired.contains(&lost) && meta.is_fully_replicated()).await;
    cluster.wait_rows(new, &table, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_store_says_that_it_belongs_to_no_cluster() {
    let workers = Workers::start_empty(1);
    eventually(async || match workers.client(0).watch(WatchRequest::default()).await {
        Err(status) if status.message() == "this store belongs to no cluster yet" => Ok(()),
        Err(status) => Err(status.to_string()),
        Ok(_) => Err("the store answers".to_owned()),
    })
    .await;
}
