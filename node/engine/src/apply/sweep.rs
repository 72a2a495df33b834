//! Deletes many rows in several transactions, since a single one could take more memory than the store has.
//!
//! For each row group with a deleted row, DuckDB holds a block until the next checkpoint (`RowVersionManager` in its
//! `row_version_manager.cpp`). For a partition's rows in a large table, that took more than a store's memory. So a
//! transaction deletes as many rows as half of the memory allows, and the next one follows a checkpoint.
//!
//! The file itself records which rows are still to be deleted, so that a restart continues: all rows of a partition
//! without a position, and rows that have a tombstone, which is a row in the table `gone`. Queries see neither.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use duckdb::Connection;
use raftduck_duckdb::Fault;
use raftduck_duckdb::instance::BLOCK_BYTES;
use raftduck_model::{PartitionId, Stamp, TableId};
use raftduck_txn::Span;

use super::Applier;
use crate::apply::aliases::Aliases;
use crate::apply::catalog::Catalog;
use crate::apply::write;
use crate::query::snapshot::is_in;
use crate::relation::Relation;
use crate::store::shared::Shared;

/// The number of row ids that the first DELETE covers, and the least that any covers. If queries run all the time,
/// DuckDB does not merge small row groups, so a few rows can already take many blocks.
const MIN_SPAN: i64 = 2_048;
/// If a DELETE between other work takes longer than this, the next ones cover fewer rows.
const LONG_DELETE: Duration = Duration::from_millis(10);

/// The condition that a row has a tombstone. All tombstones belong to one partition and one table.
const HAS_TOMBSTONE: &str = "EXISTS (FROM store.main.gone AS g WHERE g.idx = _idx AND g.ord = _ord)";

/// The partition and table whose rows have tombstones, if there are any.
pub(crate) fn read_tombstones(connection: &Connection) -> Result<Option<(PartitionId, TableId)>, Fault> {
    let mut statement = connection.prepare("SELECT part, table_id FROM store.main.gone LIMIT 1")?;
    let mut rows = statement.query_map([], |row| Ok((PartitionId(row.get(0)?), TableId(row.get(1)?))))?;
    Ok(rows.next().transpose()?)
}

/// Rows to delete, one table after the other.
#[derive(Clone, Debug)]
pub(crate) struct Sweep {
    /// The tables that may still have some, each with the SQL condition that selects them. The last one is next.
    tables: Vec<(Relation, Arc<str>)>,
    /// The range of row ids of that table that is still to be searched. None if it is not known yet.
    left: Option<Range<i64>>,
    /// The number of row ids that the next DELETE covers.
    span: i64,
    /// Whether other work runs between its transactions. Otherwise short DELETEs would only add up to a longer wait.
    is_interleaved: bool,
    /// The number of rows deleted so far.
    pub deleted: u64,
    /// What that will be once the rows of the last search are deleted.
    found: u64,
}

impl Sweep {
    /// All rows of the partition in these tables, including their padding rows.
    pub(crate) fn of(aliases: &Aliases, part: PartitionId, tables: Vec<Relation>) -> Self {
        let rows: Arc<str> = aliases.rows_of(part).into();
        Self::new(tables.into_iter().map(|table| (table, Arc::clone(&rows))).collect())
    }

    pub(crate) fn new(tables: Vec<(Relation, Arc<str>)>) -> Self {
        Self { tables, left: None, span: MIN_SPAN, is_interleaved: true, deleted: 0, found: 0 }
    }

    /// Those of a past table that were deleted up to a stamp.
    pub(crate) fn of_past(aliases: &Aliases, part: PartitionId, table: TableId, stamp: Stamp) -> Self {
        let rows = format!("{} AND _del <= {}", aliases.rows_of(part), stamp.last_row_index());
        Self::new(vec![(Relation::Past(table), rows.into())])
    }

    /// Those that these writes to a table have inserted. There is at least one.
    pub(crate) fn of_writes(aliases: &Aliases, table: TableId, spans: &[Span]) -> Self {
        let each = spans.iter().map(|span| format!("{} AND {}", aliases.rows_of(span.partition), is_in("_idx", span)));
        // DuckDB skips row groups only by this range.
        let first = spans.iter().map(|span| span.first.row_index(span.slot)).min().unwrap_or_default();
        let last = spans.iter().map(|span| span.last.row_index(span.slot)).max().unwrap_or_default();
        let rows = format!("_idx BETWEEN {first} AND {last} AND ({})", each.collect::<Vec<_>>().join(" OR "));
        Self::new(vec![(Relation::Live(table), rows.into())])
    }

    /// With further rows, before it has begun.
    pub(crate) fn and(mut self, tables: impl IntoIterator<Item = (Relation, Arc<str>)>) -> Self {
        self.tables.extend(tables);
        self
    }

    pub(crate) fn is_done(&self) -> bool {
        self.tables.is_empty()
    }

    /// The state from which the next transaction starts. Each attempt covers fewer rows at first, as memory may be
    /// short.
    pub(crate) fn next(&mut self) -> Self {
        self.span = (self.span / 2).max(MIN_SPAN);
        self.clone()
    }

    /// Skips tables that have been dropped.
    pub(crate) fn retain_existing(&mut self, catalog: &Catalog) {
        let exists = |(relation, _): &(Relation, Arc<str>)| match *relation {
            Relation::Live(table) => catalog.physical(table).is_some(),
            Relation::Past(table) => catalog.learned.has_past(table),
        };
        if !self.tables.last().is_some_and(exists) {
            self.left = None;
        }
        self.tables.retain(exists);
    }

