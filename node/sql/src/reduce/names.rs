//! Determines the names of result columns, which only DuckDB knows.

use std::collections::BTreeMap;

use raftduck_model::meta::Meta;
use raftduck_model::table::{Column, Table};

use super::table_refs::{TableRefs, table_names_in};
use crate::ast::{Expr, Node, NodeMut, Query, Select, SetOp, Visit};
use crate::node::{integer, select, statement, subquery};
use crate::tree::Tree;

/// Returns the columns of a query over these tables, or `None` if DuckDB refuses it.
pub type Describe<'a> = dyn FnMut(&Tree, &[Table]) -> Option<Vec<Column>> + 'a;

/// The names of a query's result columns. If DuckDB refuses the query here, it will also refuse the statement, and then
/// reports the error.
pub(super) fn result_names(
    table_refs: &TableRefs<'_>,
    describe: &mut Describe<'_>,
    query: &Select,
) -> Option<Vec<String>> {
    Some(result_columns(table_refs, describe, query)?.into_iter().map(|column| column.name).collect())
}

/// The same, with their types.
pub(super) fn result_columns(
    table_refs: &TableRefs<'_>,
    describe: &mut Describe<'_>,
    query: &(impl Visit + Clone + Into<Query>),
) -> Option<Vec<Column>> {
    let mut alone = statement(query.clone());
    table_refs.for_stores(&mut alone, &BTreeMap::new());
    describe(&alone, &[table_refs.read(query), table_refs.given_in(query)].concat())
}

/// Whether DuckDB accepts a statement as it is written, whatever types its columns have.
pub(super) fn is_accepted(tree: &Tree, catalog: &Meta, describe: &mut Describe<'_>) -> bool {
    let one = statement(select(vec![integer(1)], subquery(tree.query().clone(), "", Vec::new())));
    describe(&one, &tables_of(tree, catalog)).is_some()
}

/// The tables of the catalog that a statement reads.
pub(super) fn tables_of(tree: &Tree, catalog: &Meta) -> Vec<Table> {
    let read = table_names_in(tree);
    catalog
        .tables
        .values()
        .filter(|table| table.schema.is_main() && read.contains(&table.name.to_ascii_lowercase()))
        .cloned()
        .collect()
}

/// Adds an alias to each result column that DuckDB would name after the text of a subquery, because stores run parts of
/// the subquery and so change its text. Returns false if another part of the statement could refer to such a name.
pub(super) fn alias_subqueries(tree: &mut Tree, catalog: &Meta, describe: &mut Describe<'_>) -> bool {
    let is_by_name = |query: &Query| query.as_set_operation().is_some_and(|set| set.op == SetOp::UnionByName);
    if tree.has(Expr::is_subquery) && tree.queries().any(is_by_name) {
        return false;
    }
    let outermost = naming_query(tree.query());
    let items = outermost.items();
    let is_changed = |item: &Expr| item.alias.is_empty() && item.has(Expr::is_subquery);
    // A star may select columns from inner queries, and only DuckDB knows which.
    let is_within = |query: &Query| !std::ptr::eq(outermost, query) && query.items().iter().any(is_changed);
    if tree.has(Expr::is_star) && tree.queries().any(is_within) {
        return false;
    }
    let changed: Vec<usize> =
        items.iter().enumerate().filter(|(_, item)| is_changed(item)).map(|(place, _)| place).collect();
    if changed.is_empty() {
        return true;
    }
    // Items before the first star are counted from the first column, and those after the last star from the last
    // column.
    let count = items.len();
    let first_star = items.iter().position(may_be_several_columns).unwrap_or(count);
    let behind_stars = items.iter().rposition(may_be_several_columns).map_or(count, |last| last + 1);
    let Some(columns) = describe(tree, &tables_of(tree, catalog)) else { return true };
    let path = Node::Query(tree.query()).path_to(Node::Query(outermost));
    let outermost = path.and_then(|path| NodeMut::Query(tree.query_mut()).follow(&path));
    let Some(NodeMut::Query(Query::Select(outermost))) = outermost else { return true };
    for place in changed {
        let column = match place {
            _ if place < first_star => Some(place),
            _ if place >= behind_stars => columns.len().checked_sub(count - place),
            _ => None,
        };
        let item = outermost.items.get_mut(place);
        if let (Some(item), Some(column)) = (item, column.and_then(|column| columns.get(column))) {
            item.alias.clone_from(&column.name);
        }
    }
    true
}

/// Whether an item may be several columns, because it contains a star or unnests a STRUCT.
pub(super) fn may_be_several_columns(item: &Expr) -> bool {
    item.has_outside_subqueries(|part| part.is_star() || part.is_unnest())
}

/// The query that names the result columns. A UNION takes them from its first query.
fn naming_query(query: &Query) -> &Query {
    query.as_set_operation().and_then(|set| set.parts.first()).map_or(query, naming_query)
}
