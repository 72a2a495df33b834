//! Parquet bodies. A separate process converts each to an Arrow stream, which is then handled like any other body.

use bytes::{Bytes, BytesMut};
use raftduck_control::caller::Reservation;
use raftduck_control::{Code, Problem};
use raftduck_duckdb::resources::Machine;
use raftduck_duckdb::{ParquetFile, ProcessError, ProcessLimits, program};
use raftduck_model::limits::INFLATED_BODY_BYTES;
use tokio::time::Instant;

use super::App;
use super::body::busy;

/// Converts a Parquet file to the Arrow stream of its rows. The request's other files take `beside` bytes.
pub(super) async fn to_arrow(
    app: &App,
    body: Bytes,
    beside: usize,
    reservation: &mut Reservation,
    deadline: Instant,
) -> Result<Bytes, Problem> {
    let begun = Instant::now();
    let _turn = app.parsing_turn(reservation.caller(), deadline).await?;
    let limits = ProcessLimits {
        memory_bytes: Machine::current().parser_bytes() + body.len() as u64,
        threads: 1,
        time: deadline.saturating_duration_since(Instant::now()),
        spill: None,
    };
    let waited = begun.elapsed() > limits.time;
    let unread = |error| unread(error, waited);
    let mut file = ParquetFile::open(&program(), limits, &body).await.map_err(unread)?;
    let mut rows = BytesMut::new();
    while let Some(bytes) = file.next().await.map_err(unread)? {
        let length = beside + rows.len() + bytes.len();
        if length > INFLATED_BODY_BYTES {
            return Err(Problem::too_large(INFLATED_BODY_BYTES, "the Parquet file, unpacked,"));
        }
        reservation.grow_to(body.len() + length)?;
        rows.extend_from_slice(&bytes);
    }
    Ok(rows.freeze())
}

/// The error of a file that was not read. If the request had `waited` for most of its time, the rest may have been too
/// short for any file.
fn unread(error: ProcessError, waited: bool) -> Problem {
    match error {
        ProcessError::Timeout if waited => busy(),
        ProcessError::Statement(detail) => {
            Problem::new(Code::BadBody, format!("the Parquet file is not read: {detail}"))
        }
        ProcessError::Killed(_) | ProcessError::Timeout => {
            Problem::new(Code::TooLarge, "reading the Parquet file takes too much memory or time, or it is damaged")
                .hint("write smaller pages and row groups, or send the rows in several files")
        }
        error @ (ProcessError::Io(_) | ProcessError::Broken(_)) => Problem::internal(&error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_not_blamed_for_the_time_that_others_took() {
        let code = |waited| unread(ProcessError::Timeout, waited).code();
        assert_eq!((code(true), code(false)), (Code::Busy, Code::TooLarge));
    }
}
