//! A reusable DuckDB instance for work that needs one for itself: opening one takes longer than most of that work.

use std::sync::Arc;

use duckdb::Connection;
use parking_lot::Mutex;

use super::limits::{open_instance, with_deadline};
use crate::error::ScratchError;
use crate::running::RunningQueries;

/// An idle instance, if there is one.
#[derive(Default)]
pub struct SpareInstance(Mutex<Option<Connection>>);

impl SpareInstance {
    /// Runs the work with a deadline, on an instance that nothing else uses meanwhile. The work may leave nothing there
    /// that outlives its connection. If it fails, the instance is not reused.
    pub fn run<T: Send, E: Send + From<ScratchError>>(
        &self,
        running: &Arc<RunningQueries>,
        work: impl FnOnce(&Connection) -> Result<T, E> + Send,
    ) -> Result<T, E> {
        let kept = self.0.lock().take();
        let instance = kept.map_or_else(open_instance, Ok)?;
        let done = with_deadline(&instance, running, work)?;
        *self.0.lock() = Some(instance);
        Ok(done)
    }
}
