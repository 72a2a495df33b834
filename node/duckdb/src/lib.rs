//! DuckDB without a store: its library, instances within limits, and rows in and out as Arrow.
//!
//! [`Scratch`] is an in-memory DuckDB that parses SQL and infers types. [`QueryProcess`] runs a statement that may take
//! any amount of memory in a separate process. Gateways need no more than that, and `raftduck-engine` builds a worker's
//! store on the other modules.

pub mod allocation_limit;
pub mod appendable;
pub mod arrow_result;
pub mod arrow_scan;
pub mod coalesce;
mod crowd;
mod error;
mod fair_queue;
pub mod fault;
pub mod given;
pub mod hooks;
pub mod in_utc;
pub mod insert;
pub mod instance;
pub mod lanes;
pub mod nice;
pub mod plain;
mod process;
pub mod profile;
pub mod resources;
pub mod running;
pub mod scanned;
pub mod scratch;
pub mod source_scan;
mod spill;
pub mod sql;
pub mod system_memory;
pub mod time_zone;
pub mod transaction;

use std::sync::LazyLock;

use raftduck_model::meta::LEVEL;

pub use error::{CreateError, ParseError, QueryError, ScratchError};
pub use fair_queue::{FairQueue, QueuePause, QueuePermit};
pub use fault::Fault;
pub use given::QueryTable;
pub use process::{
    Fetcher, FileDecoder, IdleProcess, MAX_RANGE_BYTES, OpenFiles, ParquetFile, PendingRange, ProcessAnswer,
    ProcessError, ProcessGauge, ProcessLimits, ProcessMemory, ProcessPool, ProcessShares, QueryProcess, RemoteFiles,
    inspect_files, missing_protections, parquet_batch_rows, parquet_metadata, parquet_rows, program, run_child,
    run_child_with,
};
pub use profile::{Operator, Profile};
pub use scanned::ScanStats;
pub use scratch::Scratch;
pub use scratch::literal::cast_sql;
pub use scratch::local::TableTrial;
pub use scratch::spare::SpareInstance;
pub use spill::{ProcessFolder, SpillFolder, is_in_memory, spill_limit};
pub use time_zone::in_time_zone;

pub fn library_version() -> &'static str {
    hooks::BUILT_FOR
}

/// Identifies this build of the engine. Results and aggregate states of different builds are never mixed. Releases with
/// different levels may have the same version, so the level is included.
pub fn build() -> &'static str {
    static BUILD: LazyLock<String> = LazyLock::new(|| {
        let (duckdb, own) = (hooks::BUILT_FOR, env!("CARGO_PKG_VERSION"));
        format!("duckdb-{duckdb} raftduck-{own} level-{LEVEL}")
    });
    &BUILD
}
