//! A scratch in this process. A child process that serves as a scratch has one too.

use std::sync::Arc;

use arrow::array::RecordBatch;
use bytes::Bytes;
use duckdb::Connection;
use parking_lot::Mutex;
use raftduck_model::Table;
use raftduck_rows::{arrow_schema, batch};

use super::definition;
use super::limits::{open_instance, with_deadline, with_deadline_on};
use super::spare::SpareInstance;
use crate::appendable;
use crate::error::{CreateError, ParseError, QueryError, ScratchError};
use crate::fault::Fault;
use crate::running::RunningQueries;
use crate::time_zone::ConnectionZone;
use crate::{arrow_result, sql};

/// The limit of the columns of all tables that are kept for the next requests.
const MAX_KEPT_COLUMNS: usize = 4096;

/// Checks in an empty instance that stores can apply a table, and leaves it empty. Only the engine knows how they do.
pub type TableTrial = fn(&Connection, &Table) -> Result<(), CreateError>;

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
    trial: TableTrial,
    /// The calls in progress, which are interrupted at their deadlines.
    running: Arc<RunningQueries>,
}

impl LocalScratch {
    pub(crate) fn open(trial: TableTrial) -> Result<Self, ScratchError> {
        let connection = open_instance()?;
        let trees = connection.try_clone().map_err(|error| ScratchError(error.into()))?;
        let running = RunningQueries::start().map_err(|error| ScratchError(Fault::Storage(error.to_string())))?;
        Ok(Self {
            connection: Mutex::new(connection),
            trees: Mutex::new(trees),
            tables: Mutex::default(),
            spare: SpareInstance::default(),
            trial,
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
            sql::check_one_select(connection, sql)?;
            ConnectionZone::default().follow(connection, sql)?;
            arrow_result::answer(connection, sql)
        })
    }

    pub(crate) fn evaluate_over(&self, sql: &str, table: &Table, rows: Bytes) -> Result<RecordBatch, QueryError> {
        let rows = batch::decode(rows, &arrow_schema::of_table(table))
            .map_err(|error| QueryError::Store(error.to_string()))?;
        self.with_tables(std::slice::from_ref(table), |connection| {
            // It is rolled back, so that the table stays empty.
            let transaction = connection.unchecked_transaction()?;
            let mut appender = transaction.appender_to_catalog_and_db(&table.name, "temp", "main")?;
            appendable::append(&mut appender, &rows)?;
            appender.flush()?;
            drop(appender);
            Ok(arrow_result::answer(&transaction, sql))
        })?
    }

    pub(crate) fn read_definition(&self, sql: &str) -> Result<Table, CreateError> {
        self.spare.run(&self.running, |connection| {
            let definition = definition::read(connection, sql)?;
            let made = "SELECT table_name FROM duckdb_tables() WHERE NOT internal";
            let table: String = connection.query_row(made, [], |row| row.get(0))?;
            connection.execute_batch(&format!("DROP TABLE {}", sql::quoted(&table)))?;
            Ok(definition)
        })
    }

    pub(crate) fn try_table(&self, table: &Table) -> Result<(), CreateError> {
        self.spare.run(&self.running, |connection| (self.trial)(connection, table))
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
                sql::create_empty(connection, tables).map_err(ScratchError)?;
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
