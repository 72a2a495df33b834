//! The door to the gateway's core, which knows no protocol: rows and statements in, calls to the stores out.
//!
//! A server has the [`Gateway`] authenticate a client, and gets a [`Session`]. Only a session runs statements,
//! writes rows, and reaches keys and queues. It checks the token's rights and budgets itself.
//!
//! The crates in this one's folder do the work. Each uses only those after it: `maintenance`, `write`, `query`,
//! `cluster`, `request`.

// Statements nest so many futures that the compiler needs more steps to prove them `Send`.
#![recursion_limit = "256"]

mod access;
mod audit;
mod backup;
mod changes;
mod gateway;
mod jobs;
mod login;
pub mod promql;
mod session;
mod statement;
pub mod upload;

pub use changes::{ChangeFeed, FeedItem, FeedStart};
pub use gateway::Gateway;
pub use login::{Attempt, LoginMethod};
pub use raftduck_cluster::control::Control;
pub use raftduck_cluster::metrics::DEFINITIONS as METRICS;
pub use raftduck_cluster::running::CancelKey;
pub use raftduck_cluster::startup::start;
pub use raftduck_cluster::testkit;
pub use raftduck_cluster::{catalog, keys, metrics, view};
pub use raftduck_maintenance::archive;
pub use raftduck_model::catalog::DatabaseName;
pub use raftduck_query::system_tables::find as system_table;
pub use raftduck_query::{Options, Params, Statement, StatementOutcome as Outcome, Translator, table_bytes};
pub use raftduck_request::answer::Answer;
pub use raftduck_request::caller::{Bearer, Caller, Role};
pub use raftduck_request::config::{ArchiveConfig, ConnectionSettings, ControlConfig, Limits, SpillConfig, TlsFiles};
pub use raftduck_request::notice::Notice;
pub use raftduck_request::problem::{Code, Problem, SOON};
pub use raftduck_request::{answer, caller, encode, meter};
pub use raftduck_sql::Param;
pub use raftduck_write::ddl::{table_info, tables_answer};
pub use raftduck_write::dml::{CHECKSUM_NOTICE, check_import_option, files_below, refuse_lake_tables};
pub use raftduck_write::loader::LoadService;
pub use raftduck_write::row_changes::{RowChanges, Step};
pub use session::sources::SourceCommands;
pub use session::{
    AdvisoryLock, BLOCK_SAVEPOINT, BatchOutcome, LockScope, Refused, Session, TransactionStatus, is_chain,
    leaves_transaction_open, split_script,
};
pub use statement::Description;
