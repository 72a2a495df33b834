//! Reads files again when they change, such as those of a mounted Secret.

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::{MissedTickBehavior, interval};

/// How often a file is read.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The maximum size of such a file.
const FILE_BYTES: u64 = 1 << 20;

/// Calls `take` with the file's text, or with the reason why it cannot be read: once immediately, and again after each
/// change. Never returns. A changed text counts only when it was read twice in a row, since the file may be half
/// written at first.
pub async fn follow(file: PathBuf, mut take: impl FnMut(Result<&str, &str>)) {
    follow_with(move || read(&file), |text| take(text.map(String::as_str))).await;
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

/// Reads a file that [`follow`] can follow.
///
/// # Errors
/// Also if the file is larger than allowed: a part of it could have a different meaning.
pub fn read(file: &Path) -> io::Result<String> {
    let mut text = String::new();
    std::fs::File::open(file)?.take(FILE_BYTES + 1).read_to_string(&mut text)?;
    if text.len() as u64 > FILE_BYTES {
        Err(io::Error::other(format!("it has more than {FILE_BYTES} bytes")))
    } else {
        Ok(text)
    }
}
