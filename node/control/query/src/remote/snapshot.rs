//! Takes one snapshot for a statement that several stores answer, or one store in several queries.

use futures::FutureExt;
use futures::future::try_join_all;
use raftduck_model::{Feature, PartitionId, Stamp, StoreId, Table};
use raftduck_sql::Plan;
use raftduck_wire::http::Consistency;
use raftduck_wire::proto::store::query_frame::Frame;
use raftduck_wire::proto::store::{self, PartitionBound, QueryRequest, query_error};
use tokio::time::timeout_at;

use super::{StoreRefusal, encode_tables};
use crate::prepare::Query;
use crate::ship::Spread;
use crate::{Execution, Snapshot, StatementError, StatementRequest, system_tables};

impl Execution<'_> {
    /// The request with a snapshot that the plan's queries share. None if they need none, or have one.
    pub(crate) async fn with_shared_snapshot(
        self,
        query: &Query,
        plan: &Plan,
        spread: Option<&Spread>,
    ) -> Result<Option<StatementRequest>, StoreRefusal> {
        let asked = self.asked;
        let (Plan::Ship { from, .. } | Plan::PerStore { from, .. }) = plan else { return Ok(None) };
        let from = spread.map_or(from, |spread| &spread.fewest);
        let mut tables = query.tables();
        tables.retain(|table| !system_tables::contains(table.id));
        if (asked.snapshot, asked.consistency) != (Snapshot::Newest, Consistency::Linearizable)
            || tables.is_empty()
            || !self.control.view().meta.has(Feature::Transactions)
        {
            return Ok(None);
        }
        let calls = from.iter().map(|(store, partitions)| self.newest_commit(*store, partitions, &tables).boxed());
        let answers = timeout_at(asked.deadline, try_join_all(calls)).await.map_err(|_| asked.timeout_error())??;
        let snapshot = Snapshot::At(answers.iter().map(|(stamp, _)| *stamp).max().unwrap_or_default());
        let read_indexes = answers.into_iter().flat_map(|(_, read_indexes)| read_indexes).collect();
        Ok(Some(StatementRequest { snapshot, read_indexes, ..asked.clone() }))
    }

    /// The stamp of the newest commit to the tables in these partitions, and their read indexes.
    pub(crate) async fn newest_commit(
        self,
        store: StoreId,
        partitions: &[PartitionId],
        tables: &[Table],
    ) -> Result<(Stamp, Vec<PartitionBound>), StoreRefusal> {
        let elsewhere = |partitions, why| StoreRefusal::Elsewhere { store, partitions, why };
        let lost = |why: &str| elsewhere(Vec::new(), format!("store {store} did not respond: {why}"));
        let request = QueryRequest {
            tables: encode_tables(tables)?,
            partitions: partitions.iter().map(|id| PartitionBound { partition: id.0, least_index: 0 }).collect(),
            consistency: store::Consistency::Linearizable.into(),
            timeout_ms: u32::try_from(self.asked.time_left().as_millis()).unwrap_or(u32::MAX),
            snapshot_only: true,
            splits: self.asked.splits,
            ..QueryRequest::default()
        };
        let mut client = self.control.stores.client(store).ok_or_else(|| lost("it has no address"))?;
        let first = async { client.query(request).await?.into_inner().message().await };
        match first.await.map_err(|status| lost(status.message()))?.and_then(|frame| frame.frame) {
            Some(Frame::Start(start)) => Ok((Stamp(start.snapshot), start.answered)),
            Some(Frame::Error(error)) if error.code() == query_error::Code::CatalogChanged => {
                Err(StatementError::CatalogChanged(error.detail).into())
            }
            Some(Frame::Error(error)) => {
                Err(elsewhere(error.partitions.into_iter().map(PartitionId).collect(), error.detail))
            }
            _ => Err(lost("its answer has no snapshot")),
        }
    }
}
