//! The tables that are sent with the statements of a query process.
//!
//! Creating and dropping a table takes longer than most statements on a few rows. So if a statement has few rows in
//! all, its tables are kept for the next statement that has the same ones, and its rows are removed by a rollback.
//!
//! The tables are created, and the statement is planned, while the rows are being sent.

use std::collections::HashMap;
use std::io::{Read, Write};

use bytes::Bytes;
use duckdb::Connection;
use raftduck_model::Table;
use raftduck_rows::batch;

use super::parent::{MAX_KEYS_BYTES, TABLE_NUMBER_BYTES};
use super::{Failure, broken, read_frame, request_tag, response_tag, write_frame};
use crate::fault::Fault;
use crate::query::arrow_result::{self, Prepared};
use crate::query::{given, view};
use crate::store::instance::WholeBlocks;

/// Rows are appended once they have this many bytes, or when they are needed: DuckDB parses and plans for each append.
const APPEND_BYTES: usize = 256 << 10;
/// If a statement's rows take more than this once they are unpacked, they are committed. DuckDB knows less about the
/// rows of an open transaction, and plans accordingly.
const MAX_TRANSACTION_BYTES: usize = 64 << 10;
const MAX_KEPT_TABLES: usize = 64;
/// DuckDB can spill only whole blocks, and a column's first segments are smaller. So a table that has this many bytes
/// gets whole blocks from then on.
const MIN_BLOCK_TABLE_BYTES: usize = 8 << 20;
/// With more columns, whole blocks would take more memory than they save.
const MAX_BLOCK_TABLE_COLUMNS: usize = 64;
/// The distinct values of a table with more rows than this are not computed: that takes as long as it may save.
const MAX_KEYS_ROWS: u64 = 500_000;

/// The tables in a query process' DuckDB.
pub(super) struct StatementTables<'a> {
    connection: &'a Connection,
    /// The definitions of the existing tables, by name in lower case. They are empty between two statements.
    kept: HashMap<String, String>,
    whole_blocks: Option<WholeBlocks>,
}

/// How the rows of a statement were loaded.
pub(super) enum LoadedRows {
    /// In an open transaction, into kept tables.
    InTransaction,
    /// Committed, into tables with these names, which are dropped after the statement.
    InTables(Vec<String>),
}

/// A table of a statement, and its rows that are not appended yet.
struct IncomingTable {
    table: Table,
    rows: Vec<Bytes>,
    appended_bytes: usize,
}

impl IncomingTable {
    fn bytes(&self) -> usize {
        self.rows.iter().map(Bytes::len).sum()
    }

    /// Rows that cannot be read count as too many. Appending them then returns the error.
    fn unpacked_bytes(&self) -> usize {
        self.rows.iter().map(|rows| batch::unpacked_bytes(rows).unwrap_or(MAX_TRANSACTION_BYTES + 1)).sum()
    }
}

impl<'a> StatementTables<'a> {
    pub fn new(connection: &'a Connection) -> Self {
        Self { connection, kept: HashMap::new(), whole_blocks: None }
    }

    /// Receives the tables of a statement until the parent asks to run it, and answers requests for distinct values.
    /// Returns the statement too, if it was planned meanwhile.
    pub fn load(
        &mut self,
        sql: &str,
        input: &mut impl Read,
        output: &mut impl Write,
    ) -> Result<(LoadedRows, Option<Prepared<'a>>), Failure> {
        let (mut tables, mut planned) = (Vec::<IncomingTable>::new(), None);
        loop {
            let (tag, bytes) = read_frame(input)?;
            match tag {
                request_tag::RUN => return Ok((self.loaded(tables)?, planned)),
                request_tag::TABLE => {
                    // The plan may be for another table of this name. The connection keeps it cached, unless a table is
                    // created.
                    planned = None;
                    let table: Table = serde_json::from_slice(&bytes).map_err(broken)?;
                    self.make(&table)?;
                    tables.push(IncomingTable { table, rows: Vec::new(), appended_bytes: 0 });
                }
                // DuckDB plans the statement again to run it on the rows. If this plan fails, that one fails too, and
                // returns the error.
                request_tag::PLAN => planned = arrow_result::prepare(self.connection, sql).ok(),
                request_tag::ROWS => {
                    let place = bytes.first_chunk().map(|place| u32::from_le_bytes(*place) as usize);
                    let incoming = place.and_then(|place| tables.get_mut(place));
                    let incoming = incoming.ok_or_else(|| broken("rows came before their table"))?;
                    incoming.rows.push(bytes.slice(TABLE_NUMBER_BYTES..));
                    if incoming.bytes() >= APPEND_BYTES {
                        self.append(incoming)?;
                    }
                }
                request_tag::KEYS => {
                    let (table, column): (String, String) = serde_json::from_slice(&bytes).map_err(broken)?;
                    tables.iter_mut().try_for_each(|incoming| self.append(incoming))?;
                    let keys = serde_json::to_vec(&keys(self.connection, &table, &column)?).map_err(broken)?;
                    write_frame(output, response_tag::JSON, &keys)?;
                    output.flush()?;
                }
                other => return Err(broken(format!("frame {other} came before the request to run"))),
            }
        }
    }

    pub fn clear(&mut self, loaded: LoadedRows) -> Result<(), Fault> {
        let mut dropped = match loaded {
            LoadedRows::InTransaction => {
                self.connection.execute_batch("ROLLBACK")?;
                Vec::new()
            }
            LoadedRows::InTables(names) => {
                for name in &names {
                    self.kept.remove(&name.to_ascii_lowercase());
                }
                names
            }
        };
        if self.kept.len() > MAX_KEPT_TABLES {
            dropped.extend(self.kept.drain().map(|(name, _)| name));
        }
        self.whole_blocks = None;
        let drops: Vec<String> = dropped.iter().map(|name| format!("DROP TABLE {}", view::quoted(name))).collect();
        if drops.is_empty() { Ok(()) } else { Ok(self.connection.execute_batch(&drops.join("; "))?) }
    }

