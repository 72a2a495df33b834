//! Deletes a partition's rows by their ids, or gives them tombstones.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, UInt32Array, UInt64Array};
use duckdb::{Connection, params_from_iter};
use raftduck_model::{PartitionId, RowIds, Slot, Stamp, TableId};

use super::sort_hint::SortHint;
use crate::apply::insert::{FUNCTION, with_rows};
use crate::apply::padding;
use crate::apply::sweep::HAS_TOMBSTONE;
use crate::fault::Fault;
use crate::past;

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

    /// Copies the rows to the past table, with their padding if `is_padded`. `deleted_by` has the `_idx` of the write that
    /// deletes each listed row, in their order, or one for all spans.
    pub(super) fn copy_to_past(
        self,
        connection: &Connection,
        deleted_by: &[u64],
        is_padded: bool,
    ) -> Result<(), Fault> {
        let (live, past, part) = (self.table.physical_name(), past::name(self.table), self.part);
        let parts =
            if is_padded { format!("IN ({part}, {})", padding::partition_of(part)) } else { format!("= {part}") };
        let copy = |deleted_by: &str, rest: &str| {
            format!(
                "INSERT INTO store.main.{past} SELECT {} FROM store.main.{live} AS t {rest}",
                past::columns(deleted_by)
            )
        };
        if let Some((spans, all)) = self.rows.span_condition().zip(deleted_by.first()) {
            connection.execute(&copy(&all.to_string(), &format!("WHERE _part {parts} AND {spans}")), [])?;
        } else if let Some(entries) = entry_condition(self.rows) {
            let join = format!("JOIN {FUNCTION}() AS gone ON _idx = gone.c0 AND _ord = gone.c1");
            let sql = copy("gone.c2", &format!("{join} WHERE _part {parts} AND ({entries})"));
            let writes: ArrayRef = Arc::new(UInt64Array::from(deleted_by.to_vec()));
            let rows = RecordBatch::try_from_iter(self.ids().into_iter().chain([("del", writes)]))?;
            with_rows(&rows, || connection.execute(&sql, []))??;
        }
        Ok(())
    }

    /// The `_idx` of the writes from a stamp on that have deleted some of the rows.
    pub(super) fn earlier_deletions(self, connection: &Connection, since: Stamp) -> Result<Vec<u64>, Fault> {
        let rows = self.rows.span_condition().unwrap_or_else(|| format!("(_idx, _ord) IN (FROM {FUNCTION}())"));
        let (past, part, since) = (past::name(self.table), self.part, since.row_index(Slot::NONE));
        let sql =
            format!("SELECT DISTINCT _del FROM store.main.{past} WHERE _part = {part} AND _del >= {since} AND {rows}");
        let find = || connection.prepare(&sql)?.query_map([], |row| row.get(0))?.collect();
        Ok(with_rows(&RecordBatch::try_from_iter(self.ids())?, find)??)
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
        let ids = RecordBatch::try_from_iter(self.ids())?;
        Ok(with_rows(&ids, || connection.execute(sql, params_from_iter(parameters)))??)
    }

    fn ids(self) -> [(&'static str, ArrayRef); 2] {
        let (entries, places): (Vec<u64>, Vec<u32>) = self.rows.iter().unzip();
        [("idx", Arc::new(UInt64Array::from(entries))), ("ord", Arc::new(UInt32Array::from(places)))]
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
