//! A statement or upload in progress.
//!
//! Cancelling one that writes ends it only while it reads or waits. Once it writes, it continues, and is answered with
//! its outcome.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

use futures::{StreamExt, stream};
use jiff::Timestamp;
use parking_lot::Mutex;
use raftduck_request::answer::{ResultError, ResultStream};
use raftduck_request::meter::{Meter, Stage};
use raftduck_wire::http::QueryInfo;
use tokio_util::sync::CancellationToken;

use super::{ListedSession, Running};

/// How much of a statement's text is listed.
const TEXT_BYTES: usize = 1_000;

pub struct RunningStatement {
    /// That of its request, if it is known.
    id: Option<String>,
    pub(super) sql: String,
    pub(super) began: Timestamp,
    meter: Meter,
    pub cancelled: CancellationToken,
    /// Whether it has become a [`RunningQuery`].
    is_query: AtomicBool,
    /// The rest of the result, once it has begun. Cancelling the query drops it, so that the stores learn of it at
    /// once, however slowly the client reads.
    pieces: Mutex<Option<ResultStream>>,
}

/// The statement is removed from its session when this is dropped.
pub struct Listing {
    pub(super) session: Arc<ListedSession>,
    pub statement: Arc<RunningStatement>,
}

/// A statement that reads tables. It counts as load until this is dropped.
pub struct RunningQuery {
    running: Arc<Running>,
    statement: Arc<RunningStatement>,
}

impl RunningStatement {
    pub(super) fn new(id: Option<String>, sql: &str, meter: Meter, cancelled: CancellationToken) -> Self {
        Self {
            id,
            sql: sql[..sql.floor_char_boundary(TEXT_BYTES)].to_owned(),
            began: Timestamp::now(),
            meter,
            cancelled,
            is_query: AtomicBool::new(false),
            pieces: Mutex::new(None),
        }
    }

    pub(super) fn id(&self) -> String {
        self.id.clone().unwrap_or_else(|| format!("{:016x}", self.number()))
    }

    /// What the stores know it by.
    pub(super) fn number(&self) -> u64 {
        self.meter.number()
    }

    /// The memory of its query processes on this gateway.
    pub(super) fn process_bytes(&self) -> Option<u64> {
        self.meter.process_bytes()
    }

    pub(super) fn is_query(&self) -> bool {
        self.is_query.load(Ordering::Relaxed)
    }

    pub(super) fn cancel(&self) {
        self.cancelled.cancel();
        self.drop_result();
    }

    fn drop_result(&self) {
        // The lock is released before the stream is dropped, which may take a while.
        let pieces = self.pieces.lock().take();
        drop(pieces);
    }

    pub(super) fn info(&self) -> QueryInfo {
        // Only statements for the database have stages.
        let stage = self.meter.stage().unwrap_or(if self.is_query() { Stage::Parse } else { Stage::Run });
        QueryInfo {
            id: self.id(),
            sql: self.sql.clone(),
            began: self.began.to_string(),
            elapsed_ms: self.meter.elapsed_ms(),
            state: stage.name().to_owned(),
            statistics: self.meter.statistics().unwrap_or_default(),
            wait: (stage == Stage::Queue).then(|| "slot".to_owned()),
            ..QueryInfo::default()
        }
    }
}

impl Drop for Listing {
    fn drop(&mut self) {
        self.session.end(&self.statement);
    }
}

impl Running {
    /// Notes that a statement reads tables, and heeds its own token from now on.
    pub fn query(self: &Arc<Self>, statement: Arc<RunningStatement>) -> RunningQuery {
        statement.is_query.store(true, Ordering::Relaxed);
        self.queries.fetch_add(1, Ordering::Relaxed);
        RunningQuery { running: self.clone(), statement }
    }
}

impl RunningQuery {
    /// Runs a part of the query. If the query is cancelled first, drops `work` and returns `None`.
    pub async fn run<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        self.statement.cancelled.run_until_cancelled(work).await
    }

    /// The rows of the result. The query ends with this stream, and the stream ends with an error if the query is
    /// cancelled.
    pub fn answer(self, pieces: ResultStream) -> ResultStream {
        *self.statement.pieces.lock() = Some(pieces);
        let mut cancelled = Box::pin(self.statement.cancelled.clone().cancelled_owned());
        let rows = stream::poll_fn(move |context| {
            if cancelled.as_mut().poll(context).is_pending()
                && let Some(pieces) = self.statement.pieces.lock().as_mut()
            {
                return pieces.poll_next_unpin(context);
            }
            Poll::Ready(Some(Err(ResultError::Cancelled)))
        });
        rows.boxed()
    }
}

impl Drop for RunningQuery {
    fn drop(&mut self) {
        // The session remembers its last statement.
        self.statement.drop_result();
        self.running.queries.fetch_sub(1, Ordering::Relaxed);
    }
}