    fn loaded(&mut self, mut tables: Vec<IncomingTable>) -> Result<LoadedRows, Fault> {
        let are_few = !tables.is_empty()
            && !tables.iter().any(|incoming| incoming.appended_bytes > 0)
            && tables.iter().map(IncomingTable::unpacked_bytes).sum::<usize>() <= MAX_TRANSACTION_BYTES;
        if !are_few {
            tables.iter_mut().try_for_each(|incoming| self.append(incoming))?;
            return Ok(LoadedRows::InTables(tables.into_iter().map(|incoming| incoming.table.name).collect()));
        }
        self.connection.execute_batch("BEGIN TRANSACTION")?;
        for IncomingTable { table, rows, .. } in tables.iter().filter(|incoming| !incoming.rows.is_empty()) {
            given::append(self.connection, table, None, rows)?;
        }
        Ok(LoadedRows::InTransaction)
    }

    /// Appends the waiting rows to their table, which is then not kept.
    fn append(&mut self, incoming: &mut IncomingTable) -> Result<(), Fault> {
        incoming.appended_bytes += incoming.bytes();
        let rows = std::mem::take(&mut incoming.rows);
        if rows.is_empty() {
            return Ok(());
        }
        let is_narrow = incoming.table.columns.len() <= MAX_BLOCK_TABLE_COLUMNS;
        if self.whole_blocks.is_none() && is_narrow && incoming.appended_bytes >= MIN_BLOCK_TABLE_BYTES {
            self.whole_blocks = Some(WholeBlocks::begin(self.connection)?);
        }
        given::append(self.connection, &incoming.table, None, &rows)
    }

    /// Creates a table, unless one with the same definition was kept.
    fn make(&mut self, table: &Table) -> Result<(), Fault> {
        let (name, definition) = (table.name.to_ascii_lowercase(), view::definition(table));
        if self.kept.get(&name) == Some(&definition) {
            return Ok(());
        }
        // The columns of a prepared statement may be those of other tables with the same names.
        self.connection.flush_prepared_statement_cache();
        self.connection.execute_batch(&format!("CREATE OR REPLACE TABLE {definition}"))?;
        self.kept.insert(name, definition);
        Ok(())
    }
}

/// The column's distinct values, or `None` if there are too many.
fn keys(connection: &Connection, table: &str, column: &str) -> Result<Option<Vec<String>>, Failure> {
    let (table, column) = (view::quoted(table), view::quoted(column));
    let rows: u64 = connection.query_row(&format!("SELECT count(*) FROM {table}"), [], |row| row.get(0))?;
    if rows > MAX_KEYS_ROWS {
        return Ok(None);
    }
    let sql = format!("SELECT DISTINCT CAST({column} AS VARCHAR) FROM {table} WHERE {column} IS NOT NULL");
    let mut statement = connection.prepare(&sql)?;
    let mut rows = statement.query([])?;
    let (mut keys, mut bytes) = (Vec::new(), 0);
    while let Some(row) = rows.next()? {
        let key: String = row.get(0)?;
        bytes += key.len() + 1;
        if bytes > MAX_KEYS_BYTES {
            return Ok(None);
        }
        keys.push(key);
    }
    Ok(Some(keys))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{Int64Array, RecordBatch};
    use raftduck_model::{Column, ColumnType, SchemaVersion, TableId};
    use raftduck_rows::arrow_schema;

    use super::*;
    use crate::store::instance::{self, InstanceLimits};

    #[test]
    fn a_statement_is_planned_before_its_rows_are_there() {
        let connection = instance::open(&InstanceLimits { memory_bytes: 256 << 20, threads: 1, spill: None }).unwrap();
        let column = Column { name: "a".into(), kind: ColumnType::BigInt, nullable: true, default: None };
        let table =
            Table { id: TableId(1), name: "t".into(), version: SchemaVersion(1), columns: vec![column], key: None };
        let rows = Int64Array::from_iter_values([2, 3]);
        let rows = RecordBatch::try_new(arrow_schema::of_answer(&table), vec![Arc::new(rows)]).unwrap();
        let mut numbered = 0_u32.to_le_bytes().to_vec();
        numbered.extend_from_slice(&batch::encode(&rows).unwrap());
        let table = serde_json::to_vec(&table).unwrap();
        let (announced, sent) = ((request_tag::TABLE, table.as_slice()), (request_tag::ROWS, numbered.as_slice()));
        let [plan, run] = [request_tag::PLAN, request_tag::RUN].map(|tag| (tag, b"".as_slice()));

        let mut tables = StatementTables::new(&connection);
        for (frames, is_planned) in [
            ([announced, plan, sent, run], true),
            // The plan could be for another table of this name, from an earlier statement.
            ([plan, announced, sent, run], false),
        ] {
            let mut input = Vec::new();
            frames.iter().for_each(|(tag, bytes)| write_frame(&mut input, *tag, bytes).unwrap());
            let sql = "SELECT sum(a)::BIGINT FROM t";
            let (loaded, planned) = tables.load(sql, &mut input.as_slice(), &mut std::io::sink()).unwrap();
            assert!(matches!(loaded, LoadedRows::InTransaction));
            assert_eq!(planned.is_some(), is_planned);
            if let Some(Prepared { mut statement, .. }) = planned {
                assert_eq!(statement.query_row([], |row| row.get::<_, i64>(0)).unwrap(), 5);
            }
            tables.clear(loaded).unwrap();
        }
    }
}
