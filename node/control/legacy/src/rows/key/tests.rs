//! Tests a request and its repetitions against fake stores that remember keys.

use std::time::Duration;

use raftduck_cluster::route::PermanentFailure;
use raftduck_cluster::route::testkit::{Cluster, Fault, cluster};
use raftduck_model::TableId;
use raftduck_wire::proto::store::refused::Code;

use super::*;
use crate::rows::tests::{cut, table};

async fn read(table: Arc<Table>) -> Result<Vec<Chunk>, WriteError> {
    Ok(cut(table.version.0))
}

/// Sends a request that is parsed by this version of the table. The catalog has that version, unless it has another
/// one.
async fn comes(cluster: &Cluster, key: &str, body: u64, version: u32) -> Result<(u32, Vec<Chunk>), WriteError> {
    comes_as(cluster, key, body, version, Ok(cut(version))).await
}

async fn comes_as(
    cluster: &Cluster,
    key: &str,
    body: u64,
    version: u32,
    now: Result<Vec<Chunk>, WriteError>,
) -> Result<(u32, Vec<Chunk>), WriteError> {
    cluster.publish.send_modify(|view| {
        let known = Arc::make_mut(&mut Arc::make_mut(view).meta);
        known.tables.entry(TableId(1)).or_insert_with(|| (*table(version)).clone());
    });
    let keyed = KeyedRequest {
        control: &cluster.control(),
        home: PartitionId(2),
        key,
        body: BodyDigest(body << 32),
        deadline: Instant::now() + Duration::from_secs(10),
    };
    let (table, chunks) = keyed.original_split(table(version), now, &|table: &Arc<Table>| read(table.clone())).await?;
    Ok((table.version.0, chunks))
}

#[tokio::test]
async fn a_request_that_is_repeated_after_a_column_was_added_is_split_as_at_first() {
    let cluster = cluster().await;
    assert_eq!(comes(&cluster, "k", 1, 2).await.unwrap(), (2, cut(2)));
    assert_eq!(comes(&cluster, "k", 1, 3).await.unwrap(), (2, cut(2)));
    assert_eq!(comes(&cluster, "other", 1, 3).await.unwrap(), (3, cut(3)));
}

#[tokio::test]
async fn a_request_that_another_gateway_parsed_by_a_newer_table_waits_for_that_version() {
    let cluster = cluster().await;
    comes(&cluster, "k", 1, 3).await.unwrap();
    cluster.tell(&table(2));
    let hears = async {
        tokio::task::yield_now().await;
        cluster.tell(&table(4));
    };
    let (comes, ()) = tokio::join!(comes(&cluster, "k", 1, 2), hears);
    assert_eq!(comes.unwrap(), (3, cut(3)));
}

#[tokio::test]
async fn a_gateway_that_does_not_hear_of_the_newer_table_does_not_advise_to_bootstrap_the_cluster() {
    let cluster = cluster().await;
    cluster.tell(&table(2));
    let (control, deadline) = (cluster.control(), Instant::now());
    let keyed = KeyedRequest { control: &control, home: PartitionId(2), key: "k", body: BodyDigest(1), deadline };
    let error = keyed.table_at(&table(2), SchemaVersion(3)).await.unwrap_err();
    assert!(matches!(error, WriteError::Catalog(_)), "{error:?}");
}

#[tokio::test]
async fn a_body_that_no_longer_parses_is_parsed_by_the_original_table_version() {
    let cluster = cluster().await;
    let unreadable = || Err(WriteError::NotReady);
    comes(&cluster, "k", 1, 1).await.unwrap();
    assert_eq!(comes_as(&cluster, "k", 1, 2, unreadable()).await.unwrap(), (1, cut(1)));
    // For a new key, the body's own error is returned, and the key remains free.
    let error = comes_as(&cluster, "new", 1, 2, unreadable()).await.unwrap_err();
    assert!(matches!(error, WriteError::NotReady), "{error:?}");
    assert_eq!(comes(&cluster, "new", 2, 2).await.unwrap(), (2, cut(2)));
}

#[tokio::test]
async fn a_body_that_no_longer_parses_waits_for_the_partition_that_knows_its_key() {
    let cluster = cluster().await;
    comes(&cluster, "k", 1, 1).await.unwrap();
    // This takes about a second, like an election.
    cluster.inject(1, [Fault::Refuse(Code::Busy); 12]);
    assert_eq!(comes_as(&cluster, "k", 1, 2, Err(WriteError::NotReady)).await.unwrap(), (1, cut(1)));
}

#[tokio::test]
async fn a_generated_key_contains_its_fingerprint() {
    let cluster = cluster().await;
    let key = Fingerprint::new(SchemaVersion(2), BodyDigest(1 << 32), &cut(2)).generate_key(&name(None));
    assert_eq!(comes(&cluster, &key, 1, 3).await.unwrap(), (2, cut(2)));
    let error = comes(&cluster, &key, 2, 3).await.unwrap_err();
    assert!(matches!(error, WriteError::KeyReused), "{error:?}");
    assert!(cluster.truth.lock().calls.is_empty());
}

#[tokio::test]
async fn a_release_that_splits_rows_differently_writes_nothing() {
    let cluster = cluster().await;
    let before = Ok(vec![Chunk { rows: 7, ..cut(1).remove(0) }]);
    comes_as(&cluster, "k", 1, 1, before).await.unwrap();
    let error = comes(&cluster, "k", 1, 1).await.unwrap_err();
    assert!(matches!(error, WriteError::SplitDifferently), "{error:?}");
}

#[tokio::test]
async fn a_request_whose_key_could_not_be_registered_has_written_nothing() {
    let cluster = cluster().await;
    (0..3).for_each(|store| cluster.always(store, Fault::Refuse(Code::DiskFull)));
    let error = comes(&cluster, "k", 1, 1).await.unwrap_err();
    let WriteError::Unwritten(error) = error else { panic!("{error:?}") };
    let full = |failure: &Failure| matches!(failure, Failure::Final(PermanentFailure::DiskFull(_)));
    assert!(error.written.is_empty() && error.failed.values().all(full), "{error:?}");
}
