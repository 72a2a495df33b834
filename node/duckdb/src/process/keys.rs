//! The distinct values of a column, without NULL, by which stores filter the rows of another table.

use arrow::array::{ArrayRef, RecordBatch, UInt64Array};
use arrow::compute::{concat_batches, take};
use arrow::error::ArrowError;
use arrow::row::{RowConverter, SortField};
use bytes::Bytes;
use duckdb::Connection;
use raftduck_model::Table;
use raftduck_rows::{arrow_schema, batch};

use super::parent::MAX_KEYS_BYTES;
use super::{ChildError, broken};
use crate::sql::quoted;

/// The distinct values of a table with more rows than this are not computed: that takes as long as it may save.
const MAX_ROWS: u64 = 500_000;

/// What is kept of a table's rows to find its keys.
#[derive(Default)]
pub(super) struct KeySource {
    count: u64,
    unpacked_bytes: usize,
    /// All encoded rows, unless [`Self::needs_duckdb`].
    rows: Vec<Bytes>,
}

impl KeySource {
    pub(crate) fn add(&mut self, rows: &Bytes) -> Result<(), ChildError> {
        self.count += batch::row_count(rows).map_err(broken)?;
        self.unpacked_bytes += batch::unpacked_bytes(rows).map_err(broken)?;
        self.rows.push(rows.clone());
        if self.needs_duckdb() {
            self.rows.clear();
        }
        Ok(())
    }

    pub(crate) fn rows(&self) -> usize {
        usize::try_from(self.count).unwrap_or(usize::MAX)
    }

    /// Whether the rows are too many to be kept here. For few, DuckDB would take far longer to plan than to read them,
    /// and a query may wait for the keys of several tables in a row.
    pub(crate) fn needs_duckdb(&self) -> bool {
        self.unpacked_bytes > MAX_KEYS_BYTES
    }

    /// A column's distinct values as an encoded batch, or `None` if there are too many.
    pub(crate) fn distinct(
        &self,
        connection: &Connection,
        table: &Table,
        column: &str,
    ) -> Result<Option<Bytes>, ChildError> {
        let keys = if self.count > MAX_ROWS {
            None
        } else if self.needs_duckdb() {
            of_table(connection, &table.name, column)?
        } else {
            let (place, _) = table.column(column).ok_or_else(|| broken("keys of an unknown column are wanted"))?;
            Some(of_rows(table, place, &self.rows)?)
        };
        keys.map(|keys| batch::encode(&keys).map_err(broken)).transpose()
    }
}

/// Those of a table or view in DuckDB. `None` as soon as they exceed [`MAX_KEYS_BYTES`].
fn of_table(connection: &Connection, table: &str, column: &str) -> Result<Option<RecordBatch>, ChildError> {
    let (table, column) = (quoted(table), quoted(column));
    let mut statement = connection.prepare(&format!("SELECT DISTINCT {column} FROM {table} WHERE {column} NOTNULL"))?;
    let batches = statement.stream_arrow([])?;
    let (schema, mut keys, mut bytes) = (batches.get_schema(), Vec::new(), 0);
    for values in batches {
        let values = values?;
        bytes += batch::value_bytes(&values);
        if bytes > MAX_KEYS_BYTES {
            return Ok(None);
        }
        keys.push(values);
    }
    concat_batches(&schema, &keys).map(Some).map_err(broken)
}

/// Those of the column at `place` in a table's encoded rows.
fn of_rows(table: &Table, place: usize, rows: &[Bytes]) -> Result<RecordBatch, ChildError> {
    let all = arrow_schema::of_answer(table);
    let column = |rows: &Bytes| batch::decode(rows.clone(), &all).map_err(broken)?.project(&[place]).map_err(broken);
    let pieces = rows.iter().map(column).collect::<Result<Vec<_>, _>>()?;
    let values = concat_batches(&all.project(&[place]).map_err(broken)?.into(), &pieces).map_err(broken)?;
    let keys = values.columns().iter().map(distinct).collect::<Result<_, _>>().map_err(broken)?;
    RecordBatch::try_new(values.schema(), keys).map_err(broken)
}

/// In order, so that stores recognise the same keys, however the rows have arrived.
fn distinct(values: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    // Arrow's sort kernels are compiled without optimization.
    let converter = RowConverter::new(vec![SortField::new(values.data_type().clone())])?;
    let keys = converter.convert_columns(std::slice::from_ref(values))?;
    let keys = keys.iter().map(|key| (prefix(key.data()), key));
    let mut sorted: Vec<_> = keys.zip(0..).filter(|(_, row)| values.is_valid(*row as usize)).collect();
    sorted.sort_unstable();
    sorted.dedup_by_key(|(key, _)| *key);
    take(values, &UInt64Array::from_iter_values(sorted.into_iter().map(|(_, row)| row)), None)
}

/// A number that compares as the first bytes of a key do, but several times as fast.
fn prefix(key: &[u8]) -> u128 {
    u128::from_be_bytes(std::array::from_fn(|place| key.get(place).copied().unwrap_or(0)))
}
