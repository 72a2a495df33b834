//! What a scan reads, and what is known of it without the files.

use std::ops::Range;
use std::sync::Arc;

use parquet::file::metadata::RowGroupMetaData;
use raftduck_model::PartitionId;
use raftduck_model::bounds::{Bounds, Condition, Value};
use raftduck_model::tier::Slice;
use raftduck_rows::statistics;

use crate::footer::leaves;
use crate::layout::Layout;

/// A slice, and the partition that has it.
#[derive(Clone, Debug)]
pub struct HeldSlice(pub PartitionId, pub Arc<Slice>);

impl HeldSlice {
    /// Those of a column of [`Layout::scanned`], if they are known without the file.
    pub fn bounds(&self, column: usize) -> Option<Bounds> {
        let Self(part, slice) = self;
        match column {
            Layout::PART => Some(Bounds::between(part.0, part.0)),
            Layout::DELETED_BY => Some(Bounds::of(slice.deleted_by.map(|write| Value::Int(write.into())))),
            Layout::INDEX => Some(Bounds::between(slice.first, slice.last)),
            _ => {
                let place = column.checked_sub(Layout::FIRST_OWN)? as u32;
                slice.file.bounds.iter().find(|(bounded, _)| *bounded == place).map(|(_, bounds)| bounds.clone())
            }
        }
    }
}

/// What is read of some slices of one version.
pub struct Request {
    pub layout: Arc<Layout>,
    /// Positions in [`Layout::scanned`], also in the condition.
    pub columns: Vec<usize>,
    /// Rows for which it does not hold may be left out.
    pub condition: Condition,
    /// Only the rows at these positions of the file, which are sorted.
    pub positions: Option<Vec<u32>>,
}

impl Request {
    /// The columns that come from the file, by their positions there.
    pub(crate) fn stored_columns(&self) -> Vec<usize> {
        let mut stored = Vec::from_iter(self.columns.iter().filter_map(|column| column.checked_sub(Layout::INDEX)));
        stored.sort_unstable();
        stored.dedup();
        stored
    }

    pub(crate) fn positions_in(&self, rows: &Range<u32>) -> Option<&[u32]> {
        let all = self.positions.as_deref()?;
        Some(&all[all.partition_point(|it| *it < rows.start)..all.partition_point(|it| *it < rows.end)])
    }

    pub(crate) fn bounds(&self, held: &HeldSlice, group: &RowGroupMetaData, column: usize) -> Option<Bounds> {
        let Some(stored) = column.checked_sub(Layout::INDEX) else { return held.bounds(column) };
        let (leaf, kind) = (leaves(group.schema_descr(), stored).next()?, self.layout.stored.field(stored).data_type());
        statistics::bounds(group.column(leaf), kind, group.num_rows() as u64)
    }
}
