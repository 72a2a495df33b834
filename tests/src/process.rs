//! A real process that tests can start, kill, freeze and observe. It is always reaped.

use std::fmt;
use std::fs::{self, File, OpenOptions};
use std::io::{BufRead, BufReader, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Signal, kill_process};

/// Linux reports CPU times in `/proc/<id>/stat` in hundredths of a second, whatever the kernel's own tick is
/// (`USER_HZ`).
const MILLIS_PER_TICK: u64 = 10;

/// Which process of a cluster.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Role {
    /// A worker, numbered from 0.
    Worker(usize),
    /// A gateway, numbered from 0.
    Control(usize),
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Worker(number) => write!(f, "worker-{number}"),
            Self::Control(number) => write!(f, "control-{number}"),
        }
    }
}

/// A command line that can be run again after its process ended.
#[derive(Clone, Debug)]
pub struct CommandLine {
    /// The process' name in messages and of its log file, such as `worker-1`.
    pub name: String,
    pub program: PathBuf,
    pub arguments: Vec<String>,
    /// Environment variables in addition to the test's own.
    pub environment: Vec<(String, String)>,
}

/// A child process whose output goes to a file.
#[derive(Debug)]
pub struct Process {
    line: CommandLine,
    log: PathBuf,
    child: Option<Child>,
}

impl Process {
    /// Starts the command line, with its output appended to `<folder>/<name>.log`.
    pub fn start(line: CommandLine, folder: &Path) -> Result<Self> {
        let log = folder.join(format!("{}.log", line.name));
        let mut process = Self { line, log, child: None };
        process.restart()?;
        Ok(process)
    }

    pub fn restart(&mut self) -> Result<()> {
        if self.is_running() {
            bail!("{} still runs", self.line.name);
        }
        let log = OpenOptions::new().create(true).append(true).open(&self.log).context("opening a process' log")?;
        let errors = log.try_clone().context("opening a process' log")?;
        let child = Command::new(&self.line.program)
            .args(&self.line.arguments)
            .envs(self.line.environment.iter().map(|(name, value)| (name, value)))
            // Kept open and never written. The servers end when it closes, so they also end if the test is killed.
            .stdin(Stdio::piped())
            .stdout(log)
            .stderr(errors)
            .spawn()
            .with_context(|| format!("starting {} ({})", self.line.name, self.line.program.display()))?;
        self.child = Some(child);
        Ok(())
    }

    /// Sets the program for the next start.
    pub(crate) fn set_program(&mut self, program: &Path) {
        self.line.program = program.to_owned();
    }

    /// Sets an environment variable for the next start.
    pub fn set_variable(&mut self, name: &str, value: &str) {
        self.line.environment.push((name.to_owned(), value.to_owned()));
    }

    pub fn name(&self) -> &str {
        &self.line.name
    }

    pub fn id(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Whether the process has not ended yet. A frozen process is running.
    pub fn is_running(&mut self) -> bool {
        matches!(self.child.as_mut().map(Child::try_wait), Some(Ok(None)))
    }

    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.as_mut().and_then(|child| child.try_wait().ok().flatten())
    }

    /// Sends SIGKILL and reaps the process. Fails if it had already ended by itself, so that the test notices.
    pub fn kill(&mut self) -> Result<()> {
        self.send_kill()?;
        self.reap()
    }

    /// Only sends SIGKILL. To kill several processes at once, first call this for all, since reaping takes a while.
    pub(crate) fn send_kill(&mut self) -> Result<()> {
        if let Some(status) = self.exit_status() {
            bail!("{} had ended by itself ({status}); its log:\n{}", self.line.name, self.log_tail(40));
        }
        let Some(child) = &mut self.child else { bail!("{} was not running", self.line.name) };
        child.kill().with_context(|| format!("killing {}", self.line.name))
    }

    /// Reaps the process after [`send_kill`](Self::send_kill).
    pub(crate) fn reap(&mut self) -> Result<()> {
        let Some(mut child) = self.child.take() else { bail!("{} was not running", self.line.name) };
        child.wait().with_context(|| format!("waiting for {}", self.line.name)).map(drop)
    }

    /// Sends SIGTERM, and waits until the process has shut down.
    pub fn terminate(&mut self) -> Result<()> {
        self.signal(Signal::TERM)?;
        self.reap()
    }

    /// Sends SIGSTOP: the process keeps its sockets, but does not answer.
    pub fn freeze(&mut self) -> Result<()> {
        self.signal(Signal::STOP)
    }

    /// Sends SIGCONT.
    pub fn thaw(&mut self) -> Result<()> {
        self.signal(Signal::CONT)
    }

    fn signal(&mut self, signal: Signal) -> Result<()> {
        if !self.is_running() {
            bail!("{} does not run", self.line.name);
        }
        let id = self.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        let id = id.with_context(|| format!("{} has no process id", self.line.name))?;
        kill_process(id, signal).with_context(|| format!("signalling {}", self.line.name))
    }

    /// The resident memory. None if the process is not running.
    pub fn memory(&self) -> Option<Memory> {
        memory_of(self.id()?)
    }

    /// Follows the log from its current end, also across restarts.
    pub fn follow_log(&self) -> Result<LogFollower> {
        let mut file = File::open(&self.log).context("opening a process' log")?;
        file.seek(SeekFrom::End(0))?;
        Ok(LogFollower { file: BufReader::new(file), line: Vec::new() })
    }

