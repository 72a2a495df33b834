//! The worker process, which serves one store from one volume. `raftduck-replica` has the store's Raft replicas. This
//! crate gives them DuckDB, a volume and a port, and adds the admin API, metrics and recovery.

mod admin;
mod config;
mod exchange;
mod join;
mod metrics;
pub mod recover;
mod rows;
mod run;
mod server;
mod store;
mod volume;

pub use config::WorkerConfig;
pub use metrics::DEFINITIONS as METRICS;
pub use raftduck_consensus::Timing;
pub use run::run;
pub use volume::is_member;
