//! Merges the points of a time series into a table: a row with the key of a stored one adds its values to that one.
//!
//! The key may have NULLs, and gains a column with each new tag, so it is usually no primary key. Partitions then
//! cannot tell that two writers insert the same point at once. Instead, each writer reads its new points again, and
//! merges the copies that it finds. The last of them sees all copies.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use arrow::array::{Array, RecordBatch, make_comparator};
use arrow::compute::{SortOptions, interleave};
use futures::future::BoxFuture;
use raftduck_cluster::catalog::newest_view;
use raftduck_cluster::control::Control;
use raftduck_cluster::route::split::{cut, partitions_of, row_sizes, slices, split};
use raftduck_cluster::route::{Part, Spread, WriteMode};
use raftduck_cluster::write_error::WriteError;
use raftduck_model::{PartitionId, Partitioning, Table};
use raftduck_query::error::internal;
use raftduck_query::{
    Execution, Options, Params, RequestContext, Statement, StatementError, StatementRequest, Statements,
};
use raftduck_request::problem::Problem;
use raftduck_rows::arrow_schema;
use raftduck_rows::primary_key::PrimaryKeys;

use super::found::RowId;
use super::on_conflict::lookup::{self, LOOKUP_BYTES};
use super::replace::{DELETIONS_PER_ENTRY, replacement, take};
use super::statement::WriteStatement;
use crate::atomic::Extent;
use crate::computed::Evaluator;

/// The two sources of a merged value, as indices for [`interleave`].
const NEW: usize = 0;
const STORED: usize = 1;

/// Writes parts that were split by this map. Says of each whether it is written, or has met a concurrent change.
pub type Append =
    for<'a> fn(Execution<'a>, &'a Arc<Table>, Partitioning, Vec<Part>) -> BoxFuture<'a, Result<Vec<bool>, Problem>>;

/// Rows that have the table's columns.
pub struct Points<'a> {
    pub table: &'a Arc<Table>,
    pub rows: &'a RecordBatch,
    /// The positions of the columns that identify a point.
    pub key: &'a [usize],
    /// The positions of the columns that do not merely hold defaults.
    pub sent: &'a [usize],
}

/// Merges points into their table. A repetition changes nothing, so it needs no idempotency key.
///
/// # Errors
/// Some points may be written after any error.
pub fn merge_points<'a>(
    control: &'a Control,
    statements: &'a Statements,
    call: RequestContext,
    points: Points<'a>,
    append: Append,
) -> BoxFuture<'a, Result<(), Problem>> {
    Box::pin(async move {
        let Points { table, rows, key, sent } = points;
        // Only the text's digest is used: if a lookup crashes a store, that quarantines no other table.
        let statement = Statement::parse(&format!("SELECT 'points of table {}'", table.id))?;
        let request = StatementRequest::new(&statement, Params::default(), &Options::default(), call)?;
        let request = StatementRequest { deadline: control.deadline(), ..request };
        let map = control.view().meta.partitioning().ok_or(StatementError::NotReady)?;
        let work = Execution { statements, control, asked: &request };
        let merge = Merge { work, table, key, sent, map, append };
        let mut before = 0;
        for rows in slices(rows, LOOKUP_BYTES) {
            merge.write(&rows).await.map_err(|problem| renumbered(problem, |row| before + row))?;
            before += rows.num_rows();
        }
        Ok(())
    })
}

struct Merge<'a> {
    work: Execution<'a>,
    table: &'a Arc<Table>,
    key: &'a [usize],
    sent: &'a [usize],
    map: Partitioning,
    append: Append,
}

/// A point that is not known to be stored exactly once, with its new values.
struct Point {
    /// Its last row among the new ones.
    last: u32,
    /// Its new rows, in their order. Empty once they are written.
    unwritten: Vec<u32>,
    /// Its stored rows, with their positions in the lookup's result. The values of the first take precedence.
    copies: Vec<(RowId, u32)>,
}

