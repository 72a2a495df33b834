//! The folder with a user's history and logins.

use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::local::data_folder::user_folder;

pub(super) fn folder() -> anyhow::Result<PathBuf> {
    Ok(user_folder("XDG_STATE_HOME", ".local/state", |name| std::env::var_os(name))
        .context("HOME is not set")?
        .join("raftduck"))
}

/// Creates the folder and denies other users access, since statements contain values.
pub(super) fn create_private_folder(folder: &Path) -> io::Result<()> {
    std::fs::create_dir_all(folder)?;
    std::fs::set_permissions(folder, Permissions::from_mode(0o700))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_else_can_read_the_history() {
        let parent = tempfile::tempdir().unwrap();
        let folder = parent.path().join("state/raftduck");
        create_private_folder(&folder).unwrap();
        assert_eq!(std::fs::metadata(folder).unwrap().permissions().mode() & 0o777, 0o700);
    }
}
