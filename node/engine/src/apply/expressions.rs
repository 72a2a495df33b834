//! Adds and drops the columns of indexed expressions, and computes them for the rows that were there before.
//!
//! Those rows are written again. After an UPDATE, DuckDB would refuse checkpoints while an older query runs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use duckdb::Connection;
use raftduck_duckdb::Fault;
use raftduck_model::{Feature, Table, TableId};

use super::Applier;
use super::background::Pause;
use super::catalog::{Catalog, PhysicalTable};
use super::compaction::LONG_READ;
use super::moves::Move;
use super::schema_change::{self, NewColumns, TableSizes};
use crate::expression_columns::{ExpressionColumn, ExpressionColumns};
use crate::store::layout::{Compaction, IndexKeys};
use crate::table_rows::NO_ROWID;
use crate::write_buffer::Scope;

/// On a busy store, this takes the so manyth part of the time.
const SHARE: u32 = 4;
/// Tables are checked this often for having grown large enough.
const ROUND: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_secs(600);
/// Only a checkpoint frees the space that moved rows had.
const CHECKPOINT_BYTES: u64 = 256 << 20;

#[derive(Default)]
pub(super) struct Expressions {
    /// For each table with such columns, the newest of them, and how far that is computed.
    progress: BTreeMap<TableId, (ExpressionColumn, Progress)>,
    /// The tables whose columns could not be changed, and when.
    failed: BTreeMap<TableId, Instant>,
    /// The indexes for which no change was due, and when.
    looked: Option<(Arc<IndexKeys>, Instant)>,
    /// See [`is_computable`].
    refused: Vec<ExpressionColumn>,
    /// The bytes that were moved since a checkpoint was last requested.
    moved: u64,
}

#[derive(Clone, Copy, PartialEq)]
enum Progress {
    Unknown,
    /// Compaction moves what it can first, since it keeps runs apart.
    Moving,
    Complete,
}

impl Expressions {
    /// The number of tables with rows that may lack a value.
    pub(super) fn pending(&self) -> usize {
        self.progress.values().filter(|(_, progress)| *progress != Progress::Complete).count()
    }
}

impl Applier {
    pub(super) fn expressions_step(&mut self) -> Result<Pause, Fault> {
        let (begun, is_eager) = (Instant::now(), self.shared.options.compaction == Compaction::Eager);
        self.expressions.failed.retain(|_, at| at.elapsed() < RETRY_PAUSE);
        let (wanted, mut changed) = (Arc::clone(&self.shared.indexes.wanted.lock()), None);
        if is_eager || self.expressions.looked.as_ref().is_none_or(|(old, at)| *old != wanted || at.elapsed() >= ROUND)
        {
            changed =
                self.next_change(&wanted).or_else(|fault| self.tolerate("counting rows", fault).map(|()| None))?;
            self.expressions.looked = changed.is_none().then_some((wanted, begun));
        }
        let (table, worked) = match (changed, self.next_to_fill()) {
            (Some((table, columns, rows)), _) => (table, self.change_columns(table, &columns, rows).map(|()| None)),
            (None, Some((table, column, progress))) => (table, self.fill(table, &column, progress)),
            (None, None) => return Ok(if is_eager { Pause::POLL } else { Pause::IDLE }),
        };
        let pause = worked.or_else(|fault| {
            self.expressions.failed.insert(table, Instant::now());
            self.tolerate(&format!("storing the indexed expressions of table {table}"), fault).map(|()| None)
        })?;
        Ok(pause.unwrap_or_else(|| Pause::after(begun.elapsed(), SHARE)))
    }

    /// A table that should have other columns, with these and its number of rows.
    fn next_change(&self, wanted: &IndexKeys) -> Result<Option<(TableId, Vec<ExpressionColumn>, u64)>, Fault> {
        if !Feature::Indexes.is_at(self.shared.schemas.level()) {
            return Ok(None);
        }
        let mut sizes = None::<TableSizes>;
        for (table, indexes) in wanted.iter().filter(|(table, _)| !self.expressions.failed.contains_key(table)) {
            let Some(PhysicalTable { definition, expressions: present, .. }) = self.catalog.physical(*table) else {
                continue;
            };
            let expressions = indexes.expressions.iter().filter(|it| it.fits(definition));
            let mut columns = Vec::from_iter(expressions.map(ExpressionColumn::of));
            columns.retain(|column| present.0.contains(column) || !self.expressions.refused.contains(column));
            if columns.len() == present.0.len() && columns.iter().all(|column| present.0.contains(column)) {
                continue;
            }
            if sizes.is_none() {
                sizes = Some(self.write(|connection, _, _| schema_change::table_sizes(connection))?);
            }
            let rows = sizes.as_ref().and_then(|sizes| sizes.get(&table.physical_name())).copied().unwrap_or_default();
            if rows >= self.shared.min_indexed_rows() || !present.0.is_empty() {
                return Ok(Some((*table, columns, rows)));
            }
        }
        Ok(None)
    }

