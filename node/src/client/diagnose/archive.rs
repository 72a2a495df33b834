//! A `.tar.gz` file that gets its name only when it is complete.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::Timestamp;
use tempfile::NamedTempFile;

pub(super) struct Archive {
    tar: tar::Builder<GzEncoder<NamedTempFile>>,
    path: PathBuf,
    overwrite: bool,
    /// The directory in it that has all files.
    folder: String,
    modified: Timestamp,
}

impl Archive {
    pub(super) fn create(path: &Path, overwrite: bool, folder: String, modified: Timestamp) -> anyhow::Result<Self> {
        if let Ok(existing) = fs::symlink_metadata(path) {
            ensure!(existing.is_file(), "{} is not a regular file: name another one", path.display());
            ensure!(overwrite, "{} exists: name another file, or add --overwrite", path.display());
        }
        let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let file = NamedTempFile::new_in(parent).with_context(|| cannot_write(path))?;
        let tar = tar::Builder::new(GzEncoder::new(file, Compression::default()));
        Ok(Self { tar, path: path.to_owned(), overwrite, folder, modified })
    }

    pub(super) fn add(&mut self, name: &str, text: &str) -> anyhow::Result<()> {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(self.modified.as_second().unsigned_abs());
        let added = self.tar.append_data(&mut header, format!("{}/{name}", self.folder), text.as_bytes());
        added.with_context(|| cannot_write(&self.path))
    }

    pub(super) fn finish(self) -> anyhow::Result<()> {
        let Self { tar, path, overwrite, .. } = self;
        let file = tar.into_inner().and_then(GzEncoder::finish).with_context(|| cannot_write(&path))?;
        let named = if overwrite { file.persist(&path) } else { file.persist_noclobber(&path) };
        named.map(drop).map_err(|failed| failed.error).with_context(|| cannot_write(&path))
    }
}

fn cannot_write(path: &Path) -> String {
    format!("cannot write {}", path.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_replaced_only_on_request_even_if_it_appears_meanwhile() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("report.tar.gz");
        let create = |path: &Path, overwrite| Archive::create(path, overwrite, "report".into(), Timestamp::UNIX_EPOCH);
        let begun = create(&path, false).unwrap();
        fs::write(&path, "precious").unwrap();
        assert!(begun.finish().is_err() && create(&path, false).is_err() && create(folder.path(), true).is_err());
        assert_eq!(fs::read(&path).unwrap(), b"precious");
        create(&path, true).unwrap().finish().unwrap();
        assert_ne!(fs::read(&path).unwrap(), b"precious");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }
}
