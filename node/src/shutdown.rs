//! Tells a process when to shut down: on a signal, or for a supervised child at the end of its standard input.

use std::io::Read;
use std::sync::mpsc;
use std::time::Duration;

use anyhow::Context;
use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::exit::Cancelled;

/// A supervised child that was told to end is killed after this time, whatever it waits for.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns a token that the first SIGINT or SIGTERM cancels. A second one ends the process at once.
///
/// Signals are handled in a runtime of their own. When the program's main runtime shuts down, it waits for tasks that
/// cannot be interrupted, such as opening a volume, and handles no signals.
pub(crate) fn on_signal() -> anyhow::Result<CancellationToken> {
    let (tell, told) = mpsc::channel();
    std::thread::Builder::new().name("signals".to_owned()).spawn(move || -> anyhow::Result<()> {
        Builder::new_current_thread().enable_io().build()?.block_on(exit_on_second_signal(tell))
    })?;
    told.recv().context("cannot listen for signals")
}

/// Sends the token that the first signal cancels, and exits at the second signal.
async fn exit_on_second_signal(tell: mpsc::Sender<CancellationToken>) -> anyhow::Result<()> {
    let (token, at_once) = on_signals()?;
    tell.send(token)?;
    at_once.cancelled().await;
    tracing::warn!("second signal, ending without waiting");
    std::process::exit(130)
}

/// The result of `work`, or an error if `stop` is cancelled first.
pub(crate) async fn unless_stopped<T>(
    stop: &CancellationToken,
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    stop.run_until_cancelled(work).await.unwrap_or_else(|| Err(Cancelled::Ended.into()))
}

/// Completes when the terminal is closed. Never completes if `nohup` makes the process ignore that.
pub(crate) fn on_hangup() -> std::io::Result<impl Future<Output = ()>> {
    // Installing a signal handler would undo `nohup`.
    let mut hangup = (!ignores_hangup()).then(|| signal(SignalKind::hangup())).transpose()?;
    Ok(async move {
        match &mut hangup {
            Some(hangup) => _ = hangup.recv().await,
            None => std::future::pending().await,
        }
    })
}

/// Reads the mask of ignored signals that Linux shows for each process (proc_pid_status(5)). Its first bit is SIGHUP's.
fn ignores_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).is_some_and(|mask| mask & 1 != 0)
}

/// Returns two tokens. The first SIGINT or SIGTERM cancels the first, and the next signal cancels the second.
pub(crate) fn on_signals() -> anyhow::Result<(CancellationToken, CancellationToken)> {
    let (first, second) = (CancellationToken::new(), CancellationToken::new());
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let told = [first.clone(), second.clone()];
    tokio::spawn(async move {
        // The end of standard input also cancels the first token, and a supervisor that closes it sends one signal too.
        // So count signals, and do not look at the token.
        for token in told {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
            token.cancel();
        }
    });
    Ok((first, second))
}

/// Cancels `token` when standard input ends, which happens however the parent process ends, since that holds the other
/// end of the pipe. Ends the process if it still runs [`STOP_TIMEOUT`] later.
///
/// The kernel's parent-death signal would not work: it is sent when the *thread* that spawned the child ends.
pub(crate) fn on_stdin_end(token: CancellationToken) -> std::io::Result<()> {
    let watch = move || {
        let mut byte = [0];
        let mut stdin = std::io::stdin().lock();
        while matches!(stdin.read(&mut byte), Ok(1..)) {}
        tracing::info!("standard input ended, ending");
        token.cancel();
        std::thread::sleep(STOP_TIMEOUT);
        std::process::exit(1);
    };
    std::thread::Builder::new().name("stdin-watch".to_owned()).spawn(watch).map(drop)
}
