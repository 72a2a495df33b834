//! The gateway's core, which knows no protocol: rows and statements in, calls to the stores out.
//!
//! A server has the [`Gateway`] authenticate a client, and gets a [`Session`]. Only a session runs statements,
//! writes rows, and reaches keys and queues. It checks the token's rights and budgets itself.
//!
//! Path of a row: `upload` or `statement::dml` → `write` → `route::split` → `route::Router`.
//! Path of a statement: `session` → `statement` → `answer`. Both read the cluster's state from `view`.

pub mod answer;
pub mod archive;
mod archive_status;
mod backup;
pub mod caller;
pub mod catalog;
mod config;
mod control;
pub mod encode;
mod gateway;
mod jobs;
pub mod keys;
mod lease;
pub mod meter;
pub mod metrics;
mod notice;
mod problem;
mod query_log;
mod route;
mod running;
mod scratch;
mod session;
mod settings;
mod startup;
mod statement;
#[cfg(any(test, feature = "testkit"))]
pub mod testkit;
pub mod upload;
pub mod view;
mod write;

pub use answer::Answer;
pub use caller::{Bearer, Caller, Role};
pub use config::{ArchiveConfig, ControlConfig, Limits, SpillConfig, TlsFiles};
pub use control::Control;
pub use gateway::Gateway;
pub use metrics::DEFINITIONS as METRICS;
pub use notice::Notice;
pub use problem::{Code, Problem, SOON};
pub use raftduck_model::catalog::DatabaseName;
pub use raftduck_sql::Param;
pub use running::CancelKey;
pub use session::{Refused, Session, TransactionStatus, split_script};
pub use startup::start;
pub use statement::{
    Description, Options, Params, Statement, StatementOutcome as Outcome, table_bytes, table_info, tables_answer,
};
