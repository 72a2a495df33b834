//! Merges aggregates of which each group needs more than one number, such as a standard deviation.
//!
//! Stores send the state that DuckDB keeps for such an aggregate, as a STRUCT of these numbers. The statement combines
//! the states of all stores as DuckDB combines those of its threads, so the result is as exact as on a single DuckDB.
//! If it were computed from `sum(x)` and `sum(x * x)`, it could lose all of its digits.

use std::borrow::Cow;

use raftduck_model::ColumnType;

use super::merge::Merge;
use crate::ast::{Call, Expr, ExprKind, Function, LiteralKind, Visit};
use crate::node::{cast_to, constant, function, type_node};
use crate::tree::Tree;

/// The two steps of such an aggregate. None if DuckDB cannot export its state, or if that has all values of the group.
pub(super) fn merge_states(call: &Expr) -> Option<Merge> {
    let aggregate = call.as_function()?;
    let kind = state_type(&aggregate.call.lower_name())?;
    let state = Expr::new(Function { export_state: true, ..aggregate.clone() }).named(&call.alias);
    Some(Merge { parts: vec![cast_to(state, node_of(&kind))], whole: combined })
}

/// Whether the state is too large to be sent for each group. This is the case for `approx_count_distinct`, with 1 KiB.
/// It ignores duplicates, so it can be computed from distinct values instead.
pub(super) fn has_large_state(call: &Call) -> bool {
    call.name.eq_ignore_ascii_case("approx_count_distinct")
}

/// The aggregate of all groups, computed from the column with their states.
fn combined(Function { call, export_state, .. }: &Function, parts: &[Expr]) -> Option<Expr> {
    let name = constant(LiteralKind::String, &call.lower_name());
    let numbers = vec![constant(LiteralKind::String, "DOUBLE"); call.arguments.len()];
    let state = function("to_aggregate_state", vec![parts.first()?.clone(), name, function("list_value", numbers)]);
    let all = function("combine_aggr", vec![state]);
    // Groups that are made before a join export their own states, to be combined again after it.
    Some(if *export_state { all } else { function("finalize", vec![all]) })
}

/// The statement with other functions in place of those that merge states. For [`crate::check()`], which refuses them:
/// DuckDB trusts that a state is valid, so users may not make one.
pub fn without_states(tree: &Tree) -> Cow<'_, Tree> {
    if !has_states(tree) {
        return Cow::Borrowed(tree);
    }
    let mut tree = tree.clone();
    tree.visit_exprs(|node| {
        if let ExprKind::Function(function) = &mut node.kind
            && uses_state(function)
        {
            function.call.rename("any_value");
            function.export_state = false;
        }
    });
    Cow::Owned(tree)
}

pub(crate) fn has_states(tree: &Tree) -> bool {
    tree.exprs().filter_map(Expr::as_function).any(uses_state)
}

fn uses_state(function: &Function) -> bool {
    function.export_state || matches!(function.call.name.as_str(), "combine_aggr" | "finalize" | "to_aggregate_state")
}

const VARIANCE: &str = "STRUCT(count UBIGINT, mean DOUBLE, dsquared DOUBLE)";
const COVARIANCE: &str = "STRUCT(count UBIGINT, meanx DOUBLE, meany DOUBLE, co_moment DOUBLE)";

/// The type of an aggregate's state, with DuckDB's own names for its fields.
fn state_type(name: &str) -> Option<ColumnType> {
    let correlation = format!("STRUCT(cov_pop {COVARIANCE}, dev_pop_x {VARIANCE}, dev_pop_y {VARIANCE})");
    let slope = format!("STRUCT(cov_pop {COVARIANCE}, var_pop {VARIANCE})");
    let kind = match name {
        "sem" | "stddev" | "stddev_pop" | "stddev_samp" | "var_pop" | "var_samp" | "variance" => VARIANCE.to_owned(),
        "covar_pop" | "covar_samp" => COVARIANCE.to_owned(),
        "corr" => correlation,
        "favg" => "STRUCT(count UBIGINT, value DOUBLE, err DOUBLE)".to_owned(),
        "skewness" => "STRUCT(n UBIGINT, mean DOUBLE, m2 DOUBLE, m3 DOUBLE)".to_owned(),
        "kurtosis" | "kurtosis_pop" => "STRUCT(n UBIGINT, mean DOUBLE, m2 DOUBLE, m3 DOUBLE, m4 DOUBLE)".to_owned(),
        "regr_avgx" | "regr_avgy" => "STRUCT(sum DOUBLE, count UBIGINT)".to_owned(),
        "regr_count" => "UBIGINT".to_owned(),
        "regr_intercept" => format!("STRUCT(count UBIGINT, sum_x DOUBLE, sum_y DOUBLE, slope {slope})"),
        "regr_r2" => format!("STRUCT(corr {correlation}, var_pop_x {VARIANCE}, var_pop_y {VARIANCE})"),
        "regr_slope" => slope,
        "regr_sxx" | "regr_syy" => format!("STRUCT(count UBIGINT, var_pop {VARIANCE})"),
        "regr_sxy" => format!("STRUCT(count UBIGINT, cov_pop {COVARIANCE})"),
        "approx_count_distinct" => "STRUCT(precision UTINYINT, registers UTINYINT[])".to_owned(),
        _ => return None,
    };
    kind.parse().ok()
}

/// A type in a syntax tree. The fields of a STRUCT have their names as aliases.
fn node_of(kind: &ColumnType) -> Expr {
    match kind {
        ColumnType::List(item) => type_node("LIST", vec![node_of(item)]),
        ColumnType::Struct(fields) => {
            let fields = fields.iter().map(|(name, kind)| node_of(kind).named(name));
            type_node("STRUCT", fields.collect())
        }
        kind => type_node(&kind.to_string(), Vec::new()),
    }
}
