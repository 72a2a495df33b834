//! ON CONFLICT DO UPDATE: reads the rows that have the new rows' keys, and computes what takes their place.
//!
//! One log entry replaces the stored rows and inserts the others. It changes nothing if a stored row has changed, or if
//! a free key was taken meanwhile. Its rows are then read again, so the result is exact among concurrent writers.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, RecordBatch, StructArray, UInt32Array};
use arrow::compute::concat_batches;
use arrow::datatypes::UInt32Type;
use futures::stream;
use raftduck_cluster::route::WriteMode;
use raftduck_cluster::route::split::{cut, partitions_of, row_sizes, slices};
use raftduck_cluster::write_error::WriteError;
use raftduck_model::ident::quote;
use raftduck_model::{Column, ColumnType, PartitionId, Table};
use raftduck_query::error::internal;
use raftduck_query::gather::next_rows;
use raftduck_query::prepare::spliced::SplicedSql;
use raftduck_query::ship::local::{LocalQuery, encode_local, stand_in};
use raftduck_query::{Execution, Snapshot, StatementError, StatementRequest};
use raftduck_rows::primary_key::PrimaryKeys;
use raftduck_rows::{arrow_schema, draft};

use super::assignments::{Assignments, push_row};
use super::columns::conform;
use super::found::RowId;
use super::replace::{replacement, take};
use super::returning::Returning;
use super::spool::PIECE_BYTES;
use super::turn::{take_turn, yield_to_retries};
use crate::atomic::{Atomic, Extent};
use crate::computed::Evaluator;

pub(crate) mod lookup;

/// The name of the new row in the clause.
pub(crate) const EXCLUDED: &str = "excluded";
const POSITION: &str = "position of the new row";
/// The size of the rows whose keys are looked up at once. The keys are sent to stores along with a query.
pub(crate) const LOOKUP_BYTES: usize = 4 << 20;

pub(crate) struct Resolver {
    pub table: Arc<Table>,
    /// Computes the updated rows. None for DO NOTHING.
    update: Option<LocalQuery>,
}

/// What is written for new rows.
pub(crate) struct Resolved {
    /// The new rows, and then the updated ones.
    pub values: RecordBatch,
    /// For a new row, the row of `values` to write and the one that it replaces. Skipped rows are missing.
    pub writes: HashMap<u32, (u32, Option<RowId>)>,
}

impl Resolver {
    pub(crate) fn ignoring(table: Arc<Table>) -> Self {
        Self { table, update: None }
    }

    pub(crate) async fn updating(
        work: Execution<'_>,
        table: Arc<Table>,
        alias: &str,
        set: &Assignments,
        filter: Option<&Range<usize>>,
    ) -> Result<Self, StatementError> {
        // As fields of a struct, the new values do not make the names of the stored ones ambiguous.
        let fields = table.columns.iter().map(|column| (column.name.clone(), column.kind.clone())).collect();
        let more = [Column::new(EXCLUDED, ColumnType::Struct(fields)), Column::new(POSITION, ColumnType::UInteger)];
        let (pairs, statement) = (stand_in(&table, &more), &work.asked.sql);
        let mut sql = SplicedSql::numbering(statement);
        sql.push("SELECT ").push(&quote(POSITION));
        push_row(&mut sql, work.asked, &table, alias, set);
        sql.push(&format!(" FROM {} AS {}", quote(&pairs.name), quote(alias)));
        if let Some(filter) = filter {
            sql.push(" WHERE ").push_user(statement, filter);
        }
        Ok(Self { table, update: Some(LocalQuery::prepare(work, &sql, pairs, "ON CONFLICT").await?) })
    }

    /// Writes rows with distinct keys. Returns the number of those that are inserted or updated.
    pub(crate) async fn write(
        &self,
        work: Execution<'_>,
        atomic: &Atomic<'_>,
        rows: &RecordBatch,
        extent: Extent,
        returning: &mut Returning,
    ) -> Result<u64, StatementError> {
        let (slices, mut written) = (slices(rows, LOOKUP_BYTES), 0);
        let extent = if slices.len() > 1 { Extent::Piece } else { extent };
        yield_to_retries(work, atomic, &self.table).await;
        for rows in slices {
            let (sizes, mut groups, mut turn) = (row_sizes(&rows), Vec::new(), None);
            for (partition, members) in partitions_of(&rows, &self.table, atomic.spread())? {
                groups.extend(cut(&members, &sizes).into_iter().map(|rows| (partition, rows.to_vec())));
            }
            loop {
                let done = self.attempt(work, atomic, &rows, &mut groups, extent).await?;
                written += done.num_rows() as u64;
                returning.add(&done).await;
                if groups.is_empty() {
                    break;
                }
                if work.asked.snapshot != Snapshot::Newest {
                    return Err(WriteError::Conflict.into());
                }
                if turn.is_none() && atomic.is_alone() && written == 0 {
                    turn = take_turn(work, &self.table).await;
                }
            }
        }
        Ok(written)
    }

