//! Padding rows after rows with long values.
//!
//! DuckDB reads and writes 2,048 rows at a time, whatever their size. If each of them has a text of 200 KB, they need
//! more than the memory of a small store. Then the next checkpoint fails, and DuckDB refuses all further work: a few
//! thousand such rows stopped every store that had them. So a long row is followed by padding rows, one for each
//! further [`SHARE`] of its size, and any 2,048 rows fit into memory. Padding rows take no space in the file, since all
//! their values are equal.
//!
//! A padding row has the `_idx` and `_ord` of its row, so that both are deleted together. Its partition number is one
//! that no query reads: see [`PADDING`].

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch, UInt32Array};
use arrow::compute::take;
use arrow::datatypes::{DataType, Field, Schema, UInt32Type};
use arrow::error::ArrowError;
use duckdb::Connection;
use parking_lot::Mutex;
use raftduck_duckdb::Fault;
use raftduck_model::{Feature, PartitionId, TableId};
use raftduck_rows::size::bytes_of;

use crate::relation::Relation;

/// The most bytes that 2,048 rows take together, not counting the last one.
const VECTOR_BYTES: usize = 32 << 20;
/// The size above which a row is long and gets padding.
pub(crate) const SHARE: usize = VECTOR_BYTES / 2_048;

/// The bit that marks padding rows in their partition number. Numbers of real partitions do not have it.
pub(crate) const PADDING: u32 = 1 << 31;

/// The partition number of the padding rows of `part`.
pub(crate) fn partition_of(part: PartitionId) -> PartitionId {
    PartitionId(part.0 | PADDING)
}

/// The tables that have padding rows, and whether more may be written.
#[derive(Debug, Default)]
pub(crate) struct PaddedTables {
    pub level: AtomicU32,
    tables: Mutex<BTreeSet<TableId>>,
}

impl PaddedTables {
    /// For a cluster of this level. No table has padding rows yet.
    pub(crate) fn at(level: u32) -> Self {
        Self { level: AtomicU32::new(level), tables: Mutex::default() }
    }

    /// Checks whether the table has padding rows, and remembers it.
    pub(crate) fn look(&self, connection: &Connection, relation: Relation) -> Result<(), Fault> {
        let sql = format!("SELECT EXISTS (FROM store.main.{} WHERE _part >= {PADDING})", relation.name());
        if connection.query_row(&sql, [], |row| row.get(0))? {
            self.tables.lock().insert(relation.table());
        }
        Ok(())
    }

    /// Forgets a physical table that was dropped.
    pub(crate) fn forget(&self, table: TableId) {
        self.tables.lock().remove(&table);
    }

    pub(crate) fn are_in(&self, table: TableId) -> bool {
        self.tables.lock().contains(&table)
    }

    /// Adds padding rows after each long row. The rows begin with so many `hidden` columns.
    pub(crate) fn pad(&self, table: TableId, rows: RecordBatch, hidden: usize) -> Result<RecordBatch, ArrowError> {
        let is_allowed = Feature::Padding.is_at(self.level.load(Relaxed));
        let Some(shares) = is_allowed.then(|| shares(&rows)).flatten() else { return Ok(rows) };
        self.tables.lock().insert(table);
        let runs = || shares.iter().zip(0_u32..);
        let each = UInt32Array::from_iter_values(runs().flat_map(|(shares, row)| std::iter::repeat_n(row, *shares)));
        let first = |(shares, row)| std::iter::once(Some(row)).chain(std::iter::repeat_n(None, shares - 1));
        let only_first = UInt32Array::from_iter(runs().flat_map(|(shares, row)| first((*shares, row))));
        let columns = rows.columns().iter().enumerate().map(|(place, column)| match place {
            0 => {
                let parts = take(column, &each, None)?;
                let parts = parts.as_primitive::<UInt32Type>().values().iter().zip(&only_first);
                let part = |(part, row): (&u32, Option<u32>)| if row.is_some() { *part } else { part | PADDING };
                Ok(Arc::new(UInt32Array::from_iter_values(parts.map(part))) as ArrayRef)
            }
            _ if place < hidden => take(column, &each, None),
            _ => take(column, &only_first, None),
        });
        let schema = rows.schema();
        let fields = schema.fields().iter().map(|field| Field::clone(field).with_nullable(true));
        RecordBatch::try_new(Arc::new(Schema::new(fields.collect::<Vec<_>>())), columns.collect::<Result<_, _>>()?)
    }
}

