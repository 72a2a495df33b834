//! Prepares moved rows for a deletion. Listed ones return to the stores, and slices are divided where a span ends.

use std::collections::BTreeMap;

use futures::{StreamExt, TryStreamExt, stream};
use raftduck_model::tier::{Slice, TierChange};
use raftduck_model::{EntrySpan, RowIds, TableId};

use super::{Led, TierError};

/// So many files of a partition are read at a time.
const CONCURRENCY: usize = 4;

impl Led<'_> {
    /// Returns whether a deletion of these rows that has failed may succeed now.
    pub(crate) async fn prepare_deletion(self, table: TableId, gone: &RowIds) -> Result<bool, TierError> {
        let slices = self.slices(table);
        let unfit = slices.iter().filter(|it| it.deleted_by.is_none() && it.may_have(gone) && !it.fits(gone.spans()));
        let steps = Vec::from_iter(unfit.map(|slice| Box::pin(self.prepare(slice, gone))));
        stream::iter(steps).buffer_unordered(CONCURRENCY).try_fold(false, async |any, one| Ok(any || one)).await
    }

    async fn prepare(self, slice: &Slice, gone: &RowIds) -> Result<bool, TierError> {
        let outcome = match gone.spans() {
            [] => self.recall(slice, &|id| gone.contains(id)).await,
            spans => self.divide(slice, spans).await.map(|()| true),
        };
        // Whatever has come first may have done the same.
        if outcome == Err(TierError::Overtaken) { Ok(true) } else { outcome }
    }

    /// Brings back the wanted rows of a slice. Returns whether it had any.
    pub(super) async fn recall(
        self,
        slice: &Slice,
        is_wanted: &(dyn Fn((u64, u32)) -> bool + Sync),
    ) -> Result<bool, TierError> {
        let (ids, table) = (self.ids(slice).await?, slice.file.table);
        let positions = Vec::from_iter(ids.iter().filter(|(_, id)| is_wanted(*id)).map(|(position, _)| *position));
        let mut left = Slice { rows: ids.len() as u32, is_counted: true, ..slice.clone() };
        if ids.is_empty() {
            self.change(TierChange::replacing(table, &[left], &[])).await?;
            return Ok(false);
        }
        let mut rest = positions.as_slice();
        for (count, rows) in if rest.is_empty() { Vec::new() } else { self.tier.read(slice, rest).await? } {
            let taken = rest.split_off(..count).ok_or_else(|| unexpected_rows(slice))?;
            let after = left.without(taken, self.now());
            let change = TierChange::replacing(table, &[left], std::slice::from_ref(&after));
            let revision = self.change(TierChange { recalled: Some((slice.file.version, rows)), ..change }).await?;
            left = Slice { revision, ..after };
        }
        if rest.is_empty() { Ok(!positions.is_empty()) } else { Err(unexpected_rows(slice)) }
    }

    /// Makes a counted slice for each span, and for each gap between them.
    async fn divide(self, slice: &Slice, spans: &[EntrySpan]) -> Result<(), TierError> {
        let mut parts = BTreeMap::<(usize, bool), (u64, u64, u32)>::new();
        for (_, (index, _)) in self.ids(slice).await? {
            let next = spans.partition_point(|span| span.last < index);
            let is_inside = spans.get(next).is_some_and(|span| span.first <= index);
            let (first, last, rows) = parts.entry((next, is_inside)).or_insert((index, index, 0));
            (*first, *last, *rows) = (index.min(*first), index.max(*last), *rows + 1);
        }
        let part = |(first, last, rows)| Slice { first, last, rows, is_counted: true, ..slice.clone() };
        let parts = Vec::from_iter(parts.into_values().map(part));
        self.change(TierChange::replacing(slice.file.table, std::slice::from_ref(slice), &parts)).await.map(drop)
    }

    async fn ids(self, slice: &Slice) -> Result<Vec<(u32, (u64, u32))>, TierError> {
        let ids = self.tier.ids(slice).await?;
        if slice.is_counted && ids.len() != slice.rows as usize { Err(unexpected_rows(slice)) } else { Ok(ids) }
    }
}

pub(super) fn unexpected_rows(slice: &Slice) -> TierError {
    TierError::Files(format!("{} does not have the expected rows", slice.file.name.path))
}
