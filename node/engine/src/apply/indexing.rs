//! Builds the segments of indexes, one in each step.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use duckdb::Connection;
use raftduck_duckdb::Fault;
use raftduck_duckdb::fault::catch_panic;
use raftduck_model::{Feature, PartitionId, TableId};

use super::Applier;
use super::background::Pause;
use super::schema_change;
use crate::index::key_set::KeySet;
use crate::index::segments::NewSegment;
use crate::index::{Index, IndexId};
use crate::scan::Scan;
use crate::store::layout::{Compaction, IndexKeys};

/// The row groups of a full segment: as many as a run has.
const SEGMENT_GROUPS: u64 = 4;
/// All indexes are looked at this often, and those of a table as soon as a partition has got so many rows.
const ROUND: Duration = Duration::from_secs(10);
const DUE_ROWS: u64 = 1 << 15;
/// On a busy store, this takes the so manyth part of the time. Writes with a primary key get faster by it.
const SHARE: u32 = 4;
/// The same for keys that arrive in order, whose filters make no write faster.
const ORDERED_SHARE: u32 = 64;

#[derive(Default)]
pub(super) struct Indexer {
    queue: VecDeque<(Index, PartitionId)>,
    /// Those whose keys arrive in order. They wait until the queue is empty.
    ordered: BTreeMap<(IndexId, PartitionId), Index>,
    last_round: Option<Instant>,
    /// The rows that were written since their partition was last queued.
    new_rows: BTreeMap<(TableId, PartitionId), u64>,
    /// The indexes that were wanted then.
    wanted: Arc<IndexKeys>,
}

impl Indexer {
    /// Has all indexes looked at in the next step.
    pub(super) fn begin_round(&mut self) {
        self.last_round = None;
    }

    pub(super) fn note(&mut self, table: TableId, part: PartitionId, rows: u64) {
        *self.new_rows.entry((table, part)).or_default() += rows;
    }
}

impl Applier {
    pub(super) fn indexing_step(&mut self) -> Result<Pause, Fault> {
        let (begun, is_eager) = (Instant::now(), self.shared.options.compaction == Compaction::Eager);
        if !Feature::Indexes.is_at(self.shared.schemas.level()) {
            self.indexer.new_rows.clear();
            return Ok(Pause::IDLE);
        }
        if let Err(fault) = catch_panic(|| self.extend_next(is_eager)) {
            self.indexer.queue.clear();
            self.indexer.ordered.clear();
            self.tolerate("building an index", fault)?;
            return Ok(Pause::after(ROUND, 2));
        }
        let (queued, ordered) = (self.indexer.queue.len(), self.indexer.ordered.len());
        self.shared.stats.lock().pending_index_partitions = (queued + ordered + self.expressions.pending()) as u64;
        Ok(match (queued, ordered) {
            (0, 0) if is_eager => Pause::POLL,
            (0, 0) => Pause::IDLE,
            (0, _) => Pause::after(begun.elapsed(), ORDERED_SHARE),
            _ => Pause::after(begun.elapsed(), SHARE),
        })
    }

    fn extend_next(&mut self, is_eager: bool) -> Result<(), Fault> {
        if self.indexer.queue.is_empty() {
            let wanted = Arc::clone(&self.shared.indexes.wanted.lock());
            let has_changed = std::mem::replace(&mut self.indexer.wanted, wanted) != self.indexer.wanted;
            let is_due = self.indexer.last_round.is_none_or(|at| at.elapsed() >= ROUND);
            self.queue_indexes(is_eager || has_changed || is_due)?;
        }
        let Indexer { queue, ordered, .. } = &mut self.indexer;
        let next = queue.pop_front().or_else(|| ordered.pop_first().map(|((_, part), index)| (index, part)));
        if let Some((index, part)) = next
            && self.extend(&index, part)?
        {
            self.enqueue(index, part);
        }
        Ok(())
    }

    fn enqueue(&mut self, index: Index, part: PartitionId) {
        if self.shared.indexes.get(index.id, part).is_ordered() {
            self.indexer.ordered.insert((index.id, part), index);
        } else {
            self.indexer.queue.push_back((index, part));
        }
    }

    /// For a partition whose rows are removed or replaced.
    pub(super) fn forget_indexes(&self, part: PartitionId) -> Result<(), Fault> {
        self.shared.indexes.remove(|_, own| own == part).map_err(file_fault)
    }

    pub(super) fn forget_indexes_of(&self, table: TableId, part: PartitionId) -> Result<(), Fault> {
        self.shared.indexes.remove(|id, own| (id.table, own) == (table, part)).map_err(file_fault)
    }

    fn queue_indexes(&mut self, is_round: bool) -> Result<(), Fault> {
        let due = self.indexer.new_rows.extract_if(.., |_, rows| is_round || *rows >= DUE_ROWS);
        let due = Vec::from_iter(due.map(|(key, _)| key));
        if !is_round && due.is_empty() {
            return Ok(());
        }
        let (shared, mut behind) = (&self.shared, Vec::new());
        let wanted = self.catalog.tables().filter_map(|table| self.catalog.physical(table));
        let wanted =
            Vec::from_iter(wanted.flat_map(|physical| shared.indexes.of(&physical.definition, &physical.expressions)));
        for (part, state) in shared.partitions.all().into_iter().filter(|(part, _)| self.is_whole(*part)) {
            for index in wanted.iter().filter(|index| is_round || due.contains(&(index.id.table, part))) {
                let changed = state.0.changes.lock().of(index.id.table);
                if shared.indexes.get(index.id, part).complete_at < Some(changed) {
                    behind.push((index.clone(), part));
                }
            }
        }
        let needs_sizes = !behind.is_empty() || is_round && !wanted.is_empty() && shared.min_indexed_rows() > 0;
        let sizes = needs_sizes.then(|| self.write(|connection, _, _| schema_change::table_sizes(connection)));
        let sizes = sizes.transpose()?;
        let rows = |id: IndexId| sizes.as_ref()?.get(&id.table.physical_name()).copied();
        behind.retain(|(index, _)| rows(index.id) >= Some(self.shared.min_indexed_rows()));
        if is_round {
            self.remove_useless(&wanted, rows).map_err(file_fault)?;
            self.indexer.last_round = Some(Instant::now());
        }
        behind.into_iter().for_each(|(index, part)| self.enqueue(index, part));
        Ok(())
    }

