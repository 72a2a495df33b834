//! Runs commands with a time limit.

use std::io::Read;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The part of a command's standard error that an error message shows, in bytes.
const MAX_ERROR_BYTES: usize = 600;

/// Runs a command for at most `time`; the error holds the end of what it wrote to standard error.
pub(crate) fn run(command: &mut Command, time: Duration) -> Result<()> {
    let name = command.get_program().to_string_lossy().into_owned();
    let mut child = command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| format!("starting {name}"))?;
    let mut errors = child.stderr.take().context("a command's standard error is not there")?;
    let reader = thread::spawn(move || {
        let mut text = Vec::new();
        errors.read_to_end(&mut text).map(|_| text)
    });
    let end = Instant::now() + time;
    let status = loop {
        if let Some(status) = child.try_wait().with_context(|| format!("waiting for {name}"))? {
            break status;
        }
        if Instant::now() > end {
            child.kill().and_then(|()| child.wait()).with_context(|| format!("ending {name}"))?;
            bail!("{name} did not end within {} s", time.as_secs());
        }
        thread::sleep(POLL_INTERVAL);
    };
    if status.success() {
        return Ok(());
    }
    let text = reader.join().ok().and_then(Result::ok).unwrap_or_default();
    let text = String::from_utf8_lossy(&text[text.len().saturating_sub(MAX_ERROR_BYTES)..]);
    bail!("{name} ended with {status}: {}", text.split_whitespace().collect::<Vec<_>>().join(" "))
}
