//! The folders of snapshots that are being sent or received.

use std::fs;
use std::path::PathBuf;

/// A folder that is deleted on drop, unless it is kept.
pub(crate) struct TemporaryFolder {
    pub path: PathBuf,
    is_kept: bool,
}

impl TemporaryFolder {
    pub(crate) fn create(path: PathBuf) -> std::io::Result<Self> {
        fs::create_dir(&path).map(|()| Self { path, is_kept: false })
    }

    pub(crate) fn keep(mut self) {
        self.is_kept = true;
    }
}

impl Drop for TemporaryFolder {
    fn drop(&mut self) {
        if !self.is_kept
            && let Err(error) = fs::remove_dir_all(&self.path)
        {
            tracing::warn!(folder = %self.path.display(), %error, "the files of a snapshot could not be removed");
        }
    }
}
