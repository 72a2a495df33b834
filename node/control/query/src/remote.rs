//! Sends a query to one store, and reads the answer. Its modules know which stores may be asked, and what they hold.

use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use raftduck_duckdb::Profile;
use raftduck_model::{PartitionId, Stamp, StoreId, Table, TableId};
use raftduck_request::answer::{ResultError, ResultItem, ResultStream};
use raftduck_request::meter::{Meter, StoreAnswer};
use raftduck_rows::batch;
use raftduck_wire::http;
use raftduck_wire::proto::store::{
    Consistency, Delivery, GivenTable, PartitionBound, Premise, QueryEnd, QueryError, QueryFrame, QueryRequest,
    QueryStart, query_error, query_frame,
};
use tokio::time::{Instant, timeout_at};
use tonic::Streaming;

use crate::{Execution, Snapshot, StatementError, StatementRequest, hidden_columns};

mod answer_cache;
mod holdings;
mod load;
mod quarantine;
pub(crate) mod size;
mod snapshot;
pub mod tiers;

pub use answer_cache::CachedAnswer;
pub(crate) use answer_cache::Question;
pub use holdings::Holdings;
pub(crate) use load::load;
pub use quarantine::QuarantineHandle;
pub(crate) use quarantine::{Permission, Quarantine};

pub struct StoreQuery<'a> {
    pub store: StoreId,
    /// The part of the statement that the query answers; empty if it is the whole statement.
    pub name: &'a str,
    pub sql: &'a str,
    pub tables: &'a [Table],
    pub partitions: &'a [PartitionId],
    /// How far the store had read each partition when it answered the first query for this statement. With this, it
    /// does not have to ask the partitions' leaders again.
    pub read_bounds: Option<&'a [PartitionBound]>,
    /// Small tables that the store is given along with the query.
    pub given: &'a [GivenTable],
    /// Whether the store may still have those of them that have an id. They are then sent only if it does not.
    pub may_have_given: bool,
    /// Whether its rows are mixed with those of other stores.
    pub in_any_order: bool,
    /// The store says when these tables last changed, because its answer will be cached.
    pub watched: &'a [TableId],
    /// Whether the store may answer from its own cache, whichever tables are watched.
    pub accepts_cached: bool,
    /// The store's earlier answer to the query, if it is cached. If it is still valid, the store sends no rows.
    pub cached: Option<&'a CachedAnswer>,
    /// What has to hold for the cached tables that the statement uses without a call.
    pub premises: &'a [Premise],
    pub max_rows: Option<u64>,
    /// The stores that get the rows, instead of this process.
    pub delivery: Option<&'a Delivery>,
    /// Is told if the store ends while it runs the query.
    pub quarantine: &'a QuarantineHandle,
}

/// Why a store did not answer.
#[derive(Debug)]
pub enum StoreRefusal {
    /// Another store may be able to answer.
    Elsewhere {
        store: StoreId,
        /// The partitions that this store cannot answer for; empty if it cannot answer at all.
        partitions: Vec<PartitionId>,
        why: String,
    },
    /// Other stores had newer rows of the partition when they answered.
    Behind { store: StoreId, partition: PartitionId },
    /// The tables that stores would be given along with a query are larger than estimated, and exceed a message.
    TooMuchGiven,
    /// The stores of a spread query send more rows than the gateway should merge.
    TooMuchGathered,
    /// A broadcast table was taken from the cache, and may have changed. The next attempt asks for it.
    PremiseFailed,
    /// The query would fail on every store.
    Final(StatementError),
}

impl From<StatementError> for StoreRefusal {
    fn from(error: StatementError) -> Self {
        Self::Final(error)
    }
}

/// An answer whose first rows, or whose end, have arrived.
pub struct OpenAnswer {
    pub start: QueryStart,
    first: Frame,
    frames: Streaming<QueryFrame>,
    quarantine: QuarantineHandle,
    stats: AnswerStats,
}

/// Counts what an answer costs, for the request's meter.
struct AnswerStats {
    meter: Meter,
    store: StoreId,
    name: String,
    began: Instant,
    /// The size of the rows as they were sent.
    bytes: u64,
    /// Rows of a cached answer, which the store did not send again.
    cached: u64,
}

impl AnswerStats {
    fn rows(&mut self, rows: Bytes) -> Frame {
        self.bytes += rows.len() as u64;
        self.meter.received(rows.len() as u64);
        Frame::Rows(rows)
    }

