//! Finds the keys by which it may be of use to exchange the rows of a query's tables.

use std::collections::{BTreeMap, BTreeSet};

use raftduck_model::ColumnType;
use raftduck_model::table::Table;

use super::{Splitter, may_run};
use crate::ast::{Expr, ExprKind, Query, Select, TableRef, Visit};
use crate::node::{reference, select, statement, table};
use crate::reduce::grouping::depends_on_argument_names;
use crate::reduce::local::kind;
use crate::reduce::merge::is_plain;
use crate::reduce::names::result_columns;
use crate::reduce::shuffle_key::{ComputedKey, ShuffleKey};
use crate::reduce::source::can_evaluate;
use crate::reduce::table_refs::table_names_in;

/// The most columns of a table that are considered.
const MAX_COLUMNS: usize = 12;
/// The most expressions of a query that are considered. DuckDB is asked for the type of each.
const MAX_EXPRESSIONS: usize = 16;

/// Keys by the names of their table references, in lower case. Of equally good ones, the first is taken.
pub(super) type Candidates = BTreeMap<String, Vec<ShuffleKey>>;

impl Splitter<'_, '_> {
    /// The columns whose own values can be hashed.
    pub(super) fn column_keys(&self, query: &Select) -> Candidates {
        let mut found = Candidates::new();
        for (name, place, _) in self.compared_columns(query, |own| kind(own).is_some()) {
            found.entry(name).or_default().push(ShuffleKey::Column(place));
        }
        found
    }

    /// These columns, followed by the keys that senders have to compute.
    pub(super) fn all_keys(&mut self, query: &Select) -> Candidates {
        let mut found = self.column_keys(query);
        // Each store would compute the key for all rows.
        if self.known.division.in_place {
            return found;
        }
        let mut values = self.compared_expressions(query);
        for (name, place, table) in self.compared_columns(query, |_| true) {
            values.extend(table.columns.get(place).map(|column| (name, reference(&column.name), column.kind.clone())));
        }
        for (name, value, own) in &values {
            let is_found = value.is_column() && kind(own).is_some();
            let plain = ComputedKey::of(value, own).filter(|_| !is_found);
            let widened = ComputedKey::widened(value, own).filter(|key| values.iter().any(|(.., it)| *it == key.kind));
            let keys = plain.into_iter().chain(widened).map(|key| ShuffleKey::Computed(Box::new(key)));
            found.entry(name.clone()).or_default().extend(keys);
        }
        found
    }

    /// The columns among the [`compared_values`] whose types `fits` accepts: the name of the reference, the column's
    /// position, and the table.
    fn compared_columns(&self, query: &Select, fits: fn(&ColumnType) -> bool) -> Vec<(String, usize, &Table)> {
        let values = compared_values(query, self.known.division.many_groups);
        let named = values.into_iter().filter_map(|value| value.column_names().last());
        let using = query.relations().filter_map(TableRef::as_join).flat_map(|join| &join.using);
        let named: BTreeSet<String> = named.chain(using).map(|name| name.to_ascii_lowercase()).collect();
        let mut sets = query.queries().filter_map(Query::as_set_operation);
        let compares_all =
            sets.any(|set| set.is_filter() && set.parts.iter().any(|part| part.items().has(Expr::is_star)));
        let is_compared = |name: &str| compares_all || named.contains(&name.to_ascii_lowercase());
        let mut found = Vec::new();
        for name in BTreeSet::from_iter(table_names_in(query)) {
            let Some(table) = self.table_refs.table(&name) else { continue };
            let columns = table.columns.iter().enumerate();
            let columns = columns.filter(|(_, column)| fits(&column.kind) && is_compared(&column.name));
            found.extend(columns.take(MAX_COLUMNS).map(|(place, _)| (name.clone(), place, table)));
        }
        found
    }

    /// The other values that a store can compute from a row of one table: the name of the reference, the value, and its
    /// type.
    fn compared_expressions(&mut self, query: &Select) -> Vec<(String, Expr, ColumnType)> {
        let is_by_row = |value: &Expr| {
            !value.is_column() && value.has(Expr::is_column) && is_plain(value) && !value.has(depends_on_argument_names)
        };
        let names = BTreeSet::from_iter(table_names_in(query));
        let mut found: Vec<(String, Expr)> = Vec::new();
        for value in compared_values(query, self.known.division.many_groups) {
            for name in names.iter().filter(|_| is_by_row(value)) {
                let own = self.table_refs.table(name).and_then(|own| over_table(value, own));
                let own = own.map(|own| (name.clone(), own));
                let own = own.filter(|own| found.len() < MAX_EXPRESSIONS && !found.contains(own));
                found.extend(own);
            }
        }
        let with_type = |(name, value): (String, Expr)| {
            let alone = select(vec![value.clone()], table(&name));
            if !may_run(&self.with_catalog_names(statement(alone.clone())), &self.table_refs.read(&alone)) {
                return None;
            }
            let column = result_columns(&self.table_refs, self.describe, &alone)?.pop()?;
            Some((name, value, column.kind))
        };
        found.into_iter().filter_map(with_type).collect()
    }
}

/// The value with unqualified names, if the table has columns of all these names. Whether it is the table that they mean
/// is left to [`crate::reduce::local`].
fn over_table(value: &Expr, own: &Table) -> Option<Expr> {
    if !can_evaluate(value, &|column| own.column(column.column_name()).is_some()) {
        return None;
    }
    let mut value = value.unnamed();
    value.visit_exprs(|node| {
        if node.is_column() {
            node.kind = reference(node.column_name()).kind;
        }
    });
    Some(value)
}

/// The values that a query compares with those of other rows, or that it selects or groups by. `with_distinct` adds the
/// arguments of DISTINCT aggregates.
fn compared_values(query: &Select, with_distinct: bool) -> Vec<&Expr> {
    let mut compared: Vec<&Expr> = Vec::new();
    for expr in query.exprs() {
        match &expr.kind {
            ExprKind::Subquery(subquery) => compared.extend(&subquery.child),
            ExprKind::Function(function) if with_distinct && function.call.distinct => {
                compared.extend(function.call.values())
            }
            ExprKind::Window(window) => compared.extend(&window.partitions),
            _ => {
                // All rows that equal a constant would go to one store.
                let sides = expr.as_equality().filter(|sides| sides.iter().all(|side| side.has(Expr::is_column)));
                compared.extend(sides.into_iter().flatten());
            }
        }
    }
    for select in query.selects().chain([query]) {
        compared.extend(select.group_by.iter().chain(&select.items));
    }
    compared
}
