//! The child's side of a scratch in a child process.

use std::io::{self, Read, Write};

use arrow::array::RecordBatch;
use serde::Serialize;

use super::confine::confine;
use super::scratch_client::{CPU_TIME_LIMIT, Head, ScratchRequest, TIME_LIMIT};
use super::{VERSION, read_frame, request_tag, response_tag, write_frame};
use crate::error::QueryError;
use crate::scratch::local::{LocalScratch, TableTrial};
use raftduck_rows::batch;

/// Answers requests until the parent closes the pipe.
pub(super) fn serve(head: &[u8], trial: TableTrial, input: &mut impl Read, output: &mut impl Write) -> io::Result<()> {
    let head: Head = serde_json::from_slice(head)?;
    if head.version != VERSION {
        return Err(io::Error::other("the request is from another build"));
    }
    let (mut scratch, confinement) =
        confine(head.memory_bytes, None, || LocalScratch::open(trial).map_err(io::Error::other))?;
    write_frame(output, response_tag::READY, &[])?;
    output.flush()?;
    loop {
        let request = match read_frame(input) {
            Ok((request_tag::SCRATCH_REQUEST, request)) => serde_json::from_slice(&request)?,
            Ok((tag, _)) => return Err(io::Error::other(format!("frame {tag} is not a request"))),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
            Err(error) => return Err(error),
        };
        confinement.watchdog.begin(TIME_LIMIT, Some(CPU_TIME_LIMIT));
        let answered = respond(&scratch, request, input, output)?;
        output.flush()?;
        // After an internal error, DuckDB refuses every statement, so a new instance is needed.
        if !answered && scratch.parse("SELECT 1").is_err() {
            scratch = LocalScratch::open(trial).map_err(io::Error::other)?;
        }
        confinement.watchdog.end();
    }
}

/// Answers a request. Returns whether it succeeded.
fn respond(
    scratch: &LocalScratch,
    request: ScratchRequest,
    input: &mut impl Read,
    output: &mut impl Write,
) -> io::Result<bool> {
    match request {
        ScratchRequest::Parse(sql) => send_json(output, &scratch.parse(&sql)),
        ScratchRequest::Unparse(tree) => send_json(output, &scratch.unparse(&tree)),
        ScratchRequest::Plan { sql, tables } => send_json(output, &scratch.try_plan(&sql, &tables)),
        ScratchRequest::Answer { sql, tables } => send_json(output, &scratch.columns_of_answer(&sql, &tables)),
        ScratchRequest::Definition(sql) => send_json(output, &scratch.read_definition(&sql)),
        ScratchRequest::Table(table) => send_json(output, &scratch.try_table(&table)),
        ScratchRequest::Values(sql) => send_rows(output, scratch.evaluate_values(&sql)),
        ScratchRequest::Over { sql, table } => {
            send_rows(output, scratch.evaluate_over(&sql, &table, read_frame(input)?.1))
        }
    }
}

fn send_rows(output: &mut impl Write, rows: Result<RecordBatch, QueryError>) -> io::Result<bool> {
    match rows.and_then(|rows| encoded(&rows)) {
        Ok((schema, rows)) => {
            send_json(output, &Ok::<_, QueryError>(()))?;
            write_frame(output, response_tag::SCHEMA, &schema)?;
            write_frame(output, response_tag::ROWS, &rows)?;
            Ok(true)
        }
        Err(error) => send_json(output, &Err::<(), _>(error)),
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
