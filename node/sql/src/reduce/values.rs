//! Properties of values, depending on their types: whether equal values are interchangeable, and whether an expression
//! can fail for some of them.

use raftduck_model::ColumnType;

use crate::ast::{Call, Cast, Expr, ExprKind, LiteralKind, Op, Visit};

/// Functions that never fail for any value of a column, except if a result is too large for its type. Sorted.
#[rustfmt::skip]
const NEVER_FAIL: &[&str] = &[
    "!~~", "!~~*", "*", "+", "-", "/", "abs", "ceil", "concat", "day", "dayname", "dayofweek", "floor", "hour", "if",
    "left", "length", "lower", "minute", "month", "monthname", "quarter", "replace", "right", "round", "strftime",
    "substr", "substring", "to_days", "trim", "trunc", "upper", "week", "year", "||", "~~", "~~*",
];

/// The functions among them that return text, except for `strftime`. Each of its formats results in a number for all
/// dates, or for none.
#[rustfmt::skip]
const MAKE_TEXT: &[&str] = &[
    "concat", "dayname", "left", "lower", "monthname", "replace", "right", "substr", "substring", "trim", "upper", "||",
];

/// Whether any of several equal values can be used in place of the others. `0.0` and `-0.0` are equal, but division by
/// them has different results.
pub(super) fn are_interchangeable(kind: &ColumnType) -> bool {
    !kind.contains(&|kind| matches!(kind, ColumnType::Float | ColumnType::Double | ColumnType::Interval))
}

/// Returns the type of the column to which a reference refers.
type Kind<'a, 'b> = dyn Fn(&Expr) -> Option<&'a ColumnType> + 'b;

/// Whether an expression may fail for some value. In that case, a store must not evaluate it for all rows, because the
/// statement itself may never evaluate it for the row with this value.
pub(super) fn may_fail(value: &Expr, kind: &Kind<'_, '_>) -> bool {
    value.has(|value| match &value.kind {
        ExprKind::Cast(cast) => {
            let takes_all = match type_of_cast(cast) {
                Some(ColumnType::Varchar) => true,
                Some(ColumnType::Double) => !reads_text(value, kind),
                _ => false,
            };
            !cast.is_try && value.has(Expr::is_column) && !takes_all
        }
        ExprKind::Function(function) => {
            let call = &function.call;
            match call.lower_name().as_str() {
                "%" | "//" => !divides_by_constant(call),
                // The first argument is the name of a part, or a width.
                "date_part" | "date_trunc" | "time_bucket" => {
                    call.values().next().is_none_or(|first| first.has(Expr::is_column))
                }
                "greatest" | "least" => reads_text(value, kind),
                // It compares its arguments.
                "nullif" => casts_text(call.values(), kind),
                name => NEVER_FAIL.binary_search(&name).is_err(),
            }
        }
        ExprKind::Between(_) | ExprKind::Comparison(_) | ExprKind::Operator(_) => casts_text(value.operands(), kind),
        // The text of `json -> path` may not be valid JSON.
        ExprKind::Lambda(_) => true,
        _ => false,
    })
}

/// Whether a division is by a constant other than 0. DuckDB reports a division of integers by zero as an error.
fn divides_by_constant(division: &Call) -> bool {
    let divisor = division.values().nth(1).and_then(Expr::text).unwrap_or_default();
    divisor.split(['e', 'E']).next().is_some_and(|digits| digits.contains(|digit: char| matches!(digit, '1'..='9')))
}

/// The result type of a cast, if it is a simple type that this crate knows.
pub(super) fn type_of_cast(cast: &Cast) -> Option<ColumnType> {
    cast.to.as_type()?.name.parse().ok()
}

fn is_text(kind: &ColumnType) -> bool {
    matches!(kind, ColumnType::Varchar | ColumnType::Blob | ColumnType::Json | ColumnType::Enum(_))
}

/// Whether values of a type are texts or contain texts.
fn has_text(kind: &ColumnType) -> bool {
    kind.contains(&is_text)
}

fn reads_text(value: &Expr, kind: &Kind<'_, '_>) -> bool {
    value.has(|node| node.is_column() && kind(node).is_none_or(has_text))
}

/// Whether a text is compared with a value of another type, so that DuckDB casts the text to that type. Constants do
/// not count, because they are the same for all rows.
fn casts_text<'v>(compared: impl Iterator<Item = &'v Expr>, kind: &Kind<'_, '_>) -> bool {
    let mut values = Vec::new();
    compared.for_each(|value| possible_values(value, &mut values));
    // An element of a list or STRUCT may have any type that occurs in it.
    let is_part = |value: &Expr| matches!(value.op(), Some(Op::ArrayExtract | Op::ArraySlice | Op::StructExtract));
    let may_be_text = |value: &Expr| match &value.kind {
        ExprKind::Column(_) => kind(value).is_some_and(is_text),
        ExprKind::Cast(cast) => type_of_cast(cast) == Some(ColumnType::Varchar),
        ExprKind::Function(function) => MAKE_TEXT.contains(&function.call.lower_name().as_str()),
        ExprKind::Operator(_) => is_part(value) && reads_text(value, kind),
        _ => false,
    };
    let is_other = |value: &Expr| match &value.kind {
        ExprKind::Column(_) => kind(value).is_some_and(|kind| !is_text(kind)),
        ExprKind::Constant(constant) => !matches!(constant.literal.kind, LiteralKind::String | LiteralKind::Null),
        _ => is_part(value) || !may_be_text(value) && !value.calls("strftime"),
    };
    let meets_other = |one: &Expr| values.iter().copied().any(|other| !std::ptr::eq(one, other) && is_other(other));
    values.iter().copied().any(|value| may_be_text(value) && meets_other(value))
}

/// Adds the expressions that can provide the value. For a CASE, these are the ones after THEN and ELSE.
pub(super) fn possible_values<'v>(value: &'v Expr, all: &mut Vec<&'v Expr>) {
    let add = |part| possible_values(part, all);
    match &value.kind {
        ExprKind::Case(case) => case.results().for_each(add),
        ExprKind::Operator(operator) if operator.op == Op::Coalesce => operator.children.iter().for_each(add),
        ExprKind::Function(function) if value.calls("if") => function.call.values().skip(1).for_each(add),
        ExprKind::Function(function) if value.calls("nullif") => function.call.values().take(1).for_each(add),
        _ => all.push(value),
    }
}
