//! One run of a query, on a thread of the query pool.

use std::convert::Infallible;
use std::sync::Arc;
use std::thread::Thread;

use duckdb::Connection;
use raftduck_duckdb::arrow_result::{MAX_CACHED_SQL_BYTES, Prepared};
use raftduck_duckdb::arrow_scan::ArrowScan;
use raftduck_duckdb::coalesce::BatchCoalescer;
use raftduck_duckdb::instance::Connector;
use raftduck_duckdb::lanes::Slot;
use raftduck_duckdb::running::{EndReason, Query, RegisteredQuery, RunningQueries};
use raftduck_duckdb::sql::check_one_select;
use raftduck_duckdb::{Operator, Profile, QueryError, arrow_result, profile, scanned, transaction};
use tokio::sync::{mpsc, oneshot, watch};

use super::begin::{self, Source, StartedQuery};
use super::copy::InputCopy;
use super::host::Host;
use super::moved::MovedRows;
use super::sender::ResultSender;
use super::session::IdleSessions;
use super::spec::QuerySpec;
use super::spool::Spool;
use super::{LateSchema, Message, ResultInfo, Summary, end_error, expressions, unexpected_end};
use crate::store::shared::Shared;

/// The reader's side of an attempt. Dropping it ends the attempt.
pub(super) struct Attempt {
    pub query: Arc<Query>,
    pub schema: LateSchema,
    /// The query's thread, which the reader wakes when the channel has room.
    pub thread: Thread,
    /// Whether its last message was read.
    pub is_complete: bool,
    messages: mpsc::Receiver<Message>,
    running: Arc<RunningQueries>,
    /// Closed once the attempt holds no memory and no thread.
    finished: Option<watch::Receiver<()>>,
}

impl Attempt {
    /// Returns once the statement is prepared.
    pub(super) async fn begin(
        store: &dyn Host,
        spec: QuerySpec,
        source: Source,
        registered: RegisteredQuery,
        slot: Slot,
    ) -> Result<(Self, ResultInfo), QueryError> {
        let (shared, connector, slots) = (Arc::clone(store.shared()), store.connector().clone(), store.slots());
        let (output, messages) = ResultSender::new(&registered.0, &slots.unread_budget);
        let ((in_use, released), (finish, finished)) = (oneshot::channel::<Infallible>(), watch::channel(()));
        // The query's own thread may be demoted. If it were suspended while it releases the slot, it would stop the
        // threads that take one.
        tokio::spawn(async move {
            let _ = released.await;
            drop((slot, finish));
        });
        let (running, query) = (Arc::clone(&shared.running), Arc::clone(&registered.0));
        let sessions = Arc::clone(&slots.sessions);
        slots.threads.run(move || {
            work(shared, connector, &sessions, spec, source, &output);
            // If its caller has gone, the query still counts and keeps its slot until here.
            drop((registered, in_use));
        });
        Self::await_start(running, query, messages, Some(finished)).await
    }

    pub(super) async fn await_start(
        running: Arc<RunningQueries>,
        query: Arc<Query>,
        messages: mpsc::Receiver<Message>,
        finished: Option<watch::Receiver<()>>,
    ) -> Result<(Self, ResultInfo), QueryError> {
        let (schema, thread) = (watch::channel(None).1, std::thread::current());
        let mut attempt = Self { query, schema, thread, is_complete: false, messages, running, finished };
        match attempt.receive().await {
            Message::Start(info, schema, thread) => {
                (attempt.schema, attempt.thread) = (schema, thread);
                Ok((attempt, info))
            }
            Message::Failed(error) => Err(error),
            Message::Batch(..) | Message::End(_) => Err(unexpected_end()),
        }
    }

    /// The next message. If the thread ended without sending the reason, the query itself may know it.
    pub(super) async fn receive(&mut self) -> Message {
        let received = self.messages.recv().await;
        received.unwrap_or_else(|| Message::Failed(self.query.ended().map_or_else(unexpected_end, end_error)))
    }

