//! Runs one SELECT over a store and streams its result as Arrow batches.
//!
//! The statement runs in a read-only transaction, on a DuckDB connection of its own and on a thread of the query pool.
//! [`crate::query::begin`] starts the transaction.

pub(crate) mod begin;
mod buffered;
mod changes;
mod expressions;
mod lookup;
pub(crate) mod pinned;
pub(crate) mod pool;
pub(crate) mod session;
pub(crate) mod slots;
pub(crate) mod snapshot;
pub(crate) mod spec;
pub(crate) mod unapplied;
pub(crate) mod view;
mod views;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::Thread;
use std::time::{Duration, Instant};

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use duckdb::Connection;
use raftduck_duckdb::arrow_result::{MAX_CACHED_SQL_BYTES, Prepared};
use raftduck_duckdb::arrow_scan::ArrowScan;
use raftduck_duckdb::coalesce::BatchCoalescer;
use raftduck_duckdb::instance::Connector;
use raftduck_duckdb::running::{EndReason, Query, RunningQueries};
use raftduck_duckdb::sql::check_one_select;
use raftduck_duckdb::{Operator, Profile, QueryError, ScanStats, arrow_result, profile, scanned};
use raftduck_model::{LogIndex, PartitionId};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};

use crate::query::begin::{Admitted, StartedQuery};
use crate::query::session::QuerySession;
use crate::query::slots::Slots;
use crate::query::spec::QuerySpec;
use crate::store::shared::Shared;

/// The number of result batches that may wait for the reader if [`Slots::unread_budget`] has room for them. If the rest
/// of a result finds room, the query ends and releases its slot, however slow its reader is.
const MAX_WAITING_BATCHES: usize = 16;
/// The number of batches that may always wait, for as long as the query holds its slot. They take about 4 MiB, unless
/// single rows are longer.
const MIN_WAITING_BATCHES: usize = 4;

/// The state of the partitions that a query's result is read from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResultInfo {
    /// The last entry of each partition that was applied when the rows were read. A partition without any entry is left
    /// out, and so is one that was removed.
    pub applied: BTreeMap<PartitionId, LogIndex>,
    /// The last entry of each of these partitions that may have changed the rows of the tables in
    /// [`QuerySpec::watched`].
    pub changed: BTreeMap<PartitionId, LogIndex>,
    /// Whether one of the tables does not exist in this store, because it is new or was dropped. It then counts as
    /// empty.
    pub without_rows: bool,
    /// Whether the snapshot may differ from the applied rows. `changed` then says nothing about the result.
    pub is_filtered: bool,
}

/// Gets a result's columns when its first rows are ready. It is closed if the query fails before.
type LateSchema = watch::Receiver<Option<SchemaRef>>;

enum Message {
    /// The statement is prepared. The reader wakes the query's thread when the channel has room.
    Start(ResultInfo, LateSchema, Thread),
    /// The second field is what the rows reserve of [`Slots::unread_budget`], if anything.
    Batch(RecordBatch, Option<OwnedSemaphorePermit>),
    End(Summary),
    Failed(QueryError),
}

/// What is known after a result's last row.
#[derive(Default)]
struct Summary {
    truncated: bool,
    scanned: ScanStats,
    profile: Profile,
}

/// The result of a running query. Dropping it ends the query.
pub struct QueryStream {
    pub info: ResultInfo,
    /// How long the query waited for a slot.
    pub queued: Duration,
    schema: LateSchema,
    messages: mpsc::Receiver<Message>,
    thread: Thread,
    running: Arc<RunningQueries>,
    query: Arc<Query>,
    ended: Option<Summary>,
}

impl QueryStream {
    /// The result's columns. Waits until its first rows are ready.
    pub async fn schema(&mut self) -> Result<SchemaRef, QueryError> {
        let known = self.schema.wait_for(Option::is_some).await.ok().and_then(|schema| schema.clone());
        match known {
            Some(schema) => Ok(schema),
            None => Err(self.next().await.err().unwrap_or_else(unexpected_end)),
        }
    }

    /// The next rows, or `None` after the last. Use no rows before this has returned `None`: a query can fail half-way.
    ///
    /// # Errors
    /// See [`QueryError`]. The rows received so far must then be discarded.
    pub async fn next(&mut self) -> Result<Option<RecordBatch>, QueryError> {
        if self.ended.is_some() {
            return Ok(None);
        }
        match self.messages.recv().await {
            Some(Message::Batch(rows, room)) => {
                self.query.reader_took(rows.get_array_memory_size());
                // The query's thread may be waiting for this room.
                drop(room);
                self.thread.unpark();
                Ok(Some(rows))
            }
            Some(Message::End(summary)) => {
                self.ended = Some(summary);
                Ok(None)
            }
            Some(Message::Failed(error)) => Err(error),
            // The thread ended without sending the reason, so the query itself may know it.
            Some(Message::Start(..)) | None => Err(self.query.ended().map_or_else(unexpected_end, end_error)),
        }
    }

