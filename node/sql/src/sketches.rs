//! The functions for mergeable sketches. They are macros that each DuckDB of ours has (`duckdb/src/sketches.sql`).

use raftduck_model::Feature;
use raftduck_model::meta::Meta;

use crate::ast::{Call, Expr, ExprKind, Function, LiteralKind, Op, Visit};
use crate::functions::listed::{is_list, items};
use crate::node::{cast, constant, function, integer, operator, with_arguments};
use crate::tree::Tree;

const AGGREGATES: [&str; 3] = ["hyperloglog", "percentile_agg", "rollup"];
const OF_ONE_VALUE: [&str; 3] = ["approx_percentile", "distinct_count", "raftduck_quantile"];
/// These read a sketch once for each item of their first argument.
const OF_A_LIST: [&str; 2] = ["approx_percentile_array", "raftduck_quantiles"];
/// The most items in such a list on a store.
const STORE_ITEMS: u64 = 16;
/// The registers for `approx_count_distinct` in a view, which give a standard error of 1.6 %.
const VIEW_REGISTERS: usize = 4096;

/// Whether it is one of these functions. The name is in lower case.
pub(crate) fn is_function(name: &str) -> bool {
    AGGREGATES.contains(&name) || OF_ONE_VALUE.contains(&name) || OF_A_LIST.contains(&name)
}

pub(crate) fn is_aggregate(call: &Call) -> bool {
    AGGREGATES.contains(&call.lower_name().as_str())
}

/// Whether it is one of the aggregates with OVER. No store may run that: each row gets a copy of its whole frame, outside
/// of `memory_limit`.
pub(crate) fn is_window(node: &Expr) -> bool {
    node.as_window().is_some_and(|window| is_aggregate(&window.call))
}

/// Whether it is a call of one of these functions that a store may run.
pub(crate) fn is_bounded(call: &Call) -> bool {
    let name = call.lower_name();
    if !OF_A_LIST.contains(&name.as_str()) {
        return is_function(&name);
    }
    !call.names_arguments() && call.values().next().and_then(list_length).is_some_and(|count| count <= STORE_ITEMS)
}

/// The maximum number of items, if the value is written as a list.
fn list_length(value: &Expr) -> Option<u64> {
    let is_array = value.op().is_some_and(|op| op.word() == "ARRAY_CONSTRUCTOR");
    if is_array { Some(value.operands().count() as u64) } else { is_list(value).then(|| items(value)) }
}

/// Moves the FILTER of an aggregate into its value, since DuckDB allows none for a macro. Returns whether it did.
pub(crate) fn inline_filter(node: &mut Expr) -> bool {
    let ExprKind::Function(aggregate) = &mut node.kind else { return false };
    let Function { call, filter, .. } = &mut **aggregate;
    if filter.is_none() || call.names_arguments() || !is_aggregate(call) {
        return false;
    }
    let Some(value) = call.arguments.last_mut() else { return false };
    value.expr = filtered(&value.expr, filter.take());
    true
}

/// The value, or NULL in rows that fail the filter. All sketches ignore NULL.
fn filtered(value: &Expr, filter: Option<Expr>) -> Expr {
    match filter {
        Some(filter) => function("if", vec![filter, value.unnamed(), constant(LiteralKind::Null, "")]),
        None => value.unnamed(),
    }
}

/// Computes DuckDB's approximate aggregates from sketches, which a view can store and merge.
pub(crate) fn replace_approximations(tree: &mut Tree, catalog: &Meta) {
    if catalog.has(Feature::Sketches) {
        use_sketches(tree);
    }
}

fn use_sketches(part: &mut impl Visit) {
    part.visit_exprs(|node| {
        if let Some(replacement) = node.as_function().and_then(from_sketch) {
            node.kind = replacement.kind;
        }
    });
}

fn from_sketch(Function { call, filter, order, .. }: &Function) -> Option<Expr> {
    if call.distinct || call.names_arguments() || !order.items.is_empty() {
        return None;
    }
    let arguments: Vec<&Expr> = call.values().collect();
    match (call.lower_name().as_str(), arguments.as_slice()) {
        ("approx_count_distinct", [value]) => {
            let sketch = function("hyperloglog", vec![integer(VIEW_REGISTERS), filtered(value, filter.clone())]);
            Some(operator(Op::Coalesce, vec![function("distinct_count", vec![sketch]), integer(0)]))
        }
        ("approx_quantile", [value, fraction]) => {
            let value = filtered(value, filter.clone());
            let extreme = |name: &str| {
                let is_finite = function("isfinite", vec![cast(value.clone(), "DOUBLE")]);
                let mut aggregate = Function { filter: Some(is_finite), ..Function::default() };
                aggregate.call.rename(name);
                Expr::new(with_arguments(aggregate, vec![value.clone()]))
            };
            let name = if list_length(fraction).is_some() { "raftduck_quantiles" } else { "raftduck_quantile" };
            let sketch = function("percentile_agg", vec![value.clone()]);
            Some(function(name, vec![fraction.unnamed(), sketch, extreme("min"), extreme("max")]))
        }
        _ => None,
    }
}
