//! Remembers with which sources a step last passed. A machine that has never run the step goes by the committed record.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::run::{cache, files};

/// The folder with a copy of some machine's records.
const COMMITTED: &str = ".ci/passed";

/// The state of a step's sources.
pub(super) struct Sources {
    digest: String,
    /// The file with the digest of this machine's last run, which is empty if that failed.
    record: PathBuf,
    committed: PathBuf,
}

impl Sources {
    /// `paths` are files and folders below `root`. One that is missing is an error: it may have been renamed.
    pub(super) fn read(step: &str, root: &Path, paths: &[&str]) -> Result<Self> {
        Ok(Self {
            digest: digest(root, paths)?,
            record: cache("passed")?.join(step),
            committed: root.join(COMMITTED).join(step),
        })
    }

    pub(super) fn have_passed(&self) -> bool {
        fs::read_to_string(&self.record)
            .or_else(|_| fs::read_to_string(&self.committed))
            .is_ok_and(|digest| digest == self.digest)
    }

    pub(super) fn record(&self, has_passed: bool) -> Result<()> {
        let write = || {
            self.record.parent().map_or(Ok(()), fs::create_dir_all)?;
            fs::write(&self.record, if has_passed { &self.digest } else { "" })
        };
        write().with_context(|| format!("writing {}", self.record.display()))
    }
}

fn digest(root: &Path, paths: &[&str]) -> Result<String> {
    // Another toolchain may hash differently, and then the step only runs again.
    let mut hasher = DefaultHasher::new();
    for path in paths.iter().map(Path::new) {
        let mut all = if root.join(path).is_dir() { files(root, path)? } else { vec![path.to_owned()] };
        all.sort();
        for file in all {
            let content = fs::read(root.join(&file)).with_context(|| format!("reading {}", file.display()))?;
            (file, content).hash(&mut hasher);
        }
    }
    Ok(format!("{:016x}", hasher.finish()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_counts_until_a_source_changes_or_the_step_fails() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        let read = || Sources {
            digest: digest(root, &["src"]).unwrap(),
            record: root.join("passed/step"),
            committed: root.join("committed"),
        };
        fs::create_dir(root.join("src")).unwrap();
        fs::write(root.join("src/a"), "1").unwrap();
        assert!(!read().have_passed());
        fs::write(root.join("committed"), read().digest).unwrap();
        assert!(read().have_passed());
        read().record(false).unwrap();
        assert!(!read().have_passed());
        for (file, content, still_counts) in [("other", "2", true), ("src/a", "2", false), ("src/new", "", false)] {
            read().record(true).unwrap();
            fs::write(root.join(file), content).unwrap();
            assert_eq!(read().have_passed(), still_counts, "{file}");
        }
        read().record(true).unwrap();
        read().record(false).unwrap();
        assert!(!read().have_passed());
        assert!(digest(root, &["renamed"]).is_err());
    }
}
