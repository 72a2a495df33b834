//! Runs this test's own program as a child process, and kills it at chosen times.
#![allow(clippy::unwrap_used, clippy::panic)]

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use raftduck_engine::Store;

use super::open;
use super::snapshot::copy_folder;

const FOLDER: &str = "RAFTDUCK_CRASH_TEST_FOLDER";
/// The longest time between two lines of a child.
const PATIENCE: Duration = Duration::from_secs(120);

/// The folder that the parent gave this process, or `None` if this process is no such child.
pub(crate) fn folder() -> Option<PathBuf> {
    std::env::var_os(FOLDER).map(PathBuf::from)
}

pub(crate) struct ChildProcess {
    child: Child,
    lines: Receiver<String>,
}

impl ChildProcess {
    /// Runs the test `body` of this program in a process of its own.
    pub(crate) fn start(body: &str, folder: &Path) -> Self {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args([body, "--exact", "--nocapture", "--test-threads=1"])
            .env(FOLDER, folder)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    return;
                }
            }
        });
        Self { child, lines }
    }

    /// Waits until it prints `word`, and returns how long that took.
    pub(crate) fn wait_for_line(&self, word: &str) -> Duration {
        let begun = Instant::now();
        while self.lines.recv_timeout(PATIENCE).unwrap_or_else(|_| panic!("it never said {word:?}")) != word {}
        begun.elapsed()
    }

    /// Kills it (SIGKILL) once it has printed `word`, or after `at_most`. Returns all lines that it has printed since
    /// this call.
    pub(crate) fn kill_after(mut self, word: &str, at_most: Duration) -> Vec<String> {
        let end = Instant::now() + at_most;
        let mut said = Vec::new();
        loop {
            match self.lines.recv_timeout(end.saturating_duration_since(Instant::now())) {
                Ok(line) => {
                    let last = line == word;
                    said.push(line);
                    if last {
                        break;
                    }
                }
                Err(RecvTimeoutError::Timeout) => break,
                Err(RecvTimeoutError::Disconnected) => panic!("it ended by itself: {said:?}"),
            }
        }
        self.child.kill().unwrap();
        self.child.wait().unwrap();
        // The child may have printed lines that were not received before the kill.
        said.extend(self.lines.iter());
        said
    }
}

/// Runs the test `body` of this program in copies of these folders, and kills it at different points of its work, which
/// ends when it prints `word`. What `found` returns for its store must then be `before` or `after`, and `after` if
/// `word` was printed.
pub(crate) async fn check_kills(
    body: &str,
    word: &str,
    folders: &[(&Path, &str)],
    [before, after]: [&str; 2],
    found: impl AsyncFn(&Store) -> String,
) {
    const ROUNDS: u32 = 16;
    let mut whole = None;
    let (mut olds, mut news) = (0, 0);
    for round in 0..ROUNDS {
        let folder = tempfile::tempdir().unwrap();
        folders.iter().for_each(|(from, name)| copy_folder(from, &folder.path().join(name)));
        let child = ChildProcess::start(body, folder.path());
        child.wait_for_line("opened");
        // The first run is not killed, and measures how long the work takes.
        let said = match whole {
            None => {
                whole = Some(child.wait_for_line(word));
                drop(child);
                vec![word.to_owned()]
            }
            Some(longest) => {
                let begun = Instant::now();
                let said = child.kill_after(word, longest * round / (ROUNDS - 1) + Duration::from_millis(1));
                if said.iter().any(|line| line == word) {
                    // The machine was busier during the first run. Without this, all later runs would end before they
                    // are killed.
                    whole = Some(longest.min(begun.elapsed()));
                }
                said
            }
        };
        let path = folder.path().to_owned();
        let store = tokio::task::spawn_blocking(move || open(&path)).await.unwrap();
        let found = found(&store).await;
        if said.iter().any(|line| line == word) {
            assert_eq!(found, after, "round {round}: it was reported as {word}")
        } else {
            assert!(found == after || found == before, "round {round}: {found}\nis neither {before}\nnor {after}")
        }
        (olds, news) = (olds + u32::from(found == before), news + u32::from(found == after));
        store.close();
    }
    println!("it takes {whole:?}; {olds} kills left the old state, {news} the new one");
    assert!(olds > 2 && news > 0, "{olds} old, {news} new");
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