    /// Removes what is not wanted any more, is damaged, or is mostly about deleted rows. The next round builds that anew.
    fn remove_useless(&self, wanted: &[Index], table_rows: impl Fn(IndexId) -> Option<u64>) -> io::Result<()> {
        let (indexes, mut indexed_rows) = (&self.shared.indexes, BTreeMap::<IndexId, u64>::new());
        let all = indexes.all();
        for (id, _, segments) in &all {
            *indexed_rows.entry(*id).or_default() += segments.rows;
        }
        // Right after a start, the catalog may not have arrived yet.
        let known = &self.indexer.wanted;
        let is_unwanted = |id: IndexId| {
            self.catalog.physical(id.table).is_none()
                || known.contains_key(&id.table)
                    && (wanted.iter().all(|index| index.id != id)
                        || table_rows(id).is_some_and(|rows| indexed_rows[&id] > 2 * rows))
        };
        let useless = all.iter().filter(|(id, _, segments)| is_unwanted(*id) || segments.is_damaged.load(Relaxed));
        let useless = Vec::from_iter(useless.map(|(id, part, _)| (*id, *part)));
        indexes.remove(|id, part| useless.contains(&(id, part)))
    }

    fn is_whole(&self, part: PartitionId) -> bool {
        let shared = &self.shared;
        shared.partitions.has(part)
            && !shared.schemas.is_staged(part)
            && !shared.inconsistent.lock().contains_key(&part)
    }

    /// Adds a segment for the partition's next rows. Returns whether more are left.
    fn extend(&self, index: &Index, part: PartitionId) -> Result<bool, Fault> {
        let (shared, table) = (&self.shared, index.id.table);
        let current =
            self.catalog.physical(table).map(|physical| shared.indexes.of(&physical.definition, &physical.expressions));
        if !self.is_whole(part) || current.into_iter().flatten().all(|it| it.id != index.id) {
            return Ok(false);
        }
        let (before, state) = (shared.indexes.get(index.id, part), shared.partitions.get(part));
        let (applied, buffered) = (state.applied().index(), shared.buffer.first_row_index(table, part));
        let end = buffered.map_or(state.last_row_index(part), |first| first.0.saturating_sub(1));
        let (stored, most) = (shared.table_rows(table, [part]), SEGMENT_GROUPS * shared.row_group_rows());
        let labels = Vec::from_iter(stored.aliases.labels(part).map(|label| format!("_part = {label}"))).join(" OR ");
        let within = |rows: Scan, first, last| rows.filter(&labels).filter(format!("_idx BETWEEN {first} AND {last}"));
        let new = within(Scan::of(stored.file()), before.next, end);
        let (mut rows, last) = self.write(|connection, _, _| first_rows(connection, &new, most))?;
        let (has_more, last) = if rows >= most { (last < end, last) } else { (false, end) };
        // A short segment is built again with the next one of about its size. So each row is read only a few times.
        let mut replaced = 0;
        for segment in before.replaceable() {
            if segment.rows > (2 * rows).min(most.saturating_sub(rows)) {
                break;
            }
            (replaced, rows) = (replaced + 1, rows + segment.rows);
        }
        // A rollback may bring hidden rows back, and those of the past table.
        let relations = [Scan::of(stored.file())].into_iter().chain(stored.past_table());
        let all = Scan::union(
            relations.map(|it| within(it, before.start_of(replaced), last).select(index.columns.join(", "))),
        );
        let keys = self.write(|connection, _, _| Ok(KeySet::read_all(connection, all.clone(), &index.values())?))?;
        let new = NewSegment { replaced, last, rows, built_at: applied, is_final: 2 * rows > most };
        let written = (rows > 0 || !keys.is_empty()).then(|| before.write(new, keys));
        let written = written.transpose().map_err(file_fault)?;
        let complete_at = (!has_more && buffered.is_none()).then_some(applied);
        shared.indexes.set(
            index.id,
            part,
            written.as_ref().unwrap_or(&before).completed(before.next.max(last + 1), complete_at),
        );
        Ok(has_more)
    }
}

/// The number and the last `_idx` of the rows of the first writes, as far as it takes to reach `most` rows.
fn first_rows(connection: &Connection, rows: &Scan, most: u64) -> Result<(u64, u64), Fault> {
    // Any such number of rows bounds them. Those that DuckDB finds first are about the oldest.
    let bound = format!("SELECT coalesce(max(_idx), 0) FROM ({} LIMIT {most})", rows.select("_idx"));
    let bound: u64 = connection.query_row(&bound, [], |row| row.get(0))?;
    let writes = rows.clone().filter(format!("_idx <= {bound}")).select("_idx, count(*) AS n");
    let sql = format!(
        "SELECT coalesce(sum(n), 0)::UBIGINT, coalesce(max(_idx), 0)
         FROM (FROM ({writes} GROUP BY _idx) QUALIFY sum(n) OVER (ORDER BY _idx) - n < {most})"
    );
    Ok(connection.query_row(&sql, [], |row| row.try_into())?)
}

fn file_fault(error: io::Error) -> Fault {
    Fault::Storage(format!("the file of an index cannot be written: {error}"))
}
