//! Copies a statement's conditions on the groups of an incremental view to the view's stored partial results, so that
//! stores send only those groups.

use raftduck_model::catalog::SchemaName;

use super::source::{can_evaluate, filtered_subquery};
use super::table_refs::TableRefs;
use crate::ast::{Expr, ExprKind, Modifier, Node, NodeMut, Op, Query, Select, Visit};
use crate::node::conjunction;
use crate::tree::Tree;

pub(super) fn filter_stored_groups(table_refs: &TableRefs<'_>, tree: &mut Tree) {
    let is_stored = |part: &&Query| {
        let name = part.as_select().and_then(|part| table_refs.catalog_name(part.from.table_name()?));
        name.and_then(|name| name.split_once('.')).is_some_and(|(schema, _)| SchemaName::from(schema).is_storage())
    };
    let mut edits = Vec::new();
    for merge in tree.selects() {
        let union = merge.from.subquery().and_then(Query::as_set_operation);
        for part in union.iter().flat_map(|union| &union.parts).filter(is_stored) {
            edits.extend(Node::Query(tree.query()).path_to(Node::Query(part)).zip(conditions_on_keys(tree, merge)));
        }
    }
    for (path, conditions) in edits {
        if let Some(NodeMut::Query(Query::Select(part))) = NodeMut::Query(tree.query_mut()).follow(&path) {
            part.where_clause = conjunction(part.where_clause.take().into_iter().chain(conditions).collect());
        }
    }
}

/// The conditions of the query that reads `merge` which compare a column of its input with constants. None if a row
/// that fails one of them could still change the rest of the result.
fn conditions_on_keys(tree: &Tree, merge: &Select) -> Option<Vec<Expr>> {
    let keeps_groups_apart = merge.group_sets.len() <= 1
        && merge.modifiers.iter().all(Modifier::is_order)
        && !merge.outputs().any(|output| output.has(Expr::is_window));
    let reader = filtered_subquery(tree, merge).filter(|_| keeps_groups_apart)?;
    let on_key = |condition: &&Expr| {
        let compares =
            matches!(condition.kind, ExprKind::Comparison(_) | ExprKind::Between(_)) || condition.op() == Some(&Op::In);
        let mut condition = compares.then(|| Expr::clone(condition))?;
        for operand in condition.operands_mut().filter(|operand| !can_evaluate(&**operand, &|_| false)) {
            let name = reader.column(operand)?;
            let item = merge.items.iter().find(|item| item.item_name().eq_ignore_ascii_case(name))?;
            let is_key = merge.group_by.iter().any(|key| key.is_column() && key.column_names() == item.column_names());
            *operand = is_key.then(|| item.unnamed())?;
        }
        Some(condition)
    };
    Some(reader.conditions.iter().filter_map(on_key).collect())
}
