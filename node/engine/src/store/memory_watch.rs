//! Has DuckDB's limits of memory and spill follow the demand.
//!
//! DuckDB fills any limit with cached blocks, and then the rest of the process could not grow. So the limit is
//! [`StoreOptions::memory_bytes`], and only queries that need more borrow what the machine has free. Queries can pin all
//! of a limit, so writers get a reserve on top of it while they work.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use raftduck_duckdb::Fault;
use raftduck_duckdb::resources::Machine;

use crate::store::memory::{MemoryUsage, memory_usage};
use crate::store::memory_limit::{INTERVAL, Loan, State};
use crate::store::options::StoreOptions;
use crate::store::shared::Shared;

/// A writer's claim to memory beyond the limit of queries.
pub(crate) struct Reserve<'a>(&'a Shared);

impl Drop for Reserve<'_> {
    fn drop(&mut self) {
        self.0.memory.writers.fetch_sub(1, Relaxed);
        self.0.follow_writers();
    }
}

impl Shared {
    /// Makes room for a transaction or a checkpoint.
    pub(crate) fn reserve_memory(&self) -> Reserve<'_> {
        self.memory.writers.fetch_add(1, Relaxed);
        self.follow_writers();
        Reserve(self)
    }

    /// Raises the limit at once. A query that allocates fast reaches it between two measurements.
    pub(crate) fn lend_memory(&self) -> Loan {
        let (loan, mut state) = (Loan(Arc::clone(&self.memory.loans)), self.memory.state.lock());
        let raised = next_limit(&self.options, state.bytes, MemoryUsage::default(), true, Machine::current());
        state.bytes = state.bytes.max(raised);
        self.enforce_limit(&mut state);
        loan
    }

    /// Whether a query has much memory, and has run for so long that it will probably not end soon.
    pub(crate) fn has_long_holder(&self) -> bool {
        self.running.has_large(self.options.query_memory_bytes, self.options.memory_patience)
    }

    /// The memory that DuckDB's cache of the file takes.
    pub(crate) fn cache_bytes(&self) -> Result<u64, Fault> {
        memory_usage(&self.memory.state.lock().connection).map(|usage| usage.total.saturating_sub(usage.held))
    }

    fn follow_writers(&self) {
        if self.memory.query_bytes() > 0 {
            self.enforce_limit(&mut self.memory.state.lock());
        }
    }

    /// Tells DuckDB its limit. If queries have pinned more than that, the youngest gives way.
    fn enforce_limit(&self, state: &mut State) {
        // Not if queries leave enough anyway: a change of the limit also empties the caches of DuckDB's allocator.
        let held = self.memory.query_bytes();
        let is_tight = held > 0 && held + self.options.memory_bytes / 4 * 3 >= state.bytes;
        let has_reserve = is_tight && self.memory.writers.load(Relaxed) > 0;
        if state.set(state.bytes + if has_reserve { self.options.reserve_bytes() } else { 0 }).is_err() {
            self.running.interrupt_youngest();
        }
    }

    fn adapt_limit(&self) -> Result<(), Fault> {
        let usage = self.running.runs_for(INTERVAL / 2).then(|| memory_usage(&self.memory.state.lock().connection));
        let usage = usage.transpose()?.unwrap_or_default();
        self.running.sample(usage.operators());
        let mut state = self.memory.state.lock();
        // Less than this is not worth a reserve, and may be no query's at all.
        let held = Some(usage.operators()).filter(|held| *held > self.options.memory_bytes / 8).unwrap_or_default();
        self.memory.query_bytes.store(held, Relaxed);
        let is_lent = Arc::strong_count(&self.memory.loans) > 1;
        let next = next_limit(&self.options, state.bytes, usage, is_lent, Machine::current());
        // What earlier queries have freed seems taken until the allocator returns it, which setting any limit makes it do.
        if next < state.bytes && held > 0 && !std::mem::replace(&mut state.has_trimmed, true) {
            let bytes = state.set_bytes;
            state.evict_to(bytes - 1)?;
        } else {
            (state.bytes, state.has_trimmed) = (next, false);
        }
        self.enforce_limit(&mut state);
        // Queries can grow into the reserve too, and a checkpoint that finds no memory halts the store.
        let most = state.bytes + self.options.reserve_bytes() / 2;
        if usage.held > most && state.set_bytes > most && !state.evict_to(most)? {
            self.running.interrupt_youngest();
        }
        // Each query uses all threads, so taking turns costs no time, while spilling does.
        if held > state.bytes / 2 && !self.has_long_holder() {
            self.running.interrupt_youngest_holding(self.options.query_memory_bytes);
        }
        self.adapt_spill(&mut state, usage.spilled)
    }

    /// Lets queries spill for as long as that stops no writes.
    fn adapt_spill(&self, state: &mut State, spilled: u64) -> Result<(), Fault> {
        let (least, most) = (self.options.assured_spill_bytes(), self.options.spill_bytes);
        let spare = if spilled > least / 4 { self.checkpoints.spare_bytes() } else { 0 };
        let bytes = spilled.saturating_add(spare).clamp(least, most);
        if bytes.abs_diff(state.spill_bytes) > least / 16 {
            state.connection.execute_batch(&format!("SET GLOBAL max_temp_directory_size = '{bytes}B'"))?;
            state.spill_bytes = bytes;
        }
        Ok(())
    }
}

