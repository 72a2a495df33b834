//! Runs a job's program in a process group of its own, which is ended as a whole.

use std::io::Write;
use std::process::Stdio;
use std::time::Duration;

use futures::FutureExt;
use futures::future::FusedFuture;
use raftduck_model::{json_depth, limits};
use raftduck_wire::http::JobInfo;
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::value::{RawValue, to_raw_value};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;
use tokio::time::timeout;

/// The most bytes that are kept of a program's output: a job's result in JSON, and the reason of a failure.
const RESULT_BYTES: usize = 1 << 20;
const ERROR_BYTES: usize = 1_000;
/// Marks the end of a result that was cut.
const CUT_MARK: &str = "… (cut)";
/// How long a program's output is read after it has exited, since processes that it left behind may keep it open for
/// ever.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) enum ProgramOutcome {
    /// It exited with 0 and printed this result.
    Done(Option<Box<RawValue>>),
    /// It failed, with this exit code unless a signal has killed it, and this is the end of its error output.
    Failed { code: Option<u8>, error: String },
}

/// A program's process group. Dropping this kills the group, unless the program has exited by itself.
struct ProcessGroup(Option<Pid>);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(group) = self.0 {
            // The group may have ended already.
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

/// Runs the program until it exits. If this future is dropped, the program and all processes that it has started are
/// killed.
///
/// # Errors
/// If the program cannot be started.
pub(super) async fn run(command: &[String], queue: &str, job: &JobInfo) -> std::io::Result<ProgramOutcome> {
    let (program, arguments) = command.split_first().ok_or(std::io::ErrorKind::InvalidInput)?;
    let mut child = Command::new(program)
        .args(arguments)
        .env("RAFTDUCK_QUEUE", queue)
        .env("RAFTDUCK_JOB", &job.id)
        .env("RAFTDUCK_ATTEMPT", job.attempt.to_string())
        .env("RAFTDUCK_LEASE", job.lease.unwrap_or_default().to_string())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        // Ctrl-C at the terminal should reach `raftduck work`, and not the programs.
        .process_group(0)
        .spawn()?;
    let mut group = ProcessGroup(child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)));
    let payload = job.payload.as_deref().map_or("null", RawValue::get).to_owned();
    let (input, output, errors) = (child.stdin.take(), child.stdout.take(), child.stderr.take());
    let (mut out, mut err) = (Vec::<u8>::new(), Vec::<u8>::new());
    let status = {
        let write = async move {
            if let Some(mut input) = input {
                // The program may exit without reading its input.
                let _ = input.write_all(payload.as_bytes()).await;
            }
        };
        // One more byte shows that the output is too long.
        let output = read(output, |bytes| out.extend(bytes.iter().take(RESULT_BYTES + 1 - out.len())));
        let errors = read(errors, |bytes| {
            // Written at once, to keep the order among other messages about the job. A terminal or a file does not
            // block.
            let _ = std::io::stderr().write_all(bytes);
            err.extend_from_slice(bytes);
            err.drain(..err.len().saturating_sub(ERROR_BYTES));
        });
        let streams = async { tokio::join!(write, output, errors) }.fuse();
        tokio::pin!(streams);
        let status = loop {
            tokio::select! {
                status = child.wait() => break status?,
                _ = &mut streams, if !streams.is_terminated() => {}
            }
        };
        if !streams.is_terminated() {
            let _ = timeout(OUTPUT_TIMEOUT, &mut streams).await;
        }
        status
    };
    group.0 = None;
    if status.success() {
        return Ok(ProgramOutcome::Done(encode_result(&String::from_utf8_lossy(&out), &job.id)));
    }
    let said = String::from_utf8_lossy(&err).into_owned();
    let error = if said.trim().is_empty() { status.to_string() } else { said };
    Ok(ProgramOutcome::Failed { code: status.code().and_then(|code| code.try_into().ok()), error })
}

