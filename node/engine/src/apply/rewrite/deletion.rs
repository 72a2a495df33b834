//! Deletes a partition's rows by their ids, or gives them tombstones.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, UInt32Array, UInt64Array};
use arrow::util::display::array_value_to_string;
use duckdb::{Connection, params_from_iter};
use raftduck_model::{ColumnId, ColumnType, PartitionId, RowIds, TableId};

use crate::apply::catalog::{PhysicalTable, physical_column};
use crate::apply::decode::EncodedRows;
use crate::apply::insert::{FUNCTION, with_rows};
use crate::apply::sweep::HAS_TOMBSTONE;
use crate::fault::Fault;

/// Larger rows are not decoded once more for a [`SortHint`].
const MAX_HINT_BYTES: usize = 1 << 20;

#[derive(Clone, Copy)]
pub(super) struct Deletion<'a> {
    pub part: PartitionId,
    pub table: TableId,
    pub rows: &'a RowIds,
}

/// The value that deleted rows probably have in the first column of the sort key. Ids say little about where sorted rows
/// lie, but with this value DuckDB skips most row groups.
pub(super) struct SortHint {
    /// Has the value as its parameter. As a condition of the join, it would exclude row groups, but no rows in them.
    condition: String,
    value: String,
}

impl SortHint {
    /// The value that all of these replacements have in `column`, if there is one. An UPDATE rarely changes it.
    pub(super) fn of(replacements: &EncodedRows, physical: &PhysicalTable, column: ColumnId) -> Option<Self> {
        let table = &physical.definition;
        let position = table.position_of(column)?;
        let kind = &table.columns.get(position)?.kind;
        let is_simple = kind.is_integer() || matches!(kind, ColumnType::Varchar | ColumnType::Uuid);
        if !is_simple || replacements.version != table.version || replacements.bytes > MAX_HINT_BYTES {
            return None;
        }
        let values = Arc::clone(replacements.read(physical).ok()?.columns().get(position)?);
        let others = values.len().checked_sub(1)?;
        let condition = format!("t.{} = TRY_CAST(? AS {kind})", physical_column(table, position));
        let value = array_value_to_string(&values, 0).ok()?;
        (*values.slice(0, others) == *values.slice(1, others)).then_some(Self { condition, value })
    }
}

impl Deletion<'_> {
    /// Deletes the rows, and returns how many existed. A wrong hint only costs time.
    pub(super) fn delete(self, connection: &Connection, hint: Option<&SortHint>) -> Result<usize, Fault> {
        if let Some(rows) = self.span_rows() {
            return Ok(connection.execute(&format!("DELETE {rows}"), [])?);
        }
        let (Some(first), Some(last)) = (self.rows.runs().first(), self.rows.runs().last()) else { return Ok(0) };
        let (name, part, first, last) = (self.table.physical_name(), self.part, first.index, last.index);
        let delete = format!(
            "DELETE FROM store.main.{name} AS t USING {FUNCTION}() AS gone
             WHERE _part = {part} AND _idx BETWEEN {first} AND {last} AND _idx = gone.c0 AND _ord = gone.c1"
        );
        let mut found = 0;
        if let Some(SortHint { condition, value }) = hint {
            found += self.execute(connection, &format!("{delete} AND {condition}"), Some(value))?;
        }
        if found < self.rows.rows() {
            found += self.execute(connection, &delete, None)?;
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
        self.execute(connection, &insert, None)?;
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
    fn execute(self, connection: &Connection, sql: &str, parameter: Option<&str>) -> Result<usize, Fault> {
        let (entries, places): (Vec<u64>, Vec<u32>) = self.rows.iter().unzip();
        let ids: [ArrayRef; 2] = [Arc::new(UInt64Array::from(entries)), Arc::new(UInt32Array::from(places))];
        let columns = ["idx", "ord"].into_iter().zip(ids);
        Ok(with_rows(&RecordBatch::try_from_iter(columns)?, || connection.execute(sql, params_from_iter(parameter)))??)
    }
}
