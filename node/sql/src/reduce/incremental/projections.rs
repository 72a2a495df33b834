//! Subqueries that only pick and rename a table's columns, such as those that RENAME COLUMN … CASCADE writes into views.
//!
//! While a query is split, each is a table of its own.

use std::collections::{BTreeMap, BTreeSet};

use raftduck_model::TableId;
use raftduck_model::catalog::QualifiedName;
use raftduck_model::meta::Meta;
use raftduck_model::table::{Column, Table};

use super::ViewContext;
use crate::ast::{GroupMode, Select, Star, TableRef, Visit};
use crate::check::{Columns, StatementInfo};
use crate::materialized::POSITION;
use crate::node::{reference, select, subquery, table};
use crate::tree::Tree;

/// What is known of a query's tables, with a stand-in for each such subquery.
pub(super) struct Projections {
    pub facts: StatementInfo,
    pub catalog: Meta,
    /// See [`ViewContext::tables`].
    pub tables: BTreeMap<TableId, (QualifiedName, u64)>,
    /// For each stand-in, the columns of the real table, in the order of its own.
    origins: BTreeMap<TableId, Vec<Column>>,
}

impl Projections {
    pub(super) fn replace(tree: &mut Tree, facts: &StatementInfo, catalog: &Meta, context: &ViewContext<'_>) -> Self {
        let (facts, catalog, tables) = (facts.clone(), catalog.clone(), context.tables.clone());
        let mut all = Self { facts, catalog, tables, origins: BTreeMap::new() };
        // Inner ones come first, so that several renames become one.
        tree.visit_relations(|node| {
            if let Some(name) = all.add_stand_in(node, context.key) {
                node.kind = table(&name).kind;
            }
        });
        all
    }

    /// Returns its name. None if the relation is no such subquery.
    fn add_stand_in(&mut self, node: &TableRef, key: &str) -> Option<String> {
        let query = node.subquery()?.as_select().filter(|query| has_only_items(query))?;
        if node.alias.is_empty() || !node.column_aliases().is_empty() {
            return None;
        }
        let inner = self.catalog.table(query.from.table_name()?)?;
        let (real, own) = (self.origins.get(&inner.id).unwrap_or(&inner.columns), self.tables.get(&inner.id)?.clone());
        let (mut origins, mut columns) = (Vec::new(), Vec::new());
        for (position, name) in picked(query, inner)? {
            let origin = real.get(position)?;
            columns.push(Column::new(name, origin.kind.clone()));
            origins.push(origin.clone());
        }
        let hides_position = |column: &Column| POSITION.iter().any(|name| column.name.eq_ignore_ascii_case(name));
        if has_duplicates(&columns) || has_duplicates(&origins) || columns.iter().any(hides_position) {
            return None;
        }
        let id = TableId(TableId::FIRST_STAND_IN.0 + u32::try_from(self.origins.len()).ok()?);
        let name = format!("{key} {}", id.0);
        self.catalog.tables.insert(id, Table { id, name: name.clone(), columns, ..Table::default() });
        self.facts.tables.insert(id, Columns::All);
        self.tables.insert(id, own);
        self.origins.insert(id, origins);
        Some(name)
    }

    /// The columns of the real table that a stand-in has. None for other tables.
    pub(super) fn origins(&self, stand_in: TableId) -> Option<&[Column]> {
        self.origins.get(&stand_in).map(Vec::as_slice)
    }

    /// Makes a reference to a stand-in a subquery of `input` again, which also has the `hidden` columns.
    pub(super) fn restore(&self, node: &mut TableRef, stand_in: &Table, input: &str, hidden: &[&str]) {
        let Some(origins) = self.origins(stand_in.id) else { return };
        let renamed = origins.iter().zip(&stand_in.columns).map(|(old, new)| reference(&old.name).named(&new.name));
        let items = Vec::from_iter(renamed.chain(hidden.iter().copied().map(reference)));
        node.kind = subquery(select(items, table(input)), "", Vec::new()).kind;
    }
}

fn has_only_items(query: &Select) -> bool {
    query.with.clauses.is_empty()
        && query.from.sample.is_none()
        && query.from.column_aliases().is_empty()
        && query.sample.is_none()
        && query.where_clause.is_none()
        && query.group_mode == GroupMode::Standard
        && query.group_by.is_empty()
        && query.group_sets.is_empty()
        && query.having.is_none()
        && query.qualify.is_none()
        && query.modifiers.is_empty()
}

/// The position in the table and the name of each of the query's columns. None if it computes any.
fn picked(query: &Select, from: &Table) -> Option<Vec<(usize, String)>> {
    if let [item] = query.items.as_slice()
        && let Some(star) = item.as_star()
    {
        return Some(renamed_by(star, from)?.into_iter().enumerate().collect());
    }
    let items = query.items.iter();
    items.map(|item| Some((from.column(item.unqualified_name()?)?.0, item.item_name().to_owned()))).collect()
}

/// The names that `* RENAME (…)` gives the table's columns. None if the star does anything else.
fn renamed_by(star: &Star, from: &Table) -> Option<Vec<String>> {
    let rest = Star { rename: Vec::new(), ..star.clone() };
    if !rest.is_plain() || !rest.relation.is_empty() {
        return None;
    }
    let mut names = Vec::from_iter(from.columns.iter().map(|column| column.name.clone()));
    for entry in &star.rename {
        let entry = serde_json::to_value(entry).ok()?;
        let (position, _) = from.column(entry["key"]["column"].as_str()?)?;
        entry["value"].as_str()?.clone_into(names.get_mut(position)?);
    }
    Some(names)
}

fn has_duplicates(columns: &[Column]) -> bool {
    BTreeSet::from_iter(columns.iter().map(|column| column.name.to_ascii_lowercase())).len() < columns.len()
}
