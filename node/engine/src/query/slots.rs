//! Slots for queries: a limited number run at once, and a limited number wait. Callers get slots in turn.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use raftduck_duckdb::lanes::{Lanes, Slot, Ticket};
use raftduck_duckdb::running::RunningQueries;
use raftduck_duckdb::{FairQueue, QueryError};
use tokio::sync::{Mutex, Semaphore};
use tokio::time::timeout;

use crate::query::pool::ThreadPool;
use crate::query::session::IdleSessions;
use crate::query::status::QueryList;
use crate::store::options::StoreOptions;

/// An idle session is kept for each so many bytes of DuckDB's memory, within these bounds. Each part of a join needs its
/// own, and a dashboard has many joins.
const MEMORY_PER_SESSION: u64 = 16 << 20;
const MIN_SESSIONS: u64 = 16;
const MAX_SESSIONS: u64 = 64;

/// How often a waiting query checks whether a running one has a reader that stopped reading.
const UNREAD_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Rows that wait for their readers may take this fraction of DuckDB's memory, in addition to it: a sixteenth.
const UNREAD_FRACTION: u64 = 16;
/// The most that these rows may take, however much memory there is.
const MAX_UNREAD_BYTES: u64 = 256 << 20;

/// Slots for running queries, and the threads and sessions that these use.
pub(crate) struct Slots {
    pub lanes: Lanes,
    /// Locked by the query that runs alone for lack of memory.
    pub alone: Arc<Mutex<()>>,
    pub listed: QueryList,
    /// The budget for rows that wait for their readers, in KiB, which all queries share. The rows that a finished query
    /// still has waiting are all within it.
    pub unread_budget: Arc<Semaphore>,
    pub threads: ThreadPool,
    pub sessions: Arc<IdleSessions>,
}

impl Slots {
    pub(crate) fn new(options: &StoreOptions) -> io::Result<Self> {
        let unread_bytes = (options.memory_bytes / UNREAD_FRACTION).min(MAX_UNREAD_BYTES) as usize;
        let sessions = (options.memory_bytes / MEMORY_PER_SESSION).clamp(MIN_SESSIONS, MAX_SESSIONS) as usize;
        let regular = FairQueue::bounded(options.concurrent_queries + 1, 1, options.waiting_queries);
        Ok(Self {
            lanes: Lanes::new(regular, options.express_queries),
            alone: Arc::default(),
            listed: QueryList::default(),
            unread_budget: Arc::new(Semaphore::new(unread_bytes >> 10)),
            threads: ThreadPool::demoting("query", options.slots())?,
            sessions: Arc::new(IdleSessions::new(sessions, options.query_memory_bytes)),
        })
    }

    /// Waits for a slot until the deadline. Meanwhile, it ends queries of `queries` whose readers have stopped reading.
    pub(crate) async fn acquire(
        &self,
        ticket: &mut Ticket,
        queries: &RunningQueries,
        deadline: Instant,
    ) -> Result<Slot, QueryError> {
        let (mut slot, queue) = (pin!(ticket.slot()), &self.lanes.regular);
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            match timeout(left.min(UNREAD_CHECK_INTERVAL), &mut slot).await {
                Ok(Some(slot)) => return Ok(slot),
                Ok(None) if queue.is_closed() => return Err(QueryError::Closing),
                Ok(None) => return Err(QueryError::Busy),
                Err(_) if left.is_zero() => return Err(QueryError::Timeout),
                Err(_) => queries.end_unread(queue.waiting(), |holder| queue.crowd(Some(holder))),
            }
        }
    }
}
