//! Runs command lines as if on another machine.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftduck_tests::process::CommandLine;
use uuid::Uuid;

/// Preloads `fake.c` with this macro.
pub(super) fn preloaded(mut line: CommandLine, definition: &str, folder: &Path) -> Result<CommandLine> {
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/suite/machines/fake.c");
    let library = folder.join(format!("{}.so", line.name));
    run(Command::new("cc")
        .args(["-shared", "-fPIC", "-Wall", "-Werror", "-D", definition, source, "-o"])
        .arg(&library))?;
    line.environment.push(("LD_PRELOAD".to_owned(), library.display().to_string()));
    Ok(line)
}

/// Runs it with a `/proc` of its own, and this many CPUs both online and in its affinity mask.
pub(super) fn with_cpus(line: CommandLine, cpus: u32, folder: &Path) -> Result<CommandLine> {
    let online = folder.join(format!("{}.online", line.name));
    fs::write(&online, format!("0-{}\n", cpus - 1))?;
    let mount = r#"mount --bind "$0" /sys/devices/system/cpu/online && exec timeout 900 "$@""#;
    let line = wrapped(line, "sh", &["-c", mount, &online.to_string_lossy()]);
    preloaded(wrapped(line, "unshare", &["--pid", "--kill-child", "--mount-proc"]), &format!("CPUS={cpus}"), folder)
}

pub(super) fn run(command: &mut Command) -> Result<()> {
    let output = command.output().with_context(|| format!("{command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {output:?}");
    Ok(())
}

fn wrapped(line: CommandLine, program: &str, arguments: &[&str]) -> CommandLine {
    let arguments = arguments.iter().map(ToString::to_string).chain([line.program.display().to_string()]);
    CommandLine { program: program.into(), arguments: arguments.chain(line.arguments).collect(), ..line }
}

/// A cgroup with a memory limit.
pub(super) struct Container {
    path: PathBuf,
    events: &'static str,
}

impl Container {
    pub(super) fn new(bytes: u64) -> Result<Self> {
        let own = fs::read_to_string("/proc/self/cgroup")?;
        let (parent, limit, events) = match own.lines().find_map(|line| line.split_once(":memory:")) {
            Some((_, own)) => (format!("/sys/fs/cgroup/memory{own}"), "memory.limit_in_bytes", "memory.oom_control"),
            None => ("/sys/fs/cgroup".to_owned(), "memory.max", "memory.events"),
        };
        let path = Path::new(&parent).join(format!("raftduck-test-{}", Uuid::new_v4()));
        fs::create_dir(&path).with_context(|| format!("creating {}", path.display()))?;
        fs::write(path.join(limit), bytes.to_string())?;
        Ok(Self { path, events })
    }

    pub(super) fn contain(&self, line: CommandLine) -> CommandLine {
        wrapped(line, "sh", &["-c", r#"echo $$ >"$0/cgroup.procs" && exec "$@""#, &self.path.to_string_lossy()])
    }

    /// How many of its processes the kernel has killed for lack of memory.
    pub(super) fn oom_kills(&self) -> Result<u64> {
        let events = fs::read_to_string(self.path.join(self.events))?;
        Ok(events.lines().find_map(|line| line.strip_prefix("oom_kill ")).context("no oom_kill")?.parse()?)
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        // Its killed processes take a moment to leave.
        for _ in (0..100).take_while(|_| fs::remove_dir(&self.path).is_err()) {
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}