    fn end(&self, end: &QueryEnd) -> Frame {
        self.meter.read(end.rows_read, end.bytes_read);
        self.meter.answered(self.began, || StoreAnswer {
            store: self.store,
            name: self.name.clone(),
            rows: end.rows + self.cached,
            bytes: self.bytes + end.bytes_delivered,
            rows_read: end.rows_read,
            profile: Profile(end.profile.to_vec()),
        });
        Frame::End { truncated: end.truncated, rows: end.rows }
    }
}

/// A message that follows the start of an answer.
pub(crate) enum Frame {
    /// An Arrow IPC record batch message.
    Rows(Bytes),
    End {
        truncated: bool,
        rows: u64,
    },
}

/// Sends the query to the store, and waits until its first rows or its end have arrived.
pub fn open<'a>(work: Execution<'a>, query: StoreQuery<'a>) -> BoxFuture<'a, Result<OpenAnswer, StoreRefusal>> {
    Box::pin(async move {
        let Execution { control, asked, .. } = work;
        let began = Instant::now();
        let opened = timeout_at(asked.deadline, call(work, query, began)).await;
        let outcome = match &opened {
            Ok(Ok(_) | Err(StoreRefusal::Final(_) | StoreRefusal::PremiseFailed)) => "ok",
            Ok(Err(_)) => "broken",
            Err(_) => "timeout",
        };
        control.metrics.store_call("query", outcome, began.elapsed());
        opened.unwrap_or_else(|_| Err(StoreRefusal::Final(asked.timeout_error())))
    })
}

/// Whether the connection broke after the store had received the call. Tonic reports `Unavailable` if there was no
/// connection or if it was silent for long, and `Cancelled` if it broke before the call was sent.
fn broke_off(status: &tonic::Status) -> bool {
    matches!(status.code(), tonic::Code::Unknown | tonic::Code::Internal)
}

async fn call(work: Execution<'_>, query: StoreQuery<'_>, began: Instant) -> Result<OpenAnswer, StoreRefusal> {
    let Execution { control, asked, .. } = work;
    let Some(mut client) = control.stores.client(query.store) else {
        return Err(elsewhere(&query, format!("store {} has no address", query.store)));
    };
    let request = request_of(asked, &query)?;
    let response = if query.may_have_given
        && let Some(short) = without_kept_rows(&request)
        && let response = client.query(short).await
        && !response.as_ref().is_err_and(|status| status.code() == tonic::Code::NotFound)
    {
        response
    } else {
        client.query(request).await
    };
    let frames = response.map_err(|status| lost(&query, &status))?.into_inner();
    let cached = query.cached.filter(|_| !asked.call.meter.is_traced());
    let answer = first_rows(asked, &query, frames, cached, began).await?;
    // What the statement writes then commits after what it has read.
    control.router.observe(Stamp(answer.start.snapshot));
    Ok(answer)
}

fn request_of(asked: &StatementRequest, query: &StoreQuery<'_>) -> Result<QueryRequest, StatementError> {
    // EXPLAIN ANALYZE is to show the work. A store does not use its cache if it has to say when the tables changed.
    let is_explained = asked.call.meter.is_traced();
    let cached = query.cached.filter(|_| !is_explained);
    let watched: Vec<u32> = if is_explained {
        query.tables.iter().map(|table| hidden_columns::stored_id(table).0).collect()
    } else {
        query.watched.iter().map(|table| table.0).collect()
    };
    let read_indexes = bounds_of(&asked.read_indexes, query.partitions);
    let read_indexes = read_indexes.filter(|known| !known.is_empty() && query.read_bounds.is_none());
    Ok(QueryRequest {
        sql: asked.zoned(query.sql),
        splits: asked.splits,
        tables: encode_tables(query.tables)?,
        has_read_indexes: read_indexes.is_some(),
        partitions: match query.read_bounds.or(read_indexes.as_deref()) {
            Some(bounds) => bounds.to_vec(),
            None => query.partitions.iter().map(|p| PartitionBound { partition: p.0, least_index: 0 }).collect(),
        },
        consistency: match asked.consistency {
            http::Consistency::Linearizable if query.read_bounds.is_none() => Consistency::Linearizable,
            http::Consistency::Linearizable => Consistency::Continued,
            http::Consistency::Stale => Consistency::Stale,
        }
        .into(),
        timeout_ms: u32::try_from(asked.time_left().as_millis()).unwrap_or(u32::MAX),
        max_rows: query.max_rows.unwrap_or(0),
        memory_bytes: asked.call.bounds.memory.map_or(0, |memory| memory.0),
        given: query.given.to_vec(),
        kept: Vec::new(),
        in_any_order: query.in_any_order,
        watched,
        accepts_cached: query.accepts_cached && !is_explained,
        unless: cached.map(|cached| cached.changed.clone()).unwrap_or_default(),
        premises: query.premises.to_vec(),
        checked_by: raftduck_duckdb::build().into(),
        caller: asked.call.caller.number().unwrap_or_default(),
        deliver: query.delivery.cloned(),
        snapshot: if let Snapshot::At(stamp) = asked.snapshot { Some(stamp.0) } else { None },
        txn: match asked.snapshot {
            Snapshot::Of(other) => Some(other.into()),
            _ => asked.call.transaction.as_ref().and_then(|transaction| transaction.id()).map(Into::into),
        },
        uncommitted: asked.snapshot == Snapshot::Uncommitted,
        speculative: asked.snapshot == Snapshot::Speculative,
        profile: is_explained,
        statement: asked.call.meter.number(),
        ..QueryRequest::default()
    })
}