pub(crate) fn has_long_rows(rows: &RecordBatch) -> bool {
    shares(rows).is_some()
}

/// The number of rows that each row takes with its padding. None if no row is long.
fn shares(rows: &RecordBatch) -> Option<Vec<usize>> {
    let varies = |kind: &DataType| kind.is_nested() || matches!(kind, DataType::Utf8 | DataType::Binary);
    let varying: Vec<_> = rows.columns().iter().filter(|column| varies(column.data_type())).collect();
    let bytes = |places: Range<usize>| varying.iter().map(|column| bytes_of(column, places.clone())).sum::<usize>();
    let longest = |column: &&ArrayRef| match column.data_type() {
        DataType::Utf8 => column.as_string::<i32>().offsets().lengths().max().unwrap_or_default(),
        DataType::Binary => column.as_binary::<i32>().offsets().lengths().max().unwrap_or_default(),
        _ => bytes_of(column, 0..rows.num_rows()),
    };
    if varying.iter().map(longest).sum::<usize>() <= SHARE {
        return None;
    }
    let shares: Vec<usize> = (0..rows.num_rows()).map(|row| bytes(row..row + 1).div_ceil(SHARE).max(1)).collect();
    shares.iter().any(|shares| *shares > 1).then_some(shares)
}

#[cfg(test)]
mod tests {
    use arrow::array::{BooleanArray, ListArray, StringArray, UInt64Array};
    use arrow::datatypes::Int64Type;

    use super::*;

    const TABLE: TableId = TableId(3);

    fn rows(texts: &[&str]) -> RecordBatch {
        let rows = texts.len() as u32;
        RecordBatch::try_from_iter_with_nullable([
            ("_part", Arc::new(UInt32Array::from_value(7, texts.len())) as ArrayRef, false),
            ("_idx", Arc::new(UInt64Array::from_value(9, texts.len())), false),
            ("_ord", Arc::new(UInt32Array::from_iter_values(0..rows)), false),
            ("c0", Arc::new(StringArray::from(texts.to_vec())), true),
            ("c1", Arc::new(BooleanArray::from(vec![true; texts.len()])), true),
        ])
        .unwrap()
    }

    #[test]
    fn a_long_row_is_followed_by_as_many_as_it_has_shares() {
        let (long, longer) = ("x".repeat(SHARE + 1), "y".repeat(3 * SHARE));
        let all = rows(&["a", &long, "b", &longer]);
        let pads = PaddedTables::at(Feature::Padding.level());
        let found = pads.pad(TABLE, all.clone(), 3).unwrap();
        let column = |place: usize| found.column(place).as_primitive::<UInt32Type>().values().to_vec();
        assert_eq!(column(0), [7, 7, 7 | PADDING, 7, 7, 7 | PADDING, 7 | PADDING]);
        assert_eq!(column(2), [0, 1, 1, 2, 3, 3, 3]);
        assert_eq!((found.column(3).null_count(), found.column(4).null_count()), (3, 3));
        assert!(pads.are_in(TABLE));
        assert_eq!(PaddedTables::at(Feature::Padding.level() - 1).pad(TABLE, all.clone(), 3).unwrap(), all);
    }

    #[test]
    fn lists_count_what_is_in_them() {
        let lists =
            ListArray::from_iter_primitive::<Int64Type, _, _>((0..9).map(|row| Some(vec![Some(1); row * 1_000])));
        assert_eq!(bytes_of(&lists, 0..9), 36_000 * 8);
        assert_eq!(bytes_of(&lists.slice(3, 6), 1..2), 4_000 * 8);
        let rows = RecordBatch::try_from_iter([("c0", Arc::new(lists) as ArrayRef)]).unwrap();
        assert_eq!(shares(&rows).unwrap(), [1, 1, 1, 2, 2, 3, 3, 4, 4]);
    }

    #[test]
    fn a_row_is_as_long_as_its_columns_together() {
        let text = || Arc::new(StringArray::from(vec!["x".repeat(10_000)])) as ArrayRef;
        let rows = RecordBatch::try_from_iter((0..20).map(|column| (format!("c{column}"), text()))).unwrap();
        assert_eq!(shares(&rows).unwrap(), [13]);
    }

    #[test]
    fn short_rows_stay_as_they_are() {
        let texts = vec!["some text"; 5_000];
        let (all, pads) = (rows(&texts), PaddedTables::at(Feature::Padding.level()));
        assert_eq!(pads.pad(TABLE, all.clone(), 3).unwrap(), all);
        assert!(!pads.are_in(TABLE));
    }
}
