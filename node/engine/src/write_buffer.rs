//! Holds the rows of a bulk load in memory until a partition has enough for a run. So they are written once, in the
//! layout that compaction would give them.
//!
//! Buffered rows are applied: queries read them beside the file's (`query::buffered`). Everything else that needs a
//! table's rows flushes them first, and so does a checkpoint. So no file knows of the buffer, and after a crash the logs
//! bring its rows back.

mod flush;
mod partition;
mod sort;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::mem::take;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::UInt64Type;
use parking_lot::Mutex;
use raftduck_model::{LogIndex, PartitionId, Table, TableId};

use self::partition::{HeldRows, PartitionBuffer};
use crate::apply::conflicts::RowId;
use crate::store::run_layout::RunLayout;

pub(crate) use self::partition::{Chunk, RunLimits};

/// A table is being loaded if it has got a row group's worth of rows in about this time. At a lower rate, its partitions
/// would not fill one between two checkpoints. The rows until then stay mixed, so every scan reads them.
const RATE_TIME: Duration = Duration::from_millis(2_500);
/// While it is drained, the buffer shrinks by so many times what is added to it.
const DRAIN_FACTOR: usize = 2;

/// Its rows change only under the journal's lock and the write lock of `commits`.
#[derive(Default)]
pub(crate) struct WriteBuffer(Mutex<State>);

#[derive(Default)]
struct State {
    /// None is empty.
    tables: BTreeMap<TableId, TableBuffer>,
    /// The rows that each table has got up to a moment, each weighted by its age.
    rates: BTreeMap<TableId, (f64, Instant)>,
    /// While a checkpoint waits for the buffer to be empty: the bytes that it may have. They only decrease.
    drain_limit: Option<usize>,
    held: HeldRows,
    flushed: Vec<Flushed>,
    last_flushed: Option<(TableId, PartitionId)>,
}

struct TableBuffer {
    /// That of the physical table, which does not change while it has rows here.
    definition: Arc<Table>,
    /// None is empty.
    partitions: BTreeMap<PartitionId, PartitionBuffer>,
}

/// Which rows to flush.
#[derive(Clone, Copy)]
pub(crate) enum Scope {
    All,
    Table(TableId),
    Partition(PartitionId),
    Rows(TableId, PartitionId),
    /// Those of partitions that have a complete run.
    Complete,
    /// Any, while the buffer has more than so many bytes.
    Above(usize),
}

/// What compaction has to know of a flush.
pub(crate) struct Flushed {
    pub table: TableId,
    pub part: PartitionId,
    pub rows: u64,
    /// None if the rows are too few to stay as they are.
    pub run: Option<FlushedRun>,
}

pub(crate) struct FlushedRun {
    pub ids: Range<RowId>,
    pub layout: RunLayout,
    /// Whether it directly follows the partition's last run.
    pub is_adjacent: bool,
}

impl WriteBuffer {
    /// Counts new rows of a table. Returns whether it is being loaded.
    pub(crate) fn is_loaded(&self, table: TableId, rows: u64, group_rows: u64) -> bool {
        let (mut state, now) = (self.0.lock(), Instant::now());
        let (recent, at) = state.rates.entry(table).or_insert((0.0, now));
        (*recent, *at) = (*recent * (-(now - *at).div_duration_f64(RATE_TIME)).exp() + rows as f64, now);
        *recent >= group_rows as f64
    }

    /// While a checkpoint waits for the buffer, whoever adds rows has to flush more.
    pub(crate) fn set_draining(&self, is_draining: bool) {
        let mut state = self.0.lock();
        state.drain_limit = is_draining.then_some(usize::MAX);
        state.rates.retain(|_, (_, at)| at.elapsed() < RATE_TIME);
    }

    /// The rows beyond what the buffer may have now.
    pub(crate) fn excess(&self, budget: usize) -> Scope {
        Scope::Above(self.0.lock().drain_limit.map_or(budget, |limit| limit.min(budget)))
    }

    pub(crate) fn push(&self, definition: &Arc<Table>, run_groups: u64, part: PartitionId, chunk: Chunk) {
        let new = || TableBuffer { definition: Arc::clone(definition), partitions: BTreeMap::new() };
        let mut state = self.0.lock();
        let shrunk = |limit: usize| limit.min(state.bytes()).saturating_sub(DRAIN_FACTOR * chunk.bytes);
        state.drain_limit = state.drain_limit.map(shrunk);
        let State { tables, held, .. } = &mut *state;
        let buffer = tables.entry(definition.id).or_insert_with(new).partitions.entry(part).or_default();
        buffer.run_groups = run_groups as usize;
        buffer.push(chunk, held);
    }

