//! Checks how a query groups and aggregates its rows, whatever their distribution.

use std::collections::BTreeSet;

use crate::ast::{Expr, ExprKind, GroupMode, Select, Visit};
use crate::reduce::merge::is_aggregate;
use crate::reduce::scope::{Column, Scope};

/// Whether a query groups its rows.
pub(crate) fn groups(query: &Select) -> bool {
    // `GROUP BY ()` has a set without expressions.
    !query.group_sets.is_empty()
        || !query.group_by.is_empty()
        || query.group_mode != GroupMode::Standard
        || query.having.is_some()
        || query.outputs().any(aggregates)
}

/// Whether an expression contains an aggregate of its own query, not of a subquery.
fn aggregates(value: &Expr) -> bool {
    value.has_outside_subqueries(|part| part.as_function().is_some_and(|function| is_aggregate(&function.call.name)))
}

/// Aggregates whose value does not depend on the order of their rows.
#[rustfmt::skip]
const ORDER_INDEPENDENT: &[&str] = &[
    "avg", "bit_and", "bit_or", "bit_xor", "bool_and", "bool_or", "count", "count_if", "count_star", "countif", "max",
    "mean", "median", "min", "sum",
];

/// The aggregates among them whose last digits depend on the order of the rows if the values are DOUBLE.
const ROUNDED: &[&str] = &["avg", "mean", "sum"];

/// Refuses a query over replicated relations if stores could return different results. `is_exact` tells whether the sum
/// of an expression's values is the same on all stores.
pub(super) fn check_deterministic(query: &Select, is_exact: &dyn Fn(&Expr) -> bool) -> Result<(), String> {
    let is_cut = query.modifiers.iter().any(|modifier| modifier.is_limit() || modifier.is_distinct_on());
    let is_settled = query.outputs().all(|part| is_order_independent(part, is_exact));
    if is_settled && !is_cut {
        Ok(())
    } else {
        Err("stores could come to different results for a part of it".to_owned())
    }
}

/// Whether the value of an expression does not depend on the order of the rows that it aggregates. See
/// [`check_deterministic`] for `is_exact`.
pub(in crate::reduce) fn is_order_independent(value: &Expr, is_exact: &dyn Fn(&Expr) -> bool) -> bool {
    // Subqueries are checked separately.
    !value.has_outside_subqueries(|part| match &part.kind {
        ExprKind::Window(_) => true,
        ExprKind::Function(function) => {
            let name = function.call.lower_name();
            let is_settled = ORDER_INDEPENDENT.contains(&name.as_str())
                && (!ROUNDED.contains(&name.as_str()) || function.call.values().all(is_exact));
            is_aggregate(&name) && !is_settled
        }
        _ => false,
    })
}

/// Whether an item may become one column for each field of a STRUCT, which would change the names and positions of the
/// columns after it. `lists` are the columns whose values are lists, since `unnest` returns a single column for these.
pub(super) fn may_unnest_struct(item: &Expr, scope: Option<&Scope>, lists: &BTreeSet<usize>) -> bool {
    let is_known = |of: &str| {
        scope.is_some_and(|scope| scope.relations.iter().any(|relation| relation.alias.eq_ignore_ascii_case(of)))
    };
    let is_of_a_list = || match item.as_call().map(|call| call.arguments.as_slice()) {
        Some([only]) => scope.and_then(|scope| scope.column(&only.expr)).is_some_and(|id| lists.contains(&id)),
        _ => false,
    };
    item.as_star().is_some_and(|star| !star.relation.is_empty() && !is_known(&star.relation))
        || item.has(Expr::is_unnest) && !(item.is_unnest() && is_of_a_list())
}

/// Whether DuckDB may rename a column to the name of another one. It renames the second column `a` to `a_1`.
pub(super) fn has_renamed_duplicate(columns: &[Column]) -> bool {
    let is_twice = |name: &str| columns.iter().filter(|column| column.name == name).nth(1).is_some();
    columns.iter().any(|column| {
        let numbered = column.name.rsplit_once('_').filter(|(_, number)| number.parse::<u32>().is_ok());
        numbered.is_some_and(|(name, _)| is_twice(name))
    })
}
