//! The gateway's threads and memory for PromQL.

use raftduck_formats::{MemoryReserver, ReserveError};
use raftduck_promql::{Options, Times};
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

/// The memory of one evaluation, as a part of its request's reservation.
///
/// The evaluation enforces its own limit, and tells nothing of its use. So memory is reserved as if it kept a result for
/// each series, up to that limit.
pub(super) struct Budget {
    room: MemoryReserver,
    /// The limit for the evaluation.
    pub limit: usize,
    /// None for an instant query, which may return the samples themselves.
    steps: Option<usize>,
    evaluated: usize,
    /// What the request holds beside the evaluation and a batch.
    pub held: usize,
}

impl Budget {
    pub(super) fn new(work: Execution<'_>, times: Times, held: usize) -> Self {
        let call = &work.asked.call;
        let quota = call.bounds.memory.map_or(usize::MAX, |memory| usize::try_from(memory.0).unwrap_or(usize::MAX));
        // The other half is for the rows that arrive.
        let limit = Options::default().max_bytes.min(quota.min(work.control.limits.bodies_bytes) / 2);
        let steps = match times {
            Times::Instant(_) => None,
            Times::Range { start, end, step } => usize::try_from(end.saturating_sub(start) / step.max(1)).ok(),
        };
        Self { room: call.room.clone(), limit, steps: steps.map(|steps| steps + 1), evaluated: 0, held }
    }

    pub(super) fn add_series(&mut self, label_bytes: usize, samples: usize) {
        let points = self.steps.unwrap_or(samples).saturating_mul(size_of::<(i64, f64)>());
        self.evaluated = self.evaluated.saturating_add(label_bytes).saturating_add(points).min(self.limit);
    }

    pub(super) fn reserve(&self, batch_bytes: usize) -> Result<(), StatementError> {
        reserve(&self.room, self.held + self.evaluated + batch_bytes)
    }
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
