//! Queries that stores run in full: one store for all partitions, or several stores, each for its own partitions.

use futures::future::try_join_all;
use futures::stream::{self, SelectAll, StreamExt, select_all};
use raftduck_model::{PartitionId, StoreId, Table};
use raftduck_request::answer::{Answer, Coverage, ResultError, ResultItem, ResultStream};
use tokio::sync::OwnedSemaphorePermit;

use crate::remote::{self, QuarantineHandle, StoreQuery, StoreRefusal};
use crate::{Execution, StatementError};

/// A query that stores run in full.
pub(super) struct Pushdown<'a> {
    pub sql: &'a str,
    pub tables: &'a [Table],
    /// The stores to ask, and the partitions that each answers for.
    pub from: &'a [(StoreId, Vec<PartitionId>)],
    pub quarantine: &'a QuarantineHandle,
}

impl<'a> Pushdown<'a> {
    /// The query for each store.
    pub(super) fn queries(&self, max_rows: Option<u64>) -> Vec<StoreQuery<'a>> {
        let queries = self.from.iter().map(|(store, partitions)| StoreQuery {
            store: *store,
            name: "",
            sql: self.sql,
            tables: self.tables,
            partitions,
            read_bounds: None,
            given: &[],
            may_have_given: false,
            in_any_order: self.from.len() > 1,
            watched: &[],
            accepts_cached: false,
            cached: None,
            premises: &[],
            max_rows,
            delivery: None,
            quarantine: self.quarantine,
        });
        queries.collect()
    }
}

impl Execution<'_> {
    /// Returns the rows of all stores, once the first rows of each have arrived. Before that, a store that fails can
    /// still be replaced.
    pub(super) async fn run_pushdown(self, pushdown: Pushdown<'_>, coverage: Coverage) -> Result<Answer, StoreRefusal> {
        let Self { asked, statements, .. } = self;
        // The planner saw a free place. The query runs even if another one has taken it since.
        let turn = if pushdown.from.len() > 1 { statements.pushdowns.clone().try_acquire_owned().ok() } else { None };
        let opening = pushdown.queries(asked.max_rows).into_iter().map(|query| remote::open(self, query));
        let opened = try_join_all(opening).await?;
        let (mut schema, mut answers) = (None, Vec::new());
        for (opened, (store, _)) in opened.into_iter().zip(pushdown.from) {
            let (own, pieces) = opened.pieces(asked.deadline)?;
            if *schema.get_or_insert_with(|| own.clone()) != own {
                let why = format!("store {store} returns columns of other types than another store does");
                // No store is at fault: this happens during an upgrade. The statement then runs on rows that the stores
                // send.
                return Err(StatementError::Internal(why).into());
            }
            answers.push(pieces);
        }
        let schema = schema.ok_or_else(|| StatementError::Internal("no store was asked".to_owned()))?;
        Ok(Answer { schema, coverage, pieces: merge(answers, asked.max_rows, turn) })
    }
}

struct MergedAnswers {
    answers: SelectAll<ResultStream>,
    /// The number of answers that have not ended.
    open: usize,
    /// The number of rows that may still be returned.
    wanted: usize,
    _turn: Option<OwnedSemaphorePermit>,
}

/// Merges the answers in the order in which their rows arrive, and returns at most `max_rows` rows. A store ends an
/// answer that is not read for long, so no answer may wait for the end of another.
fn merge(answers: Vec<ResultStream>, max_rows: Option<u64>, turn: Option<OwnedSemaphorePermit>) -> ResultStream {
    let wanted = max_rows.and_then(|rows| usize::try_from(rows).ok()).unwrap_or(usize::MAX);
    let merged = MergedAnswers { open: answers.len(), answers: select_all(answers), wanted, _turn: turn };
    stream::unfold(Some(merged), |merged| async move {
        let mut merged = merged?;
        let next = merged.next().await?;
        let goes_on = matches!(next, Ok(ResultItem::Rows(_)));
        Some((next, goes_on.then_some(merged)))
    })
    .boxed()
}

impl MergedAnswers {
    /// The next rows, or the end of all answers. Returns none if an answer has stopped without an end.
    async fn next(&mut self) -> Option<Result<ResultItem, ResultError>> {
        while self.open > 0 {
            match self.answers.next().await? {
                Ok(ResultItem::End { truncated: false }) => self.open -= 1,
                Ok(ResultItem::Rows(rows)) if rows.num_rows() > self.wanted => {
                    // The stores can stop.
                    self.answers = select_all([stream::iter([Ok(ResultItem::End { truncated: true })]).boxed()]);
                    return Some(Ok(ResultItem::Rows(rows.slice(0, self.wanted))));
                }
                Ok(ResultItem::Rows(rows)) => {
                    self.wanted -= rows.num_rows();
                    return Some(Ok(ResultItem::Rows(rows)));
                }
                // If a store has truncated its answer, it alone has sent as many rows as are wanted in total.
                end => return Some(end),
            }
        }
        Some(Ok(ResultItem::End { truncated: false }))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, Int64Array, RecordBatch};

    use super::*;

    fn end(truncated: bool) -> Result<ResultItem, ResultError> {
        Ok(ResultItem::End { truncated })
    }

    fn rows(count: i64) -> Result<ResultItem, ResultError> {
        let column: ArrayRef = Arc::new(Int64Array::from_iter_values(0..count));
        Ok(ResultItem::Rows(RecordBatch::try_from_iter([("c", column)]).unwrap()))
    }

    /// Returns the number of rows in the merged answer, and whether it is truncated; none if it has no valid end.
    async fn read(answers: [Vec<Result<ResultItem, ResultError>>; 2], max_rows: Option<u64>) -> (usize, Option<bool>) {
        let answers = answers.into_iter().map(|pieces| stream::iter(pieces).boxed()).collect();
        let pieces: Vec<_> = merge(answers, max_rows, None).collect().await;
        let counts = pieces.iter().map(|piece| match piece {
            Ok(ResultItem::Rows(rows)) => rows.num_rows(),
            _ => 0,
        });
        let truncated = match pieces.last() {
            Some(Ok(ResultItem::End { truncated })) => Some(*truncated),
            _ => None,
        };
        (counts.sum(), truncated)
    }

    #[tokio::test]
    async fn merged_answers_end_with_the_last_one_or_at_the_row_limit() {
        for (max_rows, count, truncated) in
            [(None, 9, false), (Some(9), 9, false), (Some(8), 8, true), (Some(1), 1, true)]
        {
            let answers = [vec![rows(3), rows(2), end(false)], vec![rows(4), end(false)]];
            assert_eq!(read(answers, max_rows).await, (count, Some(truncated)), "{max_rows:?}");
        }
        // One of the stores has truncated its answer itself.
        let answers = [vec![rows(5), end(true)], vec![rows(4), end(false)]];
        assert_eq!(read(answers, Some(5)).await, (5, Some(true)));
    }

    #[tokio::test]
    async fn merged_answers_are_invalid_if_one_breaks_off() {
        let lost = Err(ResultError::Lost("it is gone".to_owned()));
        assert_eq!(read([vec![rows(3), lost], vec![rows(4), end(false)]], None).await.1, None);
        assert_eq!(read([vec![rows(3)], vec![rows(4), end(false)]], None).await.1, None);
    }
}
