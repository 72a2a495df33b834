//! What deletions, rollbacks and the end of a history do to slices. All releases have to decide in the same way.

use super::{Slice, slices};
use crate::ids::TableId;
use crate::kv::{Change, KeyView};
use crate::row_ids::{EntrySpan, RowIds};
use crate::stamp::Stamp;

impl Slice {
    /// Whether it may have some of these rows.
    pub fn may_have(&self, rows: &RowIds) -> bool {
        let runs = rows.runs();
        runs.get(runs.partition_point(|run| run.index < self.first)).is_some_and(|run| run.index <= self.last)
            || rows.spans().iter().any(|span| span.first <= self.last && self.first <= span.last)
    }

    /// Whether one of these spans can take it as it is.
    pub fn fits(&self, spans: &[EntrySpan]) -> bool {
        self.is_counted && spans.iter().any(|span| span.first <= self.first && self.last <= span.last)
    }
}

/// Marks the slices in the spans of `gone` as deleted by a write, and counts their rows. None unless all of them fit.
pub fn delete(keys: KeyView<'_>, table: TableId, gone: &RowIds, write: u64) -> Option<(Vec<Change>, usize)> {
    let (mut changes, mut rows) = (Vec::new(), 0);
    for slice in slices(keys, table).into_iter().filter(|slice| slice.deleted_by.is_none() && slice.may_have(gone)) {
        slice.fits(gone.spans()).then_some(())?;
        rows += slice.rows as usize;
        changes.push(Slice { deleted_by: Some(write), ..slice }.change());
    }
    Some((changes, rows))
}

/// Brings back those that were deleted by writes which are undone.
pub fn undo(keys: KeyView<'_>, table: TableId, is_undone: impl Fn(u64) -> bool) -> Vec<Change> {
    let undone = slices(keys, table).into_iter().filter(|slice| slice.deleted_by.is_some_and(&is_undone));
    undone.map(|slice| Slice { deleted_by: None, ..slice }.change()).collect()
}

/// Removes those that were deleted up to a stamp.
pub fn purge(keys: KeyView<'_>, table: TableId, stamp: Stamp) -> Vec<Change> {
    let is_due = |slice: &&Slice| slice.deleted_by.is_some_and(|write| write <= stamp.last_row_index());
    slices(keys, table).iter().filter(is_due).map(Slice::removal).collect()
}

pub fn drop_table(keys: KeyView<'_>, table: TableId) -> Vec<Change> {
    slices(keys, table).iter().map(Slice::removal).collect()
}
