//! Results as servers read them.

use arrow::array::RecordBatch;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use tokio::time::Instant;

use crate::answer::{Answer, ResultError, ResultItem, ResultStream};
use crate::problem::Problem;
use crate::query_log::Logged;
use crate::statement::{StatementError, StatementOutcome, StatementRequest};

impl Answer {
    /// The rows. If the stream ends without an error, they are complete.
    pub fn batches(self) -> BoxStream<'static, Result<RecordBatch, Problem>> {
        let next = |mut pieces: ResultStream| async move {
            match pieces.try_next().await? {
                Some(ResultItem::Rows(rows)) => Ok(Some((rows, pieces))),
                Some(ResultItem::End { .. }) => Ok(None),
                None => Err(ResultError::Lost("the result has no end".to_owned())),
            }
        };
        stream::try_unfold(self.pieces, next).map_err(Problem::from).boxed()
    }
}

impl From<ResultError> for Problem {
    fn from(error: ResultError) -> Self {
        StatementError::from(error).into()
    }
}

/// At its deadline, a result ends like that of a lost store. This names the real cause.
pub(super) fn with_timeout(pieces: ResultStream, asked: &StatementRequest) -> ResultStream {
    let (deadline, millis) = (asked.deadline, asked.timeout.as_millis() as u64);
    pieces.map_err(move |error| if Instant::now() < deadline { error } else { ResultError::Timeout { millis } }).boxed()
}

/// Logs a statement's outcome, which for a query is known at its last row.
pub(super) fn logged(outcome: Result<StatementOutcome, Problem>, logged: Logged) -> Result<StatementOutcome, Problem> {
    let Ok(StatementOutcome::Answer(answer)) = outcome else {
        logged.end(
            outcome
                .as_ref()
                .map(|done| if let StatementOutcome::Written(done) = done { Some(done.rows) } else { None }),
        );
        return outcome;
    };
    let (mut logged, mut count) = (Some(logged), 0);
    let pieces = answer.pieces.inspect(move |piece| {
        if let Ok(ResultItem::Rows(rows)) = piece {
            count += rows.num_rows() as u64;
        } else if let Some(logged) = logged.take() {
            logged.end(piece.clone().map_err(Problem::from).as_ref().map(|_| Some(count)));
        }
    });
    Ok(StatementOutcome::Answer(Answer { pieces: pieces.boxed(), ..answer }))
}