    pub(super) async fn finished(&mut self) {
        if let Some(finished) = &mut self.finished {
            // Nothing is ever sent.
            let _ = finished.changed().await;
        }
    }

    /// Ends the attempt, and waits until its memory is free. DuckDB cannot interrupt every function, so the query's
    /// deadline ends the wait.
    pub(super) async fn abandon(&mut self) {
        self.end();
        let _ = tokio::time::timeout_at(self.query.deadline().into(), self.finished()).await;
    }

    fn end(&mut self) {
        if !self.is_complete {
            self.running.end(&self.query, EndReason::Dropped);
        }
        self.messages.close();
        self.thread.unpark();
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        self.end();
    }
}

/// Runs the query on this thread. If it fails, its reader learns that before the connection is closed, which can take
/// long.
fn work(
    shared: Arc<Shared>,
    connector: Connector,
    sessions: &IdleSessions,
    mut spec: QuerySpec,
    source: Source,
    output: &ResultSender,
) {
    let query = &output.query;
    expressions::rewrite(&shared, &connector, &mut spec);
    let fail = |error| {
        // DuckDB may report an interrupt as any error of the operation that it interrupted. Sending fails only if the
        // reader has gone, and then nobody needs the error.
        let error = query.ended().map_or_else(|| expressions::hide_columns(error, &spec), end_error);
        drop(output.send(Message::Failed(error)));
    };
    let started = begin::begin(&shared, &connector, sessions, query, &spec, source).map_err(QueryError::from);
    let StartedQuery { session, info, operators } = match begin::check_current(&shared, &spec).and(started) {
        Ok(started) => started,
        Err(error) => return fail(error),
    };
    let copy = (source == Source::Copy).then(|| InputCopy::make(&shared, &connector, &session, &spec, query));
    let copy = match copy.transpose() {
        Ok(copy) => copy,
        Err(error) => return fail(MovedRows::explain(&session.moved, error)),
    };
    let mut spool = Spool::new(Arc::downgrade(&shared));
    drop((shared, connector));
    let answer = |connection: &Connection| {
        if !spec.is_one_select {
            check_one_select(connection, &spec.sql)?;
        }
        let prepared = arrow_result::prepare(connection, &spec.sql)?;
        let summary = run(connection, prepared, &spec, info, (&session.scans(), operators), (output, &mut spool));
        let mut summary = summary.map_err(|error| MovedRows::explain(&session.moved, error))?;
        session.moved.iter().for_each(|rows| summary.scanned += rows.take_read());
        let has_left = !spool.is_empty();
        if has_left {
            transaction::end_read(connection)?;
            query.stops_reading();
            spool.drain(output)?;
        }
        output.send(Message::End(summary)).map(|()| has_left)
    };
    let is_reusable = query.on(&session.connection, answer).map_err(fail) == Ok(false) && query.was_not_ended();
    // Later queries would pay for their profiles too.
    if is_reusable && copy.is_none() && (!spec.is_profiled || scanned::begin(&session.connection).is_ok()) {
        sessions.put(session);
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

/// Passes on all rows of a result. `scans` are those that the statement's views read besides the file, and `operators`
/// what has run before it.
pub(super) fn run(
    connection: &Connection,
    mut prepared: Prepared<'_>,
    spec: &QuerySpec,
    info: ResultInfo,
    (scans, operators): (&[&ArrowScan], Vec<Operator>),
    (output, spool): (&ResultSender, &mut Spool),
) -> Result<Summary, QueryError> {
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
            spool.pass(full, output)?;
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
        spool.pass(rest, output)?;
    }
    if coalescer.truncated || spec.sql.len() > MAX_CACHED_SQL_BYTES {
        prepared.statement.discard();
    }
    Ok(Summary { truncated: coalescer.truncated, scanned, profile })
}
