//! The queries that run on this gateway, which can be listed and cancelled.
//!
//! They include the statements that write what they find. Cancelling such a statement ends it only while it reads. Once
//! it writes, it continues, and is answered with its outcome.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Poll;

use futures::{StreamExt, stream};
use jiff::Timestamp;
use parking_lot::Mutex;
use raftduck_request::answer::{ResultError, ResultStream};
use raftduck_request::caller::Caller;
use raftduck_request::meter::Meter;
use raftduck_wire::http::QueryInfo;
use tokio_util::sync::CancellationToken;

use crate::query_log::text::condensed;

mod cancel_keys;

pub use cancel_keys::CancelKey;
use cancel_keys::CancelKeys;

/// How many characters of a query's text are listed.
const TEXT_CHARS: usize = 1_000;

/// All running queries, in the order in which they arrived. There are never more than requests may be in progress.
#[derive(Default)]
pub struct RunningQueries {
    queries: Mutex<BTreeMap<u64, Arc<Query>>>,
    pub cancel_keys: Arc<CancelKeys>,
}

struct Query {
    id: Arc<str>,
    caller: Caller,
    sql: String,
    began: Timestamp,
    meter: Meter,
    cancelled: CancellationToken,
    /// The rest of the result, once it has begun. Cancelling the query drops it, so that the stores learn of it at
    /// once, however slowly the client reads.
    pieces: Mutex<Option<ResultStream>>,
}

/// A running query. It is removed from the list when this is dropped.
pub struct RunningQuery {
    running: Arc<RunningQueries>,
    number: u64,
    query: Arc<Query>,
}

impl RunningQueries {
    /// Adds a query to the list. Cancelling it cancels the token.
    pub fn begin(
        self: &Arc<Self>,
        id: Arc<str>,
        caller: Caller,
        sql: &str,
        meter: Meter,
        cancelled: CancellationToken,
    ) -> RunningQuery {
        let query = Arc::new(Query {
            id,
            caller,
            sql: condensed(sql).chars().take(TEXT_CHARS).collect(),
            began: Timestamp::now(),
            meter,
            cancelled,
            pieces: Mutex::new(None),
        });
        let mut queries = self.queries.lock();
        let number = queries.last_key_value().map_or(0, |(last, _)| last + 1);
        queries.insert(number, query.clone());
        RunningQuery { running: self.clone(), number, query }
    }

    pub fn count(&self) -> usize {
        self.queries.lock().len()
    }

    /// All queries, or only those of the caller `of`.
    pub fn list(&self, of: Option<Caller>) -> Vec<QueryInfo> {
        let queries: Vec<_> = self.queries.lock().values().filter(|query| query.is(of)).cloned().collect();
        queries.iter().map(|query| query.info()).collect()
    }

    /// Cancels the queries with this id, or only those of the caller `of`. Returns their number.
    pub fn cancel(&self, id: &str, of: Option<Caller>) -> u32 {
        let wanted = |query: &&Arc<Query>| *query.id == *id && query.is(of);
        let queries: Vec<_> = self.queries.lock().values().filter(wanted).cloned().collect();
        for query in &queries {
            query.cancelled.cancel();
            // The lock is released before the stream is dropped, which may take a while.
            let pieces = query.pieces.lock().take();
            drop(pieces);
        }
        queries.len() as u32
    }
}

impl Query {
    fn is(&self, of: Option<Caller>) -> bool {
        of.is_none_or(|caller| caller == self.caller)
    }

    pub(crate) fn info(&self) -> QueryInfo {
        QueryInfo {
            id: self.id.to_string(),
            sql: self.sql.clone(),
            began: self.began.to_string(),
            elapsed_ms: self.meter.elapsed_ms(),
            state: self.meter.stage().map_or("parse", |stage| stage.name()).to_owned(),
            statistics: self.meter.statistics().unwrap_or_default(),
        }
    }
}

impl RunningQuery {
    /// Runs a part of the query. If the query is cancelled first, drops `work` and returns `None`.
    pub async fn run<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        self.query.cancelled.run_until_cancelled(work).await
    }

    /// The rows of the result. The query ends with this stream, and the stream ends with an error if the query is
    /// cancelled.
    pub fn answer(self, pieces: ResultStream) -> ResultStream {
        *self.query.pieces.lock() = Some(pieces);
        let mut cancelled = Box::pin(self.query.cancelled.clone().cancelled_owned());
        let rows = stream::poll_fn(move |context| {
            if cancelled.as_mut().poll(context).is_pending()
                && let Some(pieces) = self.query.pieces.lock().as_mut()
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
        self.running.queries.lock().remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn begin(running: &Arc<RunningQueries>, id: &str, caller: u64) -> RunningQuery {
        running.begin(id.into(), Caller::Token(caller), "SELECT 1", Meter::default(), CancellationToken::new())
    }

    #[tokio::test]
    async fn each_token_sees_and_ends_its_own_queries_only() {
        let running = Arc::new(RunningQueries::default());
        let (first, second) = (begin(&running, "a", 1), begin(&running, "a", 2));
        let ids = |of| running.list(of).len();
        assert_eq!((ids(None), ids(Some(Caller::Token(1))), ids(Some(Caller::Token(3)))), (2, 1, 0));
        assert_eq!(running.cancel("a", Some(Caller::Token(3))), 0);
        assert_eq!(running.cancel("b", None), 0);
        assert_eq!(running.cancel("a", Some(Caller::Token(1))), 1);
        assert_eq!(first.run(std::future::pending::<()>()).await, None);
        assert_eq!(second.run(async { 5 }).await, Some(5));
        drop(first);
        assert_eq!(ids(None), 1);
    }

    #[tokio::test]
    async fn cancelling_a_query_drops_its_result_even_if_the_client_does_not_read() {
        let running = Arc::new(RunningQueries::default());
        let (told, hears) = tokio::sync::oneshot::channel::<()>();
        let endless = stream::pending().map(move |piece| {
            let _held = &told;
            piece
        });
        let mut rows = begin(&running, "a", 1).answer(endless.boxed());
        assert!(rows.next().now_or_never().is_none());
        assert_eq!(running.cancel("a", None), 1);
        assert!(hears.await.is_err(), "what the rows held is gone");
        assert!(rows.next().await.unwrap().is_err());
        drop(rows);
        assert!(running.list(None).is_empty());
    }
}
