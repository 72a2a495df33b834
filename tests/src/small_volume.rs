//! A file system in memory with a size of its own, as a worker's volume. Mounting it needs root.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use tempfile::TempDir;

/// It is unmounted when dropped.
pub struct SmallVolume(TempDir);

impl SmallVolume {
    pub fn mount(bytes: u64) -> Result<Self> {
        let (folder, mut mount) = (tempfile::tempdir()?, Command::new("mount"));
        let mounted =
            mount.args(["-t", "tmpfs", "-o", &format!("size={bytes}"), "tmpfs"]).arg(folder.path()).output()?;
        ensure!(mounted.status.success(), "mounting a volume: {}", String::from_utf8_lossy(&mounted.stderr));
        Ok(Self(folder))
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }
}

impl Drop for SmallVolume {
    fn drop(&mut self) {
        // A lazy unmount, since a process that was just killed may still have open files.
        let _ = Command::new("umount").arg("-l").arg(self.0.path()).status();
    }
}
