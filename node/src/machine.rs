//! The machine's cores, and how a local cluster's processes share them and its memory.

use std::num::NonZeroU16;

use raftduck_duckdb::resources::Machine;
use raftduck_model::ByteSize;

/// The smallest share. With less, a process cannot do useful work with DuckDB.
const MIN_SHARE: u64 = 128 << 20;

pub(crate) fn cores() -> NonZeroU16 {
    u16::try_from(Machine::current().cpus).ok().and_then(NonZeroU16::new).unwrap_or(NonZeroU16::MIN)
}

/// How much of the machine each process of a local cluster may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ResourceShares {
    /// DuckDB's memory in each worker.
    pub worker: ByteSize,
    /// DuckDB's memory in the gateway.
    pub control: ByteSize,
    /// Query threads in each process. One store may answer a whole statement, so each process may use every core, and
    /// the operating system distributes them.
    pub threads: NonZeroU16,
}

impl ResourceShares {
    /// The gateway gets a fifth of `budget`, and the workers share the rest, none less than [`MIN_SHARE`].
    pub(crate) fn of(budget: u64, workers: u16, threads: NonZeroU16) -> Self {
        let control = (budget / 5).max(MIN_SHARE);
        let worker = (budget.saturating_sub(control) / u64::from(workers.max(1))).max(MIN_SHARE);
        let whole = |bytes: u64| ByteSize(bytes >> 20 << 20);
        Self { worker: whole(worker), control: whole(control), threads }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_of_any_sensible_budget_stay_within_it() {
        for budget in [1u64 << 30, 4 << 30, 12 << 30, 512 << 30] {
            for workers in [1, 3, 5] {
                let shares = ResourceShares::of(budget, workers, NonZeroU16::MIN);
                assert!(shares.control.0 + u64::from(workers) * shares.worker.0 <= budget, "{budget} {workers}");
                assert!(shares.worker.0 >= MIN_SHARE);
            }
        }
    }

    #[test]
    fn a_tiny_machine_gets_the_least_shares() {
        let shares = ResourceShares::of(1 << 20, 3, NonZeroU16::MIN);
        assert_eq!((shares.worker.0, shares.control.0), (MIN_SHARE, MIN_SHARE));
    }
}
