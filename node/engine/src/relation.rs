//! Names a physical table or its past table.

use std::collections::BTreeSet;

use raftduck_model::TableId;
use raftduck_model::table::HIDDEN_COLUMNS;

use crate::past;

/// One of the two DuckDB tables with a table's rows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Relation {
    Live(TableId),
    Past(TableId),
}

impl Relation {
    pub(crate) fn table(self) -> TableId {
        let (Self::Live(table) | Self::Past(table)) = self;
        table
    }

    pub(crate) fn name(self) -> String {
        match self {
            Self::Live(table) => table.physical_name(),
            Self::Past(table) => past::name(table),
        }
    }

    /// The reverse of [`Self::name`]. None for a system table.
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let table = TableId(name.get(1..)?.parse().ok()?);
        [Self::Live(table), Self::Past(table)].into_iter().find(|relation| relation.name() == name)
    }

    /// The columns before the table's own.
    pub(crate) fn hidden(self) -> &'static [&'static str] {
        match self {
            Self::Live(_) => &HIDDEN_COLUMNS,
            Self::Past(_) => &past::HIDDEN_COLUMNS,
        }
    }

    /// The hidden column that says when a row came into it.
    pub(crate) fn written(self) -> &'static str {
        match self {
            Self::Live(_) => "_idx",
            Self::Past(_) => "_del",
        }
    }

    /// Those of a table. `pasts` are the tables that have a past table.
    pub(crate) fn all_of(table: TableId, pasts: &BTreeSet<TableId>) -> impl Iterator<Item = Self> + use<> {
        std::iter::once(Self::Live(table)).chain(pasts.contains(&table).then_some(Self::Past(table)))
    }
}
