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

    /// The names in a glob before its first `**` also stand for symbolic links to folders.
    fn list(&self, location: &Location) -> BoxStream<'static, Result<Object, Error>> {
        let below = self.pattern.as_ref().and_then(|pattern| pattern.as_str().strip_prefix(self.folder));
        let (folders, _) = below.and_then(|below| below.rsplit_once('/')).unwrap_or_default();
        let levels = folders.split('/').filter(|name| !name.is_empty()).take_while(|name| *name != "**");
        let levels = Vec::from_iter(levels.map(|name| Pattern::new(name).ok()));
        let follows = move |level: usize, name: &str| {
            levels.get(level).and_then(Option::as_ref).is_some_and(|pattern| pattern.matches(name))
                && !is_auxiliary(&format!("{name}/"))
        };
        location.list_through_links(self.folder, Box::new(follows))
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
    Ok(Box::pin(selection.list(location).try_filter(move |object| ready(selection.has(object)))))
}

/// The file of a name, the files below the folder of that name, or those that match it as a glob.
#[derive(Default)]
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
        if !path.contains(WILDCARDS)
            && let Some(found) = Self::of_file(location, path).await?
        {
            return Ok(found);
        }
        let selection = Selection::of(path)?;
        let (mut objects, listed_length) = (selection.list(location), Some(selection.folder.len()));
        let mut found = Self { listed_length, ..Self::default() };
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
            // As in DuckDB, a glob without matches may be a name, such as `report[2].csv`.
            let named = if selection.pattern.is_some() { Self::of_file(location, path).await? } else { None };
            return named.ok_or_else(|| StatementError::Request(format!("no file matches {path:?} in {location}")));
        }
        found.files.sort_unstable();
        let checked = refuse_folders(location, found.doubtful(table_folders(found.paths())));
        checked.await?;
        Ok(found)
    }

    async fn of_file(location: &Location, path: &str) -> Result<Option<Self>, StatementError> {
        if path.is_empty() || path.ends_with('/') {
            return Ok(None);
        }
        match location.size(path).await {
            Ok(size) => Ok(Some(Self { files: vec![(path.to_owned(), size)], ..Self::default() })),
            Err(Error::NotFound(_)) => Ok(None),
            Err(error) => Err(error.into()),
        }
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
