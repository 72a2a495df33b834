//! Keeps DuckDB within its memory: transactions wait until there is enough, and queries are ended to free some.
//!
//! When DuckDB needs memory, it evicts cached blocks of the file. But it has to keep changes that are in no checkpoint
//! yet, and they take more than their rows: 4 KiB for each column of a table with new rows, and a block for each row
//! group with deleted rows or with rows of several transactions. If a query began before such a change, the change
//! stays in memory even after the checkpoint. Without any free memory, DuckDB cannot even roll back, and at every
//! restart the log repeats the same transaction.
//!
//! So DuckDB is asked how much it holds. No transaction begins while such changes take more than half of the memory,
//! and a change that would take more than that by itself is split into several transactions.

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use duckdb::Connection;
use raftduck_duckdb::Fault;
use raftduck_duckdb::instance::BLOCK_BYTES;
use raftduck_model::{Feature, TableId};

use crate::store::attachment::QueryPause;
use crate::store::options::row_group_rows;
use crate::store::shared::Shared;

/// How often a transaction that ran out of memory is retried, and the pause before each retry. Interrupted queries free
/// their memory within milliseconds, and a checkpoint of earlier changes does within seconds.
const MEMORY_TRIES: u32 = 1_200;
const MEMORY_PAUSE: Duration = Duration::from_millis(50);
/// How often a transaction checks whether a checkpoint has freed enough memory.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long a checkpoint may take to begin before queries are ended, since they may prevent it.
const CHECKPOINT_PATIENCE: Duration = Duration::from_secs(10);

/// A query for `blocks`: the bytes of the file's blocks that DuckDB has cached, and could evict.
pub(super) const CACHED_BLOCKS: &str = "
    SELECT 262144 * greatest(sum(approximate_size - dead_nodes), 0) AS blocks
    FROM duckdb_eviction_queues() WHERE queue_type LIKE 'BLOCK%'";
/// The fields of [`MemoryUsage`].
const MEMORY_USAGE: &str = "
    sum(temporary_storage_bytes)::UBIGINT,
    sum(memory_usage_bytes)::UBIGINT,
    greatest(sum(memory_usage_bytes) - any_value(blocks), 0)::UBIGINT,
    greatest(sum(memory_usage_bytes) FILTER (
        tag IN ('BASE_TABLE', 'IN_MEMORY_TABLE', 'METADATA', 'OVERFLOW_STRINGS', 'TRANSACTION')
    ) - any_value(blocks), 0)::UBIGINT";
/// How often DuckDB is asked before memory counts as short. While it cleans up its eviction queues, for less than a
/// millisecond, they seem to have fewer blocks.
const USAGE_TRIES: usize = 2;
/// Smaller transactions always have room. Asking DuckDB would take longer than they do.
const FEW_BYTES: u64 = 1 << 20;

/// The memory that a column with new rows takes.
const COLUMN_BYTES: u64 = 4 << 10;

impl Shared {
    /// Does the work of a transaction. If memory is short, this ends queries, requests a checkpoint and tries again.
    pub(crate) fn with_retries<T>(&self, mut work: impl FnMut() -> Result<T, Fault>) -> Result<T, Fault> {
        let mut tries = 0;
        loop {
            let reserve = self.reserve_memory();
            let done = work();
            drop(reserve);
            match done {
                Err(Fault::Memory(text)) if tries < MEMORY_TRIES => {
                    tries += 1;
                    let interrupted = self.running.interrupt_youngest() || self.running.interrupt_longest();
                    if tries == 1 {
                        self.checkpoints.request_now();
                    }
                    // Use no text as the key, since the error contains numbers that differ each time.
                    if self.shortage.lock().is_due("", Instant::now()) {
                        tracing::warn!(%text, tries, interrupted, "no memory for a transaction, trying again");
                    }
                    std::thread::sleep(MEMORY_PAUSE);
                }
                // A connection that writes is never interrupted, but DuckDB may report the interrupt of a query here.
                Err(Fault::Interrupted) if tries < MEMORY_TRIES => tries += 1,
                result => return result,
            }
        }
    }

    /// Checks that there is enough memory to commit rows of this size. Otherwise the commit could fail half-way, and
    /// only a restart repairs that.
    ///
    /// # Errors
    /// [`Fault::Memory`] if there may be too little.
    pub(crate) fn check_memory(&self, connection: &Connection, bytes: u64) -> Result<(), Fault> {
        if bytes < FEW_BYTES {
            return Ok(());
        }
        // Running queries may need more memory meanwhile, and a small store has no reserve for that.
        let queries = if self.options.applies_during_checkpoints { 0 } else { self.running.count() };
        self.check_memory_beside(queries, connection, bytes)
    }

    fn check_memory_beside(&self, queries: usize, connection: &Connection, bytes: u64) -> Result<(), Fault> {
        // DuckDB copies the rows into segments of up to twice their size.
        let needed = (2 * bytes).min(self.options.memory_bytes / 4) + queries as u64 * self.options.query_memory_bytes;
        let mut used = 0;
        for _ in 0..USAGE_TRIES {
            used = memory_usage(connection)?.held;
            if used + needed <= self.memory.current_bytes() {
                return Ok(());
            }
        }
        // Queries that spill fill any limit, but with blocks that they can do without.
        if self.memory.query_bytes() > 0 && self.memory.evict_to(self.memory.current_bytes().saturating_sub(needed))? {
            return Ok(());
        }
        Err(Fault::Memory(format!("{used} bytes are in use, and {needed} more are needed to commit")))
    }

