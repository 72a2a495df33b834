//! Recognises the folders of backups and of moved rows. They have the rows that policies hide, and a backup also has
//! the audit log and the verifiers of passwords.

use std::collections::BTreeSet;

use futures::TryStreamExt;
use raftduck_model::tier;
use raftduck_objects::{Error, Location};
use raftduck_request::caller::Role;
use raftduck_request::problem::{Code, Problem};

use crate::{Execution, StatementError};

/// A file that the folder of every finished backup has.
pub(super) const BACKUP_SCRIPT: &str = "read.sql";

/// Once rights are in use, only admins may.
pub fn may_read_backups(work: Execution<'_>) -> bool {
    work.control.view().meta.access.is_empty() || work.asked.call.bearer.has_all_of(Role::Admin)
}

/// Fails if one of these folders is that of a backup or of moved rows.
pub async fn refuse_backups(location: &Location, folders: BTreeSet<&str>) -> Result<(), StatementError> {
    for folder in folders {
        let found = location.child(folder)?;
        refuse_moved_rows(&found.to_string())?;
        match found.size(BACKUP_SCRIPT).await {
            Ok(_) => return Err(in_backup(folder)),
            Err(Error::NotFound(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

fn refuse_moved_rows(folder: &str) -> Result<(), StatementError> {
    let refusal = |name| {
        forbidden(format!(
            "{name:?} is the directory of rows that a cluster has moved there: query their table, or name other directories"
        ))
    };
    folder.split('/').find(|name| tier::is_folder(name)).map_or(Ok(()), |name| Err(refusal(name)))
}

/// Knows a backup's files by their names, since one that is under way or has failed lacks [`BACKUP_SCRIPT`].
pub(super) async fn refuse_backup_files(location: &Location, paths: &[&str]) -> Result<(), StatementError> {
    let mut with_points = BTreeSet::new();
    for path in paths {
        let (folder, name) = split_last(path);
        refuse_moved_rows(folder)?;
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
    forbidden(format!("{folder:?} is the directory of a backup"))
}

fn forbidden(detail: String) -> StatementError {
    StatementError::Files(Problem::new(Code::Forbidden, detail))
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
            ("cold/raftduck-93b50a11c5a94ce386008900a0645652/t1/1.parquet", true),
            ("raftduck-93b50a11-c5a9-4ce3-8600-8900a0645652/1.parquet", true),
            ("raftduck-exports/1.parquet", false),
            ("sales/data/0000000001-east.parquet", false),
            ("sales/points/0000000001.json", false),
        ] {
            assert_eq!(refuse_backup_files(&fixtures, &[path]).await.is_err(), is_refused, "{path}");
        }
    }
}
