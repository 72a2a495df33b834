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

/// Statements that are known to be one SELECT.
#[derive(Default)]
pub(super) struct CheckedStatements {
    /// The result of [`Self::check`], by text.
    results: HashMap<String, usize>,
    bytes: usize,
}

impl CheckedStatements {
    /// Refuses a text that is not exactly one SELECT. Returns its [`arrow_view::max_rows`].
    pub(crate) fn check(&mut self, connection: &Connection, sql: &str) -> Result<usize, QueryError> {
        if let Some(known) = self.results.get(sql) {
            return Ok(*known);
        }
        let result = arrow_view::max_rows(&sql::check_one_select(connection, sql)?);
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
        if let Some(max_view_rows) = self.results.get_mut(sql) {
            *max_view_rows = 0;
        }
    }
}
