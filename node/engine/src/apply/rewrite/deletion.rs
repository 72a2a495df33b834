//! Deletes rows by their ids, copies them to the past table, or gives them tombstones.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, UInt32Array, UInt64Array};
use duckdb::{Connection, params_from_iter};
use raftduck_duckdb::Fault;
use raftduck_duckdb::insert::{FUNCTION, with_rows};
use raftduck_model::{PartitionId, RowIds, Slot, Stamp, TableId};

use super::sort_hint::SortHint;
use crate::apply::conflicts::RowId;
use crate::apply::padding::{self, PADDING};
use crate::past;
use crate::scan::Scan;
use crate::store::shared::Shared;
use crate::table_rows::TableRows;

/// The most ranges of entries that a scan for listed rows is limited to: for each partition, and in all.
const PARTITION_RANGES: usize = 4;
const MAX_RANGES: usize = 16;

/// A row to delete, and the `_idx` of the write that deletes it.
pub(super) type ListedRow = (PartitionId, RowId, u64);

/// Rows of one table. Each statement scans it, so those of all partitions are best deleted together.
pub(super) struct Deletion {
    stored: TableRows,
    /// Selects the rows within their partitions.
    condition: String,
    /// The SQL for the `_idx` of the write that deletes a row.
    deleted_by: String,
    /// What the SQL reads as `gone`.
    listed: Option<RecordBatch>,
    rows: usize,
    is_spanned: bool,
}

/// Which rows of a deletion a statement is about.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Rows,
    Padding,
    Both,
}

#[derive(Clone, Copy)]
pub(super) struct TableShape {
    pub has_past: bool,
    pub has_padding: bool,
    pub columns: usize,
}

impl Deletion {
    /// None if the ids are no spans.
    pub(super) fn of_spans(
        shared: &Shared,
        table: TableId,
        part: PartitionId,
        ids: &RowIds,
        deleted_by: u64,
    ) -> Option<Self> {
        let (condition, deleted_by, stored) =
            (ids.span_condition()?, deleted_by.to_string(), shared.table_rows(table, [part]));
        Some(Self { stored, condition, deleted_by, listed: None, rows: ids.rows(), is_spanned: true })
    }

    /// The rows are sorted, and each is there once. None without rows.
    pub(super) fn of_listed(shared: &Shared, table: TableId, rows: &[ListedRow]) -> Result<Option<Self>, Fault> {
        let mut parts: Vec<_> = rows.iter().map(|(part, ..)| *part).collect();
        parts.dedup();
        let (condition, deleted_by, listed) = match rows {
            [] => return Ok(None),
            // To plan the join would take longer than all the rest.
            [(_, (index, place), by)] => (format!("_idx = {index} AND _ord = {place}"), by.to_string(), None),
            _ => {
                let ranges = (PARTITION_RANGES * parts.len()).min(MAX_RANGES);
                let entries = entry_condition(rows.iter().map(|(_, (index, _), _)| *index).collect(), ranges);
                let mut condition = format!("({entries}) AND _idx = gone.c1 AND _ord = gone.c2");
                if parts.len() > 1 {
                    let owner = shared.aliases().owner_sql(&format!("(_part & {}::UINTEGER)", !PADDING));
                    condition += &format!(" AND {owner} = gone.c0");
                }
                (condition, "gone.c3".to_owned(), Some(columns(rows)?))
            }
        };
        let stored = shared.table_rows(table, parts);
        Ok(Some(Self { stored, condition, deleted_by, listed, rows: rows.len(), is_spanned: false }))
    }

