//! Deletes a partition's rows by their ids, or gives them tombstones.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, UInt32Array, UInt64Array};
use duckdb::{Connection, params_from_iter};
use raftduck_model::{PartitionId, RowIds, TableId};

use super::sort_hint::SortHint;
use crate::apply::insert::{FUNCTION, with_rows};
use crate::apply::sweep::HAS_TOMBSTONE;
use crate::fault::Fault;

/// The most ranges of entries that a scan for listed rows is limited to.
const MAX_RANGES: u64 = 4;

#[derive(Clone, Copy)]
pub(super) struct Deletion<'a> {
    pub part: PartitionId,
    pub table: TableId,
    pub rows: &'a RowIds,
}

impl Deletion<'_> {
    /// Deletes the rows, and returns how many existed. A wrong hint only costs time.
    pub(super) fn delete(self, connection: &Connection, hint: Option<&SortHint>) -> Result<usize, Fault> {
        if let Some(rows) = self.span_rows() {
            return Ok(connection.execute(&format!("DELETE {rows}"), [])?);
        }
        let Some(entries) = entry_condition(self.rows) else { return Ok(0) };
        let (name, part) = (self.table.physical_name(), self.part);
        let delete = format!(
            "DELETE FROM store.main.{name} AS t USING {FUNCTION}() AS gone
             WHERE _part = {part} AND ({entries}) AND _idx = gone.c0 AND _ord = gone.c1"
        );
        let mut found = 0;
        if let Some(SortHint { condition, values }) = hint {
            found += self.execute(connection, &format!("{delete} AND {condition}"), values)?;
        }
        if found < self.rows.rows() {
            found += self.execute(connection, &delete, &[])?;
        }
        Ok(found)
    }

    /// Writes a tombstone for each row, and returns how many of the rows exist. They are deleted later: see
    /// [`crate::apply::Applier::sweep_tombstones`].
    pub(super) fn write_tombstones(self, connection: &Connection) -> Result<usize, Fault> {
        let Self { part, table, .. } = self;
        if let Some(rows) = self.span_rows() {
            let insert = format!("INSERT INTO store.main.gone SELECT _part, {}, _idx, _ord {rows}", table.0);
            return Ok(connection.execute(&insert, [])?);
        }
        let insert = format!("INSERT INTO store.main.gone SELECT {}, {}, * FROM {FUNCTION}()", part.0, table.0);
        self.execute(connection, &insert, &[])?;
        let (table, part) = (table.physical_name(), part.0);
        let count = format!("SELECT count(*) FROM store.main.{table} WHERE _part = {part} AND {HAS_TOMBSTONE}");
        Ok(connection.query_row(&count, [], |row| row.get::<_, u64>(0))? as usize)
    }

    /// The clauses FROM and WHERE for the rows of spans. None if the rows are listed.
    pub(super) fn span_rows(self) -> Option<String> {
        let (name, spans) = (self.table.physical_name(), self.rows.span_condition()?);
        Some(format!("FROM store.main.{name} WHERE _part = {} AND {spans}", self.part))
    }

    /// Runs a statement for which [`FUNCTION`] returns the entry and the position of each listed row.
    fn execute(self, connection: &Connection, sql: &str, parameters: &[String]) -> Result<usize, Fault> {
        let (entries, places): (Vec<u64>, Vec<u32>) = self.rows.iter().unzip();
        let ids: [ArrayRef; 2] = [Arc::new(UInt64Array::from(entries)), Arc::new(UInt32Array::from(places))];
        let columns = ["idx", "ord"].into_iter().zip(ids);
        Ok(with_rows(&RecordBatch::try_from_iter(columns)?, || connection.execute(sql, params_from_iter(parameters)))??)
    }
}

/// A condition that covers the entries of the listed rows. It leaves out wide gaps, such as the one before a few rows
/// that arrived late. None if there are no rows.
fn entry_condition(rows: &RowIds) -> Option<String> {
    let runs = rows.runs();
    let max_gap = (runs.last()?.index - runs.first()?.index).div_ceil(MAX_RANGES);
    let ranges = runs.chunk_by(|one, next| next.index - one.index <= max_gap);
    let ranges = ranges.map(|runs| format!("_idx BETWEEN {} AND {}", runs[0].index, runs[runs.len() - 1].index));
    Some(ranges.collect::<Vec<_>>().join(" OR "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_wide_gaps_between_entries_are_left_out() {
        let of = |entries: &[u64]| entry_condition(&RowIds::new(entries.iter().map(|index| (*index, 0)).collect()));
        assert_eq!(of(&[]), None);
        assert_eq!(of(&[7]).unwrap(), "_idx BETWEEN 7 AND 7");
        assert_eq!(of(&[10, 20, 30, 40, 50]).unwrap(), "_idx BETWEEN 10 AND 50");
        assert_eq!(of(&[10, 20, 900]).unwrap(), "_idx BETWEEN 10 AND 20 OR _idx BETWEEN 900 AND 900");
    }
}