/// The output as the job's result: valid JSON as it is, and anything else as a JSON string, cut to the maximum length.
fn encode_result(printed: &str, job: &str) -> Option<Box<RawValue>> {
    let text = printed.trim();
    if text.is_empty() {
        return None;
    }
    if text.len() <= RESULT_BYTES
        && json_depth(text) <= limits::JSON_DEPTH
        && let Ok(json) = serde_json::from_str::<&RawValue>(text)
    {
        return Some(json.to_owned());
    }
    let whole = to_raw_value(text).ok()?;
    if whole.get().len() <= RESULT_BYTES {
        return Some(whole);
    }
    eprint_line!("{job}: its program printed more than the 1 MiB that a result may have, and the rest is not kept");
    let mut bytes = 2 + CUT_MARK.len();
    let fits = |char: &char| {
        bytes += match char {
            '"' | '\\' | '\n' | '\r' | '\t' | '\u{8}' | '\u{c}' => 2,
            ..'\u{20}' => 6,
            char => char.len_utf8(),
        };
        bytes <= RESULT_BYTES
    };
    to_raw_value(&(text.chars().take_while(fits).collect::<String>() + CUT_MARK)).ok()
}

/// Passes everything from the stream to `take`.
async fn read(from: Option<impl AsyncRead + Unpin>, mut take: impl FnMut(&[u8])) {
    let Some(mut from) = from else { return };
    let mut buffer = [0; 8 << 10];
    while let Ok(read @ 1..) = from.read(&mut buffer).await {
        take(buffer.get(..read).unwrap_or_default());
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    async fn ran(script: &str) -> std::io::Result<ProgramOutcome> {
        let job =
            r#"{"id":"1","state":"running","payload":{"a":1},"priority":0,"attempt":1,"attempts":2,"added_at":""}"#;
        let command = ["sh", "-c", script].map(str::to_owned);
        run(&command, "q", &serde_json::from_str(job).unwrap()).await
    }

    async fn printed(script: &str) -> String {
        match ran(script).await.unwrap() {
            ProgramOutcome::Done(result) => result.map_or_else(String::new, |result| result.get().to_owned()),
            ProgramOutcome::Failed { error, .. } => panic!("{error}"),
        }
    }

    #[tokio::test]
    async fn a_result_is_json_or_text_of_a_bounded_size() {
        assert_eq!(printed("cat").await, r#"{"a":1}"#);
        assert_eq!(printed("echo one; echo two").await, r#""one\ntwo""#);
        assert_eq!(printed("true").await, "");
        // JSON with more levels than queues accept.
        assert_eq!(printed("printf '[%.0s' $(seq 65); printf ']%.0s' $(seq 65)").await.len(), 65 * 2 + 2);
        for script in [
            "head -c 900000 /dev/zero | tr '\\0' '\\1'",
            "head -c 3000000 /dev/urandom",
            "head -c 900000 /dev/zero | tr '\\0' '\"'",
        ] {
            let result = printed(script).await;
            assert!((RESULT_BYTES - 8..=RESULT_BYTES).contains(&result.len()), "{script}: {}", result.len());
            assert!(result.ends_with("… (cut)\""), "{script}");
        }
    }

    #[tokio::test]
    async fn why_it_failed_is_the_end_of_what_it_said() {
        let ProgramOutcome::Failed { code, error } = ran("echo no >&2; exit 3").await.unwrap() else { panic!() };
        assert_eq!((code, &*error), (Some(3), "no\n"));
        let ProgramOutcome::Failed { code, error } = ran("kill -9 $$").await.unwrap() else { panic!() };
        assert!(code.is_none() && error.contains("signal: 9"), "{error}");
    }

    #[tokio::test]
    async fn what_a_program_leaves_behind_holds_nothing_up_and_what_is_dropped_ends_whole() {
        let began = Instant::now();
        assert_eq!(printed("sleep 60 & echo 1").await, "1");
        assert!(began.elapsed() < Duration::from_secs(30));
        // Only a running process holds the lock.
        let folder = tempfile::tempdir().unwrap();
        let (file, there) = (folder.path().join("lock"), folder.path().join("there"));
        let script = format!("(flock 9; touch {}; sleep 60) 9>{} & wait", there.display(), file.display());
        let running = tokio::spawn(async move { ran(&script).await });
        while !there.exists() {
            tokio::task::yield_now().await;
        }
        running.abort();
        assert!(running.await.is_err_and(|error| error.is_cancelled()));
        let free = tokio::process::Command::new("flock").arg(&file).arg("true").status();
        assert!(timeout(Duration::from_secs(30), free).await.unwrap().unwrap().success());
    }
}
