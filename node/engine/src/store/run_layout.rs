//! The order and the length of a table's runs, which compaction and the write buffer share.

use raftduck_model::{ColumnId, ColumnType, Table};

use crate::apply::catalog::physical_column;

/// The row groups of a complete run. A condition on the sort key reads one of them, and one on time reads all.
const RUN_GROUPS: u64 = 4;
/// The same for time series, whose key ends in a time. The more rows of a series lie together, the better they compress.
const SERIES_RUN_GROUPS: u64 = 8;

/// What a table's runs are like.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct RunLayout {
    /// The positions of the sort key's columns.
    pub key: Vec<usize>,
    /// The ORDER BY of a run.
    pub order: String,
    pub groups: u64,
}

impl RunLayout {
    /// The physical table lacks a column that no log here has named yet. All of its rows have the same value then.
    pub(crate) fn new(physical: &Table, key: &[ColumnId]) -> Self {
        use ColumnType::{Timestamp, TimestampNs, TimestampTz};
        let key: Vec<usize> = key.iter().filter_map(|id| physical.position_of(*id)).collect();
        let order = key.iter().map(|place| physical_column(physical, *place) + ", ").collect::<String>() + "_idx, _ord";
        let is_time = |place: usize| matches!(physical.columns[place].kind, Timestamp | TimestampNs | TimestampTz);
        let is_series = matches!(key[..], [_, .., last] if is_time(last));
        Self { key, order, groups: if is_series { SERIES_RUN_GROUPS } else { RUN_GROUPS } }
    }
}
