//! Finds or deletes a table's rows by their primary keys, with a join. DuckDB's index would have to fit into memory,
//! and is written anew by each checkpoint. Ours says which rows the join has to read.
//!
//! The join does not compare partitions: a key includes the partition key, and padding rows have no key.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, UInt32Array, UInt64Array};
use arrow::datatypes::{Field, Schema};
use duckdb::Connection;
use raftduck_duckdb::Fault;
use raftduck_duckdb::insert::{FUNCTION, local_fault, with_rows};
use raftduck_model::{PartitionId, Slot, Stamp, Table};

use crate::apply::catalog::physical_column;
use crate::apply::conflicts::RowId;
use crate::expression_columns::ExpressionColumns;
use crate::index::key_set::KeySet;
use crate::index::probe::MAX_KEYS;
use crate::past;
use crate::query::view::partition_filter;
use crate::scan::Scan;
use crate::store::shared::Shared;
use crate::table_rows::{STORED_COLUMNS, TableRows};

/// Primary keys, and where their rows may be.
pub(super) struct SoughtKeys {
    table: Arc<Table>,
    pub keys: RecordBatch,
    stored: TableRows,
    /// The conditions for the live rows to read, each in a scan of its own.
    scans: Vec<String>,
}

impl SoughtKeys {
    /// `parts` has each key's partition.
    pub(super) fn new(
        shared: &Shared,
        connection: &Connection,
        table: &Arc<Table>,
        keys: RecordBatch,
        parts: &[PartitionId],
    ) -> Result<Self, Fault> {
        let stored = shared.table_rows(table.id, Vec::from_iter(BTreeSet::from_iter(parts.iter().copied())));
        let index = shared
            .indexes
            .of(table, &ExpressionColumns::default())
            .into_iter()
            .find(|index| index.key == table.primary_key);
        let mut probe = None;
        if let Some(index) = index.filter(|index| parts.len() <= MAX_KEYS && shared.has_scattered_keys(index)) {
            let numbered =
                with_column(&keys, Arc::new(UInt32Array::from_iter_values(parts.iter().map(|part| part.0))))?;
            let (rows, part) = (Scan::of(format!("{FUNCTION}() AS n")), format!("n.c{}", keys.num_columns()));
            let sets = with_rows(&numbered, || KeySet::read(connection, rows, &typed_key(table), &part))?
                .map_err(local_fault)?;
            probe = shared.probe(&index, sets.iter().map(|(part, keys)| (PartitionId(*part as u32), keys)));
        }
        // The partitions of one statement reach a store in several transactions, and each would read the whole table.
        let labels = Vec::from_iter(stored.parts.iter().flat_map(|part| stored.aliases.labels(*part)));
        let scans =
            probe.map_or_else(|| vec![partition_filter(&labels)], |probe| probe.conditions(shared, &stored.parts));
        Ok(Self { table: Arc::clone(table), keys, stored, scans })
    }

    /// For each key, the row that has it.
    pub(super) fn find(&self, connection: &Connection) -> Result<Vec<Option<RowId>>, Fault> {
        let mut found = vec![None; self.keys.num_rows()];
        for condition in &self.scans {
            for (position, row) in self.join(connection, "_idx", self.stored.live().filter(condition))? {
                found[position] = Some(row);
            }
        }
        Ok(found)
    }

    /// The positions of the keys whose rows were deleted from a stamp on, each with the `_idx` of that write.
    pub(super) fn find_deleted(&self, connection: &Connection, since: Stamp) -> Result<Vec<(usize, u64)>, Fault> {
        let since = since.row_index(Slot::NONE);
        let Some(deleted) = self.stored.deleted(since) else { return Ok(Vec::new()) };
        let found = self.join(connection, "_del", deleted.filter(format!("_del >= {since}")))?;
        Ok(found.into_iter().map(|(position, (deleted_by, _))| (position, deleted_by)).collect())
    }

