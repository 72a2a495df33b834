//! Relative paths with `/`, which mean the same in buckets and directories. The empty path is the root.

use crate::error::{Error, Result};

/// S3's limit for a key.
const MAX_BYTES: usize = 1_024;

/// Checks the path of an object.
pub(crate) fn object(path: &str) -> Result<&str> {
    if path.len() > MAX_BYTES {
        return Err(Error::Invalid(format!("a path has {MAX_BYTES} bytes at most")));
    }
    if path.split('/').any(|part| matches!(part, "" | "." | "..")) || path.contains(char::is_control) {
        return Err(Error::Invalid(format!("the path {path:?} has an empty part, `.`, `..` or a control character")));
    }
    Ok(path)
}

/// Checks the path of a folder, and removes a final `/`.
pub(crate) fn folder(path: &str) -> Result<&str> {
    if path.is_empty() { Ok(path) } else { object(path.strip_suffix('/').unwrap_or(path)) }
}

pub(crate) fn join(folder: &str, path: &str) -> String {
    let separator = if folder.is_empty() || folder.ends_with('/') || path.is_empty() { "" } else { "/" };
    format!("{folder}{separator}{path}")
}

/// The rest of `path`, if it is `folder` or lies in it.
pub(crate) fn below<'a>(folder: &str, path: &'a str) -> Option<&'a str> {
    let rest = path.strip_prefix(folder)?;
    if folder.is_empty() || rest.is_empty() { Some(rest) } else { rest.strip_prefix('/') }
}