impl Merge<'_> {
    async fn write(&self, rows: &RecordBatch) -> Result<(), Problem> {
        self.check_size(rows)?;
        let keys = self.keys(rows)?;
        let mut points = points_of(&keys);
        while !points.is_empty() {
            if !self.work.asked.may_go_on() {
                return Err(self.work.asked.timeout_error().into());
            }
            let stored = self.find_copies(rows, &keys, &mut points).await?;
            points.retain(|point| !point.unwritten.is_empty() || point.copies.len() > 1);
            if points.iter().any(|point| !point.copies.is_empty()) {
                self.check_version().await?;
            }
            self.drop_unchanged(rows, &stored, &mut points)?;
            let of_point = |row: usize| points.get(row).map_or(row, |point| point.last as usize);
            let parts = self.parts(rows, &stored, &points).await.map_err(|problem| renumbered(problem, of_point))?;
            let written = self.append(parts).await?;
            let merged = written.iter().filter_map(|place| points.get(*place as usize));
            self.append(self.deletions(merged)?).await?;
            let mut place = 0;
            points.retain_mut(|point| {
                let is_written = written.contains(&place);
                place += 1;
                if is_written {
                    point.unwritten.clear();
                }
                !is_written || self.table.primary_key.is_empty() && point.copies.len() != 1
            });
        }
        Ok(())
    }

    fn keys(&self, rows: &RecordBatch) -> Result<PrimaryKeys, StatementError> {
        PrimaryKeys::with_nulls(&rows.project(self.key).map_err(internal)?).map_err(internal)
    }

    fn spread(&self) -> Spread {
        Spread::of(&self.work.asked.name, self.map)
    }

    /// Refuses a row that fits into no log entry. Such a row is alone in its slice or run.
    fn check_size(&self, rows: &RecordBatch) -> Result<(), Problem> {
        if rows.num_rows() == 1 {
            split(rows, self.table, self.spread())?;
        }
        Ok(())
    }

    /// A stored row may differ from a new one in a tag that this gateway does not know yet.
    async fn check_version(&self) -> Result<(), Problem> {
        let newest = newest_view(self.work.control, self.work.asked.deadline).await?;
        if newest.meta.tables.get(&self.table.id).is_none_or(|now| now.version != self.table.version) {
            return Err(StatementError::CatalogChanged("the table was altered meanwhile".to_owned()).into());
        }
        Ok(())
    }

    /// Sets the points' copies, and returns their values.
    async fn find_copies(
        &self,
        rows: &RecordBatch,
        keys: &PrimaryKeys,
        points: &mut [Point],
    ) -> Result<RecordBatch, StatementError> {
        let wanted = take(rows, points.iter().map(|point| point.last).collect::<Vec<_>>())?;
        let stored = lookup::stored_rows(self.work, self.table, self.key, &wanted).await?;
        let stored_keys = self.keys(&stored.values)?;
        let mut copies = HashMap::<&[u8], Vec<(RowId, u32)>>::new();
        for ((key, id), row) in stored_keys.iter().zip(&stored.ids).zip(0..) {
            copies.entry(key).or_default().extend(id.map(|id| (id, row)));
        }
        for point in points {
            point.copies = keys.get(point.last as usize).and_then(|key| copies.remove(key)).unwrap_or_default();
            // A merged row is written to the lowest partition of its copies, so it comes before any that are left.
            point.copies.sort_unstable_by_key(|(id, _)| (id.partition, Reverse((id.entry, id.place))));
        }
        Ok(stored.values)
    }

    /// Where a column's value comes from: the latest row that has one.
    fn source(&self, point: &Point, is_sent: bool, columns: [&dyn Array; 2]) -> (usize, usize) {
        let [new, stored] = columns;
        let new_rows = point.unwritten.iter().rev().filter(|_| is_sent || point.copies.is_empty());
        let new_values = new_rows.map(|row| *row as usize).map(|row| (NEW, row, new.is_valid(row)));
        let stored_rows = point.copies.iter().map(|(_, row)| *row as usize);
        let mut values = new_values.chain(stored_rows.map(|row| (STORED, row, stored.is_valid(row)))).peekable();
        let null = values.peek().copied();
        let value = values.find(|(.., is_valid)| *is_valid).or(null);
        value.map_or((NEW, point.last as usize), |(source, row, _)| (source, row))
    }

    /// Drops the points that are stored once, and with the same values.
    fn drop_unchanged(
        &self,
        rows: &RecordBatch,
        stored: &RecordBatch,
        points: &mut Vec<Point>,
    ) -> Result<(), StatementError> {
        let mut changes: Vec<bool> = points.iter().map(|point| point.copies.len() != 1).collect();
        let columns = self.sent.iter().filter_map(|at| rows.columns().get(*at).zip(stored.columns().get(*at)));
        for (new, stored) in columns {
            let (new, stored) = (new.as_ref(), stored.as_ref());
            let compare = make_comparator(new, stored, SortOptions::default()).map_err(internal)?;
            for (point, changes) in points.iter().zip(&mut changes).filter(|(_, changes)| !**changes) {
                if let ((NEW, row), [(_, copy)]) = (self.source(point, true, [new, stored]), &point.copies[..]) {
                    *changes = compare(row, *copy as usize).is_ne();
                }
            }
        }
        let mut changes = changes.into_iter();
        points.retain(|_| changes.next().unwrap_or(true));
        Ok(())
    }

    /// One row for each point.
    async fn merged(&self, rows: &RecordBatch, stored: &RecordBatch, points: &[Point]) -> Result<RecordBatch, Problem> {
        let mut merged = Vec::new();
        for (position, (new, stored)) in rows.columns().iter().zip(stored.columns()).enumerate() {
            let (columns, is_sent) = ([new.as_ref(), stored.as_ref()], self.sent.contains(&position));
            let sources: Vec<_> = points.iter().map(|point| self.source(point, is_sent, columns)).collect();
            merged.push(interleave(&columns, &sources).map_err(internal)?);
        }
        let merged = RecordBatch::try_new(rows.schema(), merged).map_err(internal)?;
        Ok(Evaluator::new(self.work, self.table).complete(merged).await?)
    }

    /// The entries that write the points, each with the indices of its points. An entry also deletes their copies in
    /// its partition, so a point is never without a row.
    async fn parts(
        &self,
        rows: &RecordBatch,
        stored: &RecordBatch,
        points: &[Point],
    ) -> Result<Vec<(Part, Vec<u32>)>, Problem> {
        if points.is_empty() {
            return Ok(Vec::new());
        }
        let merged = self.merged(rows, stored, points).await?;
        let copies = |place: &u32| points.get(*place as usize).into_iter().flat_map(|point| &point.copies);
        let mut by_partition = BTreeMap::<PartitionId, Vec<u32>>::new();
        for (home, places) in partitions_of(&merged, self.table, self.spread())? {
            for place in places {
                let partition = copies(&place).next().map_or(home, |(id, _)| id.partition);
                by_partition.entry(partition).or_default().push(place);
            }
        }
        let (sizes, mut parts) = (row_sizes(&merged), Vec::new());
        for (partition, places) in by_partition {
            for places in cut(&places, &sizes) {
                let new = take(&merged, places.iter().copied())?;
                let of_run = |row: usize| places.get(row).map_or(row, |place| *place as usize);
                self.check_size(&new).map_err(|problem| renumbered(problem, of_run))?;
                let gone = places.iter().flat_map(copies).map(|(id, _)| *id).filter(|id| id.partition == partition);
                parts.push((replacement(partition, &new, gone)?, places.to_vec()));
            }
        }
        Ok(parts)
    }

    /// The entries that delete the copies that merged points have left in other partitions.
    fn deletions<'a>(&self, merged: impl Iterator<Item = &'a Point>) -> Result<Vec<(Part, Vec<u32>)>, StatementError> {
        let mut left = BTreeMap::<PartitionId, Vec<RowId>>::new();
        for point in merged {
            let kept = point.copies.first().map(|(id, _)| id.partition);
            for (id, _) in point.copies.iter().filter(|(id, _)| Some(id.partition) != kept) {
                left.entry(id.partition).or_default().push(*id);
            }
        }
        let (none, mut parts) = (RecordBatch::new_empty(arrow_schema::of_table(self.table)), Vec::new());
        for (partition, ids) in left {
            for ids in ids.chunks(DELETIONS_PER_ENTRY) {
                parts.push((replacement(partition, &none, ids.iter().copied())?, Vec::new()));
            }
        }
        Ok(parts)
    }

    /// Returns the points of the entries that are written. The others have met a concurrent change.
    async fn append(&self, parts: Vec<(Part, Vec<u32>)>) -> Result<BTreeSet<u32>, Problem> {
        if parts.is_empty() {
            return Ok(BTreeSet::new());
        }
        let (parts, points): (Vec<_>, Vec<_>) = parts.into_iter().unzip();
        let written = (self.append)(self.work, self.table, self.map, parts).await?;
        Ok(points
            .into_iter()
            .zip(written)
            .filter(|(_, is_written)| *is_written)
            .flat_map(|(points, _)| points)
            .collect())
    }
}

