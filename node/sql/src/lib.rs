//! Turns a statement and the catalog into a plan. This crate is pure: no I/O, no clock, no DuckDB.
//!
//! A statement passes through these steps, each of which is a module:
//! 1. [`head::classify`] recognises the kind of statement by its first words, and refuses unsupported ones.
//! 2. The caller has DuckDB parse a SELECT (`json_serialize_sql`) into a syntax tree. [`resolve::resolve`] expands its
//!    views and macros. [`check::check`] returns what the statement reads and where it may run, or refuses it.
//! 3. [`bind::bind`] replaces parameters and the current time with constants. The caller turns the tree back into text
//!    (`json_deserialize_sql`). Only that text is run, never the user's. The same holds if [`keep_limits`] changes it.
//! 4. [`plan::plan`] decides where the statement runs.
//! 5. If stores have to send rows, [`reduce`] finds out which work they can do first, so that they send fewer rows.
//!
//! From the second step on, the statement is a [`Tree`] of the types in [`ast`].

pub mod aggregates;
pub mod ast;
pub mod batch;
mod bind;
mod check;
mod clock;
pub mod constraints;
pub mod dump;
pub mod expression;
mod file_tables;
mod functions;
pub mod head;
mod heap;
pub mod infer;
mod limits;
pub mod materialized;
mod newest_first;
mod node;
mod params;
mod pivot;
mod plan;
mod redact;
mod reduce;
pub mod renames;
mod resolve;
pub mod session;
mod sketches;
#[cfg(test)]
mod testkit;
pub mod time_travel;
pub mod token;
mod tree;
pub mod user_types;
mod whole_rows;

pub use bind::{bind, name, truncates_to_hours, unnamed_expressions};
pub use check::{CheckError, Columns, StatementInfo, check};
pub use clock::Clock;
pub use file_tables::is_file_table;
pub use head::{Change, Explain, HeadError, Insert, ParsedStatement, classify};
pub use heap::HeapBytes;
pub use limits::keep_limits;
pub use newest_first::{is_newest_first, restrict_to_recent};
pub use params::{BindError, Param, Params};
pub use pivot::{MissingPivotValues, unlisted};
pub use plan::{
    Destination, Merge, Plan, PlanError, PlanLine, Routing, SemiJoin, Shipment, StorePartitions, all_read_replicated,
    explain, plan, spread, store_name, unsplit_reason,
};
pub use redact::redacted;
pub use reduce::{
    AGGREGATES, Cut, Describe, Division, EarlySubqueries, EarlySubquery, GroupEstimate, IncrementalQuery,
    MAX_EARLY_ROWS, STATEFUL, SplitContext, TableStatistics, ViewContext, compared_columns, cut, early_subqueries,
    expression_keys, has_early_subqueries, indexed_expressions, is_by_row, keys, lookups, named_columns,
    not_a_row_value, read_indexed_expressions, split_incremental, without_states,
};
pub use resolve::{
    Authority, BuiltInNames, Dialect, Environment, FileCall, FileFormat, FileTable, MetricTables, PromqlCall,
    Qualified, Resolution, qualify_condition, qualify_new, qualify_stored, quote_stars, resolve, resolve_body,
    storage_path, view_path,
};
pub use tree::{Tree, TreeError};
pub use whole_rows::narrow_whole_rows;
