//! The tables that are sent with the statements of a query process.
//!
//! At first, they are views of the rows as they arrive. Beyond a limit, all of them become DuckDB's own tables, which
//! can spill and have statistics, unless the rest of the rows can be [streamed](super::streaming). Creating a view takes longer than most statements on a few rows, so views are kept
//! for the next statement that has the same tables.
//!
//! The views are created, and the statement is parsed, while the rows are being sent.

use std::collections::HashMap;
use std::io::{Read, Write};
use std::sync::Arc;

use bytes::Bytes;
use duckdb::Connection;
use raftduck_model::Table;
use raftduck_rows::{arrow_schema, batch};

use super::arrow_view;
use super::files::FileViews;
use super::keys::KeySource;
use super::parent::TABLE_NUMBER_BYTES;
use super::streaming::Stream;
use super::{ChildError, broken, read_frame, request_tag, response_tag, write_frame};
use crate::arrow_result::{self, Prepared};
use crate::arrow_scan::{self, ArrowScan};
use crate::fault::Fault;
use crate::instance::WholeBlocks;
use crate::{given, profile, sql};

/// Rows are appended once they have this many bytes, or when they are needed: DuckDB parses and plans for each append.
const APPEND_BYTES: usize = 256 << 10;
const MAX_KEPT_VIEWS: usize = 64;
/// DuckDB can spill only whole blocks, and a column's first segments are smaller. So a table that has this many bytes
/// gets whole blocks from then on.
const MIN_BLOCK_TABLE_BYTES: usize = 8 << 20;
/// With more columns, whole blocks would take more memory than they save.
const MAX_BLOCK_TABLE_COLUMNS: usize = 64;

/// The tables in a query process' DuckDB.
pub(super) struct StatementTables<'a> {
    connection: &'a Connection,
    /// What the rows of all views may take.
    max_view_bytes: usize,
    /// The empty views of earlier statements with their definitions, by name in lower case.
    kept: HashMap<String, (String, ArrowScan)>,
    /// The tables of the current statement, by their numbers.
    incoming: Vec<IncomingTable>,
    whole_blocks: Option<WholeBlocks>,
    /// Whether the views of the current statement had to become tables.
    pub have_replaced_views: bool,
    pub is_profiled: bool,
    /// Whether the current statement may run before it has all rows.
    pub may_stream: bool,
    /// Set if [`Self::load`] has returned early for that.
    pub stream: Option<Stream>,
    pub files: FileViews,
}

/// A table of a statement.
struct IncomingTable {
    table: Table,
    /// `None` if it is one of DuckDB's tables.
    view: Option<ArrowScan>,
    /// The encoded rows that are not in one of DuckDB's tables.
    rows: Vec<Bytes>,
    /// The size of all of its rows: encoded, and also decoded if they arrived for a view.
    bytes: usize,
    keys: KeySource,
}

impl IncomingTable {
    fn add(&mut self, rows: Bytes) -> Result<(), ChildError> {
        if let Some(view) = &self.view {
            let decoded = batch::decode(rows.clone(), &arrow_schema::of_answer(&self.table)).map_err(broken)?;
            self.bytes += batch::held_bytes(&decoded);
            view.add(&Arc::new(decoded));
        }
        self.bytes += rows.len();
        self.keys.add(&rows)?;
        self.rows.push(rows);
        Ok(())
    }

    /// Replaces the view, if there is one, by one of DuckDB's tables. The rows still have to be appended.
    fn replace_view(&mut self, connection: &Connection) -> Result<(), Fault> {
        if self.view.take().is_some() {
            let (name, definition) = (sql::quoted(&self.table.name), sql::definition(&self.table));
            connection.execute_batch(&format!("DROP VIEW {name}; CREATE TABLE {definition}"))?;
        }
        Ok(())
    }

    fn waiting_bytes(&self) -> usize {
        self.rows.iter().map(Bytes::len).sum()
    }
}

impl<'a> StatementTables<'a> {
    pub(crate) fn new(connection: &'a Connection, max_view_bytes: usize) -> Result<Self, Fault> {
        arrow_scan::register(connection)?;
        Ok(Self {
            connection,
            max_view_bytes,
            kept: HashMap::new(),
            incoming: Vec::new(),
            whole_blocks: None,
            have_replaced_views: false,
            is_profiled: false,
            may_stream: false,
            stream: None,
            files: FileViews::default(),
        })
    }

