//! Shared code of the tests with real processes: clusters whose processes can be killed and frozen, client load that
//! records what was acknowledged, a probe that measures write outages, and consistency checks.
//!
//! Nothing here uses DuckDB's or openraft's crates: the tests see what a user and an operator see.

pub mod admin;
pub mod alterations;
pub mod backup;
pub mod chaos;
pub mod check;
pub mod clock;
pub mod cluster;
pub mod compose;
pub mod content;
pub mod counters;
pub mod fault;
pub mod history;
pub mod idle;
pub mod jobs;
pub mod launch;
pub mod load;
pub mod logic;
pub mod machine;
pub mod metrics;
mod minio;
pub mod moved;
pub mod network;
pub mod opening;
pub mod port;
pub mod probe;
pub mod process;
pub mod reader;
pub mod replica;
pub mod results;
mod rollups;
pub mod rowfuzz;
pub mod scale;
pub mod small_volume;
pub mod statements;
pub mod transactions;
pub mod transfers;
pub mod types;
pub mod upgrade;
pub mod volume;
pub mod wait;
