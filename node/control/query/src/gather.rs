//! Collects all rows of a query in memory, so that this gateway can write them or what it derives from them.

use std::sync::Arc;
use std::time::Duration;

use arrow::array::{AsArray, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::{DataType, UInt64Type};
use futures::StreamExt;
use futures::future::BoxFuture;
use raftduck_cluster::view::ClusterView;
use raftduck_formats::ReserveError;
use raftduck_request::answer::{Answer, ResultError, ResultItem, ResultStream};
use raftduck_rows::batch::{list_item_count, value_bytes};
use raftduck_wire::http::{Consistency, Partial};
use tokio::time::{sleep, timeout_at};

use crate::error::internal;
use crate::{Execution, StatementError, StatementRequest};

/// How many copies of the rows there are in the end: as received, as the table stores them, and as they are sent.
const COPIES: usize = 3;
/// The additional memory for each row and for each item of a row's lists, in each copy. Splitting rows by partition
/// needs lists of their sizes and positions. For booleans, that is a hundred times as much as the values.
const ROW_BYTES: usize = 5;

/// The pause before a query is repeated because some partitions cannot answer.
const PAUSE: Duration = Duration::from_millis(50);

/// Returns a query's rows, and whether `max_rows` truncated them. A partition that has lost its leader soon has a new
/// one. So the query is repeated until then, like the write that follows it. `view` returns the current state of the
/// cluster.
pub async fn gather(
    work: Execution<'_>,
    view: impl Fn() -> Arc<ClusterView>,
    sql: &str,
) -> Result<(Vec<RecordBatch>, bool), StatementError> {
    let asked = work.asked;
    let gathered = async move {
        loop {
            let answer = timeout_at(asked.deadline, work.select(view(), sql, None)).await;
            let rows = match answer.unwrap_or_else(|_| Err(asked.timeout_error())) {
                Ok(mut answer) => next_rows(asked, &mut answer.pieces, usize::MAX).await,
                Err(error) => Err(error),
            };
            match rows {
                Err(StatementError::Partial { .. } | StatementError::NoQuorum(_)) if asked.time_left() > PAUSE => {
                    sleep(PAUSE).await;
                }
                rows => break rows,
            }
        }
    };
    let (rows, end) = asked.unless_cancelled(gathered).await??;
    Ok((rows, end.unwrap_or_default()))
}

/// Begins a query whose rows are too many to gather, and are read by [`next_rows`].
pub fn open<'a>(
    work: Execution<'a>,
    view: Arc<ClusterView>,
    sql: &'a str,
) -> BoxFuture<'a, Result<ResultStream, StatementError>> {
    Box::pin(async move { Ok(open_answer(work, view, sql).await?.pieces) })
}

/// Like [`open`], with the result's schema.
pub async fn open_answer(work: Execution<'_>, view: Arc<ClusterView>, sql: &str) -> Result<Answer, StatementError> {
    let asked = StatementRequest {
        consistency: Consistency::Linearizable,
        partial: Partial::Deny,
        max_rows: None,
        ..work.asked.clone()
    };
    // The attempt to gather them may have taken all of the memory.
    reserve(&asked, 0)?;
    let answer = timeout_at(asked.deadline, Box::pin(Execution { asked: &asked, ..work }.select(view, sql, None)));
    let answer = asked.unless_cancelled(answer).await?.unwrap_or_else(|_| Err(asked.timeout_error()));
    answer.map_err(|error| error.map_offset(|_| None))
}

/// Reserves memory for writing rows of this size, instead of what the statement had reserved.
pub fn reserve(asked: &StatementRequest, bytes: usize) -> Result<(), StatementError> {
    (asked.call.room)(COPIES * bytes).map_err(|no_room| refused(no_room, bytes))
}

/// Reads an answer until its rows have `enough` bytes. Reserves memory for them as they arrive. If the answer has ended,
/// also returns whether `max_rows` truncated it.
pub async fn next_rows(
    asked: &StatementRequest,
    pieces: &mut ResultStream,
    enough: usize,
) -> Result<(Vec<RecordBatch>, Option<bool>), StatementError> {
    let (mut rows, mut bytes) = (Vec::new(), 0);
    while bytes < enough {
        match next(asked, pieces).await? {
            ResultItem::Rows(batch) => {
                bytes += value_bytes(&batch) + ROW_BYTES * (batch.num_rows() + list_item_count(&batch));
                reserve(asked, bytes)?;
                rows.push(batch);
            }
            ResultItem::End { truncated } => return Ok((rows, Some(truncated))),
        }
    }
    Ok((rows, None))
}

/// Reads an answer to its end, and returns whether `max_rows` truncated it.
pub async fn for_each_batch(
    asked: &StatementRequest,
    mut pieces: ResultStream,
    mut take: impl FnMut(RecordBatch) -> Result<(), StatementError>,
) -> Result<bool, StatementError> {
    loop {
        match next(asked, &mut pieces).await? {
            ResultItem::Rows(batch) => take(batch)?,
            ResultItem::End { truncated } => return Ok(truncated),
        }
    }
}

