//! Recognises buckets in a time zone that the query names. They are the same in every session.

use raftduck_model::ColumnType;
use raftduck_model::table::Table;

use crate::ast::{Expr, ExprKind, LiteralKind, Visit};
use crate::reduce::values::type_of_cast;

/// Whether a value is known to be a TIMESTAMPTZ that does not depend on the session's time zone.
pub(super) fn is_instant(value: &Expr, tables: &[&Table]) -> bool {
    let operands: Vec<&Expr> = value.operands().collect();
    let is_it = |value: &Expr| is_instant(value, tables);
    match (&value.kind, operands.as_slice()) {
        (ExprKind::Column(_), _) => {
            let mut columns = tables.iter().filter_map(|table| table.column(value.column_name())).peekable();
            columns.peek().is_some() && columns.all(|(_, column)| column.kind == ColumnType::TimestampTz)
        }
        (ExprKind::Cast(cast), _) => type_of_cast(cast) == Some(ColumnType::TimestampTz) && is_it(&cast.child),
        (ExprKind::Case(case), _) => {
            let compares = |when: &Expr| matches!(when.kind, ExprKind::Comparison(_)) && when.operands().all(is_it);
            case.branches.iter().all(|branch| compares(&branch.when)) && case.results().all(is_it)
        }
        (_, [zone, local]) if calls(value, "timezone") => is_text(zone) && is_local(local, tables),
        (_, [width, time, third]) if calls(value, "time_bucket") => {
            !width.has(Expr::is_column) && is_it(time) && (is_text(third) || is_it(third))
        }
        _ => false,
    }
}

/// The same for a TIMESTAMP on the clocks of a named zone.
fn is_local(value: &Expr, tables: &[&Table]) -> bool {
    match value.operands().collect::<Vec<_>>().as_slice() {
        [zone, time] if calls(value, "timezone") => is_text(zone) && is_instant(time, tables),
        [width, time] if calls(value, "time_bucket") => !width.has(Expr::is_column) && is_local(time, tables),
        _ => false,
    }
}

fn calls(value: &Expr, name: &str) -> bool {
    value.calls(name) && value.as_call().is_some_and(|call| !call.names_arguments())
}

fn is_text(value: &Expr) -> bool {
    value.as_literal().is_some_and(|literal| literal.kind == LiteralKind::String)
}
