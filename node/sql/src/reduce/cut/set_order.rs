//! Prepares the ORDER BY of a UNION, EXCEPT or INTERSECT, before its parts are changed.

use crate::ast::{Expr, ExprKind, NodeMut, Query, Visit};
use crate::node::integer;
use crate::tree::Tree;

/// Replaces expressions in such an ORDER BY with column numbers, if a part of the set operation selects the same
/// expression. DuckDB would search for the expression in the parts, but these will read the stores' answers by then.
/// DuckDB does so only if it finds all expressions of the ORDER BY there. Otherwise, names within them refer to result
/// columns (`SetOpNeedsOrderWrap` in DuckDB's `bind_setop_node.cpp`).
pub(super) fn order_by_number(tree: &mut Tree) {
    tree.visit_mut(|node| {
        let NodeMut::Query(Query::SetOperation(set)) = node else { return };
        for order in set.modifiers.iter_mut().filter(|modifier| modifier.is_order()) {
            if !order.root_exprs().all(|by| is_simple(by) || is_selected(&set.parts, by)) {
                continue;
            }
            for by in order.root_exprs_mut() {
                // A name refers to a result column, and a constant is a column number already.
                if !by.is_constant()
                    && by.unqualified_name().is_none()
                    && let Some(place) = place_of(&set.parts, by)
                {
                    *by = integer(place + 1);
                }
            }
        }
    });
}

/// Whether this is an expression that DuckDB does not search for in the parts.
fn is_simple(by: &Expr) -> bool {
    match &by.kind {
        ExprKind::Collate(collate) => is_simple(&collate.child),
        _ => by.is_column() || by.is_nameless() || by.is_constant() || by.is_parameter(),
    }
}

/// Whether one of the parts selects an expression, including nested ones.
fn is_selected(parts: &[Query], expression: &Expr) -> bool {
    parts.iter().any(|part| match part {
        Query::SetOperation(set) => is_selected(&set.parts, expression),
        _ => part.items().iter().any(|item| item.kind == expression.kind),
    })
}

/// The index at which the parts select an expression, if it is the same in all parts that contain it.
fn place_of(parts: &[Query], expression: &Expr) -> Option<usize> {
    // With a star, the positions of the columns are unknown.
    let parts = parts.iter().map(Query::items).filter(|items| !items.has(Expr::is_star));
    let mut places = parts.filter_map(|items| items.iter().position(|item| item.kind == expression.kind));
    let place = places.next()?;
    places.all(|other| other == place).then_some(place)
}
