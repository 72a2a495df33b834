//! Finds files by a pattern, which shells leave as it is within quotes.
//!
//! The folders are not read by the crate `glob`, since that skips names that are not UTF-8.

use std::collections::HashSet;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use glob::{MatchOptions, Pattern};
use raftduck_formats::is_auxiliary;

/// As in a shell, `*` does not match hidden files. Programs that copy files use such names for unfinished ones.
const OPTIONS: MatchOptions =
    MatchOptions { case_sensitive: true, require_literal_separator: true, require_literal_leading_dot: true };

/// The files that these names, patterns and folders stand for.
pub(super) fn expand(patterns: &[PathBuf]) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for pattern in patterns {
        if pattern.exists() || !is_pattern(&pattern.to_string_lossy()) {
            add(pattern.clone(), &mut files)?;
            continue;
        }
        let found = self::files(pattern).with_context(|| format!("{}", pattern.display()))?;
        ensure!(!found.is_empty(), "no file matches {}", pattern.display());
        found.into_iter().try_for_each(|path| add(path, &mut files))?;
    }
    // A file that is named twice is loaded once.
    let mut seen = HashSet::new();
    files.retain(|file| seen.insert(file.canonicalize().unwrap_or_else(|_| file.clone())));
    Ok(files)
}

/// Adds a file, or the files at any depth of a folder.
fn add(path: PathBuf, files: &mut Vec<PathBuf>) -> anyhow::Result<()> {
    if !path.is_dir() {
        files.push(path);
        return Ok(());
    }
    // Files of earlier versions stay in such a folder, and only its log says which ones count.
    let is_versioned =
        ["_delta_log", ".hoodie", "metadata/version-hint.text"].iter().any(|log| path.join(log).exists());
    ensure!(
        !is_versioned,
        "{} is a table of Delta Lake, Hudi or Iceberg: export its rows, or name its files",
        path.display()
    );
    let mut found = below(path.clone(), Path::new("**/*"))?;
    found.retain(|file| !file.is_dir() || file.is_symlink());
    let is_data =
        |file: &PathBuf| file.is_file() && !is_auxiliary(&file.strip_prefix(&path).unwrap_or(file).to_string_lossy());
    let (data, others): (Vec<_>, Vec<_>) = found.into_iter().partition(is_data);
    others
        .iter()
        .filter(|file| !file.ends_with("_SUCCESS"))
        .for_each(|file| eprint_line!("{file:?} is not loaded, unless you name it"));
    ensure!(!data.is_empty(), "the directory {} has no file to load", path.display());
    files.extend(data);
    Ok(())
}

fn is_pattern(text: &str) -> bool {
    text.contains(['*', '?', '['])
}

/// The files that match a pattern, sorted.
///
/// # Errors
/// If the pattern is invalid, or if a folder that may contain matching files cannot be read.
fn files(pattern: &Path) -> anyhow::Result<Vec<PathBuf>> {
    below(PathBuf::new(), pattern)
}

fn below(folder: PathBuf, pattern: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut found = vec![folder];
    for part in pattern {
        let text = part.to_string_lossy();
        if text == "**" {
            let all = Pattern::new("*")?;
            let mut next = 0;
            while let Some(folder) = found.get(next) {
                let below = matching_entries(folder, &all)?;
                // Links are not followed, since they may form loops.
                found.extend(below.into_iter().filter(|path| path.is_dir() && !path.is_symlink()));
                next += 1;
            }
        } else if is_pattern(&text) {
            let names = Pattern::new(&text)?;
            let mut below = Vec::new();
            for folder in &found {
                below.extend(matching_entries(folder, &names)?);
            }
            found = below;
        } else {
            found.iter_mut().for_each(|path| path.push(part));
        }
    }
    found.retain(|path| !path.symlink_metadata().is_err_and(|error| is_absent(&error)));
    found.sort();
    Ok(found)
}

/// The entries of a folder with matching names. Empty if there is no such folder.
fn matching_entries(folder: &Path, names: &Pattern) -> anyhow::Result<Vec<PathBuf>> {
    let place = if folder.as_os_str().is_empty() { Path::new(".") } else { folder };
    let cannot = || format!("cannot read the directory {}", place.display());
    let entries = match fs::read_dir(place) {
        Err(error) if is_absent(&error) => return Ok(Vec::new()),
        // Many volumes have a `lost+found`.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            eprint_line!("{} is passed over: {error}", place.display());
            return Ok(Vec::new());
        }
        entries => entries.with_context(cannot)?,
    };
    let mut found = Vec::new();
    for entry in entries {
        let name = entry.with_context(cannot)?.file_name();
        if names.matches_with(&name.to_string_lossy(), OPTIONS) {
            found.push(folder.join(name));
        }
    }
    Ok(found)
}

fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_pattern_stands_for_the_files_that_a_shell_finds() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &[u8]| folder.path().join(OsStr::from_bytes(name));
        fs::create_dir_all(path(b"in/M\xfcller")).unwrap();
        let names = [&b"in/M\xfcller.csv"[..], b"in/M\xfcller/b.csv", b"in/a.csv"];
        for name in names.into_iter().chain([&b"in/.a.csv.Xa1b2c"[..], b"in/.b.csv", b"in/c.txt"]) {
            fs::write(path(name), "").unwrap();
        }
        let found = |pattern: &str| files(&folder.path().join(pattern)).unwrap();
        assert_eq!(found("in/*.csv"), [names[0], names[2]].map(path));
        assert_eq!(found("i?/*/b.csv"), [path(names[1])]);
        assert_eq!(found("**/[ab].csv"), [names[1], names[2]].map(path));
        assert_eq!(found("in/.b*"), [path(b"in/.b.csv")]);
        assert!(found("out/*").is_empty());
        for name in ["again", "and-again"] {
            symlink(".", path(name.as_bytes())).unwrap();
        }
        assert_eq!(found("**/a.csv"), [names[2]].map(path));
    }

    #[test]
    fn a_folder_that_cannot_be_read_is_named() {
        let folder = tempfile::tempdir().unwrap();
        // This fails for root too, who may read every folder.
        symlink("loop", folder.path().join("loop")).unwrap();
        let error = files(&folder.path().join("*/*.csv")).unwrap_err();
        assert!(format!("{error:#}").contains("/loop"), "{error:#}");
    }
}