/// The rows of a query that selects `N` counts or positions, none of which is NULL.
pub fn numbers<const N: usize>(batch: &RecordBatch) -> Result<Vec<[u64; N]>, StatementError> {
    let columns = batch.columns().iter().map(|column| cast(column, &DataType::UInt64));
    let columns = columns.collect::<Result<Vec<_>, _>>().map_err(internal)?;
    let columns = columns.first_chunk::<N>().ok_or_else(|| StatementError::Internal("a count is missing".into()))?;
    let columns = columns.each_ref().map(|column| column.as_primitive::<UInt64Type>());
    Ok((0..batch.num_rows()).map(|row| columns.map(|column| column.value(row))).collect())
}

async fn next(asked: &StatementRequest, pieces: &mut ResultStream) -> Result<ResultItem, StatementError> {
    match timeout_at(asked.deadline, pieces.next()).await {
        Err(_) => Err(asked.timeout_error()),
        Ok(Some(Ok(item))) => Ok(item),
        Ok(Some(Err(broken))) => Err(asked.answer_error(broken)),
        Ok(None) => Err(ResultError::Lost("the result has no end".to_owned()).into()),
    }
}

pub fn refused(no_room: ReserveError, bytes: usize) -> StatementError {
    match no_room {
        ReserveError::Busy => StatementError::Busy,
        ReserveError::TooLarge => StatementError::TooLarge {
            detail: format!(
                "the rows to write take more than {} MiB, which is more than this gateway may hold: write them by \
                 several statements, each with a condition of its own",
                bytes >> 20
            ),
            offset: None,
        },
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use arrow::array::{ArrayRef, BooleanArray, ListArray};
    use arrow::buffer::{BooleanBuffer, OffsetBuffer};
    use arrow::datatypes::{DataType, Field};
    use futures::stream;
    use raftduck_request::answer::{Answer, Coverage};
    use tokio::time::Instant;

    use super::*;
    use crate::RequestContext;
    use crate::testkit::{call, request};

    /// As `no_leader`, a statement that always takes too long would be sent again and again.
    #[tokio::test]
    async fn an_answer_that_breaks_off_at_the_deadline_took_too_long() {
        let mut asked = request("INSERT INTO t FROM s", call());
        for is_late in [false, true] {
            if is_late {
                asked.deadline = Instant::now();
            }
            let broken = stream::iter([Err(ResultError::Lost("its time ran out".to_owned()))]).boxed();
            let error = for_each_batch(&asked, broken, |_| Ok(())).await.unwrap_err();
            assert_eq!(matches!(error, StatementError::Timeout { .. }), is_late, "{error:?}");
        }
    }

    /// The most memory that is reserved for a column.
    async fn set_aside(column: ArrayRef) -> usize {
        let most = Arc::new(AtomicUsize::new(0));
        let told = most.clone();
        let call = RequestContext {
            room: Arc::new(move |bytes: usize| {
                told.fetch_max(bytes, Ordering::Relaxed);
                Ok(())
            }),
            ..call()
        };
        let asked = request("INSERT INTO t FROM s", call);
        let found = RecordBatch::try_from_iter([("c", column)]).unwrap();
        let mut answer = Answer::of(found, Coverage::default(), None);
        next_rows(&asked, &mut answer.pieces, usize::MAX).await.unwrap();
        most.load(Ordering::Relaxed)
    }

    #[tokio::test]
    async fn memory_is_reserved_for_splitting_even_narrow_rows() {
        const COUNT: usize = 1 << 16;
        let flags: ArrayRef = Arc::new(BooleanArray::new(BooleanBuffer::new_set(COUNT), None));
        let item = Arc::new(Field::new("item", DataType::Boolean, true));
        let list = ListArray::new(item, OffsetBuffer::from_lengths([COUNT]), flags.clone(), None);
        for column in [flags, Arc::new(list)] {
            // Each size takes eight bytes, and each position four.
            assert!(set_aside(column).await >= 12 * COUNT);
        }
    }

    #[tokio::test]
    async fn an_answer_can_be_read_in_pieces() {
        let asked = request("INSERT INTO t FROM s", call());
        let flags: ArrayRef = Arc::new(BooleanArray::new(BooleanBuffer::new_set(8), None));
        let rows = || Ok(ResultItem::Rows(RecordBatch::try_from_iter([("c", flags.clone())]).unwrap()));
        let mut pieces = stream::iter([rows(), rows(), rows(), Ok(ResultItem::End { truncated: false })]).boxed();
        for (enough, expected) in [(1, (1, None)), (usize::MAX, (2, Some(false)))] {
            let (found, end) = next_rows(&asked, &mut pieces, enough).await.unwrap();
            assert_eq!((found.len(), end), expected);
        }
    }
}
