//! An in-memory DuckDB that parses SQL, reads column types, and evaluates constants. It has no data and no access to
//! files.
//!
//! The parser and the binder ignore interrupts and memory limits. So a process that serves others runs its scratches in
//! child processes ([`Scratch::in_child_process`]), which can be killed.

mod definition;
mod limits;
pub mod literal;
pub(crate) mod local;
pub(crate) mod spare;

use std::path::PathBuf;

use arrow::array::RecordBatch;
use bytes::Bytes;
use parking_lot::Mutex;
use raftduck_model::Table;
use serde::de::DeserializeOwned;

use crate::error::{CreateError, ParseError, QueryError, ScratchError};
use crate::process::{RequestError, ScratchProcess, ScratchRequest};
use local::{LocalScratch, TableTrial};

/// Longer trees are not kept for the next request.
const MAX_KEPT_TREE_BYTES: usize = 512 << 10;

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
    /// Opens a scratch in this process. A statement can end the whole process. Of a table, it tries only the columns'
    /// types and defaults.
    pub fn open() -> Result<Self, ScratchError> {
        Self::with_trial(definition::try_columns)
    }

    /// Like [`Self::open`], with this trial of tables.
    pub fn with_trial(trial: TableTrial) -> Result<Self, ScratchError> {
        LocalScratch::open(trial).map(|local| Self::new(Backend::Local(Box::new(local))))
    }

    /// Returns a scratch in a child process, `exe query-process`, with this memory limit. The process is started at the
    /// first call, and again after a statement has ended it. That statement gets [`crate::Fault::Memory`].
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
            Backend::Process(process) => process.rows(&ScratchRequest::Values(sql.into()), None),
        }
    }

    /// Evaluates a SELECT over a table with these encoded rows, and keeps their order. The caller has checked it.
    pub fn evaluate_over(&self, sql: &str, table: &Table, rows: Bytes) -> Result<RecordBatch, QueryError> {
        match &self.backend {
            Backend::Local(local) => local.evaluate_over(sql, table, rows),
            Backend::Process(process) => {
                process.rows(&ScratchRequest::Over { sql: sql.into(), table: table.clone() }, Some(&rows))
            }
        }
    }

    /// Checks that every store can apply the definition and rows of the table.
    ///
    /// # Errors
    /// [`CreateError::Statement`] if no store could, and [`CreateError::Scratch`] if the check itself failed.
    pub fn try_table(&self, table: &Table) -> Result<(), CreateError> {
        self.ask(|local| local.try_table(table), || ScratchRequest::Table(table.clone()))
    }

    /// The columns and constraints of a `CREATE TABLE name (…)`, as DuckDB reads them. The table does not remain.
    pub fn read_definition(&self, sql: &str) -> Result<Table, CreateError> {
        self.ask(|local| local.read_definition(sql), || ScratchRequest::Definition(sql.into()))
    }

    fn ask<T: DeserializeOwned, E: RequestError>(
        &self,
        local: impl FnOnce(&LocalScratch) -> Result<T, E>,
        request: impl FnOnce() -> ScratchRequest,
    ) -> Result<T, E> {
        match &self.backend {
            Backend::Local(scratch) => local(scratch),
            Backend::Process(process) => process.ask(&request()),
        }
    }
}

#[cfg(test)]
mod tests;
