//! Reads the CPU time and the memory of processes from the kernel.

use std::collections::HashMap;
use std::path::PathBuf;

use raftduck_engine::system_memory::kernel_bytes;

/// `USER_HZ`, the unit of CPU time in /proc, on every architecture that Rust and DuckDB support under Linux.
const TICKS_PER_SECOND: f64 = 100.0;

/// The CPU seconds of the processes, user and system, with all their threads. Processes that have ended count as zero.
pub(crate) fn cpu_seconds(pids: impl IntoIterator<Item = u32>) -> f64 {
    let ticks: u64 = pids.into_iter().filter_map(|pid| ticks(&stat(pid)?)).sum();
    ticks as f64 / TICKS_PER_SECOND
}

/// The CPU seconds of the children that a process has waited for.
pub(crate) fn ended_children_seconds(pid: u32) -> f64 {
    let ticks = stat(pid).and_then(|stat| Some(field(&stat, 16)? + field(&stat, 17)?));
    ticks.unwrap_or(0) as f64 / TICKS_PER_SECOND
}

/// A process and its children.
pub(crate) fn family(pid: u32) -> Vec<u32> {
    let all = entries("/proc").filter_map(|path| path.file_name()?.to_str()?.parse().ok());
    all.filter(|other| stat(*other).and_then(|stat| field(&stat, 4)) == Some(pid.into())).chain([pid]).collect()
}

/// Measures the CPU time of a process and its children. It adds up their threads' times, since a short query takes less
/// than a tick.
pub(crate) struct CpuClock {
    pid: u32,
    nanos: HashMap<PathBuf, u64>,
    ended_children: f64,
}

impl CpuClock {
    pub(crate) fn start(pid: u32) -> Self {
        let threads = family(pid).into_iter().flat_map(|pid| entries(format!("/proc/{pid}/task")));
        let nanos = threads.filter_map(|thread| {
            let text = std::fs::read_to_string(thread.join("schedstat")).ok()?;
            Some((thread, text.split(' ').next()?.parse().ok()?))
        });
        Self { pid, nanos: nanos.collect(), ended_children: ended_children_seconds(pid) }
    }

    pub(crate) fn seconds(&self) -> f64 {
        let now = Self::start(self.pid);
        let since = now.nanos.iter().map(|(thread, nanos)| nanos.saturating_sub(*self.nanos.get(thread).unwrap_or(&0)));
        since.sum::<u64>() as f64 / 1e9 + now.ended_children - self.ended_children
    }
}

/// The CPU seconds of this process.
pub(crate) fn own_seconds() -> f64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

fn entries(folder: impl Into<PathBuf>) -> impl Iterator<Item = PathBuf> {
    std::fs::read_dir(folder.into()).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn stat(pid: u32) -> Option<String> {
    std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()
}

/// Makes [`peak_bytes`] start again from what the process has now.
pub(crate) fn reset_peak(pid: u32) -> std::io::Result<()> {
    std::fs::write(format!("/proc/{pid}/clear_refs"), "5")
}

/// The peak resident memory of a process. None if it has ended.
pub(crate) fn peak_bytes(pid: u32) -> Option<u64> {
    kernel_bytes(&std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?, "VmHWM:")
}

/// User and system time.
fn ticks(stat: &str) -> Option<u64> {
    Some(field(stat, 14)? + field(stat, 15)?)
}

/// A field by its number in proc_pid_stat(5). The second is the command's name, which may contain spaces and brackets.
fn field(stat: &str, number: usize) -> Option<u64> {
    stat.rsplit_once(')')?.1.split_whitespace().nth(number - 3)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_and_system_ticks_are_added_whatever_the_name_is() {
        let stat = "12 (a) b (c) S 1 1 1 0 -1 4194560 10 0 0 0 70 30 0 0 20 0";
        assert_eq!(ticks(stat), Some(100));
        assert_eq!(ticks("12 (a"), None);
    }
}
