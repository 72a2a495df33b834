//! The call Backup: answers a gateway's requests from one read transaction.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use arrow::array::{ArrayRef, BinaryArray, RecordBatch, UInt64Array};
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryStreamExt};
use raftduck_backup::{ParquetFile, to_parquet};
use raftduck_duckdb::QueryError;
use raftduck_engine::{Copied, KeyCopy, PinSpec, PinnedRead, QueryStream};
use raftduck_model::{LogIndex, PartitionId, Stamp, Table, TableId, limits};
use raftduck_replica::{Reader, catch_up};
use raftduck_rows::batch::{self, Pieces};
use raftduck_txn::Span;
use raftduck_wire::proto::store::backup_request::Request;
use raftduck_wire::proto::store::backup_response::Response;
use raftduck_wire::proto::store::{
    BackupBegin, BackupBegun, BackupRequest, BackupResponse, PendingTable, PendingWrites, PinnedPartition,
};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, sleep};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::store::Store;

/// A healthy store is about a second behind. After this time, the gateway asks another one.
const CATCH_UP: Duration = Duration::from_secs(10);
const NOT_READY: &str = "partitions have no leader, or are too far behind";
const KEY_BATCH_BYTES: usize = 1 << 20;
const FILE_PIECE_BYTES: usize = 1 << 20;
/// Each call has a thread, and may have a list of all keys.
static CALLS: Semaphore = Semaphore::const_new(4);

pub(super) fn answer(
    store: Arc<Store>,
    requests: Streaming<BackupRequest>,
) -> BoxStream<'static, Result<BackupResponse, Status>> {
    let (responses, received) = mpsc::channel(2);
    tokio::spawn(async move {
        let call = Call { store, responses };
        let error = tokio::select! {
            served = call.serve(requests).boxed() => served.err(),
            () = call.responses.closed() => None,
            () = call.store.member.stop.cancelled() => None,
            () = sleep(limits::INTERNAL_TIME) => None,
        };
        let Some(error) = error else { return };
        if let Some(QueryError::Store(why)) = error.downcast_ref() {
            call.store.engine.damage().note(why);
        }
        let _ = call.responses.send(Err(Status::unavailable(format!("{error:#}")))).await;
    });
    ReceiverStream::new(received).boxed()
}

struct Call {
    store: Arc<Store>,
    responses: mpsc::Sender<Result<BackupResponse, Status>>,
}

impl Call {
    async fn serve(&self, mut requests: Streaming<BackupRequest>) -> anyhow::Result<()> {
        let _permit = CALLS.try_acquire().ok().context("too many backups are running")?;
        let Some(Request::Begin(begin)) = requests.message().await?.and_then(|first| first.request) else {
            bail!("the first request must begin the transaction");
        };
        let (mut pinned, begun) = self.pin(begin).boxed().await?;
        self.send(Response::Begun(begun)).await?;
        while let Some(BackupRequest { request, table }) = requests.message().await? {
            let table = || {
                let mut table = Table::from_json(&table)?;
                self.store.member.meta.borrow().adapt_to_drafts(&mut table);
                serde_json::Result::Ok(table)
            };
            match request {
                Some(Request::Ids(sql)) => self.send_result(pinned.query_ids(&table()?, &sql).await?).await?,
                Some(Request::Rows(condition)) => self.send_files(pinned.rows(&table()?, &condition).await?).await?,
                Some(Request::Keys(id)) => {
                    self.send_keys(pinned.keys.remove(&PartitionId(id)).context("the keys are not here")?).await?;
                }
                Some(Request::Begin(_)) | None => bail!("a request is unknown"),
            }
            self.send(Response::End(true)).await?;
        }
        Ok(())
    }

