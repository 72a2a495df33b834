//! Checks the statements of a query process, and remembers the result, so that they are not parsed again for it.

use std::collections::HashMap;

use duckdb::Connection;

use super::arrow_view;
use crate::error::QueryError;
use crate::sql;

/// The most that the remembered statements may take. Beyond it, all are forgotten.
const MAX_BYTES: usize = 1 << 20;
/// A longer statement is not remembered: most likely it contains values that no other statement has.
const MAX_STATEMENT_BYTES: usize = 16 << 10;

/// How a statement may read its rows.
#[derive(Clone, Copy)]
pub(super) struct Reading {
    /// See [`arrow_view::max_rows`].
    pub max_view_rows: usize,
    /// See [`arrow_view::scans_once`].
    pub scans_once: bool,
}

/// Statements that are known to be one SELECT.
#[derive(Default)]
pub(super) struct CheckedStatements {
    /// The result of [`Self::check`], by text.
    results: HashMap<String, Reading>,
    bytes: usize,
}

impl CheckedStatements {
    /// Refuses a text that is not exactly one SELECT.
    pub(crate) fn check(&mut self, connection: &Connection, sql: &str) -> Result<Reading, QueryError> {
        if let Some(known) = self.results.get(sql) {
            return Ok(*known);
        }
        let tree = sql::check_one_select(connection, sql)?;
        let result = Reading { max_view_rows: arrow_view::max_rows(&tree), scans_once: arrow_view::scans_once(&tree) };
        if sql.len() <= MAX_STATEMENT_BYTES {
            if self.bytes + sql.len() > MAX_BYTES {
                *self = Self::default();
            }
            self.results.insert(sql.to_owned(), result);
            self.bytes += sql.len();
        }
        Ok(result)
    }

    /// Lets a statement begin with tables from now on, since its rows were too many for views.
    pub(crate) fn needs_tables(&mut self, sql: &str) {
        if let Some(reading) = self.results.get_mut(sql) {
            reading.max_view_rows = 0;
        }
    }
}
