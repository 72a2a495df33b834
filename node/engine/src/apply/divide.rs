//! Prepares a split: gives the rows that will move the child's number, in short steps between other work.
//!
//! A step covers a range of `_idx` in a table and in its past table, since rows go back and forth between the two. The
//! progress is only in memory: after a restart, the rows that stay are looked at again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use arrow::array::{ArrayRef, AsArray, RecordBatch, UInt32Array, UInt64Array};
use arrow::datatypes::{Int64Type, UInt32Type, UInt64Type};
use duckdb::Connection;
use raftduck_duckdb::Fault;
use raftduck_duckdb::insert::{FUNCTION, with_rows};
use raftduck_duckdb::instance::BLOCK_BYTES;
use raftduck_model::{LogIndex, Split, Table, TableId};
use raftduck_rows::{arrow_schema, keys};

use super::catalog::physical_column;
use super::compaction::row_bytes;
use super::padding::{self, PADDING};
use super::{Applier, write};
use crate::relation::Relation;
use crate::system_tables;
use crate::write_buffer::Scope;

/// The most row groups' worth of rows that one step looks at.
const STEP_GROUPS: u64 = 2;

/// How far each table of a partition is.
pub(super) type Division = BTreeMap<TableId, Progress>;

#[derive(Clone, Copy, Default)]
pub(super) struct Progress {
    /// The lowest `_idx` that is not divided.
    next: u64,
    /// The rows of all entries up to this one are.
    entry: Option<LogIndex>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Divided {
    All,
    Some,
    /// Nothing, until a checkpoint has freed memory.
    NeedsCheckpoint,
}

impl Applier {
    /// Takes steps for a short time, unless that would leave too little memory for entries.
    pub(crate) fn divide_if_room(&mut self, split: Split, upto: LogIndex) -> Result<Divided, Fault> {
        let end = self.step_end();
        loop {
            let is_long =
                self.divisions.get(&split.parent).is_some_and(|tables| tables.values().any(|it| it.entry.is_none()));
            // The last few rows do not wait, since writes may be waiting for the cut.
            if is_long && self.needs_checkpoint()? {
                return Ok(Divided::NeedsCheckpoint);
            }
            let divided = self.divide(split, upto)?;
            if divided == Divided::All || Instant::now() > end {
                return Ok(divided);
            }
        }
    }

    /// Takes a step towards dividing the rows of all entries up to `upto`.
    pub(super) fn divide(&mut self, split: Split, upto: LogIndex) -> Result<Divided, Fault> {
        let (shared, parent) = (Arc::clone(&self.shared), split.parent);
        let state = shared.partitions.get(parent);
        // The partition may have been removed or replaced since the caller has looked.
        if state.applied().last.is_none() || state.0.values.lock().lineage().generation() >= split.number {
            return Ok(Divided::All);
        }
        // A snapshot that arrives builds on the rows as they are. If it fails, the cut divides them.
        if shared.schemas.is_staged(parent) || shared.incoming.lock().contains_key(&parent) {
            return Ok(Divided::All);
        }
        self.add_alias(split)?;
        let division = self.divisions.entry(parent).or_default();
        let progress = |table: TableId| division.get(&table).copied().unwrap_or_default();
        let is_behind = |table: &TableId| progress(*table).entry < Some(state.0.changes.lock().of(*table).min(upto));
        let Some(id) = shared.schemas.tables(parent).into_iter().find(is_behind) else { return Ok(Divided::All) };
        let before = progress(id);
        if self.compactor.is_moving(id) {
            self.finish_relocation()?;
        }
        self.flush(Scope::Rows(id, parent))?;
        let (end, table) = (state.last_row_index(parent), &self.physical_table(id)?.definition);
        let relations: Vec<_> = Relation::all_of(id, &shared.schemas.pasts.read()).collect();
        let limits = Limits {
            group_rows: shared.row_group_rows(),
            bytes: shared.options.run_bytes(),
            groups: (shared.options.memory_bytes / 16 / BLOCK_BYTES) as usize,
        };
        let moved = self.write(|connection, _, _| {
            write::atomically(connection, || {
                let moved = Step { connection, table, split, first: before.next, limits }.run(&relations, end)?;
                shared.check_memory(connection, moved.bytes).map(|()| moved)
            })
        })?;
        if moved.rows > 0 {
            shared.force_memory_check();
            shared.attachment.count_written(moved.rows * table.columns.len() as u64);
            shared.checkpoints.note_unlogged(&shared.options, moved.bytes);
            shared.merges.add(moved.rows);
        }
        let entry = if moved.last == end { Some(state.applied().index()) } else { before.entry };
        self.divisions.entry(parent).or_default().insert(id, Progress { next: moved.last + 1, entry });
        Ok(Divided::Some)
    }

