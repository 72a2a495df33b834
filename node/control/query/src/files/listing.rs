//! Finds the files that a path names.

use std::collections::BTreeSet;
use std::future::ready;

use futures::TryStreamExt;
use futures::stream::BoxStream;
use glob::{MatchOptions, Pattern};
use raftduck_formats::is_auxiliary;
use raftduck_objects::{Error, Location, Object};

use super::backups::{BACKUP_SCRIPT, refuse_backup_files, refuse_backups};
use super::lake_tables::{is_log, refuse_folders, table_folders};
use super::{MAX_FILES, folders_above};
use crate::StatementError;

const WILDCARDS: [char; 3] = ['*', '?', '['];

/// The files below the folder of a name, or those that match it as a glob.
struct Selection<'a> {
    folder: &'a str,
    pattern: Option<Pattern>,
}

impl<'a> Selection<'a> {
    fn of(path: &'a str) -> Result<Self, StatementError> {
        let Some((fixed, _)) = path.split_once(WILDCARDS) else {
            return Ok(Self { folder: path.trim_end_matches('/'), pattern: None });
        };
        let pattern = Pattern::new(path).map_err(|error| StatementError::Request(format!("{path:?}: {error}")))?;
        Ok(Self { folder: fixed.rsplit_once('/').unwrap_or_default().0, pattern: Some(pattern) })
    }

    fn has(&self, Object { path, size, .. }: &Object) -> bool {
        let options = MatchOptions { require_literal_separator: true, ..MatchOptions::new() };
        let is_match = self.pattern.as_ref().is_none_or(|pattern| pattern.matches_with(path, options));
        // Some programs mark a folder with an empty object.
        is_match && *size > 0 && !is_auxiliary(path.strip_prefix(self.folder).unwrap_or_default())
    }
}

/// The files below the folder of this name, or those that match it as a glob, in no order.
pub fn files_below<'a>(
    location: &Location,
    path: &'a str,
) -> Result<BoxStream<'a, Result<Object, Error>>, StatementError> {
    let selection = Selection::of(path)?;
    Ok(Box::pin(location.list(selection.folder).try_filter(move |object| ready(selection.has(object)))))
}

/// The file of a name, the files below the folder of that name, or those that match it as a glob.
pub struct Listing {
    /// Their paths and sizes. They are sorted, since a retry needs its rows in the same order.
    pub files: Vec<(String, u64)>,
    /// The length of the path of the folder that was listed, if any.
    listed_length: Option<usize>,
    /// Where the listing had what may be a table's log or a backup's script. Its other folders need no request each.
    suspects: BTreeSet<String>,
}

impl Listing {
    /// Fails if there are no such files, or if they belong to a table of a lakehouse.
    pub async fn of(location: &Location, path: &str) -> Result<Self, StatementError> {
        let mut found = Self { files: Vec::new(), listed_length: None, suspects: BTreeSet::new() };
        if !(path.contains(WILDCARDS) || path.is_empty() || path.ends_with('/')) {
            match location.size(path).await {
                Ok(size) => return Ok(Self { files: vec![(path.to_owned(), size)], ..found }),
                Err(Error::NotFound(_)) => {}
                Err(error) => return Err(error.into()),
            }
        }
        let selection = Selection::of(path)?;
        let mut objects = location.list(selection.folder);
        found.listed_length = Some(selection.folder.len());
        while let Some(object) = objects.try_next().await? {
            found.note_suspects(&object.path);
            if selection.has(&object) {
                found.files.push((object.path, object.size));
            }
            if found.files.len().max(found.suspects.len()) > MAX_FILES {
                let detail = format!("more than {MAX_FILES} files match {path:?}: read them with several statements");
                return Err(StatementError::TooLarge { detail, offset: None });
            }
        }
        if found.files.is_empty() {
            return Err(StatementError::Request(format!("no file matches {path:?} in {location}")));
        }
        found.files.sort_unstable();
        let checked = refuse_folders(location, found.doubtful(table_folders(found.paths())));
        checked.await?;
        Ok(found)
    }

    /// Fails if one of the files belongs to a backup, or has moved rows.
    pub async fn refuse_backups(&self, location: &Location) -> Result<(), StatementError> {
        let paths = Vec::from_iter(self.paths());
        refuse_backup_files(location, &paths).await?;
        let folders = self.doubtful(self.paths().flat_map(folders_above).collect());
        refuse_backups(location, folders).await
    }

    fn paths(&self) -> impl Iterator<Item = &str> {
        self.files.iter().map(|(path, _)| path.as_str())
    }

    fn note_suspects(&mut self, path: &str) {
        for folder in folders_above(path) {
            let rest = path.strip_prefix(folder).unwrap_or_default().trim_start_matches('/');
            if rest.split_once('/').map_or(rest == BACKUP_SCRIPT, |(name, _)| is_log(name)) {
                self.suspects.insert(folder.to_owned());
            }
        }
    }

    /// Those of the folders above its files that the listing does not clear.
    fn doubtful<'a>(&self, mut folders: BTreeSet<&'a str>) -> BTreeSet<&'a str> {
        let is_below = |folder: &str| self.listed_length.is_some_and(|length| folder.len() > length);
        folders.retain(|folder| !is_below(folder) || self.suspects.contains(*folder));
        folders
    }
}
