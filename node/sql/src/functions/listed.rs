//! Calls that return several results for one value, because of a list in the statement: a list of JSON paths, of names
//! for a pattern's groups, or of quantiles. Each result may be a copy of the whole value.

use super::{is_called_on_column, is_literal, paths, reads_json};
use crate::ast::{Expr, ExprKind, Visit};

/// The assumed length of a list whose length cannot be seen in the tree.
const UNKNOWN_LENGTH: u64 = 1 << 20;

/// The maximum number of results that a call returns for one value.
pub(crate) fn results(call: &Expr) -> u64 {
    // A path that is neither a constant nor from the rows needs a query process anyway.
    let is_shown = |value| reads_json(call) || is_plain(value);
    let count = |value| if is_shown(value) { items(value) } else { UNKNOWN_LENGTH };
    lists(call).into_iter().map(count).max().unwrap_or(1)
}

/// The length in bytes of the path lists of a call. These texts do not appear in any result.
pub(crate) fn path_bytes(call: &Expr) -> u64 {
    let lists = paths(call).into_iter().filter(|path| is_list(path));
    lists.flat_map(literals).map(|literal| literal.len() as u64).sum()
}

/// The arguments of a call that may be such lists.
fn lists(node: &Expr) -> Vec<&Expr> {
    let Some(call) = node.as_call() else { return paths(node) };
    let before = match call.lower_name().as_str() {
        // In `quantile_disc(0.5) WITHIN GROUP (ORDER BY x)`, it is the only argument.
        "quantile" | "quantile_disc" => call.arguments.len().saturating_sub(1),
        "regexp_extract" => 2 - usize::from(is_called_on_column(call)),
        _ => return paths(node),
    };
    call.values().skip(if call.names_arguments() { 0 } else { before }).collect()
}

/// Whether a value consists only of constants, parameters, lists and arithmetic.
fn is_plain(value: &Expr) -> bool {
    value.exprs().all(|node| match &node.kind {
        ExprKind::Function(function) => matches!(&*function.call.name, "list_value" | "+" | "-" | "*" | "/"),
        kind => matches!(kind, ExprKind::Constant(_) | ExprKind::Parameter(_) | ExprKind::Cast(_) | ExprKind::Type(_)),
    })
}

/// Whether a value is written as a list: `[a, b]`, or `'[a, b]'::VARCHAR[]`.
pub(crate) fn is_list(value: &Expr) -> bool {
    match &value.kind {
        ExprKind::Function(function) => function.call.name == "list_value",
        ExprKind::Cast(cast) => {
            cast.to.exprs().filter_map(Expr::as_type).any(|to| to.name.eq_ignore_ascii_case("list"))
        }
        _ => false,
    }
}

/// The maximum number of items in a value. It is 1 unless the value is written as a list.
pub(crate) fn items(value: &Expr) -> u64 {
    match &value.kind {
        _ if !is_list(value) => 1,
        ExprKind::Function(function) => function.call.arguments.len() as u64,
        _ if is_literal(value) => literals(value).map(|literal| literal.matches(',').count() as u64 + 1).sum(),
        _ => UNKNOWN_LENGTH,
    }
}

fn literals(value: &Expr) -> impl Iterator<Item = &str> {
    value.exprs().filter_map(Expr::text)
}
