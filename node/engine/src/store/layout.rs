//! The settings that decide how a store lays out its rows.

use std::collections::BTreeMap;
use std::str::FromStr;

use raftduck_model::{ColumnId, ColumnType, Table, TableId};

use crate::apply::catalog::physical_column;

/// When a store compacts its tables.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Compaction {
    /// Large tables, as far as other work leaves time.
    #[default]
    On,
    Off,
    /// Every row at once, for tests.
    Eager,
}

impl FromStr for Compaction {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "on" => Ok(Self::On),
            "off" => Ok(Self::Off),
            "eager" => Ok(Self::Eager),
            _ => Err("it is on, off or eager"),
        }
    }
}

/// The tables to compact, each with its [`raftduck_model::Table::sort_key`].
pub type SortKeys = BTreeMap<TableId, Vec<ColumnId>>;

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
