//! Runs statements: queries, writes and changes of the catalog.
//!
//! DuckDB parses a query, and `raftduck_sql` checks and plans it. Then stores answer it alone, or a query process runs
//! it on rows that several stores send. Until the first rows have arrived, a store that cannot answer is replaced by
//! another. After that, a failure ends the answer with an error, so that a client never takes a part for the whole.
//!
//! `prepare` parses and checks a text. `select` plans a query, and runs it on stores (`remote`) or in a query process
//! (`ship`). `dml` writes rows, and `ddl` changes tables.

use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, OnceLock};

use raftduck_engine::resources::MAX_QUERY_PROCESSES;
use raftduck_engine::{FairQueue, ProcessPool, Scratch};
use raftduck_model::catalog::Definition;
use raftduck_sql::head::CatalogStatement;
use raftduck_sql::{Insert, ParsedStatement};
use raftduck_wire::http::{Consistency, DdlAnswer, RowsAnswer};
use tokio::sync::Semaphore;
use tokio::time::timeout_at;

mod alter;
mod background;
mod cache;
mod computed;
mod ddl;
mod definition;
mod describe;
mod dml;
mod error;
mod gather;
pub(crate) mod held;
mod hidden_columns;
mod materialized;
mod names;
mod params;
mod parsed;
mod prepare;
mod remote;
mod request;
mod retention;
mod select;
mod sequences;
mod ship;
mod show;
mod stored_rows;
mod system_tables;
#[cfg(test)]
mod testkit;
mod truncation;

pub(crate) use alter::evolve;
pub(crate) use computed::Evaluator;
pub use ddl::{table_info, tables_answer};
pub use describe::Description;
pub(crate) use describe::describe;
pub(crate) use error::StatementError;
pub(crate) use materialized::maintain_views;
pub use params::Params;
pub use parsed::Statement;
pub(crate) use parsed::StatementKind;
pub use remote::size::table_bytes;
pub use request::Options;
pub(crate) use request::{RequestContext, StatementRequest};
pub(crate) use retention::enforce_retention;
pub(crate) use stored_rows::{RowsByEntry, StoredRows};
pub(crate) use truncation::Truncation;

use crate::answer::Answer;
use crate::caller::{CallerLimits, Role};
use crate::catalog;
use crate::control::Control;
use crate::meter::Stage;
use crate::scratch::NoFreeProcess;
use dml::{change, defaults, insert, insert_select, locks};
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

/// The most statements that several stores run in full at the same time. A store runs four queries at once, and a long
/// answer occupies one of these places until it is read. With more such statements, each could hold a place on one
/// store and wait for one on another. By default there are two gateways. Further statements run on rows that the stores
/// send.
const MAX_PUSHDOWNS: usize = 2;

/// The most files that COPY statements read at the same time. Each takes disk space, a thread, and perhaps a process.
const MAX_IMPORTS: usize = 2;

/// State that all statements share, beside [`Control`].
pub(crate) struct Statements {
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
    sequences: sequences::Sequences,
    /// Created by the first statement that needs a process, because the gateway's memory is known by then.
    process_turns: OnceLock<FairQueue>,
    /// For callers with a limit on concurrent statements.
    caller_limits: CallerLimits,
    process_pool: ProcessPool,
    quarantine: Arc<Quarantine>,
    /// Counts failures of stores. After each, queries begin with another store.
    store_failures: AtomicUsize,
    /// Counts queries that began while others ran. Each begins with another store.
    rotation: AtomicUsize,
    table_locks: locks::TableLocks,
    pushdowns: Arc<Semaphore>,
    imports: Arc<Semaphore>,
}

pub enum StatementOutcome {
    /// CREATE, DROP, ALTER.
    Done(DdlAnswer),
    /// INSERT, UPDATE, DELETE, COPY and CREATE TABLE … AS.
    Written(RowsAnswer),
    Answer(Answer),
}

