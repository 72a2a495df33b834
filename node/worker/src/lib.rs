//! The worker process, which serves one store from one volume. `raftduck-replica` has the store's Raft replicas. This
//! crate gives them DuckDB, a volume and a port, and adds the admin API, metrics and recovery.

mod admin;
mod config;
mod encryption;
mod exchange;
mod figures;
mod given;
mod incoming;
mod join;
mod metrics;
mod pass_over;
pub mod recover;
mod retry_locked;
mod rows;
mod run;
mod service;
mod store;
mod volume;

pub use config::WorkerConfig;
pub use metrics::DEFINITIONS as METRICS;
pub use raftduck_consensus::Timing;
pub use run::run;
pub use volume::is_member;
