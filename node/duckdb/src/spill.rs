//! Disk space for what exceeds the memory of queries.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{fs, io};

/// Queries may spill to a tenth of a volume. What they spill counts as used, so without a limit a few large sorts would
/// stop all writes on a small volume that is half full.
const VOLUME_DIVISOR: u64 = 10;

/// How many bytes queries may spill to the folder's volume, if the configuration allows `asked`.
pub fn spill_limit(folder: &Path, asked: u64) -> u64 {
    // If the volume's size is unknown, only the configured limit applies.
    rustix::fs::statvfs(folder).map_or(asked, |found| limit(found.f_blocks.saturating_mul(found.f_frsize), asked))
}

fn limit(total: u64, asked: u64) -> u64 {
    if total == 0 { asked } else { asked.min(total / VOLUME_DIVISOR) }
}

/// Whether files in the folder take memory and not disk space, as in the `/tmp` of many systems.
pub fn is_in_memory(folder: &Path) -> bool {
    #[cfg(target_os = "linux")]
    {
        const TMPFS_MAGIC: rustix::fs::FsWord = 0x0102_1994;
        rustix::fs::statfs(folder).is_ok_and(|found| found.f_type == TMPFS_MAGIC)
    }
    #[cfg(not(target_os = "linux"))]
    false
}

/// A folder in which every query process has a subfolder of its own. Clones share it.
#[derive(Clone, Debug)]
pub struct SpillFolder {
    path: Arc<PathBuf>,
    process_bytes: u64,
    processes: Arc<AtomicU64>,
}

impl SpillFolder {
    /// Creates the folder, or replaces the old one: processes that were killed leave files there. Each process may
    /// write `process_bytes`.
    pub fn create(path: PathBuf, process_bytes: u64) -> io::Result<Self> {
        match fs::remove_dir_all(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            // This fails if somebody else has created it meanwhile.
            _ => private().create(&path)?,
        }
        Ok(Self { path: Arc::new(path), process_bytes, processes: Arc::default() })
    }

    pub fn for_process(&self) -> io::Result<ProcessFolder> {
        let path = self.path.join(self.processes.fetch_add(1, Ordering::Relaxed).to_string());
        // Services that clean up folders of temporary files may have removed the parent.
        private().recursive(true).create(&path)?;
        Ok(ProcessFolder { path, bytes: self.process_bytes })
    }
}

/// Creates folders whose files nobody else can read, since they contain rows.
fn private() -> DirBuilder {
    let mut builder = DirBuilder::new();
    builder.mode(0o700);
    builder
}

/// The folder of one process, which is removed when this is dropped.
#[derive(Debug)]
pub struct ProcessFolder {
    pub path: PathBuf,
    /// How much the process may write there.
    pub bytes: u64,
}

impl Drop for ProcessFolder {
    fn drop(&mut self) {
        // If anything remains, the gateway removes it at its next start.
        let _ = fs::remove_dir_all(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn what_queries_spill_leaves_room_for_writes_on_a_small_volume() {
        for (total, asked, wanted) in [(100, 40, 10), (1_000, 40, 40), (0, 40, 40)] {
            assert_eq!(limit(total, asked), wanted, "{asked} of {total}");
        }
    }

    #[test]
    fn what_a_killed_gateway_left_is_removed_and_nobody_else_can_read_the_rest() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("spill");
        fs::create_dir_all(path.join("0/left")).unwrap();
        let spill = SpillFolder::create(path.clone(), 1).unwrap();
        let (first, second) = (spill.for_process().unwrap(), spill.clone().for_process().unwrap());
        fs::write(first.path.join("file"), "rows").unwrap();
        for folder in [&path, &first.path, &second.path] {
            assert_eq!(fs::metadata(folder).unwrap().permissions().mode() & 0o777, 0o700);
        }
        drop((first, second));
        assert_eq!(fs::read_dir(&path).unwrap().count(), 0);
    }
}
