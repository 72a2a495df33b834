//! Runs queries on rows that stores exchange.
//!
//! If no partitioning of the tables suits a query, its gateway begins an exchange on every store. Each store takes a
//! query process. All stores then send their rows of the query's tables to the store that the hash of a column selects
//! ([`sender`]), so that each process can run the query on its share. A process limits its own memory, and continues on
//! disk beyond that.

pub(crate) mod sender;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use raftduck_duckdb::{
    ProcessAnswer, ProcessError, ProcessGauge, ProcessPool, ProcessShares, QueryProcess, SpillFolder,
};
use raftduck_model::{Table, limits};
use raftduck_rows::batch;
use raftduck_wire::proto::store::query_error::{Code, Resource};
use raftduck_wire::proto::store::query_frame::Frame;
use raftduck_wire::proto::store::{
    DeliverRequest, ExchangeRequest, ExchangedTable, QueryActivity, QueryEnd, QueryError, QueryFrame, QueryStart,
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

/// How many frames of an answer wait for its reader.
const WAITING_FRAMES: usize = 2;

/// The exchanges that have not ended, by their ids.
type Open = Arc<Mutex<HashMap<String, Arc<Exchange>>>>;

/// The exchanges in which this store takes part.
pub(crate) struct Exchanges {
    open: Open,
    /// Queries that find none are refused at once: if they waited here while they are served elsewhere, two of them could
    /// wait for each other. Their gateways then collect the rows.
    turns: Arc<Semaphore>,
    shares: ProcessShares,
    spill: Option<SpillFolder>,
    processes: ProcessPool,
}

struct Exchange {
    /// The gateway's number for its statement.
    statement: u64,
    gauge: ProcessGauge,
    incoming: tokio::sync::Mutex<Incoming>,
}

/// The rows of an exchange, on their way to the query process.
struct Incoming {
    /// The process, and who gets it once it has all rows, or the reason why it cannot have them. None after that.
    process: Option<(QueryProcess, oneshot::Sender<Result<QueryProcess, ProcessError>>)>,
    /// The number of the next message, by table and sender.
    next: HashMap<(u32, String), u32>,
    /// How many times a sender has to end a table before all rows are there.
    unfinished: u32,
}

/// The right to run an exchange. Dropping it ends the exchange.
struct Turn {
    open: Open,
    id: String,
    _permit: OwnedSemaphorePermit,
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.open.lock().remove(&self.id);
    }
}

impl Exchanges {
    pub(crate) fn new(shares: ProcessShares, spill: Option<SpillFolder>) -> Self {
        let (turns, processes) = (Arc::new(Semaphore::new(shares.count)), ProcessPool::new(shares.count));
        Self { open: Arc::default(), turns, shares, spill, processes }
    }

    /// Begins an exchange. The frames of the answer come once all rows are there: a start, batches and an end, or an
    /// error. Dropping them ends the exchange.
    ///
    /// # Errors
    /// If other exchanges have all turns, or if no process can be started.
    pub(crate) async fn begin(&self, request: ExchangeRequest) -> Result<BoxStream<'static, QueryFrame>, Status> {
        let busy = |_| Status::failed_precondition("other queries exchange rows here");
        let failed = |error: ProcessError| Status::failed_precondition(error.to_string());
        let permit = self.turns.clone().try_acquire_owned().map_err(busy)?;
        let time = Duration::from_millis(request.timeout_ms.into()).min(limits::STATEMENT_TIME);
        let memory = self.shares.take();
        let limits = memory.limits(Some(request.memory_bytes).filter(|own| *own > 0), time, self.spill.clone());
        let mut process = self.processes.take(&limits, &request.sql, None).await.map_err(failed)?;
        if request.profile {
            process.profile().await.map_err(failed)?;
        }
        let mut unfinished = 0;
        // The process numbers the tables from 0 too.
        for ExchangedTable { table, senders } in &request.tables {
            let table: Table = Table::from_json(table).map_err(|error| Status::invalid_argument(error.to_string()))?;
            process.table(&table).await.map_err(failed)?;
            unfinished += senders;
        }
        process.plan().await.map_err(failed)?;

