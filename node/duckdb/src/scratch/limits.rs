//! The limits of a scratch's instance and of its calls.

use std::sync::Arc;
use std::time::{Duration, Instant};

use duckdb::Connection;

use crate::error::ScratchError;
use crate::fault::Fault;
use crate::instance::{self, InstanceLimits};
use crate::nice;
use crate::running::RunningQueries;

const MEMORY_BYTES: u64 = 256 << 20;
/// The time limit of one call, also on a busy machine: parsing the longest statement takes a second of CPU time.
const TIME_LIMIT: Duration = Duration::from_secs(30);

pub(super) fn open_instance() -> Result<Connection, ScratchError> {
    let shares = InstanceLimits { memory_bytes: MEMORY_BYTES, threads: 1, io_threads: 0, spill: None };
    let connection = instance::open(&shares).map_err(ScratchError)?;
    instance::harden(&connection).map_err(ScratchError)?;
    Ok(connection)
}

/// Runs the work with a deadline, on a new connection to the same instance. Its temporary tables end with it.
pub(super) fn with_deadline<T: Send, E: Send + From<ScratchError>>(
    connection: &Connection,
    running: &Arc<RunningQueries>,
    work: impl FnOnce(&Connection) -> Result<T, E> + Send,
) -> Result<T, E> {
    let mut clone = connection.try_clone().map_err(|error| E::from(ScratchError(error.into())))?;
    with_deadline_on(&mut clone, running, work)
}

/// Runs the work on a thread with a stack for deeply nested statements, and interrupts it at the deadline.
pub(super) fn with_deadline_on<T: Send, E: Send + From<ScratchError>>(
    connection: &mut Connection,
    running: &Arc<RunningQueries>,
    work: impl FnOnce(&Connection) -> Result<T, E> + Send,
) -> Result<T, E> {
    let failed = |text: &str| E::from(ScratchError(Fault::Storage(text.to_owned())));
    let registered = running.register(Instant::now() + TIME_LIMIT);
    registered.0.runs_on(connection);
    if nice::is_for_statements() {
        // Another thread would have to wait for a processor again.
        return work(connection);
    }
    std::thread::scope(|scope| {
        let body = move || work(connection);
        let thread = std::thread::Builder::new().name("scratch".into()).stack_size(nice::STATEMENT_STACK_BYTES);
        let thread = thread.spawn_scoped(scope, body).map_err(|error| failed(&error.to_string()))?;
        thread.join().unwrap_or_else(|_| Err(failed("it ended by a panic")))
    })
}