    /// Deletes the rows, and returns how many existed. A wrong hint only costs time.
    pub(super) fn delete(
        &self,
        connection: &Connection,
        shape: TableShape,
        hint: Option<&SortHint>,
    ) -> Result<usize, Fault> {
        let mut found = 0;
        // Padding has no values, and has to be copied together with its row.
        if hint.is_some() && !(shape.has_past && shape.has_padding) {
            found += self.delete_rows(connection, shape, hint)?;
        }
        if found < self.rows {
            found += self.delete_rows(connection, shape, None)?;
        }
        if shape.has_padding {
            self.execute(connection, &self.delete_sql(Kind::Padding, None), None)?;
        }
        Ok(found)
    }

    fn delete_rows(&self, connection: &Connection, shape: TableShape, hint: Option<&SortHint>) -> Result<usize, Fault> {
        let delete = self.delete_sql(Kind::Rows, hint);
        // Spans need no join, so to scan them twice is faster than RETURNING.
        if !self.is_spanned && shape.has_past && !shape.has_padding && past::can_move(self.rows, shape.columns) {
            let (moved, rows) = (past::moving(self.stored.table, &delete, &self.deleted_by), self.joined("deleted"));
            return self.execute(
                connection,
                &format!("{moved} FROM {}", rows.filter(self.filter(Kind::Rows, None))),
                hint,
            );
        }
        self.copy_to_past(connection, shape, hint)?;
        self.execute(connection, &delete, hint)
    }

    fn delete_sql(&self, kind: Kind, hint: Option<&SortHint>) -> String {
        let using = if self.listed.is_some() { format!("USING {FUNCTION}() AS gone") } else { String::new() };
        format!("DELETE FROM {}", self.live_in(Scan::of(format!("{} AS t {using}", self.stored.file())), kind, hint))
    }

    /// Writes a tombstone for each row, and returns how many existed. They are deleted later: see
    /// [`crate::apply::Applier::sweep_tombstones`].
    pub(super) fn write_tombstones(&self, connection: &Connection, shape: TableShape) -> Result<usize, Fault> {
        self.copy_to_past(connection, shape, None)?;
        let (table, rows) = (self.stored.table.0, self.live(Kind::Rows, None));
        let tombstones = rows.select(format!("_part, {table}, _idx, _ord"));
        self.execute(connection, &format!("INSERT INTO store.main.gone {tombstones}"), None)
    }

    fn copy_to_past(&self, connection: &Connection, shape: TableShape, hint: Option<&SortHint>) -> Result<(), Fault> {
        if shape.has_past {
            let (past, columns) = (past::name(self.stored.table), past::columns(&self.deleted_by));
            let rows = self.live(if shape.has_padding { Kind::Both } else { Kind::Rows }, hint);
            self.execute(connection, &format!("INSERT INTO store.main.{past} {}", rows.select(columns)), hint)?;
        }
        Ok(())
    }

    /// The `_idx` of the writes from a stamp on that have deleted some of the rows.
    pub(super) fn earlier_deletions(&self, connection: &Connection, since: Stamp) -> Result<Vec<u64>, Fault> {
        let since = since.row_index(Slot::NONE);
        let Some(deleted) = self.stored.deleted(since) else { return Ok(Vec::new()) };
        let rows = self.joined(&deleted.to_string()).filter(self.filter(Kind::Rows, None));
        let sql = rows.filter(format!("_del >= {since}")).select("DISTINCT _del");
        self.with_listed(|| connection.prepare(&sql)?.query_map([], |row| row.get(0))?.collect())
    }

    /// How many of the rows exist.
    pub(super) fn count(&self, connection: &Connection) -> Result<u64, Fault> {
        // For `count(*)`, DuckDB would first try to answer from statistics, which takes ten times as long as to skip by them.
        self.aggregate(connection, "coalesce(sum(1), 0)::UBIGINT")
    }

    /// The number of row groups that have some of the rows, if all groups are full.
    pub(super) fn row_groups(&self, connection: &Connection, group_rows: u64) -> Result<u64, Fault> {
        self.aggregate(connection, &format!("count(DISTINCT t.rowid // {group_rows})"))
    }