/// The bounds of these partitions, if each has one.
pub(crate) fn bounds_of(known: &[PartitionBound], partitions: &[PartitionId]) -> Option<Vec<PartitionBound>> {
    partitions.iter().map(|partition| known.iter().find(|bound| bound.partition == partition.0).copied()).collect()
}

fn encode_tables(tables: &[Table]) -> Result<Vec<Bytes>, StatementError> {
    let tables = tables.iter().map(|table| hidden_columns::as_stored(table).to_json().map(Bytes::from));
    let failed = |error| StatementError::Internal(format!("a table cannot be written as JSON: {error}"));
    tables.collect::<Result<_, _>>().map_err(failed)
}

/// The request without the rows of given tables that the store may have kept. None if it has no such tables.
fn without_kept_rows(request: &QueryRequest) -> Option<QueryRequest> {
    let (given, kept): (Vec<_>, Vec<_>) = request.given.iter().cloned().partition(|table| table.id.is_empty());
    let kept: Vec<GivenTable> = kept.into_iter().map(|table| GivenTable { rows: Vec::new(), ..table }).collect();
    (!kept.is_empty()).then(|| QueryRequest { given, kept, ..request.clone() })
}

/// Interprets a failed call.
fn lost(query: &StoreQuery<'_>, status: &tonic::Status) -> StoreRefusal {
    match status.code() {
        // A message that exceeds the size limit of a call would do so on every store.
        tonic::Code::OutOfRange | tonic::Code::ResourceExhausted => StoreRefusal::Final(StatementError::Resources(
            format!("a result's rows are too long: {}", status.message()),
        )),
        _ => {
            if broke_off(status) {
                query.quarantine.store_ended(Instant::now());
            }
            elsewhere(query, format!("store {} did not respond: {}", query.store, status.message()))
        }
    }
}

fn elsewhere(query: &StoreQuery<'_>, why: String) -> StoreRefusal {
    StoreRefusal::Elsewhere { store: query.store, partitions: Vec::new(), why }
}

/// Waits for the first rows of an answer, or for its end.
pub(crate) async fn first_rows(
    asked: &StatementRequest,
    query: &StoreQuery<'_>,
    mut frames: Streaming<QueryFrame>,
    cached: Option<&CachedAnswer>,
    began: Instant,
) -> Result<OpenAnswer, StoreRefusal> {
    let mut started = None;
    let mut stats = AnswerStats {
        meter: asked.call.meter.clone(),
        store: query.store,
        name: query.name.to_owned(),
        began,
        bytes: 0,
        cached: 0,
    };
    loop {
        let frame = frames.message().await.map_err(|status| lost(query, &status))?.and_then(|frame| frame.frame);
        let (start, first) = match (frame, started.take()) {
            (Some(query_frame::Frame::Start(start)), None) => {
                stats.meter.queued(Duration::from_micros(start.queued_micros));
                stats.cached = cached.filter(|_| start.unchanged).map_or(0, |cached| cached.count);
                started = Some(start);
                continue;
            }
            (Some(query_frame::Frame::Batch(rows)), Some(start)) => (start, stats.rows(rows)),
            (Some(query_frame::Frame::End(end)), Some(start)) => (start, stats.end(&end)),
            (Some(query_frame::Frame::Error(error)), _) => return Err(refusal(asked, error, query)),
            (None, _) => return Err(elsewhere(query, format!("store {} ended its result early", query.store))),
            _ => return Err(elsewhere(query, format!("store {} sent frames out of order", query.store))),
        };
        return Ok(OpenAnswer { start, first, frames, quarantine: query.quarantine.clone(), stats });
    }
}