impl Default for Statements {
    fn default() -> Self {
        Self {
            parsed: cache::Cache::new(PARSED_BYTES),
            sequences: sequences::Sequences::default(),
            planned: cache::Cache::new(PLANNED_BYTES),
            reductions: cache::Cache::new(REDUCTIONS_BYTES),
            early_queries: cache::Cache::new(EARLY_BYTES),
            with_early_results: cache::Cache::new(EARLY_BYTES),
            texts: cache::Cache::new(TEXTS_BYTES),
            defaults: cache::Cache::new(DEFAULTS_BYTES),
            store_answers: cache::Cache::new(STORE_ANSWERS_BYTES),
            sizes: size::TableSizes::default(),
            history: Arc::default(),
            process_turns: OnceLock::new(),
            caller_limits: CallerLimits::default(),
            process_pool: ProcessPool::new(MAX_QUERY_PROCESSES),
            quarantine: Arc::default(),
            store_failures: AtomicUsize::new(0),
            rotation: AtomicUsize::new(0),
            table_locks: locks::TableLocks::default(),
            imports: Arc::new(Semaphore::new(MAX_IMPORTS)),
            pushdowns: Arc::new(Semaphore::new(MAX_PUSHDOWNS)),
        }
    }
}

/// A statement that is being run, and what it needs for that.
#[derive(Clone, Copy)]
struct Execution<'a> {
    statements: &'a Statements,
    control: &'a Control,
    asked: &'a StatementRequest,
}

/// Runs one statement. Its catalog has every change that was acknowledged before: it begins with the catalog that this
/// gateway has, and asks the partitions' leaders if that may be too old.
///
/// # Errors
/// See [`StatementError`]. After [`StatementError::Write`], some rows may have been written. After
/// [`StatementError::Change`] with an unknown outcome, the catalog may have been changed. After any other error,
/// nothing has been changed.
pub(crate) async fn run(
    control: &Control,
    statements: &Statements,
    asked: &StatementRequest,
) -> Result<StatementOutcome, StatementError> {
    let work = Execution { statements, control, asked };
    let reply = async {
        let before = (required_role(&asked.head) == Role::Admin).then(|| control.view().meta.clone());
        let outcome = work.run().await.map_err(|error| error.with_offset_in(&asked.sql));
        before.inspect(|before| materialized::warn_of_broken_views(work, before));
        outcome
    };
    let Some(most) = asked.call.bounds.statements else { return reply.await };
    asked.call.meter.enter(Stage::Queue);
    let turn = timeout_at(asked.deadline, statements.caller_limits.take(asked.call.caller, most.get()));
    let turn = asked.unless_cancelled(turn).await?.map_err(|_| StatementError::NoTurn { most: most.get() })?;
    Ok(match reply.await? {
        StatementOutcome::Answer(answer) => StatementOutcome::Answer(answer.with_guard(turn)),
        reply => reply,
    })
}