    fn add_alias(&mut self, Split { parent, child, .. }: Split) -> Result<(), Fault> {
        let shared = &self.shared;
        let has_child = shared.partitions.has(child)
            || shared.schemas.is_staged(child)
            || shared.inconsistent.lock().contains_key(&child);
        match shared.aliases().0.get(&parent) {
            Some(known) if *known == child => return Ok(()),
            None if !has_child => {}
            _ => return Err(Fault::Statement(format!("partition {child} cannot begin here: its number is in use"))),
        }
        let add = |connection: &Connection| system_tables::set_alias(connection, parent, Some(child));
        let _committed = self.write(|connection, _, _| shared.commit(connection, || add(connection)))?;
        shared.aliases.lock().0.insert(parent, child);
        self.divisions.remove(&parent);
        Ok(())
    }
}

#[derive(Clone, Copy)]
struct Limits {
    group_rows: u64,
    bytes: u64,
    /// The most row groups to delete from. DuckDB holds a block for each.
    groups: usize,
}

/// One transaction. It exceeds its limits only for the rows of one `_idx`, which one transaction has written too.
struct Step<'a> {
    connection: &'a Connection,
    table: &'a Table,
    split: Split,
    first: u64,
    limits: Limits,
}

struct Moved {
    /// The last `_idx` that was covered.
    last: u64,
    rows: u64,
    bytes: u64,
}

struct MovingRow {
    index: u64,
    place: u32,
    row_group: u64,
}

