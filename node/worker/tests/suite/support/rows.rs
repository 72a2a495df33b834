//! Tables, rows and queries, sent as a gateway would send them.

use std::sync::Arc;
use std::time::Duration;

use arrow::array::{AsArray, Int64Array, RecordBatch};
use arrow::datatypes::Int64Type;
use bytes::Bytes;
use raftduck_model::meta::{MetaCommand, MetaReply};
use raftduck_model::{Column, ColumnType, KeyDigest, PartitionId, Table};
use raftduck_rows::{arrow_schema, batch};
use raftduck_wire::proto::store::{
    AppendRequest, MetaRequest, PartitionBound, QueryEnd, QueryRequest, RowsPart, Written, part_outcome, query_frame,
};
use raftduck_wire::rpc::MetaAnswer;

use super::{Workers, eventually};

impl Workers {
    /// Creates a table with one BIGINT column that is NOT NULL.
    pub(crate) async fn create_table(&self, name: &str) -> Arc<Table> {
        self.create_table_by(name, Some(0)).await
    }

    /// Like [`Self::create_table`], with another [`Table::key`].
    pub(crate) async fn create_table_by(&self, name: &str, key: Option<usize>) -> Arc<Table> {
        let columns = vec![Column { nullable: false, ..Column::new("v", ColumnType::BigInt) }];
        let command = MetaCommand::CreateTable { name: name.into(), columns, key, if_not_exists: true };
        let request = MetaRequest { command: serde_json::to_vec(&command).unwrap().into() };
        eventually(async || {
            for store in 0..self.0.len() {
                let answer = self.client(store).meta(request.clone()).await.map(|answer| answer.into_inner().into());
                if let Ok(MetaAnswer::Judged { outcome: Ok(MetaReply::Table { table }), .. }) = answer {
                    return Ok(Arc::new(table));
                }
            }
            Err("no meta leader")
        })
        .await
    }

    pub(crate) fn part(&self, table: &Table, partition: PartitionId, key: KeyDigest, values: &[i64]) -> RowsPart {
        let values: Vec<Option<i64>> = values.iter().copied().map(Some).collect();
        RowsPart {
            partition: partition.0,
            table: table.id.0,
            schema_version: table.version.0,
            key: key.0.to_le_bytes().to_vec().into(),
            body_digest: 1,
            rows: values.len() as u32,
            data: rows(table, &values),
            ..RowsPart::default()
        }
    }

    /// Sends one part to one store, without retries.
    pub(crate) async fn try_send(&self, store: usize, part: RowsPart, wait: Duration) -> part_outcome::Outcome {
        let request = AppendRequest { parts: vec![part], timeout_ms: wait.as_millis() as u32, admit_ms: 0 };
        let response = self.client(store).append(request).await.unwrap().into_inner();
        response.outcomes.into_iter().next().unwrap().outcome.unwrap()
    }

    /// Sends one part to its partition's leader, and repeats it with the same key until it is written or refused for a
    /// lasting reason.
    pub(crate) async fn send(&self, part: RowsPart) -> part_outcome::Outcome {
        eventually(async || {
            for store in (0..self.0.len()).filter(|store| self.0[*store].running.is_some()) {
                let outcome = self.try_send(store, part.clone(), Duration::from_secs(1)).await;
                let again = match &outcome {
                    part_outcome::Outcome::NotLeader(_) => true,
                    part_outcome::Outcome::Refused(refusal) => {
                        use raftduck_wire::proto::store::refused::Code;
                        matches!(refusal.code(), Code::UnknownOutcome | Code::SchemaBehind | Code::Busy)
                    }
                    part_outcome::Outcome::Written(_) => false,
                };
                if !again {
                    return Ok(outcome);
                }
            }
            Err("nobody takes the rows")
        })
        .await
    }

    pub(crate) async fn append(
        &self,
        table: &Table,
        partition: PartitionId,
        key: KeyDigest,
        values: &[i64],
    ) -> Written {
        match self.send(self.part(table, partition, key, values)).await {
            part_outcome::Outcome::Written(written) => written,
            other => panic!("{other:?}"),
        }
    }

