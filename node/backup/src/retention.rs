//! Deletes old points, and the files that only they need.

use std::collections::HashSet;

use jiff::Timestamp;
use raftduck_objects::Error as StorageError;

use crate::backup::Backup;
use crate::error::Error;
use crate::manifest::Manifest;

#[derive(Debug, Default)]
pub struct Expiry {
    /// The time of the oldest point that is left, unless all are after the cutoff.
    pub oldest: Option<Timestamp>,
    /// Why the storage keeps some of what has expired, such as a lock that lasts longer than the retention.
    pub refusal: Option<StorageError>,
}

/// Deletes what is not needed to restore `archive` to `cutoff` or later, as far as the storage allows it.
///
/// Other archives stay, even with the same cluster id: a cluster from copied volumes has that of the original.
pub async fn expire(archive: &Backup, cutoff: Timestamp) -> Result<Expiry, Error> {
    let mut numbers = archive.numbers().await?;
    let Some(oldest) = archive.search(numbers.clone(), cutoff).await? else { return Ok(Expiry::default()) };
    let mut manifest = archive.manifest(oldest.number).await?;
    numbers.retain(|number| *number < oldest.number);
    let refusal = refusal_of(archive.delete_points(numbers).await)?;
    if refusal.is_some() {
        // The points that stay keep their files.
        manifest = archive.manifest(archive.numbers().await?.first().copied().unwrap_or(oldest.number)).await?;
    }
    let refusal = refusal_of(delete_unused(archive, &manifest).await)?.or(refusal);
    Ok(Expiry { oldest: Some(manifest.point.ended), refusal })
}

/// Separates a refusal to delete from other errors.
pub(crate) fn refusal_of(deleted: Result<(), Error>) -> Result<Option<StorageError>, Error> {
    match deleted {
        Err(Error::Storage(error)) if error.is_refusal() => Ok(Some(error)),
        deleted => deleted.map(|()| None),
    }
}

/// A file is needed by consecutive points, from the one that it was written for. So if it was written for the oldest
/// point or before, and that does not name it, no later one does or will.
pub(crate) async fn delete_unused(backup: &Backup, oldest: &Manifest) -> Result<(), Error> {
    let used: HashSet<&str> = oldest.files().map(|file| file.name.as_str()).collect();
    let script = oldest.script_folder();
    let is_used = |name: &str| used.contains(name) || name.starts_with(&script);
    backup.delete_files(&|name, first| first <= oldest.point.number && !is_used(name)).await
}