/// Interprets an error that a store sent before any rows.
fn refusal(asked: &StatementRequest, error: QueryError, query: &StoreQuery<'_>) -> StoreRefusal {
    match error.code() {
        query_error::Code::SnapshotTooOld => StoreRefusal::Final(StatementError::SnapshotTooOld(error.detail)),
        query_error::Code::Location => StoreRefusal::Final(ResultError::Location(error.detail).into()),
        query_error::Code::PremiseFailed => StoreRefusal::PremiseFailed,
        query_error::Code::Statement => StoreRefusal::Final(StatementError::statement(error.detail)),
        query_error::Code::CatalogChanged => StoreRefusal::Final(StatementError::CatalogChanged(error.detail)),
        query_error::Code::Resources => StoreRefusal::Final(match error.lacking() {
            query_error::Resource::Turn => StatementError::Busy,
            query_error::Resource::Time => asked.timeout_error(),
            _ if asked.time_left().is_zero() => asked.timeout_error(),
            _ => StatementError::Resources(error.detail),
        }),
        query_error::Code::NotHere | query_error::Code::NotReady => StoreRefusal::Elsewhere {
            store: query.store,
            partitions: error.partitions.into_iter().map(PartitionId).collect(),
            why: error.detail,
        },
        query_error::Code::Internal | query_error::Code::Unspecified => {
            query.quarantine.store_ended(Instant::now());
            elsewhere(query, error.detail)
        }
    }
}

impl OpenAnswer {
    /// The rows as the store encoded them, and the end.
    pub(crate) fn frames(self) -> BoxStream<'static, Result<Frame, ResultError>> {
        let has_more = matches!(self.first, Frame::Rows(_));
        let state = has_more.then_some((self.frames, self.quarantine, self.stats));
        let rest = stream::unfold(state, |state| async move {
            let (mut frames, quarantine, mut stats) = state?;
            let broken = |why: &str| Err(ResultError::Lost(why.to_owned()));
            let next = match frames.message().await {
                Ok(Some(QueryFrame { frame: Some(query_frame::Frame::Batch(rows)) })) => Ok(stats.rows(rows)),
                Ok(Some(QueryFrame { frame: Some(query_frame::Frame::End(end)) })) => Ok(stats.end(&end)),
                Ok(Some(QueryFrame { frame: Some(query_frame::Frame::Error(error)) })) => Err(match error.code() {
                    query_error::Code::Statement => ResultError::Statement(error.detail),
                    query_error::Code::Resources => ResultError::Resources(error.detail),
                    query_error::Code::Location => ResultError::Location(error.detail),
                    // Soon after an internal error of DuckDB, the store ends.
                    query_error::Code::Internal | query_error::Code::Unspecified => {
                        quarantine.store_ended(Instant::now());
                        ResultError::Lost(error.detail)
                    }
                    _ => ResultError::Lost(error.detail),
                }),
                Ok(Some(_)) => broken("the store sent frames out of order"),
                Ok(None) => broken("the store ended its result early"),
                Err(status) => {
                    if broke_off(&status) {
                        quarantine.store_ended(Instant::now());
                    }
                    Err(ResultError::Lost(format!("the store was lost: {}", status.message())))
                }
            };
            let has_more = matches!(next, Ok(Frame::Rows(_)));
            Some((next, has_more.then_some((frames, quarantine, stats))))
        });
        stream::iter([Ok(self.first)]).chain(rest).boxed()
    }

    /// The decoded rows, and the end.
    pub fn pieces(self, deadline: Instant) -> Result<(arrow::datatypes::SchemaRef, ResultStream), StatementError> {
        let schema = batch::decode_schema(&self.start.schema)
            .map_err(|error| StatementError::Internal(format!("a store's result cannot be read: {error}")))?;
        let of = schema.clone();
        let decoded = self.frames().map(move |frame| match frame? {
            Frame::End { truncated, .. } => Ok(ResultItem::End { truncated }),
            Frame::Rows(bytes) => {
                batch::decode(bytes, &of).map(ResultItem::Rows).map_err(|error| ResultError::Lost(error.to_string()))
            }
        });
        Ok((schema, until(decoded.boxed(), deadline)))
    }
}

/// Ends the answer with an error at the deadline, because a frozen store would never end it.
fn until(pieces: ResultStream, deadline: Instant) -> ResultStream {
    stream::unfold(Some(pieces), move |pieces| async move {
        let mut pieces = pieces?;
        let late = |_| Some(Err(ResultError::Lost("its time ran out".to_owned())));
        let next = timeout_at(deadline, pieces.next()).await.unwrap_or_else(late)?;
        let rest = next.is_ok().then_some(pieces);
        Some((next, rest))
    })
    .boxed()
}
