//! A worker's part in a large INSERT … SELECT: it writes the rows that its own store finds, for a gateway's transaction.
//!
//! Its errors reach no client. After any of them, the gateway undoes the writes, and runs the query itself.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use arrow::compute::concat_batches;
use arrow::datatypes::SchemaRef;
use bytes::Bytes;
use futures::future::try_join;
use raftduck_cluster::route::{Chunk, Part, Spread, split};
use raftduck_cluster::transaction::{Delegate, Delegation};
use raftduck_model::ledger::Writer;
use raftduck_model::{Stamp, Table};
use raftduck_rows::batch;
use raftduck_wire::credential::Credential;
use raftduck_wire::proto::store::loader_server::Loader;
use raftduck_wire::proto::store::query_frame::Frame;
use raftduck_wire::proto::store::{LoadRequest, LoadResponse, QueryEnd, QueryFrame, QueryRequest, query_error};
use raftduck_wire::rpc;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};

use crate::dml::columns::conform;

/// The size of the rows that are split at once. With the usual number of partitions, each gets about one log entry. A load
/// holds up to four times as much: a piece as it has arrived, as one batch, and encoded, and the last one's parts.
const PIECE_BYTES: usize = 8 << 20;
/// What splitting needs for each row. For booleans, that is far more than their values.
const ROW_BYTES: usize = 12;
/// A worker runs one load at a time for each such amount of its DuckDB's memory, and at least one.
const MEMORY_PER_LOAD: u64 = 256 << 20;
const MAX_LOADS: u64 = 16;

/// Answers the call Load.
pub struct LoadService {
    /// That of the worker's own store.
    address: String,
    credential: Credential,
    loads: Semaphore,
}

impl LoadService {
    pub fn new(address: String, credential: Credential, memory_bytes: u64) -> Self {
        let loads = Semaphore::new((memory_bytes / MEMORY_PER_LOAD).clamp(1, MAX_LOADS) as usize);
        Self { address, credential, loads }
    }
}

#[tonic::async_trait]
impl Loader for LoadService {
    async fn load(&self, request: Request<LoadRequest>) -> Result<Response<LoadResponse>, Status> {
        // Other loads may take hours, so it does not wait for them.
        let _turn = self.loads.try_acquire().map_err(|_| Status::unavailable("this worker runs too many loads"))?;
        let LoadRequest { query, table, txn, epoch, after, planned_at } = request.into_inner();
        let (query, txn) = query.zip(txn).ok_or_else(|| Status::invalid_argument("no query, or no transaction"))?;
        let table = Arc::new(Table::from_json(&table).map_err(aborted)?);
        let deadline = Instant::now() + Duration::from_millis(query.timeout_ms.into());
        let delegation = Delegation { writer: Writer { txn: txn.into(), epoch }, after: Stamp(after), planned_at };
        let txn = delegation.writer.txn;
        tracing::debug!(%txn, "a load begins");
        let delegate =
            Delegate::start(self.address.clone(), self.credential.clone(), delegation, table.clone(), deadline);
        let delegate = delegate.await.map_err(aborted)?;

        let mut store = rpc::store(&self.address, &self.credential).map_err(aborted)?;
        let mut frames = store.query(QueryRequest { uncompressed: true, ..query }).await.map_err(aborted)?.into_inner();
        let Frame::Start(start) = next_frame(&mut frames).await? else { return Err(out_of_order()) };
        delegate.observe(Stamp(start.snapshot));
        let mut answer = Answer { frames, schema: batch::decode_schema(&start.schema).map_err(aborted)?, table };
        let mut piece = answer.next_piece(delegate.spread()).await?;
        loop {
            let Piece { spread, parts, end } = piece;
            let write = async {
                let rows: u64 = parts.iter().map(|part| u64::from(part.rows)).sum();
                delegate.append(spread, parts).await.map_err(|error| Status::aborted(format!("{error:?}")))?;
                tracing::debug!(%txn, rows, "a load has written a piece");
                Ok::<(), Status>(())
            };
            if end.is_some() {
                write.await?;
                return Ok(Response::new(LoadResponse { end, stamp: delegate.stamp().0 }));
            }
            ((), piece) = try_join(write, answer.next_piece(delegate.spread())).await?;
        }
    }
}

/// The store's answer, after its start.
struct Answer {
    frames: Streaming<QueryFrame>,
    schema: SchemaRef,
    table: Arc<Table>,
}

struct Piece {
    spread: Spread,
    parts: Vec<Part>,
    /// Only the last piece has one.
    end: Option<QueryEnd>,
}

impl Answer {
    async fn next_piece(&mut self, spread: Spread) -> Result<Piece, Status> {
        let (mut batches, mut bytes, mut end) = (Vec::new(), 0, None);
        while bytes < PIECE_BYTES && end.is_none() {
            match next_frame(&mut self.frames).await? {
                Frame::Batch(rows) => {
                    bytes += batch::unpacked_bytes(&rows).map_err(aborted)?;
                    bytes += ROW_BYTES * batch::row_count(&rows).map_err(aborted)? as usize;
                    batches.push(rows);
                }
                Frame::End(last) => end = Some(last),
                _ => return Err(out_of_order()),
            }
        }
        let (schema, table) = (self.schema.clone(), self.table.clone());
        let parts = spawn_blocking(move || parts_of(batches, &schema, &table, spread)).await.map_err(aborted)??;
        Ok(Piece { spread, parts, end })
    }
}

/// Converts the batches to the table's columns, checks their values, and splits them by partition.
fn parts_of(batches: Vec<Bytes>, schema: &SchemaRef, table: &Table, spread: Spread) -> Result<Vec<Part>, Status> {
    if batches.is_empty() {
        return Ok(Vec::new());
    }
    let decoded: Result<Vec<_>, _> = batches.into_iter().map(|rows| batch::decode(rows, schema)).collect();
    let rows = concat_batches(schema, &decoded.map_err(aborted)?).map_err(aborted)?;
    let chunks = split(&conform(&rows, table).map_err(aborted)?, table, spread).map_err(aborted)?;
    Ok(chunks.into_iter().map(Chunk::into).collect())
}

async fn next_frame(frames: &mut Streaming<QueryFrame>) -> Result<Frame, Status> {
    match frames.message().await.map_err(aborted)?.and_then(|frame| frame.frame) {
        Some(Frame::Error(error)) if error.code() == query_error::Code::Internal => Err(Status::internal(error.detail)),
        Some(Frame::Error(error)) => Err(Status::aborted(error.detail)),
        frame => frame.ok_or_else(|| Status::aborted("the store ended its result early")),
    }
}

fn out_of_order() -> Status {
    Status::aborted("the store sent frames out of order")
}

fn aborted(error: impl Error) -> Status {
    Status::aborted(error.to_string())
}
