//! COPY from and to the locations that an admin has named. The gateway moves the bytes, and DuckDB sees no path.

use raftduck_formats::render::ResultFormat;
use raftduck_objects::{Error, Location, Purpose};
use raftduck_query::{Execution, StatementError};
use raftduck_request::caller::Role;
use raftduck_request::problem::Problem;
use raftduck_sql::head::Files;
use raftduck_wire::http::RowsAnswer;

mod export;
pub mod import;
mod reader;

pub(crate) async fn export(work: Execution<'_>, query: &str, files: &Files) -> Result<RowsAnswer, StatementError> {
    let answer = Box::pin(export::run(work, query, files)).await?;
    work.asked.record_plan(work.control, "insert");
    Ok(answer)
}

/// Files belong to no table: a location may have the exports and backups of any.
pub fn authorize(work: Execution<'_>) -> Result<(), StatementError> {
    work.asked.call.bearer.check_unlimited(Role::Write, "use COPY with files").map_err(StatementError::Forbidden)
}

/// The named location, and the path within it.
fn locate(work: Execution<'_>, path: &str, purpose: Purpose) -> Result<(Location, String), StatementError> {
    work.control.locations.split(path, purpose).map_err(|error| match error {
        Error::Denied(reason) => StatementError::refused(
            format!("COPY cannot use this path: {reason}"),
            "`raftduck ingest` and `raftduck export` read and write the client's files",
        ),
        error => error.into(),
    })
}

/// As in DuckDB, `json` has an object on each line.
fn format_named(name: &str) -> Result<ResultFormat, StatementError> {
    match ResultFormat::of_extension(&name.to_ascii_lowercase()) {
        Some(ResultFormat::Json) => Ok(ResultFormat::Ndjson),
        Some(format) => Ok(format),
        None => Err(StatementError::Request(format!("FORMAT is parquet, csv, json, arrow or xlsx, not {name:?}"))),
    }
}

fn failed(problem: impl Into<Problem>) -> StatementError {
    StatementError::Files(problem.into())
}
