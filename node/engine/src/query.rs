//! Runs one SELECT over a store and streams its result as Arrow batches.
//!
//! [`admission`] decides when the statement runs. Each [`attempt`] is a read-only transaction, on a DuckDB connection of
//! its own and on a thread of the query pool.

mod admission;
mod attempt;
pub(crate) mod begin;
mod buffered;
mod changes;
mod copy;
mod expressions;
pub(crate) mod host;
mod lookup;
mod moved;
pub(crate) mod pinned;
pub(crate) mod pool;
mod sender;
pub(crate) mod session;
pub(crate) mod slots;
pub(crate) mod snapshot;
pub(crate) mod spec;
mod spool;
pub(crate) mod status;
pub(crate) mod unapplied;
pub(crate) mod view;
mod views;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::Thread;
use std::time::Duration;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use raftduck_duckdb::running::EndReason;
use raftduck_duckdb::{Profile, QueryError, ScanStats};
use raftduck_model::{LogIndex, PartitionId};
use tokio::sync::{OwnedSemaphorePermit, watch};

use self::admission::Admission;
use self::attempt::Attempt;
use self::host::Host;
use self::spec::QuerySpec;
use self::status::Listing;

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
    /// The second field is what the rows reserve of [`slots::Slots::unread_budget`], if anything.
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
    /// As of the last time that the query began: see [`Self::ready`].
    pub info: ResultInfo,
    /// How long the query waited for its turn.
    pub queued: Duration,
    attempt: Attempt,
    stage: Stage,
    ended: Option<Summary>,
}

enum Stage {
    /// The query may still begin again.
    Admitted(Box<Admission>),
    Answering {
        /// Until the reader has taken it.
        first: Option<Message>,
        _listing: Option<Listing>,
    },
}

/// What [`QueryStream::ready`] has waited for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Readiness {
    /// The first rows are there, or the end, or an error.
    Ready,
    /// The query has begun anew, on the store's present state. Its snapshot may no longer be there.
    BegunAgain,
}

impl QueryStream {
    /// Returns once the query has begun.
    pub(crate) async fn start(store: Arc<dyn Host>, spec: QuerySpec) -> Result<Self, QueryError> {
        let mut admission = Box::new(Admission::new(&store, spec));
        let (attempt, info, queued) = admission.begin().await?;
        Ok(Self { info, queued, attempt, stage: Stage::Admitted(admission), ended: None })
    }

    /// The result of a query that has no other attempt.
    fn of(attempt: Attempt, info: ResultInfo) -> Self {
        let stage = Stage::Answering { first: None, _listing: None };
        Self { info, queued: Duration::ZERO, attempt, stage, ended: None }
    }

    /// Waits until the query has rows, or has begun again. A caller that has checked the state in which it began has to
    /// call this before it reads, and to check each new one.
    pub async fn ready(&mut self) -> Readiness {
        let Stage::Admitted(admission) = &mut self.stage else { return Readiness::Ready };
        let first = match admission.first_message(&mut self.attempt).await {
            Some(first) => first,
            None => {
                self.attempt.abandon().await;
                match admission.begin().await {
                    Ok(begun) => {
                        (self.attempt, self.info, self.queued) = begun;
                        return Readiness::BegunAgain;
                    }
                    Err(error) => Message::Failed(error),
                }
            }
        };
        self.attempt.query.commit_to_reader();
        self.stage = Stage::Answering { first: Some(first), _listing: Some(admission.listing.clone()) };
        Readiness::Ready
    }

    /// The result's columns. Waits until its first rows are ready.
    pub async fn schema(&mut self) -> Result<SchemaRef, QueryError> {
        while self.ready().await == Readiness::BegunAgain {}
        let known = self.attempt.schema.wait_for(Option::is_some).await.ok().and_then(|schema| schema.clone());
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
        while self.ready().await == Readiness::BegunAgain {}
        if self.ended.is_some() {
            return Ok(None);
        }
        let first = if let Stage::Answering { first, .. } = &mut self.stage { first.take() } else { None };
        let message = match first {
            Some(first) => first,
            None => self.attempt.receive().await,
        };
        match message {
            Message::Batch(rows, room) => {
                self.attempt.query.reader_took(rows.get_array_memory_size());
                // The query's thread may be waiting for this room.
                drop(room);
                self.attempt.thread.unpark();
                Ok(Some(rows))
            }
            Message::End(summary) => {
                self.ended = Some(summary);
                self.attempt.is_complete = true;
                Ok(None)
            }
            Message::Failed(error) => Err(error),
            Message::Start(..) => Err(unexpected_end()),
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

#[cfg(test)]
mod tests;
