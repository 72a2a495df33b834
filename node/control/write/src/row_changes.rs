//! Applies another system's inserts, updates and deletes in few writes, with the result of applying them in order.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::interleave;
use arrow::row::{RowConverter, Rows, SortField};
use futures::future::BoxFuture;
use raftduck_cluster::route::WriteMode;
use raftduck_cluster::route::split::slices;
use raftduck_formats::MemoryReserver;
use raftduck_model::{OnConflict, Table};
use raftduck_query::error::internal;
use raftduck_query::{Execution, StatementError};
use raftduck_rows::arrow_schema;

use crate::atomic::Extent;
use crate::computed::Evaluator;
use crate::dml::blocking::compute;
use crate::dml::found::{FoundRows, RowId};
use crate::dml::load::{Conflicts, Load, Sink};
use crate::dml::on_conflict::lookup;
use crate::dml::replace::{DELETIONS_PER_ENTRY, replacement, take};
use crate::dml::statement::WriteStatement;

mod fold;

pub use fold::Step;
use fold::{Folded, Origin};

#[derive(Clone)]
pub struct RowChanges {
    /// The positions of the columns that identify a row. If they are the primary key, an insert is an upsert. Otherwise, a
    /// delete takes one of several equal rows.
    pub key: Vec<usize>,
    /// A draft.
    pub rows: RecordBatch,
    /// They have only the key's columns.
    pub old_keys: RecordBatch,
    pub steps: Vec<Step>,
    /// Has reserved the memory of `rows`.
    pub room: MemoryReserver,
}

impl RowChanges {
    /// Needs a transaction, which the caller has to roll back to before the call after an error.
    pub fn apply<'a>(self, work: Execution<'a>, table: &'a Arc<Table>) -> BoxFuture<'a, Result<(), StatementError>> {
        Box::pin(async move {
            let atomic = WriteStatement::new(work, table).begin().await?;
            let mut load = Load::new(work, &atomic, table);
            let _room = self.room.clone();
            let rows = if self.key.is_empty() { self.rows } else { self.delete_old(&mut load).await? };
            let rows = Evaluator::new(work, table).complete(rows).await?;
            if rows.num_rows() > 0 { load.push(rows).await } else { Ok(()) }
        })
    }

    /// Returns the rows that are left to write.
    async fn delete_old(self, load: &mut Load<'_>) -> Result<RecordBatch, StatementError> {
        let is_unique = BTreeSet::from_iter(&self.key) == BTreeSet::from_iter(&load.table.primary_key_positions());
        if is_unique {
            load.conflicts = Conflicts::AtApply(OnConflict::Replace);
        }
        let (folded, changes) = compute(false, move || (self.fold(is_unique), self)).await?;
        let folded = folded?;
        let keys = take(&changes.old_keys, folded.deleted.iter().map(|number| *number as u32))?;
        let mut stored = Vec::new();
        load.atomic.follow_splits();
        for keys in slices(&keys, lookup::LOOKUP_BYTES) {
            stored.push(lookup::rows_with_keys(load.work, load.table, &changes.key, keys).await?);
        }
        let (rows, gone) = compute(false, move || changes.merge(&folded, &stored)).await??;
        let none = RecordBatch::new_empty(arrow_schema::of_table(load.table));
        let entries =
            gone.chunk_by(|one, next| one.partition == next.partition).flat_map(|ids| ids.chunks(DELETIONS_PER_ENTRY));
        let parts = entries.map(|ids| replacement(ids[0].partition, &none, ids.iter().copied()));
        let parts = parts.collect::<Result<Vec<_>, _>>()?;
        if !parts.is_empty() {
            load.atomic.insert(WriteMode::default(), parts, Extent::Piece).await?;
        }
        Ok(rows)
    }

    fn fold(&self, is_unique: bool) -> Result<Folded, StatementError> {
        let (old, new) = (comparable(&self.old_keys)?, self.keys_of(&self.rows)?);
        let [old, new] = [&old, &new].map(|keys| Vec::from_iter(keys.iter().map(|key| key.data())));
        fold::fold(&self.steps, &old, &new, is_unique).ok_or_else(|| StatementError::statement("a change has no row"))
    }

    fn keys_of(&self, rows: &RecordBatch) -> Result<Rows, StatementError> {
        comparable(&rows.project(&self.key).map_err(internal)?)
    }

    /// The new rows with the values that they keep, and the sorted ids of the rows to delete.
    fn merge(&self, folded: &Folded, stored: &[FoundRows]) -> Result<(RecordBatch, Vec<RowId>), StatementError> {
        let (old_keys, mut by_key) = (comparable(&self.old_keys)?, HashMap::<Vec<u8>, BTreeMap<_, _>>::new());
        for (piece, found) in stored.iter().enumerate() {
            for (row, (key, id)) in self.keys_of(&found.values)?.iter().zip(&found.ids).enumerate() {
                by_key.entry(key.data().to_vec()).or_default().extend(id.map(|id| (id, (piece + 1, row))));
            }
        }
        let claim = |number: &usize| Some((*number, by_key.get_mut(old_keys.row(*number).data())?.pop_first()?));
        let claimed: HashMap<_, _> = folded.deleted.iter().filter_map(claim).collect();
        let place = |origin| match origin {
            Origin::Row(row) => Some((0, row)),
            Origin::Stored(number) => claimed.get(&number).map(|(_, place)| *place),
        };
        let column = |column: usize| {
            let places: Option<Vec<_>> = folded.inserted.iter().map(|new| place(new.origin(column))).collect();
            let places =
                places.ok_or_else(|| StatementError::statement("an update keeps values of a row that is missing"))?;
            let all = [&self.rows].into_iter().chain(stored.iter().map(|found| &found.values));
            let arrays = Vec::from_iter(all.filter_map(|rows| rows.columns().get(column)).map(Arc::as_ref));
            interleave(&arrays, &places).map_err(internal)
        };
        let columns = (0..self.rows.num_columns()).map(column).collect::<Result<_, _>>()?;
        let gone = BTreeSet::from_iter(claimed.values().map(|(id, _)| *id)).into_iter().collect();
        Ok((RecordBatch::try_new(self.rows.schema(), columns).map_err(internal)?, gone))
    }
}

/// Unlike a primary key, the identity of a row may have any type.
fn comparable(keys: &RecordBatch) -> Result<Rows, StatementError> {
    let fields = keys.columns().iter().map(|column| SortField::new(column.data_type().clone())).collect();
    RowConverter::new(fields).and_then(|converter| converter.convert_columns(keys.columns())).map_err(internal)
}