impl Execution<'_> {
    async fn run(self) -> Result<StatementOutcome, StatementError> {
        let Self { control, asked, .. } = self;
        self.check_temporary_schema().await?;
        let needs_newest_catalog = match &*asked.head {
            // The meta group checks these against the newest catalog.
            ParsedStatement::CreateTable(_)
            | ParsedStatement::Catalog(CatalogStatement::Drop { .. })
            | ParsedStatement::AlterTable(_)
                if !self.depends_on_names() =>
            {
                return self.attempt().await;
            }
            // A gateway that knows of no cluster has no catalog, not an old one.
            ParsedStatement::Select { .. } | ParsedStatement::ShowTables { .. } | ParsedStatement::Describe { .. }
                if asked.consistency == Consistency::Stale && control.view().meta.partition_count().is_some() =>
            {
                return self.attempt().await;
            }
            // The result of these, or the columns that they write to, depend on the catalog alone. No store would
            // notice that it is out of date.
            ParsedStatement::ShowTables { .. }
            | ParsedStatement::Describe { .. }
            | ParsedStatement::CreateTable(_)
            | ParsedStatement::AlterTable(_)
            | ParsedStatement::AlterOptions { .. }
            | ParsedStatement::Catalog(_)
            | ParsedStatement::CreateSequence { .. }
            | ParsedStatement::CreateType { .. }
            | ParsedStatement::CreateTableAs(_)
            | ParsedStatement::CreateMaterializedView(_)
            | ParsedStatement::Refresh { .. }
            | ParsedStatement::Copy(_)
            | ParsedStatement::InsertValues(Insert { columns: None, .. })
            | ParsedStatement::InsertSelect(Insert { columns: None, .. }) => true,
            ParsedStatement::InsertValues(head) | ParsedStatement::InsertSelect(head) if !head.is_plain() => true,
            ParsedStatement::Select { text, .. } if system_tables::may_name_catalog(text) => true,
            ParsedStatement::Select { .. }
            | ParsedStatement::InsertValues(_)
            | ParsedStatement::InsertSelect(_)
            | ParsedStatement::Change(_) => self.depends_on_names(),
        };
        if needs_newest_catalog {
            control.view().meta.partition_count().ok_or(StatementError::NotReady)?;
            catalog::newest_view(control, asked.deadline).await?;
        }
        catalog::with_current_catalog(control, asked.deadline, needs_newest_catalog, StatementError::staleness, || {
            self.attempt()
        })
        .await
    }

    /// Runs the statement with the catalog that this gateway has.
    async fn attempt(self) -> Result<StatementOutcome, StatementError> {
        let Self { control, asked, .. } = self;
        asked.call.meter.enter(Stage::Parse);
        // Writes have deadlines of their own, and their errors say what was written. Queries just end at the deadline.
        // Large futures are boxed, since each small INSERT would copy their bytes.
        match ParsedStatement::clone(&asked.head) {
            ParsedStatement::CreateTable(head) => Box::pin(ddl::create(self, head)).await.map(StatementOutcome::Done),
            ParsedStatement::CreateSequence { name, sequence, existing } => {
                Box::pin(ddl::create_object(self, &name, Definition::Sequence(sequence), existing))
                    .await
                    .map(StatementOutcome::Done)
            }
            ParsedStatement::CreateType { name, sql, existing } => {
                let kind = Box::pin(definition::named_type(self, &name, &sql)).await?;
                Box::pin(ddl::create_object(self, &name, Definition::Type { kind }, existing))
                    .await
                    .map(StatementOutcome::Done)
            }
            ParsedStatement::Catalog(head) => Box::pin(ddl::objects::run(self, head)).await.map(StatementOutcome::Done),
            ParsedStatement::CreateMaterializedView(head) => {
                Box::pin(materialized::create(self, head)).await.map(StatementOutcome::Done)
            }
            ParsedStatement::Refresh { name } => {
                Box::pin(materialized::refresh(self, &name)).await.map(StatementOutcome::Done)
            }
            ParsedStatement::AlterOptions { table, if_exists, changes } => {
                Box::pin(alter::set_options(self, &table, if_exists, changes)).await.map(StatementOutcome::Done)
            }
            ParsedStatement::AlterTable(head) => Box::pin(alter::run(self, &head)).await.map(StatementOutcome::Done),
            ParsedStatement::InsertValues(head) if !head.is_plain() => {
                Box::pin(dml::upsert::insert(self, &head, true)).await
            }
            ParsedStatement::InsertSelect(head) if !head.is_plain() => {
                Box::pin(dml::upsert::insert(self, &head, false)).await
            }
            ParsedStatement::InsertValues(head) => {
                let offset = offset_of(&asked.sql, &head.rows);
                let written = insert::insert(self, head).await;
                written.map(StatementOutcome::Written).map_err(|error| error.shifted(offset))
            }
            ParsedStatement::InsertSelect(head) => {
                Box::pin(insert_select::insert(self, &head)).await.map(StatementOutcome::Written)
            }
            ParsedStatement::CreateTableAs(head) => {
                Box::pin(insert_select::create(self, &head)).await.map(StatementOutcome::Written)
            }
            ParsedStatement::Copy(head) => Box::pin(dml::copy::run(self, &head)).await.map(StatementOutcome::Written),
            ParsedStatement::Change(head) => Box::pin(change::change(self, head)).await,
            ParsedStatement::Select { text, explain } => {
                let text = if explain.is_none() { Box::pin(self.select_next_values(text)).await? } else { text };
                let expanded = Box::pin(self.expand_pivots(&text)).await?;
                let query = expanded.text().unwrap_or(&text);
                let answer = timeout_at(asked.deadline, Box::pin(self.select_for_client(query, explain))).await;
                let answer = answer.unwrap_or_else(|_| Err(asked.timeout_error()));
                let answer = answer.map_err(|error| error.map_offset(|offset| expanded.user_offset(offset)));
                // Recorded here and not in `select`: a statement that writes what it selects counts only as a write.
                if let Some(plan) = asked.call.meter.planned().filter(|_| answer.is_ok()) {
                    asked.record_plan(control, plan);
                }
                answer.map(StatementOutcome::Answer).map_err(|error| error.shifted(offset_of(&asked.sql, &text)))
            }
            ParsedStatement::ShowTables { schema } => show::tables(self, schema).map(StatementOutcome::Answer),
            ParsedStatement::Describe { table, as_sql: true } => {
                show::create_table(self, &table).map(StatementOutcome::Answer)
            }
            ParsedStatement::Describe { table, as_sql: false } => {
                Box::pin(show::describe(self, &table)).await.map(StatementOutcome::Answer)
            }
        }
    }

    /// Runs `work` for the statement with a DuckDB that has no data.
    async fn scratch<T: Send + 'static>(
        self,
        work: impl FnOnce(&Scratch) -> T + Send + 'static,
    ) -> Result<T, NoFreeProcess> {
        self.control.scratch.run(self.asked.call.caller, self.asked.deadline, work).await
    }
}

