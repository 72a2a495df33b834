//! Replaces the USING of joins with conditions, for parts of this module in which each name has to belong to one table.

use std::borrow::Cow;
use std::collections::BTreeSet;

use super::scope::{Relation, Scope};
use super::source::conditions;
use super::table_refs::TableRefs;
use crate::ast::{CompareOp, Expr, JoinKind, NodeMut, Select, TableKind, TableRef, Visit};
use crate::node::{comparison, conjunction, qualified_reference};

/// The query with conditions in place of USING. It stays as it is if its FROM clause contains anything except tables,
/// inner joins and left joins.
pub(super) fn without_using<'q>(table_refs: &TableRefs<'_>, query: &'q Select) -> Cow<'q, Select> {
    let has_using = query.from.relations().filter_map(TableRef::as_join).any(|join| !join.using.is_empty());
    let changed = if has_using { with_conditions(table_refs, query) } else { None };
    changed.map_or(Cow::Borrowed(query), Cow::Owned)
}

fn with_conditions(table_refs: &TableRefs<'_>, query: &Select) -> Option<Select> {
    let mut query = query.clone();
    let (mut relations, mut names) = (Vec::new(), BTreeSet::new());
    replace(table_refs, &mut query.from, &mut relations, &mut names)?;
    let scope = Scope { relations, ..Scope::default() };
    // In other parts, such a name could mean a result column.
    let Select { from, items, where_clause, group_by, .. } = &mut query;
    for part in [from.roots_mut(), items.roots_mut(), where_clause.roots_mut(), group_by.roots_mut()] {
        qualify(&scope, &names, part)?;
    }
    Some(query)
}

/// Replaces USING in a FROM clause. Adds its relations, and the names of the columns.
fn replace(
    table_refs: &TableRefs<'_>,
    node: &mut TableRef,
    relations: &mut Vec<Relation>,
    names: &mut BTreeSet<String>,
) -> Option<()> {
    let TableKind::Join(join) = &mut node.kind else {
        let first = relations.iter().map(|relation| relation.columns.len()).sum();
        relations.push(Relation::of(table_refs.table_of(node)?, node, first));
        return Some(());
    };
    if !matches!(join.kind, JoinKind::Inner | JoinKind::Left) || !join.is_plain() {
        return None;
    }
    let first = relations.len();
    replace(table_refs, &mut join.left, relations, names)?;
    let middle = relations.len();
    replace(table_refs, &mut join.right, relations, names)?;

    let mut both = Scope { relations: relations.split_off(first), ..Scope::default() };
    let mut on: Vec<Expr> = conditions(&join.condition).into_iter().cloned().collect();
    for (name, joined) in both.join_using(join, middle - first) {
        let [left, right] = joined?.map(|id| qualified_name(&both, id));
        on.push(comparison(left?, CompareOp::Equal, right?));
        names.insert(name);
    }
    relations.extend(both.relations);
    join.using.clear();
    join.condition = conjunction(on);
    Some(())
}

/// A reference to the column with this id.
fn qualified_name(scope: &Scope, id: usize) -> Option<Expr> {
    scope.relations.iter().find_map(|relation| {
        let column = relation.columns.iter().find(|column| column.id == id)?;
        Some(qualified_reference(&relation.alias, &column.name))
    })
}

/// Qualifies these names with their tables. None if one of them is ambiguous. In a subquery, they stay as they are.
fn qualify(scope: &Scope, names: &BTreeSet<String>, nodes: Vec<NodeMut<'_>>) -> Option<()> {
    let is_one = |value: &Expr| value.unqualified_name().is_some_and(|name| names.contains(&name.to_ascii_lowercase()));
    for node in nodes {
        match node {
            NodeMut::Query(_) => {}
            NodeMut::Expr(value) if is_one(value) => value.kind = qualified_name(scope, scope.column(value)?)?.kind,
            node => qualify(scope, names, node.into_children())?,
        }
    }
    Some(())
}
