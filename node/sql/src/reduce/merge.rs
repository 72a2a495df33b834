//! Combines partial aggregates into the aggregate of all rows.

use crate::ast::{Expr, ExprKind, Function, Op, Visit};
use crate::node::{cast, conjunction, function, integer, operator, with_arguments};

/// All aggregates, and the macros that contain one. Sorted. A test compares the list with DuckDB's own.
#[rustfmt::skip]
pub const AGGREGATES: &[&str] = &[
    "any_value", "approx_count_distinct", "approx_quantile", "approx_top_k", "arbitrary", "arg_max", "arg_max_null",
    "arg_max_nulls_last", "arg_min", "arg_min_null", "arg_min_nulls_last", "argmax", "argmin", "array_agg", "avg",
    "bit_and", "bit_or", "bit_xor", "bitstring_agg", "bool_and", "bool_or", "combine_aggr", "corr", "count",
    "count_if", "count_star", "countif", "covar_pop", "covar_samp", "decimal_average", "entropy", "favg", "first",
    "fsum", "geomean", "geometric_mean", "group_concat", "histogram", "histogram_exact", "hyperloglog",
    "json_group_array", "json_group_object", "json_group_structure", "kahan_sum", "kurtosis", "kurtosis_pop", "last",
    "list", "listagg", "lttb", "mad", "max", "max_by", "mean", "median", "min", "min_by", "mode", "percentile_agg",
    "product", "quantile", "quantile_cont", "quantile_disc", "regr_avgx", "regr_avgy", "regr_count", "regr_intercept",
    "regr_r2", "regr_slope", "regr_sxx", "regr_sxy", "regr_syy", "reservoir_quantile", "rollup", "sem", "skewness",
    "stddev", "stddev_pop", "stddev_samp", "string_agg", "sum", "sum_no_overflow", "sumkahan", "var_pop", "var_samp",
    "variance", "variant_group_array", "variant_group_object", "wavg", "weighted_avg",
];

pub(crate) fn is_aggregate(name: &str) -> bool {
    AGGREGATES.binary_search(&name.to_ascii_lowercase().as_str()).is_ok()
}

/// Whether a selected item returns one value for each row, and depends only on that row.
pub(super) fn is_plain(value: &Expr) -> bool {
    value.exprs().all(|node| match &node.kind {
        ExprKind::Function(function) => !is_aggregate(&function.call.name) && !node.is_unnest(),
        ExprKind::Column(_) | ExprKind::Lambda(_) | ExprKind::Star(_) => true,
        _ => node.is_builtin(),
    })
}

/// An aggregate that is computed in two steps.
pub(super) struct Merge {
    /// The partial aggregates that each store computes for its rows.
    pub parts: Vec<Expr>,
    /// Builds the final aggregate from the call and the columns with the partial aggregates.
    pub whole: fn(&Function, &[Expr]) -> Option<Expr>,
}

/// The two steps of an aggregate without DISTINCT and ORDER BY. None if partial aggregates do not lead to exactly the
/// same result, apart from the last digits of a DOUBLE. [`super::states`] has the aggregates that need a whole state.
pub(super) fn merge(call: &Expr) -> Option<Merge> {
    let aggregate = call.as_function()?;
    let name = aggregate.call.lower_name();
    let arguments: Vec<&Expr> = aggregate.call.values().collect();
    Some(match (name.as_str(), arguments.as_slice()) {
        ("count_star", []) | ("count", [_]) => {
            // There are no counts if no store had a row.
            let whole = |_: &Function, parts: &[Expr]| {
                let counts = vec![function("sum", parts.to_vec()), integer(0)];
                Some(cast(operator(Op::Coalesce, counts), "BIGINT"))
            };
            Merge { parts: vec![call.clone()], whole }
        }
        ("count_if" | "countif", [_]) => {
            Merge { parts: vec![call.clone()], whole: |_, parts| Some(function("sum", parts.to_vec())) }
        }
        // The partial aggregate of a store without such rows is NULL, which all of these ignore.
        (
            "any_value" | "bit_and" | "bit_or" | "bit_xor" | "bool_and" | "bool_or" | "fsum" | "kahan_sum" | "max"
            | "min" | "product" | "sum" | "sumkahan",
            [_],
        ) => Merge { parts: vec![call.clone()], whole: of_parts },
        ("avg" | "mean", [_]) => {
            // If the type has no sum, such as a date, DuckDB reports that when it is asked for the column types.
            let parts = vec![renamed(aggregate, "sum"), renamed(aggregate, "count")];
            let whole = |_: &Function, parts: &[Expr]| {
                let [sum, count] = parts else { return None };
                let sum = cast(function("sum", vec![sum.clone()]), "DOUBLE");
                Some(function("/", vec![sum, function("sum", vec![count.clone()])]))
            };
            Merge { parts, whole }
        }
        ("arg_max" | "argmax" | "max_by" | "arg_min" | "argmin" | "min_by", [value, by]) => {
            // Rows in which either value is NULL do not count.
            let is_there = operator(Op::IsNotNull, vec![Expr::clone(value)]);
            let filter = conjunction(aggregate.filter.iter().cloned().chain([is_there]).collect());
            let best = with_arguments(Function { filter, ..aggregate.clone() }, vec![Expr::clone(by); 2]);
            Merge { parts: vec![call.clone(), Expr::new(best)], whole: of_parts }
        }
        ("arg_max_null" | "arg_min_null", [_, by]) => {
            let best = with_arguments(aggregate.clone(), vec![Expr::clone(by); 2]);
            Merge { parts: vec![call.clone(), Expr::new(best)], whole: of_parts }
        }
        // With a column as its size, a sketch could depend on how the stores group.
        ("hyperloglog", [size, _]) if size.has(Expr::is_column) => return None,
        ("hyperloglog", [_, _]) | ("percentile_agg" | "rollup", [_]) => {
            Merge { parts: vec![call.clone()], whole: |_, parts| Some(function("rollup", parts.to_vec())) }
        }
        _ => return None,
    })
}

/// The same aggregate of the partial aggregates.
fn of_parts(aggregate: &Function, parts: &[Expr]) -> Option<Expr> {
    Some(function(&aggregate.call.name, parts.to_vec()))
}

/// The same call with another function.
fn renamed(aggregate: &Function, name: &str) -> Expr {
    let mut renamed = aggregate.clone();
    renamed.call.rename(name);
    Expr::new(renamed)
}