    fn aggregate(&self, connection: &Connection, aggregate: &str) -> Result<u64, Fault> {
        let sql = self.live(Kind::Rows, None).select(aggregate);
        self.with_listed(|| connection.query_row(&sql, [], |row| row.get(0)))
    }

    fn live(&self, kind: Kind, hint: Option<&SortHint>) -> Scan {
        self.live_in(self.joined(&self.stored.file()), kind, hint)
    }

    fn live_in(&self, file: Scan, kind: Kind, hint: Option<&SortHint>) -> Scan {
        file.filter(self.filter(kind, hint)).filter_all(self.stored.not_hidden())
    }

    /// A relation as `t`, beside the listed rows.
    fn joined(&self, relation: &str) -> Scan {
        let gone = if self.listed.is_some() { format!(", {FUNCTION}() AS gone") } else { String::new() };
        Scan::of(format!("{relation} AS t{gone}"))
    }

    fn filter(&self, kind: Kind, hint: Option<&SortHint>) -> String {
        let labels = || self.stored.parts.iter().flat_map(|part| self.stored.aliases.labels(*part));
        let rows = labels().filter(|_| kind != Kind::Padding);
        let padding = labels().filter(|_| kind != Kind::Rows).map(padding::partition_of);
        let parts: Vec<_> = rows.chain(padding).map(|part| part.to_string()).collect();
        let hint = hint.map_or(String::new(), |hint| format!(" AND {}", hint.condition));
        format!("_part IN ({}) AND {}{hint}", parts.join(", "), self.condition)
    }

    /// The statement has the hint's condition once.
    fn execute(&self, connection: &Connection, sql: &str, hint: Option<&SortHint>) -> Result<usize, Fault> {
        self.with_listed(|| connection.execute(sql, params_from_iter(hint.iter().flat_map(|hint| &hint.values))))
    }

    fn with_listed<T>(&self, run: impl FnOnce() -> duckdb::Result<T>) -> Result<T, Fault> {
        Ok(match &self.listed {
            Some(listed) => with_rows(listed, run)??,
            None => run()?,
        })
    }
}

fn columns(rows: &[ListedRow]) -> Result<RecordBatch, Fault> {
    let narrow =
        |of: fn(&ListedRow) -> u32| -> ArrayRef { Arc::new(UInt32Array::from_iter_values(rows.iter().map(of))) };
    let wide = |of: fn(&ListedRow) -> u64| -> ArrayRef { Arc::new(UInt64Array::from_iter_values(rows.iter().map(of))) };
    Ok(RecordBatch::try_from_iter([
        ("part", narrow(|(part, ..)| part.0)),
        ("idx", wide(|(_, (index, _), _)| *index)),
        ("ord", narrow(|(_, (_, place), _)| *place)),
        ("del", wide(|(.., deleted_by)| *deleted_by)),
    ])?)
}

/// A condition that covers these entries. It leaves out wide gaps, such as the one before a few rows that arrived late.
fn entry_condition(mut entries: Vec<u64>, most_ranges: usize) -> String {
    entries.dedup();
    entries.sort_unstable();
    let width = entries.last().zip(entries.first()).map_or(0, |(last, first)| last - first);
    let ranges = entries.chunk_by(|one, next| next - one <= width.div_ceil(most_ranges as u64));
    let ranges = ranges.map(|range| format!("_idx BETWEEN {} AND {}", range[0], range[range.len() - 1]));
    ranges.collect::<Vec<_>>().join(" OR ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_wide_gaps_between_entries_are_left_out() {
        let of = |entries: &[u64]| entry_condition(entries.to_vec(), 4);
        assert_eq!(of(&[7]), "_idx BETWEEN 7 AND 7");
        assert_eq!(of(&[10, 30, 50, 20, 40]), "_idx BETWEEN 10 AND 50");
        assert_eq!(of(&[10, 20, 900]), "_idx BETWEEN 10 AND 20 OR _idx BETWEEN 900 AND 900");
    }
}