    fn change_columns(&mut self, table: TableId, wanted: &[ExpressionColumn], rows: u64) -> Result<(), Fault> {
        self.settle(Scope::Table(table))?;
        let (shared, Some(mut physical)) = (Arc::clone(&self.shared), self.catalog.physical(table).cloned()) else {
            return Ok(());
        };
        let added = wanted.iter().filter(|column| !physical.expressions.0.contains(column));
        let (added, refused): (Vec<_>, _) = self.write(|connection, _, _| {
            Ok(added.clone().cloned().partition(|column| is_computable(connection, column)))
        })?;
        self.expressions.refused.extend::<Vec<_>>(refused);
        let (_held, (expressions, committed)) =
            self.write_with_lock(Some(&shared.schema_lock), |connection, catalog, _| {
                if rows > shared.attachment.max_group_rows() {
                    schema_change::begin_row_group(connection, &table.physical_name())?;
                }
                shared.commit(connection, || {
                    let kept = physical.expressions.retain(connection, table, |column| wanted.contains(column))?;
                    add(connection, catalog, &physical.definition, &added, rows)?;
                    Ok(ExpressionColumns([&*kept.0, &added].concat().into()))
                })
            })?;
        physical.expressions = expressions;
        self.expressions.progress.remove(&table);
        self.catalog.set_physical(physical);
        drop(committed);
        self.indexer.begin_round();
        shared.force_memory_check();
        shared.checkpoints.note(&shared.options, 0, 0);
        shared.checkpoints.request();
        Ok(())
    }

    /// A table with rows that may lack a value, and its newest column.
    fn next_to_fill(&mut self) -> Option<(TableId, ExpressionColumn, Progress)> {
        let Expressions { progress, failed, .. } = &mut self.expressions;
        let current = self.catalog.tables().filter_map(|table| {
            let newest = self.catalog.physical(table)?.expressions.0.last()?;
            let known = progress.remove(&table).filter(|(column, _)| column == newest);
            Some((table, known.unwrap_or_else(|| (newest.clone(), Progress::Unknown))))
        });
        *progress = current.collect();
        let mut left = progress.iter().filter(|(table, it)| it.1 != Progress::Complete && !failed.contains_key(table));
        left.next().map(|(table, (column, progress))| (*table, column.clone(), *progress))
    }

    /// Returns the pause if it has to wait.
    fn fill(&mut self, table: TableId, column: &ExpressionColumn, progress: Progress) -> Result<Option<Pause>, Fault> {
        let (shared, name) = (Arc::clone(&self.shared), table.physical_name());
        let is_eager = shared.options.compaction == Compaction::Eager;
        if !is_eager && (shared.running.reads_for(LONG_READ) || !shared.checkpoints.has_spare_room()) {
            return Ok(Some(Pause::IDLE));
        }
        if let Some(pause) = self.obstacle_to_deleting()?.or(self.compactor.is_redoing().then_some(Pause::POLL)) {
            return Ok(Some(pause));
        }
        let condition = format!("{} IS NULL", column.name());
        let is_left = if progress == Progress::Unknown {
            let sql = format!("SELECT coalesce(min(_idx), 0), count(*) FROM store.main.{name} WHERE {condition}");
            let (oldest, rows) =
                self.write(|connection, _, _| Ok(connection.query_row(&sql, [], |it| it.try_into())?))?;
            if rows > 0 && self.compactor.has_runs(table) {
                self.compact_again(table, oldest, rows)?;
            }
            rows > 0
        } else {
            let rows = Move { name: &name, condition: &condition, rowids: (0, NO_ROWID) };
            let moved = self.move_rows(&rows, shared.options.run_bytes())?;
            self.expressions.moved += moved.map_or(0, |(_, bytes)| bytes);
            if self.expressions.moved >= if moved.is_some() { CHECKPOINT_BYTES } else { 1 } {
                self.expressions.moved = 0;
                shared.checkpoints.request();
            }
            moved.is_some()
        };
        let progress = if is_left { Progress::Moving } else { Progress::Complete };
        self.expressions.progress.insert(table, (column.clone(), progress));
        Ok(None)
    }
}

/// An index may have a constant that its function refuses. That must not fail the table's writes.
fn is_computable(connection: &Connection, column: &ExpressionColumn) -> bool {
    let source = column.source().map_or(0, |id| id.0);
    let sql =
        format!("SELECT {{'value': {}}}::{} FROM unnest(['{{}}']) AS rows(c{source})", column.sql(), column.kind());
    let computed = connection.execute_batch(&sql);
    computed.inspect_err(|error| tracing::warn!(%error, "an indexed expression is not stored")).is_ok()
}

fn add(
    connection: &Connection,
    catalog: &Catalog,
    table: &Table,
    columns: &[ExpressionColumn],
    rows: u64,
) -> Result<(), Fault> {
    let declarations = Vec::from_iter(columns.iter().map(|column| format!("{} {}", column.name(), column.kind())));
    let fields = columns.len() as u64;
    // A NULL takes an offset, and a bit for the STRUCT and its field.
    let columns = NewColumns { declarations, fields, row_bytes: fields * (size_of::<u32>() as u64 + 1) };
    let is_added = schema_change::add_columns(connection, catalog, table, &columns, rows)?;
    is_added.then_some(()).ok_or_else(|| Fault::Statement("the spill folder is too small for a new column".to_owned()))
}
