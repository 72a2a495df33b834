//! The CPUs and memory that this process really has, and the numbers of threads and child processes that follow.
//!
//! Nothing may grow with the CPUs alone: a container with 2 GiB often sees all 64 or 256 CPUs of its node.

use std::num::NonZeroUsize;
use std::sync::LazyLock;

use crate::system_memory;

/// The least memory for DuckDB, which opens a small file with half of it.
pub const MIN_ENGINE_BYTES: u64 = 32 << 20;

/// The memory for each of DuckDB's threads. In joins and GROUP BY, each has buffers for every radix partition.
const ENGINE_THREAD_BYTES: u64 = 64 << 20;
/// The memory for each thread of the async runtime. The allocator keeps free pages for each thread.
const RUNTIME_THREAD_BYTES: u64 = 256 << 20;
const MAX_RUNTIME_THREADS: usize = 32;
const MAX_IO_THREADS: usize = 16;
/// The parser takes 5 KB for each word of a statement, and the planner as much again.
const MAX_PARSER_BYTES: u64 = 512 << 20;
const MIN_PARSER_BYTES: u64 = 128 << 20;
const MAX_PARSERS: usize = 4;
const MIN_QUERY_PROCESS_BYTES: u64 = 256 << 20;
/// The smallest pool of processes in which no caller can occupy all.
const MIN_POOL: usize = 2;

/// What a process may use of its machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Machine {
    /// The CPUs of its affinity mask, or its cgroups' quota if that is less.
    pub cpus: usize,
    /// The machine's memory, or its cgroups' limit if that is less.
    pub memory_bytes: u64,
}

impl Machine {
    /// That of this process, as of the first call.
    pub fn current() -> Self {
        static CURRENT: LazyLock<Machine> = LazyLock::new(|| Machine {
            cpus: std::thread::available_parallelism().map_or(1, NonZeroUsize::get),
            memory_bytes: system_memory::total_bytes(),
        });
        *CURRENT
    }

    /// DuckDB's default memory. The rest is for requests, logs, keys, child processes and what DuckDB does not count.
    pub fn engine_bytes(self) -> u64 {
        (self.memory_bytes / 4).max(MIN_ENGINE_BYTES)
    }

    /// The most that queries may have by default, if the rest of the process leaves so much.
    pub fn max_engine_bytes(self) -> u64 {
        (self.memory_bytes / 4 * 3).max(MIN_ENGINE_BYTES)
    }

    pub fn runtime_threads(self) -> usize {
        self.cpus.min(fitting(self.memory_bytes, RUNTIME_THREAD_BYTES).clamp(2, MAX_RUNTIME_THREADS))
    }

    /// The memory limit of a process that parses statements or a Parquet file.
    pub fn parser_bytes(self) -> u64 {
        (self.memory_bytes / 4).clamp(MIN_PARSER_BYTES, MAX_PARSER_BYTES)
    }

    /// The number of processes that parse statements for a gateway with this many threads.
    pub fn parsers(self, threads: usize) -> usize {
        threads.min(fitting(self.memory_bytes / 2, self.parser_bytes())).clamp(MIN_POOL, MAX_PARSERS)
    }

    /// The memory that queries leave free, so that the kernel never has to kill a process.
    pub fn reserve_bytes(self) -> u64 {
        (self.memory_bytes / 8).clamp(64 << 20, 256 << 20)
    }
}

/// How many of `threads` a DuckDB with this much memory can use, at least one.
pub fn engine_threads(memory_bytes: u64, threads: usize) -> usize {
    threads.min(fitting(memory_bytes, ENGINE_THREAD_BYTES)).max(1)
}

/// The threads that read a file ahead of `threads` others. DuckDB's default is four for each CPU of the whole node.
pub fn io_threads(threads: usize) -> usize {
    threads.saturating_mul(4).min(MAX_IO_THREADS)
}

/// The number of query processes that share this much memory and so many threads.
pub fn query_processes(memory_bytes: u64, threads: usize) -> usize {
    fitting(memory_bytes, MIN_QUERY_PROCESS_BYTES).clamp(MIN_POOL, (threads / 4).max(4))
}

fn fitting(bytes: u64, each: u64) -> usize {
    usize::try_from(bytes / each).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_bounds_what_many_cpus_would_start() {
        for (cpus, gib, wanted) in
            [(1, 2, [1, 1, 2]), (256, 2, [8, 8, 2]), (64, 4, [16, 16, 4]), (64, 512, [32, 64, 4])]
        {
            let machine = Machine { cpus, memory_bytes: gib << 30 };
            let chosen =
                [machine.runtime_threads(), engine_threads(machine.engine_bytes(), cpus), machine.parsers(cpus)];
            assert_eq!(chosen, wanted, "{machine:?}");
        }
    }

    #[test]
    fn parsers_take_at_most_half_of_the_memory() {
        for mib in (512..=16_384).step_by(128) {
            let machine = Machine { cpus: 256, memory_bytes: mib << 20 };
            assert!(machine.parsers(256) as u64 * machine.parser_bytes() <= machine.memory_bytes / 2, "{machine:?}");
        }
    }

    /// With only two, a caller with a token can use one at a time.
    #[test]
    fn the_number_of_query_processes_depends_on_memory_and_cpus() {
        let of = |threads| [0_u64, 512 << 20, 800 << 20, 64 << 30].map(|bytes| query_processes(bytes, threads));
        assert_eq!([of(2), of(64)], [[2, 2, 3, 4], [2, 2, 3, 16]]);
    }
}
