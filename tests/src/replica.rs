//! Queries the replicas of one store, without a gateway.

use anyhow::{Context, Result, bail};
use raftduck_model::Table;
use raftduck_wire::credential::Credential;
use raftduck_wire::http::TableInfo;
use raftduck_wire::proto::store::query_frame::Frame;
use raftduck_wire::proto::store::{Consistency, PartitionBound, QueryRequest};
use raftduck_wire::rpc;

use crate::launch;

#[derive(Debug, Default)]
pub(crate) struct ReplicaResult {
    /// The first partition's applied index at which its replica ran the query.
    pub index: Option<u64>,
    /// The rows, as the store encoded them.
    pub batches: Vec<Vec<u8>>,
    rows: u64,
}

/// Runs `sql` on one store's replica of a partition. Returns the encoded rows and the applied index at which they were
/// read. Replicas with the same index must return the same bytes.
pub(crate) async fn query(
    address: &str,
    table: &TableInfo,
    partition: u32,
    splits: u32,
    sql: &str,
) -> Result<ReplicaResult> {
    let result = read(address, table, &[partition], splits, sql, Consistency::Stale).await;
    result.with_context(|| format!("{address}, partition {partition}"))
}

/// The number of committed rows that meet `condition`. The store must have a replica of each of the `partitions`.
///
/// Faults between gateways and workers do not affect this, so a test can watch what they cause.
pub async fn count(address: &str, table: &TableInfo, partitions: u32, condition: &str) -> Result<u64> {
    let sql = format!("SELECT 1 FROM {} WHERE {condition}", table.name);
    let all: Vec<u32> = (1..=partitions).collect();
    Ok(read(address, table, &all, 0, &sql, Consistency::Linearizable).await.context(address.to_owned())?.rows)
}

async fn read(
    address: &str,
    table: &TableInfo,
    partitions: &[u32],
    splits: u32,
    sql: &str,
    consistency: Consistency,
) -> Result<ReplicaResult> {
    let mut store = rpc::store(address, &Credential::new(launch::CLUSTER_TOKEN))?;
    let request = QueryRequest {
        sql: sql.to_owned(),
        tables: vec![serde_json::to_vec(&model_table(table)?)?.into()],
        partitions: partitions.iter().map(|&partition| PartitionBound { partition, least_index: 0 }).collect(),
        consistency: consistency.into(),
        timeout_ms: 20_000,
        splits,
        ..QueryRequest::default()
    };
    let mut frames = store.query(request).await.context("asking a replica")?.into_inner();
    let mut reading = ReplicaResult::default();
    while let Some(frame) = frames.message().await.context("reading a replica's answer")? {
        match frame.frame {
            Some(Frame::Start(start)) => {
                let first = start.answered.iter().find(|bound| Some(&bound.partition) == partitions.first());
                reading.index = first.map(|bound| bound.least_index);
            }
            Some(Frame::Batch(batch)) => reading.batches.push(batch.to_vec()),
            Some(Frame::End(end)) => return Ok(ReplicaResult { rows: end.rows, ..reading }),
            Some(Frame::Error(error)) => bail!("{}", error.detail),
            None => {}
        }
    }
    bail!("the answer has no end")
}

fn model_table(info: &TableInfo) -> Result<Table> {
    let columns = info.columns.iter().map(|column| {
        Ok(raftduck_model::Column {
            nullable: column.nullable,
            default: column.default.clone(),
            ..raftduck_model::Column::new(
                column.name.clone(),
                column.kind.parse().map_err(|_| anyhow::anyhow!("column type {:?}", column.kind))?,
            )
        })
    });
    let key = info.columns.iter().position(|column| Some(&column.name) == info.partition_key.as_ref());
    Ok(Table {
        id: raftduck_model::TableId(info.id),
        name: info.name.clone(),
        version: raftduck_model::SchemaVersion(info.version),
        columns: columns.collect::<Result<_>>()?,
        distribution: key.into(),
        ..Table::default()
    })
}
