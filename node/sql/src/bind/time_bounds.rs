//! Adds plain bounds beside the conditions that convert a time column, such as `ts::DATE >= current_date`. DuckDB tells
//! a scan nothing of those, so it would fetch all files of moved rows.

use raftduck_model::ColumnType;

use crate::ast::{CompareOp, Expr, ExprKind, LiteralKind, Op, TableKind, Visit};
use crate::check::StatementInfo;
use crate::node::{cast, cast_to, comparison, conjunction, constant, function, integer, operator, type_node};
use crate::reduce::conditions;
use crate::tree::{Tree, column_aliases};

/// Covers every shift of a time zone, of which the largest was a day.
const SLACK_HOURS: usize = 25;
/// A date lasts that much longer than its first moment.
const DAY_HOURS: usize = 24;
const TIME_TYPES: [&str; 5] = ["DATE", "DATETIME", "TIMESTAMP", "TIMESTAMPTZ", "TIMESTAMP WITH TIME ZONE"];

#[derive(Clone, Copy)]
enum End {
    Lower,
    Upper,
}

/// The tree has only constants in place of parameters and the current time.
pub(super) fn add(tree: &mut Tree, facts: &StatementInfo, is_zoned: bool) {
    if !facts.has_moving_table || invents_columns(tree) {
        return;
    }
    let aliases = column_aliases(tree);
    let named = |name: String| facts.columns.values().flatten().filter(move |(own, _)| own.eq_ignore_ascii_case(&name));
    // None unless every column that the name may mean has this type.
    let type_of = |column: &Expr| {
        let (name, qualifiers) = column.column_names().split_last()?;
        let is_plain = !aliases.contains(&name.to_ascii_lowercase())
            && !qualifiers
                .iter()
                .any(|it| named(it.clone()).next().is_some() || aliases.contains(&it.to_ascii_lowercase()));
        let (_, kind) = named(name.clone()).next().filter(|_| is_plain)?;
        named(name.clone()).all(|(_, other)| other == kind).then(|| kind.clone())
    };
    tree.visit_selects(|select| {
        let ends = conditions(&select.where_clause).into_iter().flat_map(ends).filter(|(_, _, limit)| is_fixed(limit));
        let bounds = Vec::from_iter(ends.filter_map(|(value, end, limit)| bound(value, end, limit, type_of, is_zoned)));
        if !bounds.is_empty() {
            select.where_clause = conjunction(select.where_clause.take().into_iter().chain(bounds).collect());
        }
    });
}

/// Whether it may have columns whose names or types are neither those of tables nor aliases.
fn invents_columns(tree: &Tree) -> bool {
    tree.has(|it| {
        it.is_unnest() || it.as_star().is_some_and(|star| !star.replace.is_empty() || !star.rename.is_empty())
    }) || tree.queries().any(|it| it.as_select().is_none())
        || tree
            .relations()
            .any(|it| matches!(it.kind, TableKind::Function(_) | TableKind::Pivot(_) | TableKind::Show(_)))
}

/// Whether some part of a condition limits a column of this name from below.
pub(crate) fn has_lower_bound(condition: &Expr, column: &str) -> bool {
    let mut lower = condition.exprs().flat_map(ends).filter(|(_, end, _)| matches!(end, End::Lower));
    lower.any(|(value, ..)| value.has(|it| it.column_name().eq_ignore_ascii_case(column)))
}

/// Each value that a condition limits, with the end of its range.
fn ends(condition: &Expr) -> Vec<(&Expr, End, &Expr)> {
    let ordered = |low, high| vec![(high, End::Lower, low), (low, End::Upper, high)];
    match &condition.kind {
        ExprKind::Between(it) => vec![(&it.input, End::Lower, &it.lower), (&it.input, End::Upper, &it.upper)],
        ExprKind::Comparison(it) => match it.op {
            CompareOp::Less | CompareOp::LessOrEqual => ordered(&it.left, &it.right),
            CompareOp::Greater | CompareOp::GreaterOrEqual => ordered(&it.right, &it.left),
            CompareOp::Equal => [ordered(&it.left, &it.right), ordered(&it.right, &it.left)].concat(),
            _ => Vec::new(),
        },
        _ => Vec::new(),
    }
}

/// Whether it is arithmetic on constants.
fn is_fixed(value: &Expr) -> bool {
    let is_pure = |name: &str| matches!(name, "+" | "-" | "*" | "trunc" | "date_trunc") || name.starts_with("to_");
    value.exprs().all(|node| match &node.kind {
        ExprKind::Function(function) => is_pure(&function.call.lower_name()),
        kind => matches!(kind, ExprKind::Constant(_) | ExprKind::Cast(_) | ExprKind::Type(_)),
    })
}

/// A condition on the plain column that follows from the limit.
fn bound(
    value: &Expr,
    end: End,
    limit: &Expr,
    type_of: impl Fn(&Expr) -> Option<ColumnType>,
    is_zoned: bool,
) -> Option<Expr> {
    let (column, compared_as) = match &value.kind {
        ExprKind::Cast(it) if TIME_TYPES.contains(&&*it.to.as_type()?.name.to_ascii_uppercase()) => {
            (&it.child, it.to.clone())
        }
        // DuckDB converts the column if the limit has a time zone.
        _ if is_zoned && !limit.is_constant() && type_of(value)? != ColumnType::TimestampTz => {
            (value, type_node("TIMESTAMP", Vec::new()))
        }
        _ => return None,
    };
    let kind = match type_of(column)? {
        ColumnType::Date => "DATE",
        ColumnType::Timestamp => "TIMESTAMP",
        ColumnType::TimestampNs => "TIMESTAMP_NS",
        ColumnType::TimestampTz => "TIMESTAMPTZ",
        _ => return None,
    };
    let (op, sign, hours, infinity) = match end {
        End::Lower => (CompareOp::GreaterOrEqual, "-", SLACK_HOURS, "-infinity"),
        End::Upper => (CompareOp::LessOrEqual, "+", SLACK_HOURS + DAY_HOURS, "infinity"),
    };
    let local = cast(cast_to(limit.clone(), compared_as), "TIMESTAMP");
    let widened = cast(function(sign, vec![local, function("to_hours", vec![integer(hours)])]), kind);
    let choices = vec![operator(Op::Try, vec![widened]), cast(constant(LiteralKind::String, infinity), kind)];
    Some(comparison(column.clone(), op, operator(Op::Coalesce, choices)))
}
