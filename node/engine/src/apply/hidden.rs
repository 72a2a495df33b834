//! The values of the hidden columns, which say where in which log a row came from.

use std::iter::repeat_n;
use std::ops::Range;
use std::sync::Arc;

use arrow::array::{ArrayRef, UInt32Array, UInt64Array};
use raftduck_model::PartitionId;
use raftduck_model::table::HIDDEN_COLUMNS;

#[derive(Default)]
pub(crate) struct HiddenValues {
    parts: Vec<u32>,
    indexes: Vec<u64>,
    ordinals: Vec<u32>,
}

impl HiddenValues {
    pub(crate) fn of(part: PartitionId, index: u64, ordinals: Range<u32>) -> Self {
        let mut values = Self::default();
        values.push(part, index, ordinals);
        values
    }

    /// Adds the rows at these positions of an entry.
    pub(crate) fn push(&mut self, part: PartitionId, index: u64, ordinals: Range<u32>) {
        self.parts.extend(repeat_n(part.0, ordinals.len()));
        self.indexes.extend(repeat_n(index, ordinals.len()));
        self.ordinals.extend(ordinals);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// In the order of [`HIDDEN_COLUMNS`].
    pub(crate) fn finish(self) -> [ArrayRef; HIDDEN_COLUMNS.len()] {
        [
            Arc::new(UInt32Array::from(self.parts)),
            Arc::new(UInt64Array::from(self.indexes)),
            Arc::new(UInt32Array::from(self.ordinals)),
        ]
    }
}
