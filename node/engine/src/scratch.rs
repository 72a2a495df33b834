//! An in-memory DuckDB that parses SQL, reads column types, and evaluates constants. It has no data and no access to
//! files.
//!
//! The parser and the binder ignore interrupts and memory limits. So a process that serves others runs its scratches in
//! child processes ([`Scratch::in_child_process`]), which can be killed.

mod definition;
pub(crate) mod literal;
mod spare;
pub(crate) mod trial;

use std::borrow::Cow;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arrow::array::RecordBatch;
use duckdb::Connection;
use parking_lot::Mutex;
use raftduck_model::{Column, Table};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::{QueryError, ScratchError};
use crate::fault::Fault;
use crate::nice::{self, Priority};
use crate::process::{ScratchProcess, ScratchRequest};
use crate::query::arrow_result;
use crate::query::running::RunningQueries;
use crate::query::view;
use crate::scratch::spare::SpareInstance;
use crate::store::instance::{self, InstanceLimits};

const MEMORY_BYTES: u64 = 256 << 20;
/// The time limit of one call, also on a busy machine: parsing the longest statement takes a second of CPU time.
const TIME_LIMIT: Duration = Duration::from_secs(30);

/// Longer trees are not kept for the next request.
const MAX_KEPT_TREE_BYTES: usize = 512 << 10;
/// The limit of the columns of all tables that are kept for the next requests.
const MAX_KEPT_COLUMNS: usize = 4096;

