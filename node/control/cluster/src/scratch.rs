//! A pool of DuckDB processes without data, each used by one caller at a time.

use std::sync::Arc;

use parking_lot::Mutex;
use raftduck_duckdb::resources::Machine;
use raftduck_duckdb::{FairQueue, Scratch, program};
use raftduck_request::caller::Caller;
use raftduck_request::problem::Problem;
use tokio::time::{Instant, timeout_at};

pub use raftduck_duckdb::ScratchError;

/// Callers wait in turn for a free process.
pub struct ScratchPool {
    free: Arc<Mutex<Vec<Scratch>>>,
    turns: FairQueue,
}

/// No process was free in time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("too many statements are being parsed")]
pub struct NoFreeProcess;

impl ScratchPool {
    pub fn open(threads: usize) -> Result<Self, ScratchError> {
        let machine = Machine::current();
        let count = machine.parsers(threads);
        let all: Vec<_> = (0..count).map(|_| Scratch::in_child_process(program(), machine.parser_bytes())).collect();
        if let Some(first) = all.first() {
            first.try_plan("SELECT 1", &[])?;
        }
        Ok(Self { free: Arc::new(Mutex::new(all)), turns: FairQueue::new(count, 1) })
    }

    /// A pool for tests. Their program cannot be started as a child process.
    pub(crate) fn in_this_process() -> Result<Self, ScratchError> {
        Ok(Self { free: Arc::new(Mutex::new(vec![Scratch::open()?])), turns: FairQueue::new(1, 1) })
    }

    /// Runs `work` with one of the processes, on a thread that may block. No caller except [`Caller::Anonymous`] can
    /// occupy all of them.
    ///
    /// # Errors
    /// If none is free before `deadline`, or if `work` panics.
    pub async fn run<T: Send + 'static>(
        &self,
        caller: Caller,
        deadline: Instant,
        work: impl FnOnce(&Scratch) -> T + Send + 'static,
    ) -> Result<T, NoFreeProcess> {
        let turn = timeout_at(deadline, self.turns.take(caller.number())).await;
        let turn = turn.ok().flatten().ok_or(NoFreeProcess)?;
        let free = self.free.clone();
        let work = move || {
            let scratch = free.lock().pop();
            let guard = PoolGuard { scratch, free };
            let done = guard.scratch.as_ref().map(work);
            drop(guard);
            // The caller may have stopped waiting, so the turn ends with the work and not with the call.
            drop(turn);
            done
        };
        tokio::task::spawn_blocking(work).await.ok().flatten().ok_or(NoFreeProcess)
    }
}

/// Returns the process to the pool, also if the work panics.
struct PoolGuard {
    scratch: Option<Scratch>,
    free: Arc<Mutex<Vec<Scratch>>>,
}

impl Drop for PoolGuard {
    fn drop(&mut self) {
        self.free.lock().extend(self.scratch.take());
    }
}

impl From<NoFreeProcess> for Problem {
    fn from(error: NoFreeProcess) -> Self {
        Self::busy(error.to_string())
    }
}