/// Adapts the limit for as long as the store exists.
pub(crate) fn watch(shared: &Weak<Shared>) {
    while let Some(shared) = shared.upgrade().filter(|shared: &Arc<Shared>| !shared.checkpoints.has_stopped()) {
        if let Err(fault) = shared.adapt_limit() {
            tracing::debug!(%fault, "the memory limit stays as it is");
        }
        drop(shared);
        std::thread::park_timeout(INTERVAL);
    }
}

fn next_limit(options: &StoreOptions, limit: u64, usage: MemoryUsage, is_lent: bool, machine: Machine) -> u64 {
    let (least, most) = (options.memory_bytes, options.max_memory_bytes);
    // Operators decide early whether they spill, so the limit has to rise long before they reach it.
    let threshold = if limit > least { least / 8 } else { least / 4 };
    if most <= least || usage.operators() < threshold && !is_lent {
        return least;
    }
    // The rest of the process grows too, and so does what DuckDB does not count.
    let margin = options.reserve_bytes() + 2 * machine.reserve_bytes();
    let free = |available: u64| (usage.total + available).saturating_sub(margin);
    let wanted = (options.available_memory)().map_or(most, free).clamp(least, most);
    if wanted.abs_diff(limit) > most / 32 { wanted } else { limit }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    #[test]
    fn queries_borrow_what_is_free_for_as_long_as_they_need_it() {
        let machine = Machine { cpus: 2, memory_bytes: 4_096 << 20 };
        let next = |available_memory, limit: u64, operators: u64, total: u64| {
            let options = StoreOptions::new(machine.engine_bytes(), 2, PathBuf::new(), Arc::new(|_| {}));
            let options = StoreOptions { max_memory_bytes: machine.max_engine_bytes(), available_memory, ..options };
            let usage = MemoryUsage { total: total << 20, held: operators << 20, ..MemoryUsage::default() };
            next_limit(&options, limit << 20, usage, false, machine) >> 20
        };
        let (idle, busy, full, unknown) = (|| Some(3_000 << 20), || Some(1_500 << 20), || Some(0), || None);
        assert_eq!(next(idle, 1_024, 200, 1_024), 1_024, "a full cache is no reason");
        assert_eq!(next(idle, 1_024, 300, 1_024), 3_072);
        assert_eq!(next(unknown, 1_024, 300, 1_024), 3_072);
        assert_eq!(next(busy, 1_024, 300, 1_024), 1_756);
        assert_eq!(next(busy, 1_756, 200, 1_050), 1_756, "small changes are not made");
        assert_eq!(next(full, 3_072, 2_000, 3_072), 2_304);
        assert_eq!(next(full, 1_024, 900, 1_024), 1_024);
        assert_eq!(next(idle, 3_072, 100, 3_072), 1_024);
    }
}