impl Step<'_> {
    fn run(&self, relations: &[Relation], mut last: u64) -> Result<Moved, Fault> {
        let (mut bytes, mut moving) = (0, Vec::new());
        for relation in relations.iter().map(|relation| format!("store.main.{}", relation.name())) {
            let (end, found_bytes) = self.range(&relation, last)?;
            let rows = if found_bytes > 0 { self.moving_rows(&relation, end)? } else { Vec::new() };
            (last, bytes) = (self.within_groups(&rows).unwrap_or(end), bytes + found_bytes);
            moving.push((relation, rows));
        }
        let mut moved = Moved { last, rows: 0, bytes };
        for (relation, rows) in moving {
            let rows = &rows[..rows.partition_point(|row| row.index <= last)];
            self.relabel(&relation, rows)?;
            moved.rows += rows.len() as u64;
        }
        Ok(moved)
    }

    fn rows(&self, relation: &str, last: u64) -> String {
        format!("FROM {relation} WHERE _part = {} AND _idx BETWEEN {} AND {last}", self.split.parent, self.first)
    }

    /// The last `_idx` up to `end` that is within the limits, and the size of the rows up to there.
    fn range(&self, relation: &str, end: u64) -> Result<(u64, u64), Fault> {
        let most = STEP_GROUPS * self.limits.group_rows;
        // Any such number of rows bounds the range. Those that DuckDB finds first are about the oldest.
        let sample = format!("SELECT count(*), max(_idx) FROM (SELECT _idx {} LIMIT {most})", self.rows(relation, end));
        let bound = match self.connection.query_row(&sample, [], |row| <(u64, Option<u64>)>::try_from(row))? {
            (_, None) => return Ok((end, 0)),
            (found, Some(highest)) if found == most => highest,
            _ => end,
        };
        let (size, rows) = (row_bytes(self.table), self.rows(relation, bound));
        let sql =
            format!("SELECT _idx, count(*), sum({size})::UBIGINT {rows} GROUP BY _idx ORDER BY _idx LIMIT {most} + 1");
        let (mut rows, mut bytes) = (0, 0);
        for write in self.connection.prepare(&sql)?.query_map([], |row| <(u64, u64, u64)>::try_from(row))? {
            let (index, more_rows, more_bytes) = write?;
            if rows >= most || rows > 0 && bytes + more_bytes > self.limits.bytes {
                return Ok((index - 1, bytes));
            }
            (rows, bytes) = (rows + more_rows, bytes + more_bytes);
        }
        Ok((bound, bytes))
    }

    /// Ordered by `_idx`. Rows without a partition key go by that, so those of one write stay together.
    fn moving_rows(&self, relation: &str, last: u64) -> Result<Vec<MovingRow>, Fault> {
        let key = self.table.key().map_or("NULL".to_owned(), |place| physical_column(self.table, place));
        let (sql, mut moving) = (format!("SELECT _idx, _ord, rowid, {key} {}", self.rows(relation, last)), Vec::new());
        for batch in self.connection.prepare(&sql)?.stream_arrow([])? {
            let batch = batch?;
            let (indexes, places) =
                (batch.column(0).as_primitive::<UInt64Type>(), batch.column(1).as_primitive::<UInt32Type>());
            let ids = batch.column(2).as_primitive::<Int64Type>();
            let hashes = match self.table.key_column() {
                Some(column) => keys::key_hashes(&arrow_schema::conform(batch.column(3), &column.kind)?)
                    .ok_or_else(|| Fault::Statement(format!("a key of type {} has no hash", column.kind)))?,
                None => indexes.values().to_vec(),
            };
            moving.extend((0..batch.num_rows()).filter(|row| self.split.moves(hashes[*row])).map(|row| MovingRow {
                index: indexes.value(row),
                place: places.value(row),
                row_group: ids.value(row) as u64 / self.limits.group_rows,
            }));
        }
        moving.sort_unstable_by_key(|row| row.index);
        Ok(moving)
    }

    /// The `_idx` at which the rows lie in too many row groups, if they do.
    fn within_groups(&self, rows: &[MovingRow]) -> Option<u64> {
        let mut groups = BTreeSet::new();
        rows.iter().find(|row| groups.insert(row.row_group) && groups.len() > self.limits.groups).map(|row| row.index)
    }

    fn relabel(&self, relation: &str, rows: &[MovingRow]) -> Result<(), Fault> {
        let Some((first, last)) = rows.first().zip(rows.last()) else { return Ok(()) };
        let indexes: ArrayRef = Arc::new(UInt64Array::from_iter_values(rows.iter().map(|row| row.index)));
        let places: ArrayRef = Arc::new(UInt32Array::from_iter_values(rows.iter().map(|row| row.place)));
        let ids = RecordBatch::try_from_iter([("idx", indexes), ("ord", places)])?;
        let Split { parent, child, .. } = self.split;
        let own = format!(
            "_part IN ({parent}, {}) AND _idx BETWEEN {} AND {}",
            padding::partition_of(parent),
            first.index,
            last.index
        );
        let listed = format!("{FUNCTION}() AS id WHERE {own} AND _idx = id.c0 AND _ord = id.c1");
        // The order keeps runs sorted and padding behind its row. With this LIMIT, one thread writes all rows.
        let copy = format!(
            "INSERT INTO {relation} SELECT t.* REPLACE ((_part & {PADDING}::UINTEGER) | {child}::UINTEGER AS _part)
             FROM {relation} AS t, {listed} ORDER BY t.rowid LIMIT 100%"
        );
        let copied = with_rows(&ids, || self.connection.execute(&copy, []))??;
        let deleted =
            with_rows(&ids, || self.connection.execute(&format!("DELETE FROM {relation} USING {listed}"), []))??;
        if copied != deleted || copied < rows.len() {
            return Err(Fault::Statement(format!(
                "of {} rows, {copied} were copied and {deleted} deleted",
                rows.len()
            )));
        }
        Ok(())
    }
}
