//! Deletes old points, and the files that only they need.

use std::collections::HashSet;

use jiff::Timestamp;

use crate::backup::Backup;
use crate::error::Error;
use crate::manifest::Manifest;

/// Deletes what is not needed to restore `archive` to `cutoff` or later. Returns the time of the oldest point that is
/// left, unless all are after `cutoff`.
///
/// Other archives stay, even with the same cluster id: a cluster from copied volumes has that of the original.
pub async fn expire(archive: &Backup, cutoff: Timestamp) -> Result<Option<Timestamp>, Error> {
    let mut numbers = archive.numbers().await?;
    let Some(oldest) = archive.search(numbers.clone(), cutoff).await? else { return Ok(None) };
    let manifest = archive.manifest(oldest.number).await?;
    numbers.retain(|number| *number < oldest.number);
    archive.delete_points(numbers).await?;
    delete_unused(archive, &manifest).await?;
    Ok(Some(oldest.ended))
}

/// A file is needed by consecutive points, from the one that it was written for. So if it was written for the oldest
/// point or before, and that does not name it, no later one does or will.
pub(crate) async fn delete_unused(backup: &Backup, oldest: &Manifest) -> Result<(), Error> {
    let used: HashSet<&str> = oldest.files().map(|file| file.name.as_str()).collect();
    backup.delete_files(&|name, first| first <= oldest.point.number && !used.contains(name)).await
}