    /// Writes an entry for each group of new rows, and leaves the groups that have met a conflict. Returns what is written.
    async fn attempt(
        &self,
        work: Execution<'_>,
        atomic: &Atomic<'_>,
        rows: &RecordBatch,
        groups: &mut Vec<(PartitionId, Vec<u32>)>,
        extent: Extent,
    ) -> Result<RecordBatch, StatementError> {
        let wanted = groups.iter().flat_map(|(_, rows)| rows).copied().collect();
        let partitions = groups.iter().map(|(partition, _)| *partition).collect();
        let Resolved { values, writes } = self.resolve(work, rows, wanted, partitions).await?;
        groups.retain(|(_, rows)| rows.iter().any(|row| writes.contains_key(row)));
        let part = |(partition, rows): &(PartitionId, Vec<u32>)| {
            let writes = || rows.iter().filter_map(|row| writes.get(row));
            replacement(*partition, &take(&values, writes().map(|(row, _)| *row))?, writes().filter_map(|it| it.1))
        };
        let parts = groups.iter().map(part).collect::<Result<_, _>>()?;
        let mut outcomes = atomic.append(WriteMode::default(), parts, extent).await?.into_iter();
        let written = groups.extract_if(.., |_| outcomes.next().is_some_and(|outcome| outcome.is_ok()));
        let mut done: Vec<u32> = written.flat_map(|(_, rows)| rows).collect();
        done.sort_unstable();
        take(&values, done.iter().filter_map(|row| Some(writes.get(row)?.0)))
    }

    /// Finds out what to write for the `wanted` rows, which belong to these partitions.
    pub(crate) async fn resolve(
        &self,
        work: Execution<'_>,
        rows: &RecordBatch,
        wanted: Vec<u32>,
        partitions: BTreeSet<PartitionId>,
    ) -> Result<Resolved, StatementError> {
        let keys_of = |rows| PrimaryKeys::of(rows, &self.table).map_err(internal);
        let key = self.table.primary_key_positions();
        let stored = lookup::stored_rows(work, &self.table, &key, &take(rows, wanted.clone())?, &partitions).await?;
        let keys = keys_of(rows)?;
        let by_key: HashMap<&[u8], u32> = keys.iter().zip(0..).collect();
        let conflicting: Option<Vec<u32>> =
            keys_of(&stored.values)?.iter().map(|key| by_key.get(key).copied()).collect();
        let conflicting =
            conflicting.ok_or_else(|| StatementError::Internal("a store sent a row of another key".to_owned()))?;
        let ids: HashMap<u32, _> = conflicting.iter().copied().zip(stored.ids.iter().copied()).collect();
        let mut writes: HashMap<_, _> =
            wanted.into_iter().filter(|row| !ids.contains_key(row)).map(|row| (row, (row, None))).collect();

        let (positions, updated) = self.updated(work, &stored.values, rows, conflicting).await?;
        for ((position, key), row) in positions.into_iter().zip(keys_of(&updated)?.iter()).zip(rows.num_rows() as u32..)
        {
            if keys.get(position as usize) != Some(key) {
                return Err(StatementError::refused(
                    "ON CONFLICT cannot change a row's primary key",
                    "DELETE the row and INSERT it again",
                ));
            }
            if writes.insert(position, (row, ids.get(&position).copied().flatten())).is_some() {
                return Err(not_one_value());
            }
        }
        Ok(Resolved { values: concat_batches(updated.schema_ref(), [rows, &updated]).map_err(internal)?, writes })
    }

    /// Evaluates the clause for stored rows, which conflict with the new rows at these positions. Returns the rows that
    /// meet its condition, with their positions.
    async fn updated(
        &self,
        work: Execution<'_>,
        stored: &RecordBatch,
        new: &RecordBatch,
        positions: Vec<u32>,
    ) -> Result<(Vec<u32>, RecordBatch), StatementError> {
        let none = (Vec::new(), RecordBatch::new_empty(arrow_schema::of_table(&self.table)));
        let Some(query) = self.update.as_ref().filter(|_| !positions.is_empty()) else { return Ok(none) };
        let excluded: ArrayRef = Arc::new(StructArray::from(take(new, positions.clone())?));
        let columns = [stored.columns(), &[excluded, Arc::new(UInt32Array::from(positions))]].concat();
        let pairs = RecordBatch::try_from_iter(columns.into_iter().map(|column| ("", column))).map_err(internal)?;
        let pairs: Vec<_> =
            slices(&pairs, PIECE_BYTES).iter().map(|it| encode_local(it.columns(), &query.table)).collect();
        let asked = StatementRequest { max_rows: None, ..work.asked.clone() };
        let mut answer = query.run(Execution { asked: &asked, ..work }, stream::iter(pairs)).await?;
        let (found, _) = next_rows(&asked, &mut answer.pieces, usize::MAX).await?;
        let mut found = concat_batches(&answer.schema, &found).map_err(internal)?;
        if found.num_columns() != 1 + self.table.columns.len() + draft::positions(&self.table).count() {
            return Err(not_one_value());
        }
        let positions =
            found.remove_column(0).as_primitive_opt::<UInt32Type>().ok_or_else(not_one_value)?.values().to_vec();
        Ok((positions, Evaluator::new(work, &self.table).complete(conform(&found, &self.table)?).await?))
    }
}

fn not_one_value() -> StatementError {
    StatementError::statement("ON CONFLICT needs one value for each column that it sets")
}
