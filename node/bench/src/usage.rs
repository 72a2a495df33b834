//! Reads the CPU time and the memory of processes from the kernel.

use raftduck_engine::system_memory::kernel_bytes;

/// `USER_HZ`, the unit of CPU time in /proc, on every architecture that Rust and DuckDB support under Linux.
const TICKS_PER_SECOND: f64 = 100.0;

/// The CPU seconds of the processes, user and system, with all their threads. Processes that have ended count as zero.
pub(crate) fn cpu_seconds(pids: impl IntoIterator<Item = u32>) -> f64 {
    let stat = |pid: u32| std::fs::read_to_string(format!("/proc/{pid}/stat"));
    let ticks: u64 = pids.into_iter().filter_map(|pid| ticks(&stat(pid).ok()?)).sum();
    ticks as f64 / TICKS_PER_SECOND
}

/// The peak resident memory of a process. None if it has ended.
pub(crate) fn peak_bytes(pid: u32) -> Option<u64> {
    kernel_bytes(&std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?, "VmHWM:")
}

/// Fields 14 and 15 of proc_pid_stat(5). The command's name before them may contain spaces and brackets.
fn ticks(stat: &str) -> Option<u64> {
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace().skip(11);
    Some(fields.next()?.parse::<u64>().ok()? + fields.next()?.parse::<u64>().ok()?)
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
