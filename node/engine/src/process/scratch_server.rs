//! The child's side of a scratch in a child process.

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

use arrow::array::RecordBatch;
use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;

use super::confine::{confine, start_watchdog};
use super::scratch_client::{CPU_TIME_LIMIT, Head, ScratchRequest, TIME_LIMIT};
use super::{VERSION, read_frame, request_tag, response_tag, write_frame};
use crate::error::QueryError;
use crate::scratch::local::LocalScratch;
use raftduck_rows::batch;

/// When a request began, by the clock and by the CPU time of this process.
#[derive(Clone, Copy)]
struct RequestStart(Instant, Duration);

impl RequestStart {
    /// Whether the request has exceeded one of its time limits.
    fn is_late(self, now: Instant, processor: Duration) -> bool {
        now.saturating_duration_since(self.0) > TIME_LIMIT || processor.saturating_sub(self.1) > CPU_TIME_LIMIT
    }
}

/// Answers requests until the parent closes the pipe.
pub(super) fn serve(head: &[u8], input: &mut impl Read, output: &mut impl Write) -> io::Result<()> {
    let head: Head = serde_json::from_slice(head)?;
    if head.version != VERSION {
        return Err(io::Error::other("the request is from another build"));
    }
    let current = Arc::new(Mutex::new(None::<RequestStart>));
    let watched = Arc::clone(&current);
    let mut scratch = confine(head.memory_bytes, None, || {
        start_watchdog(move || watched.lock().is_some_and(|current| current.is_late(Instant::now(), cpu_time())))?;
        LocalScratch::open().map_err(io::Error::other)
    })?;
    write_frame(output, response_tag::READY, &[])?;
    output.flush()?;
    loop {
        let request = match read_frame(input) {
            Ok((request_tag::SCRATCH_REQUEST, request)) => serde_json::from_slice(&request)?,
            Ok((tag, _)) => return Err(io::Error::other(format!("frame {tag} is not a request"))),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
            Err(error) => return Err(error),
        };
        *current.lock() = Some(RequestStart(Instant::now(), cpu_time()));
        let answered = respond(&scratch, request, output)?;
        output.flush()?;
        // After an internal error, DuckDB refuses every statement, so a new instance is needed.
        if !answered && scratch.parse("SELECT 1").is_err() {
            scratch = LocalScratch::open().map_err(io::Error::other)?;
        }
        *current.lock() = None;
    }
}

fn cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    let (seconds, nanos) = (u64::try_from(time.tv_sec), u32::try_from(time.tv_nsec));
    Duration::new(seconds.unwrap_or(0), nanos.unwrap_or(0))
}

/// Answers a request. Returns whether it succeeded.
fn respond(scratch: &LocalScratch, request: ScratchRequest, output: &mut impl Write) -> io::Result<bool> {
    match request {
        ScratchRequest::Parse(sql) => send_json(output, &scratch.parse(&sql)),
        ScratchRequest::Unparse(tree) => send_json(output, &scratch.unparse(&tree)),
        ScratchRequest::Plan { sql, tables } => send_json(output, &scratch.try_plan(&sql, &tables)),
        ScratchRequest::Answer { sql, tables } => send_json(output, &scratch.columns_of_answer(&sql, &tables)),
        ScratchRequest::Columns(sql) => send_json(output, &scratch.columns_of_create(&sql)),
        ScratchRequest::Table(table) => send_json(output, &scratch.try_table(&table)),
        ScratchRequest::Values(sql) => {
            let encoded = scratch.evaluate_values(&sql).and_then(|rows| encoded(&rows));
            match encoded {
                Ok((schema, rows)) => {
                    send_json(output, &Ok::<_, QueryError>(()))?;
                    write_frame(output, response_tag::SCHEMA, &schema)?;
                    write_frame(output, response_tag::ROWS, &rows)?;
                    Ok(true)
                }
                Err(error) => send_json(output, &Err::<(), _>(error)),
            }
        }
    }
}

fn encoded(rows: &RecordBatch) -> Result<(bytes::Bytes, bytes::Bytes), QueryError> {
    let bytes = batch::encode(rows).map_err(|error| QueryError::Store(error.to_string()))?;
    Ok((batch::encode_schema(&rows.schema()), bytes))
}

fn send_json<T: Serialize, E: Serialize>(output: &mut impl Write, told: &Result<T, E>) -> io::Result<bool> {
    write_frame(output, response_tag::JSON, &serde_json::to_vec(told)?)?;
    Ok(told.is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_late_by_its_cpu_time_and_also_if_it_hangs() {
        let (now, used) = (Instant::now(), Duration::from_secs(40));
        let current = RequestStart(now, used);
        assert!(!current.is_late(now + TIME_LIMIT, used + CPU_TIME_LIMIT));
        assert!(current.is_late(now, used + CPU_TIME_LIMIT * 2));
        assert!(current.is_late(now + TIME_LIMIT * 2, used));
    }
}
