//! A worker's rows in DuckDB.
//!
//! [`Store`] is one DuckDB file that all partitions of a worker share. One thread applies their logs to it, another one
//! writes its checkpoints, and queries run at the same time.

mod apply;
mod checkpoint;
mod error;
mod expression_columns;
mod index;
pub mod past;
mod query;
mod ranges;
mod relation;
mod scan;
mod snapshot;
mod spans;
mod store;
mod system_tables;
mod table_rows;
mod trial;
mod write_buffer;

pub use apply::entry::{ApplyBatch, EngineEntry, OnApplied};
pub use apply::failed_entries::BlockedEntry;
pub use apply::keys::KeyRecord;
pub use apply::reply::{ApplyOutcome, PartOutcome};
pub use error::{CheckpointError, StoreHalted};
pub use query::pinned::{Copied, PinSpec, PinnedRead};
pub use query::spec::{QuerySpec, Tiers};
pub use query::status::{QueryStatus, QueryWait};
pub use query::{QueryStream, Readiness, ResultInfo};
pub use snapshot::{ExportError, Exported, InstallError};
pub use store::changed_keys::KeyCopy;
pub use store::damage::Damage;
pub use store::inspect::{StoreContents, inspect};
pub use store::layout::{Compaction, IndexKeys, SortKeys, TableIndexes};
pub use store::opening::OpenError;
pub use store::options::{HaltHook, MAX_GATHER_BYTES, StoreOptions};
pub use store::size::{TableSize, TableUsage};
pub use store::state::{Applied, Partition};
pub use store::stats::EngineStats;
pub use store::{ApplyError, Store};
pub use trial::try_table;