    /// Deletes rows in the current transaction until none are left or `must_pause` returns true. That is called after
    /// each DELETE with the bytes that DuckDB holds until the next checkpoint.
    pub(crate) fn resume(
        &mut self,
        shared: &Shared,
        connection: &Connection,
        must_pause: impl Fn(u64) -> bool,
    ) -> Result<(), Fault> {
        while let Some((table, rows)) = self.tables.last().map(|(table, rows)| (table.name(), Arc::clone(rows))) {
            let left = match self.left.take() {
                Some(left) => left,
                None => self.find(shared, connection, &table, &rows)?,
            };
            if !left.is_empty() {
                let start = self.delete(shared, connection, &table, &rows, &left)?;
                self.left = (left.start < start).then_some(left.start..start);
            }
            // The end of the range proves nothing: a checkpoint may have renumbered rows, so that some were missed.
            if left.is_empty() || !self.is_interleaved && self.deleted == self.found {
                self.tables.pop();
                self.left = None;
            }
            if must_pause(shared.add_uncheckpointed(connection, 0)?) {
                break;
            }
        }
        Ok(())
    }

    /// The range of row ids in which the table has such rows. Sets the span of the first DELETE.
    fn find(
        &mut self,
        shared: &Shared,
        connection: &Connection,
        table: &str,
        condition: &str,
    ) -> Result<Range<i64>, Fault> {
        let numbers = "coalesce(min(rowid), 0), coalesce(max(rowid) + 1, 0), count(*)";
        let sql = format!("SELECT {numbers} FROM store.main.{table} WHERE {condition}");
        let (start, end, rows) = connection.query_row(&sql, [], |row| <(i64, i64, u64)>::try_from(row))?;
        self.found = self.deleted + rows;
        let are_few = !self.is_interleaved && rows.min(((end - start) / MIN_SPAN) as u64) <= most_groups(shared);
        self.span = if are_few { MIN_SPAN.max(end - start) } else { MIN_SPAN };
        Ok(start..end)
    }

    /// Deletes the rows at the end of this range. Returns the first row id that was covered.
    fn delete(
        &mut self,
        shared: &Shared,
        connection: &Connection,
        table: &str,
        rows: &str,
        left: &Range<i64>,
    ) -> Result<i64, Fault> {
        let memory = shared.options.memory_bytes;
        let (begun, before) = (Instant::now(), shared.add_uncheckpointed(connection, 0)?);
        // DuckDB reads only the row groups that contain these row ids.
        let (start, end) = (left.end - self.span, left.end);
        let delete = format!("DELETE FROM store.main.{table} WHERE rowid >= {start} AND rowid < {end} AND {rows}");
        let deleted = connection.execute(&delete, [])? as u64;
        let held = shared.add_uncheckpointed(connection, deleted.saturating_mul(BLOCK_BYTES))?;
        let takes_much =
            held.saturating_sub(before) > memory / 16 || self.is_interleaved && begun.elapsed() > LONG_DELETE;
        let most = shared.row_group_rows() * most_groups(shared);
        self.span = if takes_much { (self.span / 2).max(MIN_SPAN) } else { (self.span * 2).min(most as i64) };
        self.deleted += deleted;
        Ok(start)
    }
}

/// The number of row groups that take a sixteenth of the memory if each needs two blocks.
fn most_groups(shared: &Shared) -> u64 {
    (shared.options.memory_bytes / (32 * BLOCK_BYTES)).max(1)
}

impl Applier {
    /// Deletes the remaining rows, in as many transactions as necessary. Queries must not see these rows any more.
    pub(super) fn sweep(&self, mut sweep: Sweep) -> Result<Sweep, Fault> {
        sweep.is_interleaved = false;
        while !sweep.is_done() {
            sweep = self.sweep_step(sweep, |held| self.shared.must_split(held))?;
        }
        Ok(sweep)
    }

    /// Continues in one transaction until `must_pause` returns true: see [`Sweep::resume`].
    pub(super) fn sweep_step(&self, mut sweep: Sweep, must_pause: impl Fn(u64) -> bool) -> Result<Sweep, Fault> {
        self.write(|connection, _, _| {
            let mut next = sweep.next();
            write::atomically(connection, || next.resume(&self.shared, connection, &must_pause))?;
            Ok(next)
        })
    }

    /// Continues for the time of a step, within a quarter of the memory.
    pub(super) fn sweep_briefly(&self, sweep: Sweep) -> Result<Sweep, Fault> {
        let (end, share) = (self.step_end(), self.shared.options.memory_bytes / 4);
        self.sweep_step(sweep, |held| held > share || Instant::now() > end)
    }

    /// Deletes the rows that have tombstones, and then the tombstones.
    pub(super) fn sweep_tombstones(&self) -> Result<(), Fault> {
        let tombstones = *self.shared.tombstones.lock();
        let Some((part, table)) = tombstones else { return Ok(()) };
        let rows = format!("{} AND {HAS_TOMBSTONE}", self.shared.aliases().rows_of(part));
        let swept = self.sweep(Sweep::new(vec![(Relation::Live(table), rows.into())]))?;
        self.write(|connection, _, _| Ok(connection.execute_batch("DELETE FROM store.main.gone")?))?;
        *self.shared.tombstones.lock() = None;
        self.shared.checkpoints.note(&self.shared.options, 0, swept.deleted);
        Ok(())
    }
}