/// An [`Append`] that writes all parts or none.
pub fn append_atomically<'a>(
    work: Execution<'a>,
    table: &'a Arc<Table>,
    map: Partitioning,
    parts: Vec<Part>,
) -> BoxFuture<'a, Result<Vec<bool>, Problem>> {
    Box::pin(async move {
        let (atomic, count) = (WriteStatement::new(work, table).begin().await?, parts.len());
        if atomic.spread().map != map {
            return Err(StatementError::CatalogChanged("a partition was split meanwhile".to_owned()).into());
        }
        let mode = WriteMode { reads_again: true, ..WriteMode::default() };
        let is_written = match atomic.end(atomic.insert(mode, parts, Extent::Whole).await).await {
            Ok(_) => true,
            Err(WriteError::Unwritten(error)) if error.has_only_conflicts() => false,
            Err(WriteError::Conflict | WriteError::Deadlock { .. } | WriteError::Aborted) => false,
            Err(error) => return Err(error.into()),
        };
        Ok(vec![is_written; count])
    })
}

/// Groups rows by their keys.
fn points_of(keys: &PrimaryKeys) -> Vec<Point> {
    let (mut places, mut points) = (HashMap::new(), Vec::<Point>::new());
    for (key, row) in keys.iter().zip(0..) {
        let place = *places.entry(key).or_insert(points.len());
        match points.get_mut(place) {
            Some(point) => {
                point.last = row;
                point.unwritten.push(row);
            }
            None => points.push(Point { last: row, unwritten: vec![row], copies: Vec::new() }),
        }
    }
    points
}

/// The problem with the row numbers of the batch that its rows were taken from. `source` counts from 0.
fn renumbered(problem: Problem, source: impl Fn(usize) -> usize) -> Problem {
    let number = |row: u64| source((row as usize).saturating_sub(1)) as u64 + 1;
    let Some(first) = problem.body().row.map(number) else { return problem };
    let mut all: Vec<u64> = problem.body().refused_rows.iter().copied().map(number).collect();
    all.sort_unstable();
    problem.row(first).refused_rows(all)
}
