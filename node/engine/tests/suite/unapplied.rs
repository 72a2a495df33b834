//! Queries that read rows from log entries, which may or may not be applied.

use arrow::array::RecordBatch;
use raftduck_engine::QuerySpec;
use raftduck_model::{Append, ColumnType, CommandBody, CommittedAppend, LogIndex, PartitionId, Payload, Table};

use crate::support::types::all_types;
use crate::support::*;

fn entry(table: &Table, partition: u32, index: u64, parts: &[RecordBatch]) -> (PartitionId, LogIndex, Append) {
    let parts = (0..).zip(parts).map(|(place, rows)| part(u128::from(index) * 100 + place, rows)).collect();
    (PartitionId(partition), LogIndex(index), Append { table: table.id, version: table.version, parts })
}

fn committed((partition, index, append): &(PartitionId, LogIndex, Append)) -> CommittedAppend {
    CommittedAppend::new(*partition, *index, append.clone(), &[])
}

#[tokio::test]
async fn rows_are_read_once_and_have_the_ids_that_they_will_get() {
    let ((_folder, store), table) = (fresh(), events());
    let mut with_ids = table.clone();
    let ids = [("_part", ColumnType::UInteger), ("_idx", ColumnType::UBigInt), ("_ord", ColumnType::UInteger)];
    with_ids.columns.extend(ids.map(|(name, kind)| column(name, kind)));
    let unapplied = [
        entry(&table, 1, 3, &[rows(0, 3), rows(3, 0), rows(3, 2_500)]),
        entry(&table, 2, 3, &[rows(3_000, 2)]),
        entry(&table, 1, 4, &[rows(4_000, 1)]),
    ];
    let sql = "SELECT * FROM events ORDER BY k";
    let read = || {
        text_of(
            &store,
            QuerySpec { unapplied: unapplied.iter().map(committed).collect(), ..spec(sql, &[with_ids.clone()]) },
        )
    };
    for partition in [1, 2] {
        apply(&store, partition, 1, Payload::Blank).await;
    }
    let mut results = vec![read().await];
    for partition in [1, 2] {
        apply(&store, partition, 2, set_schema(&table)).await;
    }
    for (partition, index, append) in &unapplied {
        results.push(read().await);
        apply(&store, partition.0, index.0, command(0, CommandBody::Append(append.clone()))).await;
    }
    results.push(read().await);
    let applied = text(&store, sql, std::slice::from_ref(&with_ids)).await;
    assert_eq!(applied.len(), 2_506);
    assert!(results.iter().all(|result| *result == applied));
}

#[tokio::test]
async fn values_and_types_are_those_of_applied_rows() {
    let ((_folder, store), (all, values)) = (fresh(), all_types());
    let table = Table { columns: all.columns, ..events() };
    let unapplied = entry(&table, 1, 2, std::slice::from_ref(&values));
    apply(&store, 1, 1, set_schema(&table)).await;
    let query = spec("SELECT *, typeof(COLUMNS(*)) FROM events", std::slice::from_ref(&table));
    let before = text_of(&store, QuerySpec { unapplied: vec![committed(&unapplied)], ..query.clone() }).await;
    apply(&store, 1, 2, command(0, CommandBody::Append(unapplied.2))).await;
    assert_eq!((before.len(), before), (values.num_rows(), text_of(&store, query).await));
}