/// The least role of a token that may run the statement.
pub(crate) fn required_role(head: &ParsedStatement) -> Role {
    match head {
        ParsedStatement::Select { .. } | ParsedStatement::ShowTables { .. } | ParsedStatement::Describe { .. } => {
            Role::Read
        }
        ParsedStatement::InsertValues { .. }
        | ParsedStatement::InsertSelect { .. }
        | ParsedStatement::Change(_)
        | ParsedStatement::Refresh { .. }
        | ParsedStatement::Copy(_) => Role::Write,
        ParsedStatement::CreateTable(_)
        | ParsedStatement::CreateTableAs(_)
        | ParsedStatement::CreateMaterializedView(_)
        | ParsedStatement::Catalog(_)
        | ParsedStatement::CreateSequence { .. }
        | ParsedStatement::CreateType { .. }
        | ParsedStatement::AlterOptions { .. }
        | ParsedStatement::AlterTable(_) => Role::Admin,
    }
}

fn offset_of(sql: &str, part: &str) -> usize {
    sql.rfind(part).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use raftduck_model::ColumnType;

    use super::*;
    use crate::problem::{Code, Problem};
    use crate::route::testkit::cluster;
    use crate::statement::testkit::{call, request_with};
    use crate::testkit::{column, control_with, table};

    #[tokio::test]
    async fn a_query_before_there_is_a_cluster_says_how_to_create_one() {
        let control = control_with(Default::default());
        for consistency in [Consistency::Linearizable, Consistency::Stale] {
            let asked = request_with("SELECT * FROM t", Options { consistency, ..Options::default() }, call());
            let problem = Problem::from(run(&control, &Statements::default(), &asked).await.err().unwrap());
            assert_eq!(problem.code(), Code::NotReady, "{consistency:?}");
            assert!(problem.body().hint.as_ref().unwrap().contains("`raftduck bootstrap`"), "{problem:?}");
        }
    }

    #[tokio::test]
    async fn an_insert_select_counts_as_one_statement_and_a_failed_one_does_not_count() {
        let cluster = cluster().await;
        cluster.tell(&table(vec![column("k", ColumnType::BigInt)]));
        let (control, statements) = (cluster.control(), Statements::default());
        let run = async |sql: &'static str, consistency| {
            let asked = request_with(sql, Options { consistency, ..Options::default() }, call());
            run(&control, &statements, &asked).await
        };
        run("INSERT INTO t (k) SELECT 1", Consistency::Linearizable).await.unwrap();
        assert!(run("DESCRIBE missing", Consistency::Stale).await.is_err());
        let told = control.metrics.text(&control.view(), 0).unwrap();
        let counted: Vec<_> = told.lines().filter(|line| line.starts_with("raftduck_statements_total{")).collect();
        assert_eq!(counted, [r#"raftduck_statements_total{plan="insert"} 1"#]);
    }
}
