//! Runs queries, and holds what all kinds of statements share.
//!
//! DuckDB parses a query, and `raftduck_sql` checks and plans it. Then stores answer it alone, or a query process runs
//! it on rows that several stores send. Until the first rows have arrived, a store that cannot answer is replaced by
//! another. After that, a failure ends the answer with an error, so that a client never takes a part for the whole.
//!
//! `prepare` parses and checks a text. `select` plans a query, and runs it on stores (`remote`) or in a query process
//! (`ship`).

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use raftduck_cluster::control::Control;
use raftduck_cluster::scratch::NoFreeProcess;
use raftduck_duckdb::lanes::Lanes;
use raftduck_duckdb::{FairQueue, ProcessPool, Scratch};
use raftduck_request::answer::Answer;
use raftduck_request::caller::{Auth, CallerLimits, Role};
use raftduck_sql::ParsedStatement;
use raftduck_wire::http::{DdlAnswer, RowsAnswer};
use tokio::sync::Semaphore;

mod attempt;
mod background;
mod cache;
mod defaults;
mod describe;
pub mod error;
pub mod files;
pub mod gather;
pub mod hidden_columns;
pub mod materialized;
pub mod names;
mod newest_commit;
mod params;
pub mod parsed;
pub mod policies;
pub mod prepare;
pub mod promql;
pub mod remote;
pub mod request;
mod select;
pub mod sequences;
pub mod ship;
pub mod show;
pub mod stored_rows;
pub mod system_tables;
pub mod testkit;

pub use error::StatementError;
pub use params::Params;
pub use parsed::{Statement, StatementKind};
pub use remote::size::table_bytes;
pub use request::{Options, RequestContext, Snapshot, StatementRequest, Translator};
pub use select::delegated::DelegatedQuery;
pub use stored_rows::{StoredRows, WrittenRows};

use remote::{Quarantine, size};
use select::early;

/// The cache of parsed queries: their texts, trees and facts, in bytes.
const PARSED_BYTES: usize = 16 << 20;
/// The cache of statement shapes that were planned before, in bytes.
const PLANNED_BYTES: usize = 4 << 20;
/// The cache of what stores send for statements that no store runs alone, in bytes.
const REDUCTIONS_BYTES: usize = 4 << 20;
/// The caches of subqueries that run before their statements, and of statements with their results, each in bytes.
const EARLY_BYTES: usize = 4 << 20;
/// The cache of prepared statements' texts, in bytes.
const TEXTS_BYTES: usize = 16 << 20;
/// The cache of tables with evaluated defaults, in bytes.
const DEFAULTS_BYTES: usize = 8 << 20;
/// The cache of stores' answers for small tables that other stores are given, in bytes.
const STORE_ANSWERS_BYTES: usize = 16 << 20;
/// They get this fraction of the memory if that is more: a 32nd.
const STORE_ANSWERS_FRACTION: u64 = 32;

/// The most statements that several stores run in full at the same time. A store may run as few as four long queries at once, and a long
/// answer occupies one of these places until it is read. With more such statements, each could hold a place on one
/// store and wait for one on another. By default there are two gateways. Further statements run on rows that the stores
/// send.
const MAX_PUSHDOWNS: usize = 2;

/// The most files that COPY statements read at the same time. Each takes disk space, a thread, and perhaps a process.
const MAX_IMPORTS: usize = 2;
/// The most processes that find the columns of files at the same time.
const MAX_INSPECTIONS: usize = 4;

/// State that all statements share, beside [`Control`].
pub struct Statements {
    parsed: cache::Cache<prepare::Parsed>,
    planned: cache::Cache<prepare::PlanCheck>,
    reductions: cache::Cache<ship::Reduction>,
    early_queries: cache::Cache<early::EarlyQueries>,
    with_early_results: cache::Cache<Option<String>>,
    texts: cache::Cache<String>,
    defaults: cache::Cache<defaults::EvaluatedTable>,
    store_answers: cache::Cache<remote::CachedAnswer>,
    sizes: size::TableSizes,
    history: Arc<select::history::History>,
    pub sequences: sequences::Sequences,
    process_turns: Lanes,
    /// Limits the threads that evaluate PromQL.
    promql_turns: FairQueue,
    /// For callers with a limit on concurrent statements.
    pub caller_limits: CallerLimits,
    process_pool: ProcessPool,
    pub quarantine: Arc<Quarantine>,
    /// Counts failures of stores. After each, queries begin with another store.
    store_failures: AtomicUsize,
    /// Counts queries that began while others ran. Each begins with another store.
    rotation: AtomicUsize,
    pushdowns: Arc<Semaphore>,
    pub imports: Arc<Semaphore>,
    inspections: FairQueue,
    /// The tokens file, whose users are listed with those of the catalog.
    pub tokens: Option<Auth>,
}