    /// Whether the result was truncated at [`QuerySpec::max_rows`]. Known after its last row.
    pub fn truncated(&self) -> bool {
        self.ended.as_ref().is_some_and(|summary| summary.truncated)
    }

    /// What the query read from its tables. Known after its last row.
    pub fn scanned(&self) -> ScanStats {
        self.ended.as_ref().map(|summary| summary.scanned).unwrap_or_default()
    }

    /// Known after the last row of a query with [`QuerySpec::is_profiled`], unless it was truncated.
    pub fn profile(&self) -> Profile {
        self.ended.as_ref().map(|summary| summary.profile.clone()).unwrap_or_default()
    }
}

impl Drop for QueryStream {
    fn drop(&mut self) {
        if self.ended.is_none() {
            self.running.end(&self.query, EndReason::Dropped);
        }
        self.messages.close();
        self.thread.unpark();
    }
}

pub(crate) async fn start(
    shared: &Arc<Shared>,
    connector: &Connector,
    slots: &Slots,
    spec: QuerySpec,
) -> Result<QueryStream, QueryError> {
    let arrived = Instant::now();
    let deadline = arrived + spec.timeout.min(shared.options.longest_query);
    let slot = slots.acquire(spec.caller, &shared.running, deadline).await?;
    let queued = arrived.elapsed();

    let running = Arc::clone(&shared.running);
    let registered = running.register_of(spec.caller, deadline);
    let query = Arc::clone(&registered.0);
    let end_on_drop = EndOnDrop { running: &running, query: &query };
    let mut admitted = Admitted { spec, registered, _slot: slot };
    // One more place than for rows, so that the reason for the end always fits.
    let (sender, mut messages) = mpsc::channel(MAX_WAITING_BATCHES + 1);
    let (sessions, unread_budget) = (Arc::clone(&slots.sessions), Arc::clone(&slots.unread_budget));
    let (shared, connector) = (Arc::clone(shared), connector.clone());
    slots.threads.run(move || {
        let query = Arc::clone(admitted.query());
        let output = ResultSender { sender, query, unread_budget, has_unreserved: Cell::new(false) };
        expressions::rewrite(&shared, &connector, &mut admitted.spec);
        let started = begin::begin(&shared, &connector, &sessions, admitted.query(), &admitted.spec);
        let started = started.map_err(|fault| output.query.ended().map_or_else(|| fault.into(), end_error));
        let started = begin::check_current(&shared, &admitted.spec).and(started);
        drop((shared, connector));
        match started.map(|started| answer(started, &admitted.spec, &output)) {
            Ok(Some(session)) => sessions.put(session),
            Ok(None) => {}
            Err(error) => drop(output.send(Message::Failed(error))),
        }
        // The read transaction has ended only now.
        drop(admitted);
    });
    match messages.recv().await {
        Some(Message::Start(info, schema, thread)) => {
            // From here on, dropping the stream ends the query.
            std::mem::forget(end_on_drop);
            Ok(QueryStream { info, queued, schema, messages, thread, running, query, ended: None })
        }
        Some(Message::Failed(error)) => Err(error),
        _ => Err(unexpected_end()),
    }
}

/// Ends the query if its caller goes away before the result begins.
struct EndOnDrop<'a> {
    running: &'a RunningQueries,
    query: &'a Query,
}

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        self.running.end(self.query, EndReason::Dropped);
    }
}

/// Runs the query on this thread. Returns its session if another query may use it. If the query fails, its reader
/// learns that before the connection is closed, which can take long.
fn answer(
    StartedQuery { session, info, operators }: StartedQuery,
    spec: &QuerySpec,
    output: &ResultSender,
) -> Option<QuerySession> {
    let scans = session.scans();
    let ran = |connection: &Connection| {
        let checked = if spec.is_one_select { Ok(()) } else { check_one_select(connection, &spec.sql).map(drop) };
        let prepared = checked.and_then(|()| Ok(arrow_result::prepare(connection, &spec.sql)?));
        prepared.and_then(|prepared| run(connection, prepared, spec, info, (&scans, operators), output)).map_err(
            |error| {
                // DuckDB may report an interrupt as any error of the operation that it interrupted.
                let error = output.query.ended().map_or_else(|| expressions::hide_columns(error, spec), end_error);
                // Sending fails only if the reader has gone, and then nobody needs the error.
                let _ = output.send(Message::Failed(error));
            },
        )
    };
    // The reader has already received any error.
    let is_whole = output.query.on(&session.connection, ran).is_ok() && output.query.was_not_ended();
    // Later queries would pay for their profiles too.
    (is_whole && (!spec.is_profiled || scanned::begin(&session.connection).is_ok())).then_some(session)
}

/// Sends a query's result from its thread to the reader.
struct ResultSender {
    sender: mpsc::Sender<Message>,
    query: Arc<Query>,
    /// See [`Slots::unread_budget`].
    unread_budget: Arc<Semaphore>,
    /// Whether some of the rows that wait for the reader may be outside of that budget.
    has_unreserved: Cell<bool>,
}

