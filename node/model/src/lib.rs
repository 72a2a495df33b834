//! The data types and pure functions that all other crates share: ids, the partition hash, the calendar, table
//! definitions, the commands of a partition's state machine, and the state of the meta group. Nothing here does I/O,
//! reads a clock or draws a random number.

pub mod access;
pub mod bounds;
pub mod calendar;
pub mod catalog;
mod catalog_json;
pub mod codec;
pub mod column;
pub mod command;
pub mod cut;
mod error;
mod feature;
pub mod hash;
pub mod ident;
pub mod ids;
pub mod indexed_expression;
pub mod inet;
mod json;
pub mod jsonb;
pub mod kv;
pub mod ledger;
pub mod lexer;
pub mod limits;
pub mod lookup;
pub mod meta;
mod name;
mod notice;
mod partitioning;
pub mod placement;
pub mod promql;
mod reply;
mod row_ids;
mod stamp;
pub mod table;
pub mod table_lock;
pub mod table_options;
pub mod tier;
pub mod time_travel;
mod units;

pub use column::ColumnType;
pub use command::{Append, Command, CommandBody, CommittedAppend, OnConflict, Part, Payload, Rewrite};
pub use error::error_chain;
pub use feature::Feature;
pub use ids::{
    BodyDigest, ClusterId, ColumnId, Epoch, GroupId, KeyDigest, LogId, LogIndex, LogTime, ObjectId, PartitionId,
    ReplicaId, SchemaVersion, StoreId, TableId,
};
pub use json::json_depth;
pub use notice::LogThrottle;
pub use partitioning::{Partitioning, Split};
pub use row_ids::{EntrySpan, RowIds, RowRange};
pub use stamp::{Slot, Stamp};
pub use table::{Column, Distribution, Table};
pub use units::{ByteSize, ParseByteSizeError};
