//! Keeps long computations off the threads that serve requests.

use raftduck_query::StatementError;
use raftduck_query::error::internal;
use tokio::task::spawn_blocking;

/// Runs `work` on a thread that may block, unless it `is_quick`: passing it on would take longer then.
pub(crate) async fn compute<T: Send + 'static>(
    is_quick: bool,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, StatementError> {
    if is_quick { Ok(work()) } else { spawn_blocking(work).await.map_err(internal) }
}
