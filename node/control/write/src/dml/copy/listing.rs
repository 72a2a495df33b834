//! Finds the files that COPY FROM names.

use futures::TryStreamExt;
use glob::{MatchOptions, Pattern};
use raftduck_formats::is_auxiliary;
use raftduck_objects::{Error, Location};
use raftduck_query::StatementError;

use super::MAX_FILES;

/// The file of this name, the files below the folder of this name, or those that match it as a glob. They are sorted,
/// since a retry needs its rows in the same order.
pub(super) async fn matching(location: &Location, path: &str) -> Result<Vec<String>, StatementError> {
    let (folder, pattern) = match path.split_once(['*', '?', '[']) {
        Some((fixed, _)) => {
            let pattern = Pattern::new(path).map_err(|error| StatementError::Request(format!("{path:?}: {error}")))?;
            (fixed.rsplit_once('/').unwrap_or_default().0, Some(pattern))
        }
        None if path.is_empty() || path.ends_with('/') => (path.trim_end_matches('/'), None),
        None => match location.size(path).await {
            Ok(_) => return Ok(vec![path.to_owned()]),
            Err(Error::NotFound(_)) => (path, None),
            Err(error) => return Err(error.into()),
        },
    };
    let options = MatchOptions { require_literal_separator: true, ..MatchOptions::new() };
    let (mut objects, mut paths) = (location.list(folder), Vec::new());
    while let Some(object) = objects.try_next().await? {
        let is_match = pattern.as_ref().is_none_or(|pattern| pattern.matches_with(&object.path, options));
        // Some programs mark a folder with an empty object.
        if is_match && object.size > 0 && !is_auxiliary(object.path.strip_prefix(folder).unwrap_or_default()) {
            paths.push(object.path);
        }
        if paths.len() > MAX_FILES {
            let detail = format!("more than {MAX_FILES} files match {path:?}: load them with several statements");
            return Err(StatementError::TooLarge { detail, offset: None });
        }
    }
    if paths.is_empty() {
        return Err(StatementError::Request(format!("no file matches {path:?} in {location}")));
    }
    paths.sort_unstable();
    Ok(paths)
}
