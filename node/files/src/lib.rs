//! Reads Parquet, CSV and JSON files in place, as the rows of a table.
//!
//! A gateway checks the [`Options`] and lists the files. All else runs in child processes, since it decodes bytes that
//! are not ours: first `inspect` finds the columns, and then the statement's process scans a `table`.

mod conversion;
mod dialect;
mod inspect;
mod options;
mod parquet;
mod partitions;
mod selection;
mod set;
mod table;
mod text;

pub use options::{Format, Options};
use raftduck_duckdb::FileDecoder;
pub use set::{File, FileSet, HIDDEN_CAUSE, Schema};

pub const DECODER: FileDecoder = FileDecoder { inspect: inspect::inspect, open: table::open };