    /// Begins a transaction that sees all that was acknowledged before.
    async fn pin(
        &self,
        BackupBegin { tables, partitions, stamp, splits }: BackupBegin,
    ) -> anyhow::Result<(PinnedRead, BackupBegun)> {
        let (member, deadline) = (&self.store.member, Instant::now() + CATCH_UP);
        let tables: Vec<_> = tables.into_iter().map(TableId).collect();
        let groups: Option<Vec<_>> =
            partitions.iter().map(|it| member.group(PartitionId(it.partition).group())).collect();
        let groups = groups.context("a partition is not here")?;
        // The lowest stamp has all rows that were written without one.
        let at = Stamp(stamp.unwrap_or_default()).min(Stamp::MAX.previous());
        let reader = Reader { member, groups: &groups, tables: &tables, stamp: Some(at), own: None, deadline };
        let (visibility, _) = reader.snapshot(BTreeMap::new()).await.ok().context(NOT_READY)?;
        // The read indexes come afterwards, so they cover the entries of the snapshot.
        let least = catch_up(member, &groups, deadline).await.ok().context(NOT_READY)?;

        let partitions = partitions.iter().map(|copied| {
            (PartitionId(copied.partition), Copied { rows: LogIndex(copied.rows), keys: LogIndex(copied.keys) })
        });
        let spec = PinSpec { tables: tables.clone(), partitions: partitions.collect(), visibility: visibility.clone() };
        let pinned = self.store.engine.pin(spec).await?;
        let is_here = pinned.applied.iter().all(|(id, applied)| Some(applied) >= least.get(&id.group()));
        ensure!(is_here && pinned.applied.len() == groups.len(), "a partition has just moved");
        ensure!(!groups.iter().any(|local| member.has_split(local, Some(splits))), "a partition has just split");
        ensure!(reader.has_history(at), "the history of a table has expired meanwhile");
        ensure!(stamp.is_some() || pinned.pending_tables.is_empty(), "the cluster's level has just been raised");
        let begun = begun(&pinned, &visibility.hidden);
        Ok((pinned, begun))
    }

    async fn send_result(&self, mut result: QueryStream) -> anyhow::Result<()> {
        self.send(Response::Schema(batch::encode_schema(&*result.schema().await?))).await?;
        while let Some(rows) = result.next().await? {
            self.send_rows(&rows).await?;
        }
        Ok(())
    }

    async fn send_files(&self, result: QueryStream) -> anyhow::Result<()> {
        let batches = stream::try_unfold(result, |mut result| async move {
            anyhow::Ok(result.next().await?.map(|rows| (rows, result)))
        });
        let mut files = to_parquet(batches.boxed());
        while let Some(ParquetFile { mut content, rows }) = files.try_next().await? {
            while !content.is_empty() {
                self.send(Response::FilePiece(content.split_to(FILE_PIECE_BYTES.min(content.len())))).await?;
            }
            self.send(Response::FileEnd(rows)).await?;
        }
        Ok(())
    }

    async fn send_keys(&self, KeyCopy { keys, .. }: KeyCopy) -> anyhow::Result<()> {
        self.send(Response::Schema(batch::encode_schema(&key_rows(&[])?.schema()))).await?;
        let (mut start, mut bytes) = (0, 0);
        for (place, (key, _, value)) in keys.iter().enumerate() {
            bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
            if bytes >= KEY_BATCH_BYTES || place + 1 == keys.len() {
                self.send_rows(&key_rows(&keys[start..=place])?).await?;
                (start, bytes) = (place + 1, 0);
            }
        }
        Ok(())
    }

    async fn send_rows(&self, rows: &RecordBatch) -> anyhow::Result<()> {
        for piece in Pieces::of(rows) {
            self.send(Response::Batch(piece?)).await?;
        }
        Ok(())
    }

    async fn send(&self, response: Response) -> anyhow::Result<()> {
        self.responses.send(Ok(BackupResponse { response: Some(response) })).await.ok().context("the caller has gone")
    }
}

fn begun(pinned: &PinnedRead, hidden: &[Span]) -> BackupBegun {
    let partitions = pinned.applied.iter().zip(pinned.keys.values()).map(|((id, applied), copy)| PinnedPartition {
        partition: id.0,
        applied: applied.0,
        keys: copy.keys.len() as u64,
        all_keys: copy.is_complete,
    });
    let changed_tables = pinned.changed_tables.iter().map(|table| table.0).collect();
    let writes = |&Span { partition, slot, first, last, .. }: &Span| PendingWrites {
        partition: partition.0,
        first: first.row_index(slot),
        last: last.row_index(slot),
    };
    let pending_tables = pinned.pending_tables.iter().map(|table| PendingTable {
        table: table.0,
        writes: hidden.iter().filter(|span| span.table == *table).map(writes).collect(),
    });
    BackupBegun { partitions: partitions.collect(), changed_tables, pending_tables: pending_tables.collect() }
}

fn key_rows(keys: &[(Bytes, LogIndex, Option<Bytes>)]) -> anyhow::Result<RecordBatch> {
    let names: ArrayRef = Arc::new(BinaryArray::from_iter_values(keys.iter().map(|(key, ..)| key)));
    let values: ArrayRef = Arc::new(BinaryArray::from_iter(keys.iter().map(|(.., value)| value.as_ref())));
    let revisions: ArrayRef = Arc::new(UInt64Array::from_iter_values(keys.iter().map(|(_, index, _)| index.0)));
    let columns = [("key", names, true), ("value", values, true), ("revision", revisions, true)];
    Ok(RecordBatch::try_from_iter_with_nullable(columns)?)
}
