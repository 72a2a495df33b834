//! Finds the tables of a FROM clause.

use raftduck_model::ids::TableId;

use super::Walk;
use crate::ast::{BaseTable, Matching, TableKind, TableRef};

impl Walk<'_> {
    /// The tables that are directly in a FROM clause. With `only_named`, only those whose columns the query can name.
    pub(super) fn tables_in(&self, from: &TableRef, only_named: bool) -> Vec<TableId> {
        match &from.kind {
            TableKind::Join(join) if only_named && join.is_semi_or_anti() => self.tables_in(&join.left, only_named),
            TableKind::Join(join) => {
                join.sides().into_iter().flat_map(|side| self.tables_in(side, only_named)).collect()
            }
            TableKind::Base(table) if !self.is_clause(table) => {
                self.catalog.table(&table.name).map(|table| table.id).into_iter().collect()
            }
            _ => Vec::new(),
        }
    }

    pub(super) fn is_clause(&self, table: &BaseTable) -> bool {
        table.bare_name().is_some_and(|name| self.ctes.iter().any(|clause| clause.eq_ignore_ascii_case(name)))
    }

    /// The tables of a FROM clause whose columns the clause itself reads without naming them. Each part is visited only
    /// once, since there may be thousands.
    pub(super) fn unnamed_in(&self, from: &TableRef) -> Vec<TableId> {
        // Column aliases rename columns by position, and a NATURAL JOIN does not name the columns that it joins on.
        let is_named = from.as_join().is_none_or(|join| join.is_plain() || join.matching == Matching::AsOf);
        if !is_named || !from.column_aliases().is_empty() {
            self.tables_in(from, false)
        } else if let Some(join) = from.as_join() {
            join.sides().into_iter().flat_map(|side| self.unnamed_in(side)).collect()
        } else {
            Vec::new()
        }
    }
}
