//! Recognises the tables of Delta Lake, Hudi and Iceberg. Their folders keep the files of earlier versions, and only
//! their logs say which ones count.

use std::collections::BTreeSet;
use std::future::ready;

use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use raftduck_objects::{Error, Location};

use super::folders_above;
use crate::StatementError;

/// Each format, the folder of its log, and the endings of which some file there has one.
const LOGS: [(&str, &str, &[&str]); 3] = [
    ("Delta Lake", "_delta_log", &[""]),
    ("Hudi", ".hoodie", &[""]),
    ("Iceberg", "metadata", &[".metadata.json", ".metadata.json.gz", "-m0.avro", "version-hint.text"]),
];
/// One page of a listing.
const MAX_LOG_FILES: usize = 1_000;
const CONCURRENT_FOLDERS: usize = 16;

/// Fails if one of these files lies in such a table, at any depth.
pub fn refuse_lake_tables<'a>(
    location: &Location,
    paths: impl Iterator<Item = &'a str>,
) -> BoxFuture<'static, Result<(), StatementError>> {
    refuse_folders(location, table_folders(paths))
}

/// The folders that would be those of the files' tables.
pub(super) fn table_folders<'a>(paths: impl Iterator<Item = &'a str>) -> BTreeSet<&'a str> {
    // Only a pattern that names a log matches its files, which may be loaded like any others.
    paths.filter(|path| !path.split('/').any(|part| part == "_delta_log")).flat_map(folders_above).collect()
}

pub(super) fn is_log(name: &str) -> bool {
    LOGS.iter().any(|(_, log, _)| *log == name)
}

pub(super) fn refuse_folders(
    location: &Location,
    folders: BTreeSet<&str>,
) -> BoxFuture<'static, Result<(), StatementError>> {
    let checks = Vec::from_iter(folders.into_iter().map(|folder| check(location.clone(), folder.to_owned())));
    Box::pin(stream::iter(checks).buffered(CONCURRENT_FOLDERS).try_collect())
}

async fn check(location: Location, folder: String) -> Result<(), StatementError> {
    for (format, log, endings) in LOGS {
        let Ok(table) = location.child(&folder) else { break };
        let files = table.list(log).take(MAX_LOG_FILES);
        match files.try_any(move |file| ready(endings.iter().any(|end| file.path.ends_with(end)))).await {
            Ok(true) => {
                return Err(StatementError::Request(format!(
                    "{table} is a table of {format}, which also keeps the files of removed rows: export its rows, or \
                     name each file"
                )));
            }
            Err(error @ Error::Unavailable(_)) => return Err(error.into()),
            // The credentials may be limited to a folder further down.
            Ok(false) | Err(_) => {}
        }
    }
    Ok(())
}