    /// Receives the tables of a statement until the parent asks to run it, and answers requests for distinct values.
    /// Returns the statement, if it was prepared meanwhile. All views together may have `max_view_rows`.
    pub(crate) fn load(
        &mut self,
        sql: &str,
        max_view_rows: usize,
        input: &mut impl Read,
        output: &mut impl Write,
    ) -> Result<Option<Prepared<'a>>, ChildError> {
        let mut planned = None;
        loop {
            let (tag, bytes) = read_frame(input)?;
            match tag {
                request_tag::RUN => return Ok(self.append(1).map(|()| planned)?),
                request_tag::TABLE => {
                    // The plan may be for another table of this name. The connection keeps it cached, unless a table is
                    // created.
                    planned = None;
                    let table = serde_json::from_slice(&bytes).map_err(broken)?;
                    let may_be_view = max_view_rows > 0 && !arrow_view::may_sum_twice(sql, &table);
                    self.declare(table, may_be_view)?;
                }
                request_tag::FILE_TABLE => {
                    (planned, self.may_stream) = (None, false);
                    let table: Table = serde_json::from_slice(&bytes).map_err(broken)?;
                    if self.kept.remove(&table.name.to_ascii_lowercase()).is_some() {
                        self.connection.execute_batch(&format!("DROP VIEW {}", sql::quoted(&table.name)))?;
                    }
                    self.connection.flush_prepared_statement_cache();
                    self.files.create(self.connection, &table, input)?;
                }
                // DuckDB plans the statement again to run it on the rows. If this plan fails, that one fails too, and
                // returns the error.
                request_tag::PLAN => planned = arrow_result::prepare(self.connection, sql).ok(),
                request_tag::PROFILE => {
                    profile::begin(self.connection)?;
                    self.is_profiled = true;
                }
                request_tag::ROWS => {
                    let number = bytes.first_chunk().ok_or_else(|| broken("rows came without a table"))?;
                    self.add(u32::from_le_bytes(*number) as usize, bytes.slice(TABLE_NUMBER_BYTES..), max_view_rows)?;
                    if self.stream.is_some() {
                        return Ok(planned);
                    }
                }
                request_tag::KEYS => {
                    let (table, column): (String, String) = serde_json::from_slice(&bytes).map_err(broken)?;
                    write_frame(output, response_tag::ROWS, &self.keys(&table, &column)?.unwrap_or_default())?;
                    output.flush()?;
                    // The stores are busy with the keys meanwhile.
                    self.append(1)?;
                }
                other => return Err(broken(format!("frame {other} came before the request to run"))),
            }
        }
    }

    /// Removes the rows of the statement.
    pub(crate) fn clear(&mut self) -> Result<(), Fault> {
        if std::mem::take(&mut self.is_profiled) {
            profile::stop(self.connection)?;
        }
        let mut drops = Vec::new();
        for IncomingTable { table, view, .. } in self.incoming.drain(..) {
            match view {
                Some(view) => {
                    view.clear();
                    self.kept.insert(table.name.to_ascii_lowercase(), (sql::definition(&table), view));
                }
                None => drops.push(format!("DROP TABLE {}", sql::quoted(&table.name))),
            }
        }
        if self.kept.len() > MAX_KEPT_VIEWS {
            drops.extend(self.kept.drain().map(|(name, _)| format!("DROP VIEW {}", sql::quoted(&name))));
        }
        (self.whole_blocks, self.have_replaced_views) = (None, false);
        if drops.is_empty() { Ok(()) } else { Ok(self.connection.execute_batch(&drops.join("; "))?) }
    }

    /// A column's distinct values as an encoded batch, or `None` if there are too many.
    fn keys(&mut self, table: &str, column: &str) -> Result<Option<Bytes>, ChildError> {
        let is_it = |incoming: &&IncomingTable| incoming.table.name.eq_ignore_ascii_case(table);
        if self.incoming.iter().find(is_it).is_some_and(|incoming| incoming.keys.needs_duckdb()) {
            self.append(1)?;
        }
        let incoming = self.incoming.iter().find(is_it).ok_or_else(|| broken("keys of an unknown table are wanted"))?;
        incoming.keys.distinct(self.connection, &incoming.table, column)
    }

    /// Creates a view or a table, unless a view with the same definition was kept.
    fn declare(&mut self, table: Table, may_be_view: bool) -> Result<(), Fault> {
        let definition = sql::definition(&table);
        let view = match self.kept.remove(&table.name.to_ascii_lowercase()) {
            Some((kept, view)) if may_be_view && kept == definition => Some(view),
            other => {
                // The columns of a prepared statement may be those of other tables with the same names.
                self.connection.flush_prepared_statement_cache();
                if other.is_some() {
                    self.connection.execute_batch(&format!("DROP VIEW {}", sql::quoted(&table.name)))?;
                }
                if may_be_view && ArrowScan::is_flat(&table) {
                    Some(arrow_view::create(self.connection, &table)?)
                } else {
                    self.connection.execute_batch(&format!("CREATE TABLE {definition}"))?;
                    None
                }
            }
        };
        self.incoming.push(IncomingTable { table, view, rows: Vec::new(), bytes: 0, keys: KeySource::default() });
        Ok(())
    }

    /// Adds encoded rows to the table with this number.
    fn add(&mut self, number: usize, rows: Bytes, max_view_rows: usize) -> Result<(), ChildError> {
        self.incoming.get_mut(number).ok_or_else(|| broken("rows came before their table"))?.add(rows)?;
        let views = self.incoming.iter().filter(|incoming| incoming.view.is_some());
        let (bytes, rows) = views.fold((0, 0), |(bytes, rows), view| (bytes + view.bytes, rows + view.keys.rows()));
        if bytes > self.max_view_bytes || rows > max_view_rows {
            if let [IncomingTable { table, view: Some(view), rows: encoded, .. }] = &mut self.incoming[..]
                && self.may_stream
            {
                encoded.clear();
                self.stream = Some(Stream { feed: view.feed(), schema: arrow_schema::of_answer(table) });
                return Ok(());
            }
            self.incoming.iter_mut().try_for_each(|incoming| incoming.replace_view(self.connection))?;
            self.have_replaced_views = true;
        }
        Ok(self.append(APPEND_BYTES)?)
    }

    /// Appends the waiting rows to each of DuckDB's tables for which at least `min_bytes` wait.
    fn append(&mut self, min_bytes: usize) -> Result<(), Fault> {
        let is_due = |incoming: &&mut IncomingTable| incoming.view.is_none() && incoming.waiting_bytes() >= min_bytes;
        for IncomingTable { table, rows, bytes, .. } in self.incoming.iter_mut().filter(is_due) {
            let is_narrow = table.columns.len() <= MAX_BLOCK_TABLE_COLUMNS;
            if self.whole_blocks.is_none() && is_narrow && *bytes >= MIN_BLOCK_TABLE_BYTES {
                self.whole_blocks = Some(WholeBlocks::begin(self.connection)?);
            }
            given::append(self.connection, table, None, &std::mem::take(rows))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
