//! The options of a store.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use raftduck_duckdb::lanes::Lanes;
use raftduck_duckdb::{resources, system_memory};
use raftduck_model::indexed_expression::{IndexedTable, RewrittenQuery, Translate};
use raftduck_model::lookup::Lookup;
use raftduck_model::meta::LEVEL;
use raftduck_model::{Table, limits};
use raftduck_tier::Files;

use crate::store::layout::Compaction;

/// The most bytes of entries that are taken from the queue at once.
pub const MAX_GATHER_BYTES: usize = 32 << 20;

/// Called once, with the reason, when the store halts: it cannot apply entries, and its state is not reliable any more.
/// The process should end. At its next start it recovers from the last checkpoint and the log.
pub type HaltHook = Arc<dyn Fn(&str) + Send + Sync>;

/// A store's limits and its share of the machine. They do not depend on the machine's size, since several processes
/// share it.
#[derive(Clone)]
pub struct StoreOptions {
    /// How much DuckDB may hold in memory, in bytes, for applying entries and for queries together.
    pub memory_bytes: u64,
    /// How much it may hold while queries need more, and the machine has it free.
    pub max_memory_bytes: u64,
    /// How much the operators of one query may hold however many run, in bytes.
    pub query_memory_bytes: u64,
    /// The number of DuckDB's threads. Each takes memory of its own for its work.
    pub threads: usize,
    /// The folder to which queries and large transactions spill. It is emptied when the store is opened.
    pub spill: PathBuf,
    /// How much they may spill, in bytes, if the volume has so much to spare.
    pub spill_bytes: u64,
    /// The size of a transaction, in bytes of unpacked rows. DuckDB takes up to twice as much until the next
    /// checkpoint, and can spill little of it: a column's newest segments grow from 2 KiB by doubling, and only whole
    /// blocks can be spilled.
    pub unpacked_bytes: usize,
    /// The memory for rows of bulk loads that wait for a run, in addition to `memory_bytes`. Queries and backups may
    /// hold as much again of rows that were flushed.
    pub buffer_bytes: usize,
    /// How long an entry is held back if no caller waits for it, so that others can share its transaction. A
    /// transaction with one row takes as long as one with a thousand.
    pub gather_time: Duration,
    /// Entries are not held back once they have this many bytes together. At most [`MAX_GATHER_BYTES`].
    pub gather_bytes: usize,
    /// A checkpoint begins after this many bytes of rows. That is about 100 ms of its work, measured at 0.2 to 0.4 ms
    /// for 1,000 rows.
    pub checkpoint_bytes: u64,
    /// A checkpoint also begins after this many rows.
    pub checkpoint_rows: u64,
    /// A checkpoint also begins this long after the oldest change that no checkpoint contains, so that the log can be
    /// purged.
    pub checkpoint_age: Duration,
    /// The time after which a checkpoint again waits for all running queries, to have the file to itself. See
    /// [`crate::store::attachment::Attachment::wait_for_readers`].
    pub exclusive_checkpoint_interval: Duration,
    pub compaction: Compaction,
    /// The number of long queries that run at the same time. One more may run if its caller has no other.
    pub concurrent_queries: usize,
    /// The number of slots in each express lane, in which short queries pass them.
    pub express_queries: usize,
    /// The number of queries that may wait. If there are more, those of the caller with the most are refused.
    pub waiting_queries: usize,
    /// Whether entries are applied while a checkpoint is written. A small store does not have the memory for both.
    pub applies_during_checkpoints: bool,
    /// How long a backup may read, and how long a copy of a partition may keep a checkpoint from beginning.
    pub longest_copy: Duration,
    /// How long queries may keep a checkpoint from beginning before they are asked to leave the file.
    pub checkpoint_patience: Duration,
    /// How long a large query may make others wait for its memory before they are tried beside it.
    pub memory_patience: Duration,
    /// How much memory the last changes of keys and jobs may take, in bytes. They are kept for clients that watch keys.
    /// All partitions have equal shares.
    pub history_bytes: usize,
    /// The longest time that these changes are kept, in log time.
    pub history_age: Duration,
    /// The number of idempotency keys that a partition remembers. The outcome of entries depends on it, so it must be
    /// the same on all replicas.
    pub keys_per_partition: usize,
    /// The cluster's level when the store is opened, see [`crate::Store::set_level`].
    pub level: u32,
    /// Returns how many more bytes this process can take now, or `None` if that is unknown. While queries run, the
    /// process allocates no more than that: otherwise, one query could end it.
    pub available_memory: fn() -> Option<u64>,
    /// Reads a query's syntax tree, with its tables and those that come with it. Without this, queries use no index.
    pub find_lookups: fn(&str, &[Table], &[&Table]) -> Vec<Lookup>,
    /// Has a query read the values of indexed expressions, with the functions that parse and unparse SQL.
    pub read_expressions: fn(&str, &[IndexedTable<'_>], Translate<'_>, Translate<'_>) -> Option<RewrittenQuery>,
    /// Reads from a syntax tree which columns its query may need, in lower case. None stands for all.
    pub named_columns: fn(&str) -> Option<BTreeSet<String>>,
    /// Without them, queries of moved rows fail.
    pub files: Option<Files>,
    pub on_halt: HaltHook,
}

impl StoreOptions {
    /// Options for a store that may use this much memory and this many threads.
    pub fn new(memory_bytes: u64, threads: usize, spill: PathBuf, on_halt: HaltHook) -> Self {
        let threads = Self::threads_within(memory_bytes, threads);
        // A query uses all threads, but not all of the time.
        let concurrent_queries = (threads / 2).max(4);
        let is_small = memory_bytes < SMALL_BYTES;
        Self {
            memory_bytes,
            max_memory_bytes: memory_bytes,
            // The queries in all regular slots leave half of the memory.
            query_memory_bytes: memory_bytes / 2 / (concurrent_queries as u64 + 1),
            threads,
            spill,
            spill_bytes: ASSURED_SPILL_BYTES,
            unpacked_bytes: (memory_bytes / 8).min(64 << 20) as usize,
            buffer_bytes: if is_small { 0 } else { (memory_bytes / 4).min(512 << 20) as usize },
            gather_time: Duration::ZERO,
            gather_bytes: 4 << 20,
            checkpoint_bytes: (memory_bytes / 8).min(64 << 20),
            applies_during_checkpoints: !is_small,
            checkpoint_rows: 250_000,
            checkpoint_age: Duration::from_secs(30),
            exclusive_checkpoint_interval: Duration::from_secs(600),
            compaction: Compaction::default(),
            concurrent_queries,
            express_queries: if is_small { 1 } else { (threads / 8).max(2) },
            waiting_queries: 16 * concurrent_queries,
            longest_copy: limits::INTERNAL_TIME,
            checkpoint_patience: Duration::from_secs(60),
            memory_patience: Duration::from_secs(60),
            history_bytes: 96 << 20,
            history_age: Duration::MAX,
            keys_per_partition: limits::KEYS_PER_PARTITION,
            level: LEVEL,
            available_memory: system_memory::available_bytes,
            find_lookups: |_, _, _| Vec::new(),
            read_expressions: |_, _, _, _| None,
            named_columns: |_| None,
            files: None,
            on_halt,
        }
    }

    /// The greatest number of queries that run at the same time.
    pub(crate) fn slots(&self) -> usize {
        self.concurrent_queries + 1 + Lanes::express_total(self.express_queries)
    }

    /// How much the operators of a query may hold if no other runs. The rest is for scans and results.
    pub(crate) fn lone_query_bytes(&self) -> u64 {
        self.max_memory_bytes / 4 * 3
    }

    /// How much may be spilled however full the volume is.
    pub(crate) fn assured_spill_bytes(&self) -> u64 {
        self.spill_bytes.min(ASSURED_SPILL_BYTES)
    }

    /// What transactions and checkpoints get beyond the limit, if queries come near that.
    pub(crate) fn reserve_bytes(&self) -> u64 {
        self.memory_bytes / 4
    }

    /// The most bytes of a run, which bounds how long it holds up checkpoints and deletions.
    pub(crate) fn run_bytes(&self) -> u64 {
        (self.memory_bytes / 16).min(64 << 20)
    }

    /// How many of `threads` a store with this much memory uses.
    pub fn threads_within(memory_bytes: u64, threads: usize) -> usize {
        if memory_bytes < SMALL_BYTES { 1 } else { resources::engine_threads(memory_bytes, threads) }
    }
}

const ASSURED_SPILL_BYTES: u64 = 4 << 30;
/// A store with less memory does one thing at a time.
const SMALL_BYTES: u64 = 512 << 20;

/// DuckDB processes rows in vectors of this size. A row group has a multiple of it.
const VECTOR_ROWS: usize = 2_048;
/// Measured with three million rows of seven columns. Compared with DuckDB's default of 122,880, checkpoints take a
/// tenth of the time, loading takes 0.6 of it, and queries take the same.
const MOST_ROWS: usize = 32_768;

/// The number of rows in a full row group: as many rows of the widest table as fit an eighth of the memory.
///
/// Until a row group is full, each checkpoint writes all of it again. For that, DuckDB holds all of its columns
/// uncompressed, and cannot spill them. Rewriting a table takes several times as much.
pub(crate) fn row_group_rows(memory_bytes: u64, widest: usize) -> usize {
    let row = widest.max(1).saturating_mul(size_of::<u64>()) as u64;
    let fitting = usize::try_from(memory_bytes / 8 / row).unwrap_or(MOST_ROWS);
    (fitting / VECTOR_ROWS * VECTOR_ROWS).clamp(VECTOR_ROWS, MOST_ROWS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_and_memory_follow_the_machine() {
        for (cpus, gib, slots, mib) in [
            (2, 4, [2, 4, 2, 64], [102, 2_304]),
            (64, 4, [16, 8, 2, 128], [56, 2_304]),
            (64, 256, [64, 32, 8, 512], [992, 147_456]),
        ] {
            let machine = resources::Machine { cpus, memory_bytes: gib << 30 };
            let options = StoreOptions::new(machine.engine_bytes(), cpus, PathBuf::new(), Arc::new(|_| {}));
            let it = StoreOptions { max_memory_bytes: machine.max_engine_bytes(), ..options };
            assert_eq!([it.threads, it.concurrent_queries, it.express_queries, it.waiting_queries], slots);
            assert_eq!([it.query_memory_bytes >> 20, it.lone_query_bytes() >> 20], mib);
            assert!(it.max_memory_bytes + it.reserve_bytes() + machine.reserve_bytes() < machine.memory_bytes);
        }
    }

    #[test]
    fn many_cores_do_not_take_all_the_memory() {
        for (memory_bytes, threads, wanted) in [(1 << 30, 128, 16), (1 << 30, 4, 4), (300 << 20, 64, 4), (0, 64, 1)] {
            assert_eq!(resources::engine_threads(memory_bytes, threads), wanted, "{threads} in {memory_bytes}");
        }
        assert_eq!(StoreOptions::new(1 << 30, 128, PathBuf::new(), Arc::new(|_| {})).threads, 16);
    }
}
