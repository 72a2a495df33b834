//! Removes the ORDER BY from subqueries if it has no effect, since stores cannot run a part of a query that is sorted.
//! Many tools group the rows of a saved query, which may have an order.

use crate::ast::{Expr, Modifier, Query, Select, TableKind, Visit};
use crate::reduce::local::{groups, is_order_independent};
use crate::tree::Tree;

/// Removes each ORDER BY of rows that are only grouped, by aggregates for which their order does not matter.
pub(super) fn remove_unused_orders(tree: &mut Tree) {
    tree.visit_selects(|query| {
        if groups(query) {
            remove_within(query);
        }
    });
}

/// Removes the ORDER BY from the only subquery in a query's FROM clause, if the order of the query's own rows does not
/// matter.
fn remove_within(query: &mut Select) {
    // An aggregate in a subquery may belong to this query.
    let is_settled = |part: &Expr| is_order_independent(part, &|_| true) && !part.has(Expr::is_subquery);
    if !query.outputs().all(is_settled) || query.sample.is_some() || query.from.sample.is_some() {
        return;
    }
    let TableKind::Subquery(derived) = &mut query.from.kind else { return };
    let subquery = &mut derived.statement.query;
    // With a LIMIT or DISTINCT ON, the order decides which rows remain.
    if let Some(modifiers) = subquery.modifiers_mut()
        && matches!(modifiers.as_slice(), [Modifier::Order(_)])
    {
        modifiers.clear();
    }
    if let Query::Select(subquery) = subquery
        && subquery.modifiers.is_empty()
    {
        remove_within(subquery);
    }
}
