//! The only crate that uses DuckDB.
//!
//! [`Store`] is one DuckDB file that all partitions of a worker share. One thread applies their logs to it, another one
//! writes its checkpoints, and queries run at the same time. [`Scratch`] is an in-memory DuckDB that parses SQL and
//! infers types. [`QueryProcess`] runs a statement that may take any amount of memory in a separate process.

mod apply;
mod arrow_scan;
mod checkpoint;
mod error;
mod fault;
mod nice;
pub mod past;
pub mod plain;
mod process;
mod query;
mod relation;
pub mod resources;
mod scratch;
mod snapshot;
mod spill;
mod store;
mod streaming;
pub mod system_memory;
mod system_tables;
mod time_zone;
mod transaction;
mod write_buffer;

use std::sync::LazyLock;

use raftduck_model::meta::LEVEL;

pub use apply::entry::{ApplyBatch, EngineEntry, OnApplied};
pub use apply::failed_entries::BlockedEntry;
pub use apply::keys::KeyRecord;
pub use apply::reply::{ApplyOutcome, PartOutcome};
pub use error::{CheckpointError, CreateError, ParseError, QueryError, ScratchError, StoreHalted};
pub use fault::Fault;
pub use process::{
    IdleProcess, ParquetFile, ProcessAnswer, ProcessError, ProcessLimits, ProcessPool, QueryProcess,
    missing_protections, parquet_rows, program, run_child,
};
pub use query::fair_queue::{FairQueue, QueuePermit};
pub use query::given::QueryTable;
pub use query::pinned::{Copied, PinSpec, PinnedRead};
pub use query::profile::{Operator, Profile};
pub use query::scanned::ScanStats;
pub use query::spec::QuerySpec;
pub use query::{QueryStream, ResultInfo};
pub use scratch::Scratch;
pub use scratch::literal::cast_sql;
pub use snapshot::{ExportError, Exported, InstallError};
pub use spill::{ProcessFolder, SpillFolder, is_in_memory, spill_limit};
pub use store::changed_keys::KeyCopy;
pub use store::damage::Damage;
pub use store::inspect::{StoreContents, inspect};
pub use store::layout::{Compaction, SortKeys};
pub use store::opening::OpenError;
pub use store::options::{HaltHook, MAX_GATHER_BYTES, StoreOptions};
pub use store::size::TableSize;
pub use store::state::{Applied, Partition};
pub use store::stats::EngineStats;
pub use store::{ApplyError, Store};
pub use time_zone::in_time_zone;

/// Identifies this build of the engine. Results and aggregate states of different builds are never mixed. Releases with
/// different levels may have the same version, so the level is included.
pub fn build() -> &'static str {
    static BUILD: LazyLock<String> = LazyLock::new(|| {
        let (duckdb, own) = (env!("RAFTDUCK_DUCKDB_VERSION"), env!("CARGO_PKG_VERSION"));
        format!("duckdb-{duckdb} raftduck-{own} level-{LEVEL}")
    });
    &BUILD
}
