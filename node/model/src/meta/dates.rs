//! When tables were created and last changed, which tells whether a plan or a snapshot is too old for them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::Feature;
use crate::catalog::{Catalog, CatalogOp};
use crate::hash::body_digest;
use crate::ids::TableId;
use crate::meta::{DraftAction, Meta, MetaCommand};
use crate::stamp::Stamp;
use crate::table::{Table, is_default};

/// The whole state is sent whenever it changes, so they are few.
const VACATED_NAMES: usize = 256;

/// Nothing is known of what happened below level 10.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct TableDates {
    tables: BTreeMap<TableId, Dates>,
    /// Hashes of the names that tables have lost, the oldest first.
    vacated: VecDeque<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Dates {
    /// When its creation was committed.
    #[serde(skip_serializing_if = "is_default")]
    created: Stamp,
    /// Whether it may stand for an earlier table: it has taken a name that one had, or has got its name later, as from a
    /// restore.
    #[serde(skip_serializing_if = "is_default")]
    is_successor: bool,
    #[serde(skip_serializing_if = "is_default")]
    changed: u64,
}

/// What is noted before a command is applied.
pub(super) struct Before {
    names: BTreeMap<TableId, u64>,
    /// The tables that the command is going to change.
    changed: Vec<TableId>,
    dropped: Vec<TableId>,
}

impl TableDates {
    /// The catalog's version after the last commit that altered the table, changed its policies, or had locked it.
    pub fn changed(&self, table: TableId) -> u64 {
        self.tables.get(&table).map_or(0, |dates| dates.changed)
    }

    /// Whether the table would seem empty at this stamp, although its name may have had rows then.
    pub fn is_replaced_since(&self, table: TableId, stamp: Stamp) -> bool {
        self.tables.get(&table).is_some_and(|dates| dates.is_successor && stamp < dates.created)
    }
}

impl Meta {
    /// None below level 10.
    pub(super) fn before(&self, command: &MetaCommand) -> Option<Before> {
        let changed = match command {
            _ if !self.has(Feature::TableDates) => return None,
            MetaCommand::ChangeCatalog { ops } => {
                let names = ops.iter().filter_map(CatalogOp::redefined_table);
                names.filter_map(|name| Some(self.table_named(&name)?.id)).collect()
            }
            MetaCommand::ChangeDraft { txn, action: DraftAction::End { is_committed: true }, .. } => {
                self.draft(*txn).into_iter().flat_map(|draft| draft.tables()).collect()
            }
            _ => Vec::new(),
        };
        Some(Before { names: names(self), changed, dropped: self.dropped.iter().map(|it| it.table.id).collect() })
    }

    /// Call it after the command has raised the catalog's version.
    pub(super) fn record_dates(&mut self, before: Before, at: Option<Stamp>) {
        let (TableDates { tables, vacated }, now) = (Arc::make_mut(&mut self.table_dates), names(&self.catalog));
        for table in before.changed {
            tables.entry(table).or_default().changed = self.catalog_version;
        }
        for (_, lost) in before.names.iter().filter(|(table, name)| now.get(table) != Some(name)) {
            vacated.retain(|name| name != lost);
            vacated.push_back(*lost);
        }
        for (table, name) in now.iter().filter(|(table, name)| before.names.get(table) != Some(name)) {
            let (dates, is_renamed) = (tables.entry(*table).or_default(), before.names.contains_key(table));
            dates.is_successor |= is_renamed || vacated.contains(name);
            if !is_renamed && !before.dropped.contains(table) {
                dates.created = at.unwrap_or_default();
            }
        }
        vacated.drain(..vacated.len().saturating_sub(VACATED_NAMES));
        tables.retain(|table, dates| !is_default(dates) && self.catalog.kept_table(*table).is_some());
    }
}

fn names(catalog: &Catalog) -> BTreeMap<TableId, u64> {
    let hash =
        |table: &Table| body_digest(format!("{}.{}", table.schema, table.name).to_ascii_lowercase().as_bytes()).0;
    catalog.tables.values().map(|table| (table.id, hash(table))).collect()
}
