//! Replaces the function of DuckDB's C API that starts a streamed result, so that its reader sleeps while it waits.
//!
//! DuckDB's own returns at once. The first fetch then runs the query, and spins whenever other threads have all of its
//! tasks (`BufferedData::ReplenishBuffer`). The API for pending results returns in between, but the `duckdb` crate
//! neither offers it nor gives its handles away. The linker prefers this definition to that in the shared library, so
//! `Statement::stream_arrow` calls it, and returns when the first rows are ready.
//!
//! On Linux, `wait_for_task.c` also ends the spinning of later fetches.

use std::time::{Duration, Instant};
use std::{ptr, thread};

use duckdb::ffi;

/// Nothing wakes the reader when there is a task again. It sleeps for a fourth of the time that it has been idle, within
/// these limits.
const MIN_SLEEP: Duration = Duration::from_micros(20);
const MAX_SLEEP: Duration = Duration::from_millis(1);

/// # Safety
/// As for DuckDB's function: `statement` is a live prepared statement, and `result` can be written.
#[allow(unsafe_code)]
#[unsafe(no_mangle)]
unsafe extern "C" fn duckdb_execute_prepared_streaming(
    statement: ffi::duckdb_prepared_statement,
    result: *mut ffi::duckdb_result,
) -> ffi::duckdb_state {
    let mut pending = ptr::null_mut();
    // SAFETY: only this thread uses `pending`, which is destroyed last. It keeps any error for `result`, and all of these
    // functions accept it if it has failed or is null.
    unsafe {
        ffi::duckdb_pending_prepared_streaming(statement, &raw mut pending);
        run_until_ready(|| ffi::duckdb_pending_execute_task(pending));
        let state = ffi::duckdb_execute_pending(pending, result);
        ffi::duckdb_destroy_pending(&raw mut pending);
        state
    }
}

/// Takes part in a query until it has rows, has ended or has failed.
fn run_until_ready(mut run_task: impl FnMut() -> ffi::duckdb_pending_state) {
    let mut idle_since = None;
    loop {
        match run_task() {
            ffi::duckdb_pending_state_DUCKDB_PENDING_RESULT_NOT_READY => idle_since = None,
            ffi::duckdb_pending_state_DUCKDB_PENDING_NO_TASKS_AVAILABLE => {
                let idle = idle_since.get_or_insert_with(Instant::now).elapsed();
                thread::sleep((idle / 4).clamp(MIN_SLEEP, MAX_SLEEP));
            }
            _ => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use duckdb::Connection;

    fn count_rows(sql: &str) -> duckdb::Result<usize> {
        let connection = Connection::open_in_memory()?;
        let mut statement = connection.prepare(sql)?;
        Ok(statement.stream_arrow([])?.take(2).map(|batch| batch.unwrap().num_rows()).sum())
    }

    /// With DuckDB's own function, only the first fetch would fail.
    #[test]
    fn a_query_runs_up_to_its_first_rows_before_it_is_streamed() {
        let error = count_rows("SELECT error('late') FROM (SELECT sum(range) AS n FROM range(9000)) WHERE n > 0");
        assert!(error.unwrap_err().to_string().contains("late"));
    }

    /// The library's calls reach the wrapper only if the program exports it.
    #[cfg(wrapped_library)]
    #[test]
    #[allow(unsafe_code)]
    fn later_fetches_run_their_tasks_through_the_wrapper() {
        // SAFETY: `wait_for_task.c` defines it so, and it only reads a counter of this thread.
        unsafe extern "C" {
            safe fn raftduck_execute_task_calls() -> u64;
        }

        let connection = Connection::open_in_memory().unwrap();
        // With no other thread, the reader has to run a task once it has emptied the buffer.
        connection.execute_batch("SET threads = 1").unwrap();
        let mut statement = connection.prepare("FROM range(100000000)").unwrap();
        let mut batches = statement.stream_arrow([]).unwrap();
        let before = raftduck_execute_task_calls();
        assert!(batches.any(|batch| batch.is_ok() && raftduck_execute_task_calls() > before));
    }

    #[test]
    fn a_result_may_be_empty_or_endless() {
        assert_eq!(count_rows("FROM range(9000) WHERE range % 2 = 2").unwrap(), 0);
        assert_eq!(count_rows("FROM range(1000000000000000)").unwrap(), 2 * 2048);
    }
}
