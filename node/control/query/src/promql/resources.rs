//! The gateway's threads and memory for PromQL.

use raftduck_formats::{MemoryReserver, ReserveError};
use raftduck_promql::Options;
use raftduck_request::problem::{Code, Problem};

use crate::error::internal;
use crate::{Execution, StatementError};

/// Runs `job` on a thread that may block. It goes on if the future is dropped, so it has to be short or watch a token.
pub(super) async fn compute<T: Send + 'static>(
    work: Execution<'_>,
    job: impl FnOnce() -> Result<T, StatementError> + Send + 'static,
) -> Result<T, StatementError> {
    let turn = work.statements.promql_turns.take(work.asked.call.caller.number()).await.ok_or(StatementError::Busy)?;
    let done = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        job()
    });
    done.await.map_err(internal)?
}

/// The memory that an evaluation may keep. It leaves half of what the request may have to the rows that arrive.
pub(super) fn evaluation_limit(work: Execution<'_>) -> usize {
    let quota = work.asked.call.bounds.memory.and_then(|memory| usize::try_from(memory.0).ok());
    Options::default().max_bytes.min(quota.unwrap_or(usize::MAX).min(work.control.limits.bodies_bytes) / 2)
}

/// Grows the request's reservation to this size.
pub(super) fn reserve(room: &MemoryReserver, bytes: usize) -> Result<(), StatementError> {
    // Zero would release what the rest of the statement has reserved.
    room(bytes.max(1)).map_err(|refusal| match refusal {
        ReserveError::Busy => StatementError::Final(Problem::busy("other requests use the gateway's memory")),
        ReserveError::TooLarge => {
            let detail = format!("the query needs more than {} MiB on the gateway, which it may not have", bytes >> 20);
            StatementError::Final(Problem::new(Code::TooLarge, detail).hint("select fewer series, or less time"))
        }
    })
}
