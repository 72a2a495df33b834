//! The [`RowStore`] of a store, kept in DuckDB.

mod answers;
pub(crate) mod given;
mod partition;
mod query;
mod schemas;
pub(crate) mod tier;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use raftduck_duckdb::CreateError;
use raftduck_engine::Store;
use raftduck_model::{LogIndex, Part, PartitionId, Table};
use raftduck_replica::Tier;
use raftduck_replica::{InvalidRows, PartitionRows, QueryAnswer, RowStore, Statement, TableError};
use raftduck_rows::{batch, values};
use raftduck_wire::http::Space;
use raftduck_wire::proto::store::query_frame::Frame;
use raftduck_wire::proto::store::{PartitionBound, QueryError, QueryFrame, RowsPart};
use tokio::sync::watch;

use self::answers::AnswerCache;
use self::partition::EnginePartition;
use self::schemas::SchemaCache;
use self::tier::EngineTier;

pub(crate) struct EngineRows {
    engine: Store,
    answer_cache: AnswerCache,
    schemas: SchemaCache,
    space: watch::Receiver<Space>,
    tier: EngineTier,
}

impl EngineRows {
    /// `answer_bytes` limits the cache of answers. `space` says how full the volume is.
    pub(crate) fn new(tier: EngineTier, answer_bytes: usize, space: watch::Receiver<Space>) -> Self {
        let (engine, answer_cache) = (tier.engine.clone(), AnswerCache::new(answer_bytes));
        Self { engine, answer_cache, schemas: SchemaCache::default(), space, tier }
    }
}

impl RowStore for EngineRows {
    fn partition(&self, partition: PartitionId) -> Arc<dyn PartitionRows> {
        Arc::new(EnginePartition { engine: self.engine.clone(), partition, space: self.space.clone() })
    }

    fn has(&self, partition: PartitionId) -> bool {
        self.engine.has(partition)
    }

    fn stored_bytes(&self) -> u64 {
        self.engine.stats().file_bytes.saturating_sub(self.engine.free_bytes())
    }

    fn damage_reason(&self, partition: PartitionId) -> Option<String> {
        self.engine.inconsistent(partition)
    }

    fn damaged(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.engine.damage().found())
    }

    fn remove(&self, partition: PartitionId) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move { self.engine.remove(partition).await.map_err(io::Error::other) })
    }

    fn try_table<'a>(&'a self, table: &'a Arc<Table>) -> BoxFuture<'a, Result<(), TableError>> {
        Box::pin(async move { self.engine.try_table(table).await.map_err(table_error) })
    }

    fn try_conversion(&self, part: &Part, sent: &Table, table: Arc<Table>) -> BoxFuture<'_, Result<(), TableError>> {
        let tried = self.engine.try_conversion(table, sent.version, part.data.clone());
        Box::pin(async move { tried.await.map_err(table_error) })
    }

    fn unpacked_bytes(&self, data: &Bytes) -> Result<usize, InvalidRows> {
        batch::unpacked_bytes(data).map_err(|error| InvalidRows(error.to_string()))
    }

    fn unapplied_limit(&self) -> usize {
        self.engine.unapplied_limit()
    }

    fn check(&self, part: &RowsPart, table: &Table) -> Result<(), InvalidRows> {
        let partition = PartitionId(part.partition);
        let rows = batch::decode(part.data.clone(), &self.schemas.of_table(table))
            .map_err(|error| InvalidRows(format!("rows of partition {partition}: {error}")))?;
        values::check(&rows).map_err(|error| InvalidRows(format!("rows of partition {partition}: {error}")))?;
        if rows.num_rows() != part.rows as usize {
            return Err(InvalidRows(format!("{} rows announced, {} sent", part.rows, rows.num_rows())));
        }
        let mut columns = table.columns.iter().zip(rows.columns());
        match columns.find(|(column, values)| !column.nullable && values.null_count() > 0) {
            Some((column, _)) => Err(InvalidRows(format!("column {:?} is NOT NULL", column.name))),
            None => Ok(()),
        }
    }

    fn tier(&self) -> Option<&dyn Tier> {
        Some(&self.tier)
    }

    fn query(&self, statement: Statement) -> BoxFuture<'_, Result<QueryAnswer, QueryError>> {
        Box::pin(query::query(&self.engine, &self.answer_cache, statement))
    }
}

fn table_error(error: CreateError) -> TableError {
    match error {
        CreateError::Scratch(error) => TableError::Untried(error.to_string()),
        error => TableError::Impossible(error.to_string()),
    }
}

fn bounds(indexes: &BTreeMap<PartitionId, LogIndex>) -> Vec<PartitionBound> {
    indexes.iter().map(|(id, index)| PartitionBound { partition: id.0, least_index: index.0 }).collect()
}

fn frame(content: Frame) -> QueryFrame {
    QueryFrame { frame: Some(content) }
}