    /// The definition of the physical table, if it has rows here.
    pub(crate) fn definition(&self, table: TableId) -> Option<Arc<Table>> {
        self.0.lock().tables.get(&table).map(|buffer| Arc::clone(&buffer.definition))
    }

    /// The table's rows in these partitions, with all columns of the physical table.
    pub(crate) fn rows(&self, table: TableId, is_wanted: impl Fn(PartitionId) -> bool) -> Vec<Arc<RecordBatch>> {
        let state = self.0.lock();
        let partitions = state.tables.get(&table).into_iter().flat_map(|buffer| &buffer.partitions);
        partitions.filter(|(part, _)| is_wanted(**part)).flat_map(|(_, buffer)| buffer.batches()).collect()
    }

    /// The lowest `_idx` of the rows of this table and partition here.
    pub(crate) fn first_row_index(&self, table: TableId, part: PartitionId) -> Option<LogIndex> {
        let first = self.0.lock().tables.get(&table)?.partitions.get(&part)?.batches().next()?;
        Some(LogIndex(first.column(1).as_primitive::<UInt64Type>().value(0)))
    }

    pub(crate) fn row_count(&self) -> usize {
        self.0.lock().partitions().map(|(_, _, buffer)| buffer.rows).sum()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.lock().bytes()
    }

    /// The memory of rows that have left, and that queries or backups still read.
    pub(crate) fn held_bytes(&self) -> usize {
        self.0.lock().held.bytes()
    }

    pub(crate) fn has(&self, scope: Scope, limits: RunLimits) -> bool {
        self.0.lock().next_to_flush(scope, limits).is_some()
    }

    /// The flushes since the last call, oldest first.
    pub(crate) fn take_flushed(&self) -> Vec<Flushed> {
        take(&mut self.0.lock().flushed)
    }

    fn remove(&self, flushed: Flushed) {
        let state = &mut *self.0.lock();
        let Some(table) = state.tables.get_mut(&flushed.table) else { return };
        if let Some(buffer) = table.partitions.get_mut(&flushed.part) {
            buffer.remove(flushed.rows as usize, flushed.run.is_some(), &mut state.held);
        }
        table.partitions.retain(|_, buffer| buffer.rows > 0);
        state.tables.retain(|_, table| !table.partitions.is_empty());
        state.last_flushed = Some((flushed.table, flushed.part));
        state.flushed.push(flushed);
    }
}

impl State {
    fn partitions(&self) -> impl Iterator<Item = (&Arc<Table>, PartitionId, &PartitionBuffer)> {
        self.tables
            .values()
            .flat_map(|table| table.partitions.iter().map(|(part, buffer)| (&table.definition, *part, buffer)))
    }

    fn bytes(&self) -> usize {
        self.partitions().map(|(_, _, buffer)| buffer.bytes).sum()
    }

    /// Flushing the largest first makes partitions fill at different times, and their runs twice as long as the
    /// buffer's share for each. Remainders follow in the order of their partitions: DuckDB merges them into shared row
    /// groups, which a scan of other partitions can then skip.
    fn next_to_flush(&self, scope: Scope, limits: RunLimits) -> Option<(&Arc<Table>, PartitionId, &PartitionBuffer)> {
        let bytes = self.bytes();
        let within = self.partitions().filter(|(definition, part, buffer)| match scope {
            Scope::All => true,
            Scope::Table(table) => table == definition.id,
            Scope::Partition(partition) => partition == *part,
            Scope::Rows(table, partition) => (table, partition) == (definition.id, *part),
            Scope::Complete => buffer.next_run(limits).is_complete,
            Scope::Above(budget) => bytes > budget,
        });
        within.max_by_key(|(definition, part, buffer)| {
            let is_remainder = buffer.rows < limits.group_rows && !matches!(scope, Scope::Above(_) | Scope::Complete);
            let place = Some((definition.id, *part));
            ((!is_remainder).then_some(buffer.bytes), place > self.last_flushed, Reverse(place))
        })
    }
}