    /// Ends queries until there is enough memory for a checkpoint, since the store halts if a checkpoint fails. While
    /// the guard is held, no new query takes the memory.
    pub(crate) fn free_memory(&self, connection: &Connection) -> Option<QueryPause<'_>> {
        let mut query_pause = None;
        for _ in 0..MEMORY_TRIES {
            query_pause = query_pause.or_else(|| self.attachment.pause_queries());
            // Include queries that have not begun yet: tables that were sent with them may already be in memory.
            let queries = self.running.count().min(self.options.slots());
            let has_room = self.check_memory_beside(queries, connection, self.options.memory_bytes / 8).is_ok();
            if query_pause.is_some() && (has_room || self.running.reading() == 0) {
                break;
            }
            self.running.interrupt_longest();
            std::thread::sleep(MEMORY_PAUSE);
        }
        query_pause
    }

    /// The number of rows in a full row group. Row groups stay small after the widest table is dropped.
    pub(crate) fn row_group_rows(&self) -> u64 {
        let fitting = row_group_rows(self.options.memory_bytes, self.schemas.widest()) as u64;
        fitting.min(self.attachment.max_group_rows())
    }

    /// The memory that a transaction on this table takes until the next checkpoint, in addition to its rows.
    pub(crate) fn table_bytes(&self, table: TableId) -> u64 {
        self.schemas.width(table).unwrap_or_default() as u64 * COLUMN_BYTES + BLOCK_BYTES
    }

    /// Adds `more` bytes to the estimate of what DuckDB holds until the next checkpoint, and returns the sum. It is an
    /// upper bound for small changes. After a large change, or if the sum is too much, DuckDB is asked for the actual
    /// size.
    pub(crate) fn add_uncheckpointed(&self, connection: &Connection, more: u64) -> Result<u64, Fault> {
        let sum = self.uncheckpointed.fetch_add(more, Relaxed).saturating_add(more);
        if more <= self.options.memory_bytes / 64 && !self.is_full(sum) {
            return Ok(sum);
        }
        let uncheckpointed = memory_usage(connection)?.tables;
        self.uncheckpointed.store(uncheckpointed, Relaxed);
        Ok(uncheckpointed)
    }

    /// Makes the next transaction ask DuckDB for its memory usage, since no estimate includes what added columns take.
    pub(crate) fn force_memory_check(&self) {
        self.uncheckpointed.fetch_max(self.options.memory_bytes, Relaxed);
    }

    /// Whether long work should wait for a checkpoint, to leave enough memory for entries.
    pub(crate) fn needs_checkpoint(&self, connection: &Connection) -> Result<bool, Fault> {
        self.force_memory_check();
        Ok(self.add_uncheckpointed(connection, 0)? > self.options.memory_bytes / 4
            || self.attachment.is_too_wide(self.schemas.widest()))
    }

    /// Whether DuckDB may hold half of what makes transactions wait for a checkpoint.
    pub(crate) fn is_filling(&self) -> bool {
        self.is_full(self.uncheckpointed.load(Relaxed).saturating_mul(2))
    }

    /// Whether this is so much that the next transaction has to wait for a checkpoint.
    pub(crate) fn is_full(&self, uncheckpointed: u64) -> bool {
        uncheckpointed > self.options.memory_bytes / 2
    }

    /// Whether a change may be split into several transactions.
    pub(crate) fn may_split(&self) -> bool {
        Feature::SplitEntries.is_at(self.schemas.level())
    }

    /// Whether a change has to stop here, and continue in another transaction after a checkpoint.
    pub(crate) fn must_split(&self, uncheckpointed: u64) -> bool {
        self.may_split() && self.is_full(uncheckpointed)
    }

    /// Waits until there is enough memory for a transaction. The caller must not hold a lock that a checkpoint needs.
    pub(crate) fn wait_for_memory(&self, connection: &Connection) -> Result<(), Fault> {
        let is_full = || Ok::<_, Fault>(self.is_full(self.add_uncheckpointed(connection, 0)?));
        while is_full()? {
            let (asked, request) = (Instant::now(), self.checkpoints.request_now());
            while self.checkpoints.should_wait(request, asked, CHECKPOINT_PATIENCE) && is_full()? {
                std::thread::sleep(POLL_INTERVAL);
            }
            // DuckDB keeps the rest for running queries. If there are none, waiting does not help.
            if is_full()? && !self.running.interrupt_longest() {
                break;
            }
        }
        Ok(())
    }
}

/// DuckDB's memory, in bytes.
#[derive(Clone, Copy, Default)]
pub(crate) struct MemoryUsage {
    /// On the volume.
    pub spilled: u64,
    pub total: u64,
    /// Without [`CACHED_BLOCKS`].
    pub held: u64,
    /// The part of that which is for tables.
    pub tables: u64,
}

impl MemoryUsage {
    pub(crate) fn operators(self) -> u64 {
        self.held.saturating_sub(self.tables)
    }
}

pub(crate) fn memory_usage(connection: &Connection) -> Result<MemoryUsage, Fault> {
    // Parsing and planning it takes four times as long as running it.
    let sql = format!("SELECT {MEMORY_USAGE} FROM duckdb_memory(), ({CACHED_BLOCKS})");
    let (spilled, total, held, tables) = connection.prepare_cached(&sql)?.query_row([], |row| row.try_into())?;
    Ok(MemoryUsage { spilled, total, held, tables })
}