    /// Whether a row with one of the keys was written or deleted from a stamp on.
    pub(super) fn are_changed(&self, connection: &Connection, since: Stamp) -> Result<bool, Fault> {
        let since = since.row_index(Slot::NONE);
        let written = self.scans.iter().map(|scan| self.stored.live().filter(scan).filter(format!("_idx >= {since}")));
        let deleted = self.stored.deleted(since).map(|rows| rows.filter(format!("_del >= {since}")));
        let changed = Vec::from_iter(written.chain(deleted).map(|rows| rows.select(STORED_COLUMNS)));
        Ok(!changed.is_empty() && !self.join(connection, "_idx", Scan::union(changed))?.is_empty())
    }

    /// The position of each key that a row has, with that row's `column` and `_ord`.
    fn join(&self, connection: &Connection, column: &str, rows: Scan) -> Result<Vec<(usize, RowId)>, Fault> {
        let (last, same_key, rows) = (self.keys.num_columns(), same_key(&self.table), rows.select("*"));
        let sql = format!("SELECT n.c{last}, {column}, _ord FROM ({rows}) AS t JOIN {FUNCTION}() AS n ON {same_key}");
        let positions = Arc::new(UInt32Array::from_iter_values(0..self.keys.num_rows() as u32));
        with_rows(&with_column(&self.keys, positions)?, || {
            let mut statement = connection.prepare(&sql)?;
            statement.query_map([], |row| Ok((row.get::<_, u32>(0)? as usize, (row.get(1)?, row.get(2)?))))?.collect()
        })?
        .map_err(local_fault)
    }

    /// Deletes the rows that have the keys, and returns their number. With the `_idx` of each key's write, they move to the
    /// past table.
    pub(super) fn delete(&self, connection: &Connection, writes: Option<&[u64]>) -> Result<usize, Fault> {
        let (same_key, write) = (same_key(&self.table), format!("c{}", self.keys.num_columns()));
        let keys =
            writes.map(|writes| with_column(&self.keys, Arc::new(UInt64Array::from(writes.to_vec())))).transpose()?;
        // Of several writes of a key, the first deletes the stored row.
        let firsts = format!("SELECT * EXCLUDE ({write}), min({write}) AS write FROM {FUNCTION}() GROUP BY ALL");
        let delete = |condition: &String| {
            let rows = Scan::of(format!("{} AS t USING {FUNCTION}() AS n", self.stored.file())).filter(&same_key);
            let mut sql = format!("DELETE FROM {}", rows.filter(condition).filter_all(self.stored.not_hidden()));
            if keys.is_some() {
                sql = format!(
                    "{} FROM deleted AS t JOIN ({firsts}) AS n ON {same_key}",
                    past::moving(self.table.id, &sql, "n.write")
                );
            }
            with_rows(keys.as_ref().unwrap_or(&self.keys), || connection.execute(&sql, []))?.map_err(local_fault)
        };
        self.scans.iter().map(delete).sum()
    }
}

fn with_column(keys: &RecordBatch, column: ArrayRef) -> Result<RecordBatch, Fault> {
    let (mut fields, mut columns) = (keys.schema().fields().to_vec(), keys.columns().to_vec());
    fields.push(Arc::new(Field::new("", column.data_type().clone(), false)));
    columns.push(column);
    Ok(RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)?)
}

/// The columns of the keys `n`, with the types of the table's.
fn typed_key(table: &Table) -> Vec<String> {
    let cast = |(place, position): (usize, usize)| format!("CAST(n.c{place} AS {})", table.columns[position].kind);
    table.primary_key_positions().into_iter().enumerate().map(cast).collect()
}

fn same_key(table: &Table) -> String {
    let equal = |(position, value)| format!("t.{} = {value}", physical_column(table, position));
    Vec::from_iter(table.primary_key_positions().into_iter().zip(typed_key(table)).map(equal)).join(" AND ")
}
