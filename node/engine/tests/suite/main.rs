//! The integration tests of this crate, in one program so that DuckDB is linked only once.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod admission;
mod alter;
mod apply;
mod attachment;
mod checkpoint;
mod checkpoint_crash;
mod compaction;
mod contradictions;
mod damaged_snapshots;
mod inspect;
mod install_crash;
mod key_values;
mod long_values;
mod memory;
mod query;
mod removal;
mod removal_crash;
mod removal_queries;
mod rewrite;
mod size;
mod snapshots;
mod splits;
mod streams;
mod support;
mod transactions;
mod unapplied;
mod vacuum;
mod write_buffer;