        let gauge = process.gauge();
        let (received, process_received) = oneshot::channel();
        let mut incoming = Incoming { process: Some((process, received)), next: HashMap::new(), unfinished };
        // No store sends rows of a replicated table if its partition is missing in a partial answer.
        incoming.pass_on_if_complete();
        let exchange = Exchange { statement: request.statement, gauge, incoming: tokio::sync::Mutex::new(incoming) };
        self.open.lock().insert(request.exchange.clone(), Arc::new(exchange));
        let turn = Turn { open: self.open.clone(), id: request.exchange, _permit: permit };
        let (sender, frames) = mpsc::channel(WAITING_FRAMES);
        let processes = self.processes.clone();
        tokio::spawn(async move {
            let answered = async {
                let ended = |_| ProcessError::Broken("the exchange ended early".to_owned());
                let mut running = process_received.await.map_err(ended)??.run().await?;
                answer(&mut running, &sender).await?;
                processes.keep(running, limits);
                Ok(())
            };
            let answered = tokio::select! {
                // A frozen gateway neither reads nor goes away.
                answered = timeout(time, answered) => answered.unwrap_or(Err(ProcessError::Timeout)),
                // The gateway goes away if another store fails.
                () = sender.closed() => Ok(()),
            };
            drop((turn, memory));
            if let Err(error) = answered {
                let _ = sender.send(frame(Frame::Error(refusal(&error)))).await;
            }
        });
        Ok(ReceiverStream::new(frames).boxed())
    }

    /// The memory of each exchange's process. That cannot tell its progress: it does not know how many rows will come.
    pub(crate) fn activity(&self) -> Vec<QueryActivity> {
        let open: Vec<_> = self.open.lock().values().cloned().collect();
        let activity = |exchange: Arc<Exchange>| {
            let memory_bytes = exchange.gauge.resident_bytes()?;
            Some(QueryActivity { statement: exchange.statement, memory_bytes, ..QueryActivity::default() })
        };
        open.into_iter().filter_map(activity).collect()
    }

    /// Takes rows that a store sends for an exchange.
    ///
    /// # Errors
    /// If the exchange has ended, or if a message was lost. Its answer then has the reason.
    pub(crate) async fn take(&self, request: DeliverRequest) -> Result<(), Status> {
        let exchange = self.open.lock().get(&request.exchange).cloned();
        let exchange = exchange.ok_or_else(|| Status::aborted("the exchange has ended"))?;
        let mut incoming = exchange.incoming.lock().await;
        let taken = incoming.take(request).await;
        taken.map_err(|error| {
            let status = Status::aborted(error.to_string());
            if let Some((_, received)) = incoming.process.take() {
                let _ = received.send(Err(error));
            }
            status
        })
    }
}

impl Incoming {
    async fn take(&mut self, request: DeliverRequest) -> Result<(), ProcessError> {
        let broken = |why: &str| ProcessError::Broken(why.to_owned());
        // If nobody waits for the process any more, it needs no more rows.
        let process = self.process.as_mut().filter(|(_, received)| !received.is_closed());
        let (process, _) = process.ok_or_else(|| broken("the exchange has ended"))?;
        let next = self.next.entry((request.table, request.sender)).or_default();
        // The result would be wrong if rows were missing, or there twice.
        if *next != request.ordinal {
            return Err(broken("rows were lost, or sent twice"));
        }
        *next = if request.last { u32::MAX } else { *next + 1 };
        for rows in &request.rows {
            process.rows(request.table, rows).await?;
        }
        self.unfinished = self.unfinished.saturating_sub(request.last.into());
        self.pass_on_if_complete();
        Ok(())
    }

    fn pass_on_if_complete(&mut self) {
        if self.unfinished == 0
            && let Some((process, received)) = self.process.take()
        {
            // If nobody waits for the process, this ends it.
            let _ = received.send(Ok(process));
        }
    }
}

/// Sends the frames of an answer until nobody reads them.
async fn answer(running: &mut ProcessAnswer, sender: &mpsc::Sender<QueryFrame>) -> Result<(), ProcessError> {
    let (schema, build) = (batch::encode_schema(&running.schema), raftduck_duckdb::build().into());
    let mut next = Frame::Start(QueryStart { schema, build, ..QueryStart::default() });
    let mut rows = 0;
    while sender.send(frame(next)).await.is_ok() {
        next = match running.next_encoded().await? {
            Some(encoded) => {
                rows += batch::row_count(&encoded).map_err(|error| ProcessError::Broken(error.to_string()))?;
                Frame::Batch(encoded)
            }
            None => {
                let (truncated, profile) = (running.truncated(), running.profile().0.into());
                let end = QueryEnd { rows, truncated, profile, ..QueryEnd::default() };
                let _ = sender.send(frame(Frame::End(end))).await;
                break;
            }
        };
    }
    Ok(())
}

fn frame(content: Frame) -> QueryFrame {
    QueryFrame { frame: Some(content) }
}

fn failure(code: Code, lacking: Resource, detail: &str) -> QueryError {
    QueryError { code: code.into(), lacking: lacking.into(), detail: detail.to_owned(), partitions: Vec::new() }
}

fn refusal(error: &ProcessError) -> QueryError {
    let (code, lacking) = match error {
        ProcessError::Statement(_) => (Code::Statement, Resource::Unknown),
        ProcessError::Killed(_) => (Code::Resources, Resource::Memory),
        ProcessError::Timeout => (Code::Resources, Resource::Time),
        // The store itself is fine, so no other one has to be asked.
        ProcessError::Io(_) | ProcessError::Broken(_) => (Code::Resources, Resource::Unknown),
    };
    failure(code, lacking, &error.to_string())
}
