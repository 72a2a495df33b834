//! Keeps an archive's `read.sql` from ever showing an older point than the newest.
//!
//! It is replaced before each commit. But some buckets refuse to replace objects, so it begins as a loader. Where that
//! stays, each point gets a script of its own, and the loader runs that of the newest.

use bytes::Bytes;
use raftduck_objects::{Error as StorageError, Location};

use crate::backup::{Backup, SCRIPT};
use crate::error::Error;
use crate::manifest::Manifest;

/// Archives are recognised by this text, so it cannot change without each of them beginning anew.
const LOADER: &str = include_str!("loader.sql");

#[derive(Default)]
pub(super) struct ScriptFile {
    /// Whether `read.sql` is known to be the loader, and to stay.
    is_loader: bool,
}

impl ScriptFile {
    /// Writes the script of the point that is committed next.
    pub(super) async fn write(&mut self, backup: &Backup, manifest: &Manifest) -> Result<(), Error> {
        let (folder, script) = (&backup.folder, Bytes::from(manifest.read_sql()));
        if self.is_loader {
            return write_own(folder, manifest, script).await;
        }
        if manifest.point.number == 1 {
            ensure_loader(folder).await?;
        }
        let refusal = match folder.put(SCRIPT, script.clone()).await {
            Err(error) if error.is_refusal() => error,
            replaced => return Ok(replaced?),
        };
        // This comes first, since it fails if the bucket refuses all writes.
        write_own(folder, manifest, script).await?;
        self.is_loader = ensure_loader(folder).await?;
        if self.is_loader { Ok(()) } else { Err(Error::ScriptLocked(refusal)) }
    }
}

/// Writes the two files that DuckDB's `import_database` runs.
async fn write_own(folder: &Location, manifest: &Manifest, script: Bytes) -> Result<(), Error> {
    let folder = folder.child(&manifest.script_folder())?;
    let load = Bytes::from_static(b"-- The views need no rows loaded.\n");
    futures::try_join!(folder.create("schema.sql", script), folder.create("load.sql", load))?;
    Ok(())
}

/// Writes the loader if there is no `read.sql`. Returns whether that is the loader.
async fn ensure_loader(folder: &Location) -> Result<bool, StorageError> {
    match folder.size(SCRIPT).await {
        Ok(size) => Ok(size == LOADER.len() as u64 && folder.read(SCRIPT, size).await? == LOADER),
        Err(StorageError::NotFound(_)) => folder.create(SCRIPT, LOADER.into()).await.map(|()| true),
        Err(error) => Err(error),
    }
}