    pub fn log_tail(&self, lines: usize) -> String {
        let text = fs::read(&self.log).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let all: Vec<&str> = text.lines().collect();
        all.get(all.len().saturating_sub(lines)..).unwrap_or_default().join("\n")
    }
}

/// Reads each new line of a log once.
pub struct LogFollower {
    file: BufReader<File>,
    /// The last line, as far as it is written.
    line: Vec<u8>,
}

impl LogFollower {
    /// Whether a line with this text was written since the last call.
    pub fn has_logged(&mut self, text: &str) -> Result<bool> {
        while self.file.read_until(b'\n', &mut self.line)? > 0 && self.line.ends_with(b"\n") {
            if String::from_utf8_lossy(&std::mem::take(&mut self.line)).contains(text) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            // SIGKILL ends a stopped process too. An error means that the process has ended already.
            let _ = child.kill();
            let _ = child.wait();
        }
        if std::thread::panicking() {
            eprintln!("---- the end of {}'s log\n{}", self.line.name, self.log_tail(60));
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Memory {
    pub now: u64,
    pub peak: u64,
}

/// The CPU time that a process has used in all its threads. None if there is no such process.
pub(crate) fn cpu_time_of(id: u32) -> Option<Duration> {
    let stat = fs::read_to_string(format!("/proc/{id}/stat")).ok()?;
    // The second field, the name in parentheses, may contain spaces. utime and stime are fields 14 and 15.
    let ticks = stat.rsplit_once(") ")?.1.split(' ').skip(11).take(2);
    let ticks: u64 = ticks.map(|ticks| ticks.parse::<u64>().ok()).sum::<Option<u64>>()?;
    Some(Duration::from_millis(ticks * MILLIS_PER_TICK))
}

/// The running child processes of a process.
pub fn children_of(id: u32) -> Vec<u32> {
    let threads = fs::read_dir(format!("/proc/{id}/task")).into_iter().flatten().flatten();
    let children = threads.filter_map(|thread| fs::read_to_string(thread.path().join("children")).ok());
    children.flat_map(|ids| ids.split_whitespace().filter_map(|id| id.parse().ok()).collect::<Vec<_>>()).collect()
}

/// A process' memory according to `/proc/<id>/status`. None if there is no such process.
fn memory_of(id: u32) -> Option<Memory> {
    memory_in(&fs::read_to_string(format!("/proc/{id}/status")).ok()?)
}

/// The resident memory of a process and its children, in bytes.
pub fn process_tree_memory(id: u32) -> u64 {
    children_of(id).into_iter().chain([id]).filter_map(memory_of).map(|memory| memory.now).sum()
}

fn memory_in(status: &str) -> Option<Memory> {
    let field = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name))?;
        line.trim().strip_suffix(" kB")?.trim().parse::<u64>().ok().map(|kib| kib * 1024)
    };
    Some(Memory { now: field("VmRSS:")?, peak: field("VmHWM:")? })
}

/// Runs a command line to its end, with its output in `<folder>/<name>.log`. Kills it after `limit`.
pub fn run(line: CommandLine, folder: &Path, limit: Duration) -> Result<(ExitStatus, String)> {
    let log = folder.join(format!("{}.log", line.name));
    File::create(&log).context("emptying a process' log")?;
    let mut process = Process::start(line, folder)?;
    let end = Instant::now() + limit;
    loop {
        if let Some(status) = process.exit_status() {
            return Ok((status, fs::read_to_string(&log).context("reading a process' log")?));
        }
        if Instant::now() >= end {
            bail!("{} did not end within {} s:\n{}", process.name(), limit.as_secs(), process.log_tail(60));
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(name: &str, script: &str) -> CommandLine {
        CommandLine {
            name: name.to_owned(),
            program: "/bin/sh".into(),
            arguments: vec!["-c".to_owned(), script.to_owned()],
            environment: Vec::new(),
        }
    }

    #[test]
    fn a_process_that_does_not_end_is_killed_and_named() {
        let folder = tempfile::tempdir().unwrap();
        let error = run(shell("endless", "exec sleep 600"), folder.path(), Duration::from_millis(100)).unwrap_err();
        assert!(error.to_string().contains("endless did not end"), "{error}");
    }

    #[test]
    fn a_frozen_process_is_reaped_when_its_owner_goes() {
        let folder = tempfile::tempdir().unwrap();
        let mut process = Process::start(shell("sleeper", "exec sleep 600"), folder.path()).unwrap();
        process.freeze().unwrap();
        let id = process.id().unwrap();
        assert!(memory_of(id).is_some());
        drop(process);
        assert!(!Path::new(&format!("/proc/{id}")).exists());
    }

    #[test]
    fn killing_a_process_that_ended_by_itself_is_an_error() {
        let folder = tempfile::tempdir().unwrap();
        let mut process = Process::start(shell("brief", "exit 7"), folder.path()).unwrap();
        while process.is_running() {
            std::thread::yield_now();
        }
        assert!(process.kill().unwrap_err().to_string().contains("ended by itself"));
    }

    #[test]
    fn memory_is_read_in_bytes() {
        let status = "Name:\tx\nVmHWM:\t    2048 kB\nVmRSS:\t    1024 kB\n";
        assert_eq!(memory_in(status), Some(Memory { now: 1 << 20, peak: 2 << 20 }));
    }
}
