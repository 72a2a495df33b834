//! Reads files again when they change, such as those of a mounted Secret, and keeps what is wrong with them.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{MissedTickBehavior, interval};

/// How often a file is read.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The maximum size of such a file.
const FILE_BYTES: u64 = 1 << 20;

/// What is wrong with the files that this process follows, by their paths.
static ERRORS: Mutex<BTreeMap<String, String>> = Mutex::new(BTreeMap::new());

/// The followed files that cannot be read or used as they are, each with the reason.
pub fn errors() -> BTreeMap<String, String> {
    ERRORS.lock().clone()
}

/// Records the outcome of reloading a file.
pub(crate) fn report(file: String, outcome: Result<(), String>) {
    let mut errors = ERRORS.lock();
    match outcome {
        Ok(()) => _ = errors.remove(&file),
        Err(error) => {
            tracing::warn!(file, error, "a file cannot be reloaded in full");
            errors.insert(file, error);
        }
    }
}

/// Calls `take` with the file's text: once immediately, and again after each change. Never returns. A changed text
/// counts only when it was read twice in a row, since the file may be half written at first. What `take` finds wrong is
/// among the [`errors`] until the next change.
pub async fn follow(file: PathBuf, mut take: impl FnMut(&str) -> Result<(), String>) {
    let name = file.display().to_string();
    let take = |text: Result<&String, &str>| {
        let text = text.map_err(|error| format!("it cannot be read, so its last content stays in use: {error}"));
        report(name.clone(), text.and_then(|text| take(text)));
    };
    follow_with(move || read(&file), take).await;
}

/// Like [`follow`], for whatever `read` reads, such as several files that belong together.
pub(crate) async fn follow_with<T: Clone + PartialEq + Send + 'static>(
    read: impl Fn() -> io::Result<T> + Clone + Send + 'static,
    mut take: impl FnMut(Result<&T, &str>),
) {
    let mut ticks = interval(LOOK_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut known: Option<Result<T, String>> = None;
    let mut last = None;
    loop {
        ticks.tick().await;
        let Ok(found) = tokio::task::spawn_blocking(read.clone()).await else { continue };
        let found = found.map_err(|error| error.to_string());
        // Compares the text and not the time of change: the files of a Secret are links that are swapped.
        if known.as_ref() != Some(&found) && (known.is_none() || last.as_ref() == Some(&found)) {
            take(found.as_ref().map_err(String::as_str));
            known = Some(found.clone());
        }
        last = Some(found);
    }
}

/// Reads a file that [`follow`] can follow. Bytes that are not UTF-8 become U+FFFD, so that they spoil only their line.
///
/// # Errors
/// Also if the file is larger than allowed: a part of it could have a different meaning.
pub fn read(file: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    std::fs::File::open(file)?.take(FILE_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES {
        Err(io::Error::other(format!("it has more than {FILE_BYTES} bytes")))
    } else {
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_file_has_an_error_until_it_is_mended() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("file");
        let check = |text: &str| if text == "good" { Ok(()) } else { Err("bad".to_owned()) };
        let following = tokio::spawn(follow(file.clone(), check));
        let until = async |expected: Option<&str>| {
            let error = || errors().remove(&file.display().to_string());
            while error().as_deref().and_then(|error| error.split(',').next()) != expected {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        let steps = async {
            until(Some("it cannot be read")).await;
            for (text, expected) in [("typo", Some("bad")), ("good", None)] {
                std::fs::write(&file, text).unwrap();
                until(expected).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), steps).await.unwrap();
        following.abort();
    }
}
