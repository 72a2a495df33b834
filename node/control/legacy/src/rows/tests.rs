//! Tests complete writes against fake stores that remember keys. Here, the table's version determines how a body is
//! split: with more columns, rows are larger, and a partition's rows are split into more parts.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::time::Duration;

use bytes::Bytes;
use raftduck_cluster::route::testkit::{Cluster, Fault, cluster};
use raftduck_cluster::route::{Chunk, Failure, SplitError};
use raftduck_cluster::testkit;
use raftduck_model::hash::{KeyValue, partition_of};
use raftduck_model::{ColumnType, Distribution, OnConflict, PartitionId, SchemaVersion};
use raftduck_request::meter::Meter;

use super::*;

/// A table with as many columns as its version number.
pub(crate) fn table(version: u32) -> Arc<Table> {
    let columns = (1..=version).map(|number| testkit::column(&format!("c{number}"), ColumnType::BigInt)).collect();
    Arc::new(Table { version: SchemaVersion(version), ..testkit::table(columns) })
}

/// 12 rows of partition 2, in as many chunks as the table has columns.
pub(crate) fn cut(version: u32) -> Vec<Chunk> {
    cut_for(&[2], version)
}

fn cut_for(partitions: &[u32], version: u32) -> Vec<Chunk> {
    let chunk = |partition, ordinal| Chunk {
        partition: PartitionId(partition),
        ordinal,
        count: version,
        rows: 12 / version,
        data: Bytes::from_static(b"rows"),
    };
    partitions.iter().flat_map(|partition| (0..version).map(move |ordinal| chunk(*partition, ordinal))).collect()
}

/// Writes 12 rows to each of these partitions, through a gateway that knows this version of the table.
async fn send(
    cluster: &Cluster,
    table: Arc<Table>,
    key: Option<&str>,
    body: u64,
    partitions: &[u32],
) -> Result<RowsAnswer, WriteError> {
    cluster.tell(&table);
    let meter = Meter::default();
    // Less than an attempt's timeout, but enough for every answer on a busy machine.
    let deadline = meter.arrived() + Duration::from_millis(1_900);
    let request =
        Write { target: Target::Table(table), key, within: None, digest: BodyDigest(body << 32), meter, deadline };
    let read = |splitter: Splitter| async move { Ok(cut_for(partitions, splitter.table.version.0)) };
    write(&cluster.control(), request, OnConflict::Fail.into(), read).await.map(|(answer, _)| answer)
}

#[tokio::test]
async fn a_write_without_a_key_only_calls_the_leaders_of_its_partitions() {
    let cluster = cluster().await;
    assert_eq!(send(&cluster, table(1), None, 1, &[1, 3]).await.unwrap().rows, 24);
    let truth = cluster.truth.lock();
    assert_eq!((truth.calls.len(), truth.written.len()), (2, 2));
}

#[tokio::test]
async fn the_answer_names_the_key_that_completes_a_write_though_none_was_sent_and_a_column_was_added_since() {
    let cluster = cluster().await;
    cluster.always(2, Fault::WriteAndFreeze);
    let error = send(&cluster, table(2), None, 1, &[1, 2, 3]).await.unwrap_err();
    let WriteError::Append { error, key: Some(key), created: false } = error else { panic!("{error:?}") };
    assert_eq!(error.failed, BTreeMap::from([(PartitionId(3), Failure::Unknown)]));
    cluster.truth.lock().always.clear();
    let answer = send(&cluster, table(3), Some(&key), 1, &[1, 2, 3]).await.unwrap();
    assert_eq!((answer.rows, answer.duplicate), (36, true));
    assert_eq!(cluster.truth.lock().rows(), 36);
}

#[tokio::test]
async fn another_body_under_a_key_is_refused_before_any_partition_has_rows_of_it() {
    let cluster = cluster().await;
    send(&cluster, table(1), Some("k"), 1, &[2]).await.unwrap();
    for version in [1, 2] {
        let error = send(&cluster, table(version), Some("k"), 2, &[1, 2, 3]).await.unwrap_err();
        assert!(matches!(error, WriteError::KeyReused), "{error:?}");
    }
    assert_eq!(cluster.truth.lock().rows(), 12);
}

#[tokio::test]
async fn a_load_that_cannot_be_read_makes_no_table() {
    let cluster = cluster().await;
    let target = Target::New { name: "new".to_owned(), columns: table(1).columns.clone(), key: Some(0) };
    let meter = Meter::default();
    let deadline = meter.arrived() + Duration::from_secs(10);
    let request = Write { target, key: Some("k"), within: None, digest: BodyDigest(1), meter, deadline };
    let read = |_: Splitter| async { Err(WriteError::Split(SplitError::RowTooLarge { row: 1, most: 1 })) };
    let error =
        write(&cluster.control(), request, OnConflict::Fail.into(), read).await.map(|(answer, _)| answer).unwrap_err();
    assert!(matches!(error, WriteError::Split(SplitError::RowTooLarge { .. })), "{error:?}");
    assert!(cluster.truth.lock().calls.is_empty());
}

/// The partition that the key "k" chooses, and the next one.
fn places() -> [u32; 2] {
    let home = partition_of(KeyValue::Text("k"), NonZeroU32::new(3).unwrap()).0;
    [home, home % 3 + 1]
}

/// A table without a partition key, so that a request's rows stay together.
fn together(version: u32) -> Arc<Table> {
    Arc::new(Table { distribution: Distribution::Random, ..table(version).as_ref().clone() })
}

#[tokio::test]
async fn without_a_partition_key_the_first_rows_register_the_key() {
    let cluster = cluster().await;
    let places = places();
    send(&cluster, together(1), Some("k"), 1, &places[..1]).await.unwrap();
    assert_eq!(cluster.truth.lock().calls.len(), 1);
    let again = send(&cluster, together(1), Some("k"), 1, &places[..1]).await.unwrap();
    assert!(again.duplicate);
    for version in [1, 2] {
        let error = send(&cluster, together(version), Some("k"), 2, &places).await.unwrap_err();
        assert!(matches!(error, WriteError::KeyReused), "{error:?}");
    }
    assert_eq!(cluster.truth.lock().rows(), 12);
}

#[tokio::test]
async fn without_a_partition_key_a_repetition_after_a_column_was_added_is_split_as_at_first() {
    let cluster = cluster().await;
    let places = places();
    // The first rows are written, and the others perhaps.
    cluster.always(places[1] as usize - 1, Fault::WriteAndFreeze);
    send(&cluster, together(2), Some("k"), 1, &places).await.unwrap_err();
    cluster.truth.lock().always.clear();
    let answer = send(&cluster, together(3), Some("k"), 1, &places).await.unwrap();
    assert_eq!((answer.rows, answer.duplicate), (24, true));
    assert_eq!(cluster.truth.lock().rows(), 24);
}

/// Each partition forgets keys by itself. If the error said that nothing was written, the client would send the rows
/// again.
#[tokio::test]
async fn written_rows_are_reported_if_only_another_partition_knows_the_key_for_another_body() {
    let cluster = cluster().await;
    let places = places();
    send(&cluster, together(1), Some("k"), 1, &places).await.unwrap();
    cluster.truth.lock().written.retain(|(partition, _), _| *partition != places[0]);
    let error = send(&cluster, together(1), Some("k"), 2, &places).await.unwrap_err();
    let WriteError::Append { error, .. } = error else { panic!("{error:?}") };
    assert_eq!(error.written, [PartitionId(places[0])]);
}
