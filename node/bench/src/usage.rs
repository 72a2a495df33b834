//! Reads the CPU time and the memory of processes from the kernel.

use raftduck_duckdb::system_memory::kernel_bytes;

/// `USER_HZ`, the unit of CPU time in /proc, on every architecture that Rust and DuckDB support under Linux.
const TICKS_PER_SECOND: f64 = 100.0;

/// The CPU seconds of the processes, user and system. Processes that have ended count as zero.
pub(crate) fn cpu_seconds(pids: impl IntoIterator<Item = u32>) -> f64 {
    pids.into_iter().filter_map(process_seconds).sum()
}

/// Reads the process' own clock. In /proc, a short query takes less than a tick, and the exact time of a long one
/// disappears with its thread.
#[cfg(target_os = "linux")]
fn process_seconds(pid: u32) -> Option<f64> {
    let (mut clock, mut time) = (0, libc::timespec { tv_sec: 0, tv_nsec: 0 });
    // SAFETY: Each call only writes to the local variable that it is given.
    #[expect(unsafe_code, reason = "`rustix` has no clock of another process")]
    let is_read = unsafe {
        libc::clock_getcpuclockid(pid.cast_signed(), &raw mut clock) == 0
            && libc::clock_gettime(clock, &raw mut time) == 0
    };
    is_read.then(|| time.tv_sec as f64 + time.tv_nsec as f64 / 1e9)
}

#[cfg(not(target_os = "linux"))]
fn process_seconds(_pid: u32) -> Option<f64> {
    None
}

/// A process, and the children that it had when it was listed.
pub(crate) struct Family {
    pub parent: u32,
    children: Vec<u32>,
}

impl Family {
    pub(crate) fn list(parents: impl Iterator<Item = u32>) -> Vec<Self> {
        let mut families: Vec<Self> = parents.map(|parent| Self { parent, children: Vec::new() }).collect();
        let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
        for pid in entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()) {
            let parent = stat(pid).and_then(|stat| field(&stat, 4));
            if let Some(family) = families.iter_mut().find(|family| Some(family.parent.into()) == parent) {
                family.children.push(pid);
            }
        }
        families
    }

    /// Their CPU seconds so far, with those of all children that have ended.
    pub(crate) fn cpu_seconds(&self) -> f64 {
        let ended = stat(self.parent).and_then(|stat| Some(field(&stat, 16)? + field(&stat, 17)?)).unwrap_or(0);
        cpu_seconds(self.children.iter().copied().chain([self.parent])) + ended as f64 / TICKS_PER_SECOND
    }
}

/// The CPU seconds of this process.
pub(crate) fn own_seconds() -> f64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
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

/// A field by its number in proc_pid_stat(5). The second is the command's name, which may contain spaces and brackets.
fn field(stat: &str, number: usize) -> Option<u64> {
    stat.rsplit_once(')')?.1.split_whitespace().nth(number - 3)?.parse().ok()
}

/// What the processes have written to disks so far. 0 where the system does not say.
pub(crate) fn written_bytes(pids: impl Iterator<Item = u32>) -> f64 {
    let written = |pid| {
        let counts = std::fs::read_to_string(format!("/proc/{pid}/io")).ok()?;
        counts.lines().find_map(|line| line.strip_prefix("write_bytes: ")?.parse::<f64>().ok())
    };
    pids.filter_map(written).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_found_whatever_the_name_is() {
        assert_eq!(field("12 (a) b (c) S 1 1 1 0 -1 4194560 10 0 0 0 70 30 0 0 20 0", 14), Some(70));
        assert_eq!(field("12 (a", 14), None);
    }

    /// A worker ends the thread of a long query.
    #[cfg(target_os = "linux")]
    #[test]
    fn threads_that_have_ended_count() {
        use rustix::time::{ClockId, clock_gettime};

        let used = || Family::list([std::process::id()].into_iter())[0].cpu_seconds();
        let before = used();
        std::thread::spawn(|| while clock_gettime(ClockId::ThreadCPUTime).tv_nsec < 100_000_000 {}).join().unwrap();
        assert!(used() - before >= 0.1);
    }
}