    /// Like [`Self::append`], and waits until the first store has applied the rows. Until then, queries may read them
    /// from their entry.
    pub(crate) async fn apply(&self, table: &Table, partition: PartitionId, key: KeyDigest, values: &[i64]) -> Written {
        let written = self.append(table, partition, key, values).await;
        let series = format!("raft_last_applied{{group=\"{partition}\"}} ");
        eventually(async || {
            let metrics = self.metrics(0).await;
            let applied = metrics.lines().find_map(|line| line.strip_prefix(&series)?.parse::<u64>().ok());
            if applied >= Some(written.log_index) { Ok(()) } else { Err(format!("{applied:?} is applied")) }
        })
        .await;
        written
    }

    /// Waits until the store counts this many rows over all partitions.
    pub(crate) async fn wait_rows(&self, store: usize, table: &Table, rows: i64) {
        eventually(async || match self.count_and_sum(store, table).await.0 {
            found if found == rows => Ok(()),
            found => Err(format!("store {store} counts {found} rows of {}, not {rows}", table.name)),
        })
        .await;
    }

    /// `count(*)` and `sum(v)` over all partitions, as one store answers them.
    pub(crate) async fn count_and_sum(&self, store: usize, table: &Table) -> (i64, i64) {
        let partitions = (1..=self.partitions().await).map(PartitionId);
        self.query(store, &count_and_sum(table, partitions)).await.0
    }

    /// `count(*)` of one partition, as one store answers it.
    pub(crate) async fn count_of(&self, store: usize, table: &Table, partition: PartitionId) -> i64 {
        self.query(store, &count_and_sum(table, [partition])).await.0.0
    }

    /// Sends a query whose result has two BIGINT columns. Returns the first row of the last batch, and the final frame.
    pub(crate) async fn query(&self, store: usize, request: &QueryRequest) -> ((i64, i64), QueryEnd) {
        eventually(async || self.try_query(store, request).await.ok_or(format!("store {store} does not answer"))).await
    }

    async fn try_query(&self, store: usize, request: &QueryRequest) -> Option<((i64, i64), QueryEnd)> {
        let mut frames = self.client(store).query(request.clone()).await.ok()?.into_inner();
        let (mut schema, mut answer) = (None, None);
        while let Some(frame) = frames.message().await.ok()? {
            match frame.frame? {
                query_frame::Frame::Start(start) => schema = Some(batch::decode_schema(&start.schema).unwrap()),
                query_frame::Frame::Batch(bytes) => {
                    let batch = batch::decode(bytes, schema.as_ref()?).unwrap();
                    let value = |column: usize| batch.column(column).as_primitive::<Int64Type>().value(0);
                    answer = Some((value(0), value(1)));
                }
                query_frame::Frame::End(end) => return Some((answer?, end)),
                query_frame::Frame::Error(_) => return None,
            }
        }
        None
    }
}

/// The query for `count(*)` and `sum(v)` over these partitions.
pub(crate) fn count_and_sum(table: &Table, partitions: impl IntoIterator<Item = PartitionId>) -> QueryRequest {
    QueryRequest {
        sql: format!("SELECT count(*), coalesce(sum(v), 0)::BIGINT FROM {}", table.name),
        tables: vec![serde_json::to_vec(table).unwrap().into()],
        partitions: partitions.into_iter().map(|id| PartitionBound { partition: id.0, least_index: 0 }).collect(),
        timeout_ms: 10_000,
        ..QueryRequest::default()
    }
}

/// Encodes rows for the table that [`Workers::create_table`] creates.
pub(crate) fn rows(table: &Table, values: &[Option<i64>]) -> Bytes {
    let schema = arrow_schema::of_table(table);
    let batch = RecordBatch::try_new(schema, vec![Arc::new(Int64Array::from(values.to_vec()))]).unwrap();
    batch::encode(&batch).unwrap()
}
