//! The settings that decide how a store lays out its rows.

use std::collections::BTreeMap;
use std::str::FromStr;

use raftduck_model::indexed_expression::IndexedExpression;
use raftduck_model::{ColumnId, TableId};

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

/// What is built for one table.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TableIndexes {
    /// See [`raftduck_model::Table::indexed_keys`].
    pub keys: Vec<Vec<ColumnId>>,
    pub expressions: Vec<IndexedExpression>,
}

/// It has all tables of the catalog.
pub type IndexKeys = BTreeMap<TableId, TableIndexes>;