/// Why a statement could not be converted to its syntax tree, or back.
#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
pub enum ParseError {
    /// The statement is wrong.
    #[error("{0}")]
    Statement(String),
    #[error(transparent)]
    Scratch(#[from] ScratchError),
}

/// Why a CREATE TABLE is refused.
#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
pub enum CreateError {
    /// DuckDB refuses it.
    #[error("{0}")]
    Statement(String),
    /// It has a part that a replicated table cannot have.
    #[error("{what} is not supported: {advice}")]
    Refused { what: String, advice: Cow<'static, str> },
    #[error(transparent)]
    Scratch(#[from] ScratchError),
}

/// An in-memory DuckDB without data. Calls run one at a time, and each is limited in time and memory.
pub struct Scratch {
    backend: Backend,
    /// The statement that was parsed last, and its tree. Planning a new statement takes its tree several times.
    parsed: Mutex<Option<(String, String)>>,
}

enum Backend {
    Local(Box<LocalScratch>),
    Process(ScratchProcess),
}

impl Scratch {
    /// Opens a scratch in this process. A statement can end the whole process.
    pub fn open() -> Result<Self, ScratchError> {
        LocalScratch::open().map(|local| Self::new(Backend::Local(Box::new(local))))
    }

    /// Returns a scratch in a child process, `exe query-process`, with this memory limit. The process is started at the
    /// first call, and again after a statement has ended it. That statement gets [`Fault::Memory`].
    pub fn in_child_process(exe: PathBuf, memory_bytes: u64) -> Self {
        Self::new(Backend::Process(ScratchProcess::new(exe, memory_bytes)))
    }

    fn new(backend: Backend) -> Self {
        Self { backend, parsed: Mutex::default() }
    }

    /// The syntax tree of a SELECT, as `json_serialize_sql` writes it. If the statement cannot be parsed, the tree says
    /// so.
    pub fn parse(&self, sql: &str) -> Result<String, ParseError> {
        let mut parsed = self.parsed.lock();
        if let Some((_, tree)) = parsed.as_ref().filter(|(known, _)| known == sql) {
            return Ok(tree.clone());
        }
        let tree: String = self.ask(|local| local.parse(sql), || ScratchRequest::Parse(sql.into()))?;
        // An error may only be due to a lack of memory.
        let may_keep = tree.starts_with("{\"error\":false") && tree.len() <= MAX_KEPT_TREE_BYTES;
        *parsed = may_keep.then(|| (sql.to_owned(), tree.clone()));
        Ok(tree)
    }

    /// The SELECT of a syntax tree.
    pub fn unparse(&self, tree: &str) -> Result<String, ParseError> {
        self.ask(|local| local.unparse(tree), || ScratchRequest::Unparse(tree.into()))
    }

    /// Binds and plans a SELECT over empty tables with these definitions.
    ///
    /// # Errors
    /// If planning exceeds the limits, or if a name in the statement is unknown. Other errors may depend on the rows,
    /// and are returned when the statement runs.
    pub fn try_plan(&self, sql: &str, tables: &[Table]) -> Result<(), ScratchError> {
        let request = || ScratchRequest::Plan { sql: sql.into(), tables: tables.into() };
        self.ask(|local| local.try_plan(sql, tables), request)
    }

    /// The names and types of a SELECT's columns over tables with these definitions, or `None` if DuckDB refuses the
    /// statement.
    pub fn result_columns(&self, sql: &str, tables: &[Table]) -> Result<Option<Vec<(String, String)>>, ScratchError> {
        let request = || ScratchRequest::Answer { sql: sql.into(), tables: tables.into() };
        self.ask(|local| local.columns_of_answer(sql, tables), request)
    }

    /// Evaluates one VALUES or SELECT over constants. The caller has checked that no function in it can return more
    /// than its input.
    pub fn evaluate_values(&self, sql: &str) -> Result<RecordBatch, QueryError> {
        match &self.backend {
            Backend::Local(local) => local.evaluate_values(sql),
            Backend::Process(process) => process.rows(&ScratchRequest::Values(sql.into())),
        }
    }

    /// Checks that every store can apply the definition and rows of the table.
    ///
    /// # Errors
    /// [`CreateError::Statement`] if no store could, and [`CreateError::Scratch`] if the check itself failed.
    pub fn try_table(&self, table: &Table) -> Result<(), CreateError> {
        self.ask(|local| local.try_table(table), || ScratchRequest::Table(table.clone()))
    }

    /// The columns of a `CREATE TABLE name (…)`, as DuckDB reads them. The table does not remain.
    pub fn columns_of_create(&self, sql: &str) -> Result<Vec<Column>, CreateError> {
        self.ask(|local| local.columns_of_create(sql), || ScratchRequest::Columns(sql.into()))
    }

    fn ask<T: DeserializeOwned, E: DeserializeOwned + From<ScratchError>>(
        &self,
        local: impl FnOnce(&LocalScratch) -> Result<T, E>,
        request: impl FnOnce() -> ScratchRequest,
    ) -> Result<T, E> {
        match &self.backend {
            Backend::Local(scratch) => local(scratch),
            Backend::Process(process) => process.ask(&request())?,
        }
    }
}

/// A scratch in this process.
pub(crate) struct LocalScratch {
    connection: Mutex<Connection>,
    /// Used only for syntax trees: it caches the prepared statements that make them, since planning these takes longer
    /// than running them.
    trees: Mutex<Connection>,
    /// Connections with the tables of earlier requests. The last one used is at the end. Creating a statement's tables
    /// takes as long as planning it, and each part of a statement has tables of its own.
    tables: Mutex<Vec<(Vec<Table>, Connection)>>,
    spare: SpareInstance,
    /// The calls in progress, which are interrupted at their deadlines.
    pub running: Arc<RunningQueries>,
}

impl LocalScratch {
    pub(crate) fn open() -> Result<Self, ScratchError> {
        let connection = open_instance()?;
        let trees = connection.try_clone().map_err(|error| ScratchError(error.into()))?;
        let running = RunningQueries::start().map_err(|error| ScratchError(Fault::Storage(error.to_string())))?;
        Ok(Self {
            connection: Mutex::new(connection),
            trees: Mutex::new(trees),
            tables: Mutex::default(),
            spare: SpareInstance::default(),
            running,
        })
    }

    pub(crate) fn parse(&self, sql: &str) -> Result<String, ParseError> {
        self.text("SELECT json_serialize_sql(?)", sql)
    }

    pub(crate) fn unparse(&self, tree: &str) -> Result<String, ParseError> {
        // The parameter has the type of its value. With another type, DuckDB would plan the statement each time.
        self.text("SELECT json_deserialize_sql(CAST(CAST(? AS VARCHAR) AS JSON))", tree)
    }

    fn text(&self, sql: &str, argument: &str) -> Result<String, ParseError> {
        with_deadline_on(&mut self.trees.lock(), &self.running, |connection| {
            let tree = connection.prepare_cached(sql).and_then(|mut made| made.query_row([argument], |row| row.get(0)));
            tree.map_err(|error| match error.into() {
                Fault::Statement(text) => ParseError::Statement(text),
                Fault::Interrupted => ParseError::Statement("it takes too long to parse".into()),
                fault => ScratchError(fault).into(),
            })
        })
    }

    pub(crate) fn evaluate_values(&self, sql: &str) -> Result<RecordBatch, QueryError> {
        with_deadline(&self.connection.lock(), &self.running, |connection| {
            view::check_one_select(connection, sql)?;
            arrow_result::answer(connection, sql)
        })
    }

    pub(crate) fn columns_of_create(&self, sql: &str) -> Result<Vec<Column>, CreateError> {
        self.spare.run(&self.running, |connection| {
            let columns = definition::columns(connection, sql)?;
            let made = "SELECT table_name FROM duckdb_tables() WHERE NOT internal";
            let table: String = connection.query_row(made, [], |row| row.get(0))?;
            connection.execute_batch(&format!("DROP TABLE {}", view::quoted(&table)))?;
            Ok(columns)
        })
    }

    pub(crate) fn try_plan(&self, sql: &str, tables: &[Table]) -> Result<(), ScratchError> {
        let planned = self.with_tables(tables, |connection| {
            connection.prepare(sql)?;
            Ok(())
        });
        match planned {
            Err(ScratchError(Fault::Statement(text))) if !text.starts_with("Binder Error") => Ok(()),
            // An internal error of DuckDB. In a store, it would make the instance unusable.
            Err(ScratchError(Fault::Storage(text))) => Err(ScratchError(Fault::Statement(text))),
            planned => planned,
        }
    }

    pub(crate) fn columns_of_answer(
        &self,
        sql: &str,
        tables: &[Table],
    ) -> Result<Option<Vec<(String, String)>>, ScratchError> {
        let described = self.with_tables(tables, |connection| {
            let mut statement = connection.prepare(&format!("DESCRIBE {sql}"))?;
            let columns = statement.query_map([], |row| Ok((row.get(0)?, row.get(1)?)))?;
            Ok(columns.collect::<Result<_, _>>()?)
        });
        match described {
            Err(ScratchError(Fault::Statement(_))) => Ok(None),
            described => described.map(Some),
        }
    }

    /// Runs the work with a deadline, on a connection that has these tables without rows.
    fn with_tables<T: Send>(
        &self,
        tables: &[Table],
        work: impl FnOnce(&Connection) -> Result<T, Fault> + Send,
    ) -> Result<T, ScratchError> {
        let mut kept = self.tables.lock();
        let known = kept.iter().position(|(made, _)| made == tables).map(|place| kept.remove(place));
        let (made, mut connection) = match known {
            Some((made, connection)) => (Some(made), connection),
            None => (None, self.connection.lock().try_clone().map_err(|error| ScratchError(error.into()))?),
        };
        let mut has_tables = made.is_some();
        let done = with_deadline_on(&mut connection, &self.running, |connection| {
            if !has_tables {
                view::create_empty(connection, tables).map_err(ScratchError)?;
                has_tables = true;
            }
            work(connection).map_err(ScratchError)
        });
        if has_tables && matches!(done, Ok(_) | Err(ScratchError(Fault::Statement(_)))) {
            kept.push((made.unwrap_or_else(|| tables.to_vec()), connection));
            let columns = |(tables, _): &(Vec<Table>, _)| tables.iter().map(|table| table.columns.len()).sum::<usize>();
            while kept.iter().map(columns).sum::<usize>() > MAX_KEPT_COLUMNS {
                kept.remove(0);
            }
        }
        done
    }
}

pub(crate) fn open_instance() -> Result<Connection, ScratchError> {
    let shares = InstanceLimits { memory_bytes: MEMORY_BYTES, threads: 1, spill: None };
    let connection = instance::open(&shares).map_err(ScratchError)?;
    instance::harden(&connection).map_err(ScratchError)?;
    Ok(connection)
}

/// Runs the work with a deadline, on a new connection to the same instance. Its temporary tables end with it.
pub(crate) fn with_deadline<T: Send, E: Send + From<ScratchError>>(
    connection: &Connection,
    running: &Arc<RunningQueries>,
    work: impl FnOnce(&Connection) -> Result<T, E> + Send,
) -> Result<T, E> {
    let mut clone = connection.try_clone().map_err(|error| E::from(ScratchError(error.into())))?;
    with_deadline_on(&mut clone, running, work)
}

/// Runs the work on a thread with a stack for deeply nested statements, and interrupts it at the deadline.
fn with_deadline_on<T: Send, E: Send + From<ScratchError>>(
    connection: &mut Connection,
    running: &Arc<RunningQueries>,
    work: impl FnOnce(&Connection) -> Result<T, E> + Send,
) -> Result<T, E> {
    let failed = |text: &str| E::from(ScratchError(Fault::Storage(text.to_owned())));
    let registered = running.register(Instant::now() + TIME_LIMIT);
    registered.0.runs_on(connection);
    if nice::is_for_statements() {
        // Another thread of low priority would have to wait for a processor again.
        return work(connection);
    }
    std::thread::scope(|scope| {
        let body = move || {
            // Stores check new tables this way, and writers wait for that. At the lowest priority, on two processors
            // that others kept busy, such a call got less than one of its thirty seconds.
            nice::lower_this_thread(Priority::Foreground);
            work(connection)
        };
        let thread = std::thread::Builder::new().name("scratch".into()).stack_size(nice::STATEMENT_STACK_BYTES);
        let thread = thread.spawn_scoped(scope, body).map_err(|error| failed(&error.to_string()))?;
        thread.join().unwrap_or_else(|_| Err(failed("it ended by a panic")))
    })
}

#[cfg(test)]
mod tests;
