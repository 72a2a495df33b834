//! A whole cluster in one thread: consensus, log, placement, idempotency keys and transactions on a simulated network,
//! simulated disks and simulated clocks. Everything follows from a seed, so every failure can be repeated.
//!
//! The stores run the product's own code: `raftduck-replica` and all crates below it. Only [`rows`] and [`records`] are
//! in memory, where a worker has DuckDB and files, and [`network`] replaces TCP.

mod bucket;
mod bug;
mod check;
mod clients;
mod clock;
mod faults;
mod gateway;
mod history;
mod machine;
mod network;
mod process;
mod random;
mod records;
mod rows;
mod run;
mod service;
mod slices;

pub use bug::InjectedBug;
pub use check::EventCounts;
pub use run::{Outcome, Settings, run};