pub enum StatementOutcome {
    /// CREATE, DROP, ALTER.
    Done(DdlAnswer),
    /// INSERT, UPDATE, DELETE, COPY and CREATE TABLE … AS.
    Written(RowsAnswer),
    Answer(Answer),
}

impl Statements {
    pub fn new(control: &Control, tokens: Auth) -> Self {
        let processes = control.process_shares.count;
        let express = processes.div_ceil(4);
        let bytes = usize::try_from(control.memory_bytes / STORE_ANSWERS_FRACTION).unwrap_or(usize::MAX);
        Self {
            store_answers: cache::Cache::new(bytes.max(STORE_ANSWERS_BYTES)),
            process_turns: Lanes::new(FairQueue::new(processes, 1), express),
            process_pool: ProcessPool::new(processes + express),
            promql_turns: FairQueue::new(control.threads.max(1) + 1, 1),
            tokens: Some(tokens),
            ..Self::default()
        }
    }
}

impl Default for Statements {
    fn default() -> Self {
        Self {
            parsed: cache::Cache::expiring(PARSED_BYTES),
            sequences: sequences::Sequences::default(),
            planned: cache::Cache::new(PLANNED_BYTES),
            reductions: cache::Cache::new(REDUCTIONS_BYTES),
            early_queries: cache::Cache::expiring(EARLY_BYTES),
            with_early_results: cache::Cache::expiring(EARLY_BYTES),
            texts: cache::Cache::new(TEXTS_BYTES),
            defaults: cache::Cache::new(DEFAULTS_BYTES),
            store_answers: cache::Cache::new(STORE_ANSWERS_BYTES),
            sizes: size::TableSizes::default(),
            history: Arc::default(),
            process_turns: Lanes::new(FairQueue::new(2, 1), 0),
            promql_turns: FairQueue::new(2, 1),
            caller_limits: CallerLimits::default(),
            process_pool: ProcessPool::new(2),
            quarantine: Arc::default(),
            store_failures: AtomicUsize::new(0),
            rotation: AtomicUsize::new(0),
            tokens: None,
            imports: Arc::new(Semaphore::new(MAX_IMPORTS)),
            inspections: FairQueue::new(MAX_INSPECTIONS, 1),
            pushdowns: Arc::new(Semaphore::new(MAX_PUSHDOWNS)),
        }
    }
}

/// A statement that is being run, and what it needs for that.
#[derive(Clone, Copy)]
pub struct Execution<'a> {
    pub statements: &'a Statements,
    pub control: &'a Control,
    pub asked: &'a StatementRequest,
}

impl Execution<'_> {
    /// Runs `work` for the statement with a DuckDB that has no data.
    pub async fn scratch<T: Send + 'static>(
        self,
        work: impl FnOnce(&Scratch) -> T + Send + 'static,
    ) -> Result<T, NoFreeProcess> {
        self.control.scratch.run(self.asked.call.caller, self.asked.deadline, work).await
    }
}

/// The least role of a token that may run the statement.
pub fn required_role(head: &ParsedStatement) -> Role {
    match head {
        ParsedStatement::Select { .. } | ParsedStatement::ShowTables { .. } | ParsedStatement::Describe { .. } => {
            Role::Read
        }
        ParsedStatement::InsertValues { .. }
        | ParsedStatement::InsertSelect { .. }
        | ParsedStatement::Change(_)
        | ParsedStatement::WithWrites(_)
        | ParsedStatement::Truncate { .. }
        | ParsedStatement::Refresh { .. }
        | ParsedStatement::Copy(_) => Role::Write,
        ParsedStatement::CreateTable(_)
        | ParsedStatement::CreateTableAs(_)
        | ParsedStatement::CreateMaterializedView(_)
        | ParsedStatement::Catalog(_)
        | ParsedStatement::Access(_)
        | ParsedStatement::CreateSequence { .. }
        | ParsedStatement::CreateType { .. }
        | ParsedStatement::AlterOptions { .. }
        | ParsedStatement::AlterTable(_) => Role::Admin,
        ParsedStatement::ExplainWrite(head) => required_role(&head.write),
    }
}

pub fn offset_of(sql: &str, part: &str) -> usize {
    sql.rfind(part).unwrap_or(0)
}
