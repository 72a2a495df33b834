//! Results as servers read them.

use futures::{StreamExt, TryStreamExt};
use raftduck_cluster::query_log::Logged;
use raftduck_query::{StatementOutcome, StatementRequest};
use raftduck_request::answer::{Answer, ResultError, ResultItem, ResultStream};
use raftduck_request::problem::Problem;
use tokio::time::Instant;

/// At its deadline, a result ends like that of a lost store. This names the real cause.
pub(super) fn with_timeout(pieces: ResultStream, asked: &StatementRequest) -> ResultStream {
    let (deadline, millis, limit) = (asked.deadline, asked.timeout.as_millis() as u64, asked.time_limit);
    pieces
        .map_err(move |error| if Instant::now() < deadline { error } else { ResultError::Timeout { millis, limit } })
        .boxed()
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
