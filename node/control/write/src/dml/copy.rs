//! COPY from and to the locations that an admin has named. The gateway moves the bytes, and DuckDB sees no path.

use std::collections::BTreeSet;

use futures::TryStreamExt;
use raftduck_formats::render::ResultFormat;
use raftduck_objects::{Error, Location, Purpose};
use raftduck_query::{Execution, StatementError};
use raftduck_request::caller::Role;
use raftduck_request::problem::{Code, Problem};
use raftduck_sql::head::Files;
use raftduck_wire::http::RowsAnswer;

mod export;
pub mod import;
pub(super) mod lake_tables;
pub(super) mod listing;
mod reader;

/// The most files that one statement reads or writes.
const MAX_FILES: usize = 100_000;
/// A file that the folder of every finished backup has.
const BACKUP_SCRIPT: &str = "read.sql";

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

fn folders_above(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices('/').filter_map(|(end, _)| path.get(..end)).chain([""])
}

async fn refuse_backups(location: &Location, folders: BTreeSet<&str>) -> Result<(), StatementError> {
    for folder in folders {
        match location.child(folder)?.size(BACKUP_SCRIPT).await {
            Ok(_) => return Err(in_backup(folder)),
            Err(Error::NotFound(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Knows a backup's files by their names, since one that is under way or has failed lacks [`BACKUP_SCRIPT`].
async fn refuse_backup_files(location: &Location, paths: &[String]) -> Result<(), StatementError> {
    let mut with_points = BTreeSet::new();
    for path in paths {
        let (folder, name) = split_last(path);
        match split_last(folder) {
            (backup, "data") if is_backup_data(name) => return Err(in_backup(backup)),
            (backup, "points") => _ = with_points.insert(backup),
            _ => {}
        }
    }
    // Other files may be named like restore points.
    for backup in with_points {
        let mut objects = location.child(backup)?.list("data");
        while let Some(object) = objects.try_next().await? {
            if is_backup_data(split_last(&object.path).1) {
                return Err(in_backup(backup));
            }
        }
    }
    Ok(())
}

fn split_last(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or(("", path))
}

/// Such a name begins with the number of a restore point and a UUID.
fn is_backup_data(name: &str) -> bool {
    let mut parts = name.split('-');
    let mut has_digits = |count: usize, radix: u32| {
        parts.next().is_some_and(|part| part.len() == count && part.chars().all(|it| it.is_digit(radix)))
    };
    has_digits(10, 10) && has_digits(32, 16)
}

fn in_backup(folder: &str) -> StatementError {
    failed(Problem::new(Code::Forbidden, format!("{folder:?} is the directory of a backup")))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_backup_is_known_without_its_script() {
        let fixtures = Location::directory(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/fixtures"));
        for (path, is_refused) in [
            ("failed/data/0000000001-93b50a11c5a94ce386008900a0645652-t3.parquet", true),
            ("data/0000000001-93b50a11c5a94ce386008900a0645652-catalog.json", true),
            ("backup-format-1/archive/points/0000000006.json", true),
            ("sales/data/0000000001-east.parquet", false),
            ("sales/points/0000000001.json", false),
        ] {
            assert_eq!(refuse_backup_files(&fixtures, &[path.to_owned()]).await.is_err(), is_refused, "{path}");
        }
    }
}
