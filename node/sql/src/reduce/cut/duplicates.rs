//! Leaves out duplicate rows of a query whose reader ignores them, so that stores do not send them.

use super::Splitter;
use crate::ast::{NodeMut, Query, Select, Subquery, Visit};
use crate::node::distinct;
use crate::reduce::local::groups;
use crate::reduce::names::result_columns;
use crate::reduce::values::are_interchangeable;

/// The children of a node, each with whether the node ignores its duplicate rows. That is the case for an IN or EXISTS,
/// and for a set operation without ALL.
pub(super) fn children(node: NodeMut<'_>) -> Vec<(NodeMut<'_>, bool)> {
    let is_set = matches!(&node, NodeMut::Expr(expr) if expr.as_subquery().is_some_and(Subquery::ignores_duplicates));
    match node {
        NodeMut::Query(Query::SetOperation(set)) => {
            let parts = set.parts.iter_mut().map(|part| (NodeMut::Query(part), !set.is_all));
            let others = set.with.roots_mut().into_iter().chain(set.modifiers.roots_mut());
            parts.chain(others.map(|other| (other, false))).collect()
        }
        node => node.into_children().into_iter().map(|child| (child, is_set)).collect(),
    }
}

impl Splitter<'_, '_> {
    /// The query with DISTINCT. None if it counts its rows for a LIMIT or has few duplicates anyway, or if equal values
    /// can differ, such as `0.0` and `-0.0`: its reader may convert them to texts.
    pub(super) fn without_duplicates(&mut self, query: &Select) -> Option<Select> {
        if !query.modifiers.is_empty() || groups(query) {
            return None;
        }
        let columns = result_columns(&self.table_refs, self.describe, query)?;
        let may_merge = columns.iter().all(|column| are_interchangeable(&column.kind));
        may_merge.then(|| Select { modifiers: vec![distinct()], ..query.clone() })
    }
}