impl ResultSender {
    /// Puts a message into the channel if the limits for waiting rows allow it.
    fn try_send(&self, mut message: Message) -> Result<(), TrySendError<Message>> {
        let waiting = self.sender.max_capacity() - self.sender.capacity();
        if waiting == 0 {
            self.has_unreserved.set(false);
        }
        let may_go = match &mut message {
            Message::Batch(rows, room) => {
                *room = if waiting < MAX_WAITING_BATCHES { self.room_for(rows) } else { None };
                if room.is_none() && waiting < MIN_WAITING_BATCHES {
                    self.has_unreserved.set(true);
                }
                room.is_some() || waiting < MIN_WAITING_BATCHES
            }
            // The query releases its slot after this message, and slots are what limits the rows without a reservation.
            Message::End(_) => !self.has_unreserved.get(),
            Message::Start(..) | Message::Failed(_) => true,
        };
        if may_go { self.sender.try_send(message) } else { Err(TrySendError::Full(message)) }
    }

    fn room_for(&self, rows: &RecordBatch) -> Option<OwnedSemaphorePermit> {
        let kib = u32::try_from(rows.get_array_memory_size().div_ceil(1 << 10)).ok()?;
        Arc::clone(&self.unread_budget).try_acquire_many_owned(kib).ok()
    }

    /// Puts a message into the channel. Waits for room until the query must end.
    fn send(&self, mut message: Message) -> Result<(), QueryError> {
        const POLL_INTERVAL: Duration = Duration::from_millis(100);
        loop {
            message = match self.try_send(message) {
                Ok(()) => {
                    self.query.waits_for_reader(false);
                    return Ok(());
                }
                Err(TrySendError::Closed(_)) => return Err(QueryError::Timeout),
                Err(TrySendError::Full(message)) => message,
            };
            if let Some(ended) = self.query.ended() {
                return Err(end_error(ended));
            }
            self.query.waits_for_reader(true);
            // The reader unparks this thread with every message that it takes.
            let left = self.query.deadline().saturating_duration_since(Instant::now());
            std::thread::park_timeout(left.min(POLL_INTERVAL));
        }
    }
}

/// Ends what DuckDB's threads still compute for a query whose result is not read to its end. Otherwise, closing the
/// statement would wait for them, which may take for ever.
struct InterruptOnDrop<'a>(Option<&'a Connection>);

impl Drop for InterruptOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(connection) = self.0 {
            connection.interrupt_handle().interrupt();
        }
    }
}

fn unexpected_end() -> QueryError {
    QueryError::Store("the query ended unexpectedly".into())
}

fn end_error(ended: EndReason) -> QueryError {
    match ended {
        EndReason::Deadline | EndReason::Dropped => QueryError::Timeout,
        EndReason::Memory => QueryError::Memory("the store ran short of it; try again later".into()),
        EndReason::Unread => QueryError::Unread,
        EndReason::Closing => QueryError::Closing,
    }
}

/// `scans` are those that the statement's views read besides the file, and `operators` what has run before it.
fn run(
    connection: &Connection,
    mut prepared: Prepared<'_>,
    spec: &QuerySpec,
    info: ResultInfo,
    (scans, operators): (&[&ArrowScan], Vec<Operator>),
    output: &ResultSender,
) -> Result<(), QueryError> {
    let (announce, announced) = watch::channel(None);
    output.send(Message::Start(info, announced, std::thread::current()))?;
    if spec.is_profiled {
        profile::begin(connection)?;
    }
    let batches = prepared.statement.stream_arrow([])?;
    let schema = arrow_result::schema(&batches.get_schema(), &prepared.kinds);
    let mut coalescer = BatchCoalescer::new(Arc::clone(&schema), spec.max_rows);
    let mut unread = InterruptOnDrop(Some(connection));
    announce.send_replace(Some(schema));

    for batch in batches {
        if let Some(full) = coalescer.add(batch?)? {
            output.send(Message::Batch(full, None))?;
        }
        if coalescer.truncated {
            break;
        }
        if let Some(ended) = output.query.ended() {
            return Err(end_error(ended));
        }
    }
    let rest = coalescer.take()?;
    let mut scanned = scanned::end(connection);
    scans.iter().for_each(|scan| scanned += scan.take_read());
    if !coalescer.truncated {
        unread.0 = None;
    }
    drop(unread);
    let profile = if spec.is_profiled && !coalescer.truncated {
        profile::end(connection).after(operators)
    } else {
        Profile::default()
    };
    // The last rows and the end are sent right after each other, so that they travel together.
    if let Some(rest) = rest {
        output.send(Message::Batch(rest, None))?;
    }
    if coalescer.truncated || spec.sql.len() > MAX_CACHED_SQL_BYTES {
        prepared.statement.discard();
    }
    output.send(Message::End(Summary { truncated: coalescer.truncated, scanned, profile }))
}

#[cfg(test)]
mod tests;
