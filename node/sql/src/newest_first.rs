//! Restricts a query for the newest rows, such as `ORDER BY ts DESC LIMIT 10` or `max(ts)`, to the times that have not
//! moved to files. DuckDB tells a scan nothing of the rows that it has found so far, so it would fetch all of those.
//!
//! The restricted result is the beginning of the query's own. If it reaches the limit, it is all of it.

use raftduck_model::meta::Meta;
use raftduck_model::{ColumnType, Table};

use crate::ast::{
    CompareOp, Direction, Expr, ExprKind, GroupMode, LimitUnit, LiteralKind, Modifier, NullOrder, Op, Query, Select,
    Visit,
};
use crate::bind::has_lower_bound;
use crate::check::StatementInfo;
use crate::clock::Clock;
use crate::node::{cast, comparison, conjunction, disjunction, function, integer, operator};
use crate::reduce::is_aggregate;
use crate::tree::Tree;

/// The bound changes only this often, so that plans and answers stay cached.
const BOUND_STEP_MICROS: i64 = 60_000_000;

/// A query that needs only the rows with the greatest values of a column.
struct NewestFirst<'a> {
    /// The column as its WHERE would name it.
    key: Expr,
    has_nulls_first: bool,
    /// None if it asks for the maximum.
    limit: Option<&'a Expr>,
}

/// Whether [`restrict_to_recent`] may apply to it.
pub fn is_newest_first(tree: &Tree, facts: &StatementInfo) -> bool {
    facts.has_moving_table && tree.query().as_select().and_then(shape).is_some()
}

/// Returns the query's limit, or none if the query is left as it is. Its parameters have to be bound.
pub fn restrict_to_recent(tree: &mut Tree, facts: &StatementInfo, catalog: &Meta, clock: Clock) -> Option<u64> {
    let Query::Select(select) = tree.query_mut() else { return None };
    let NewestFirst { key, has_nulls_first, limit } = shape(select)?;
    let (rows, is_maximum) = (limit.map_or(Some(1), number)?, limit.is_none());
    let mut tables = facts.tables.keys().filter_map(|id| catalog.tables.get(id));
    let bound = tables.find_map(|table| newest_moved(table, key.column_name(), clock))?;
    let mut is_recent = comparison(key.clone(), CompareOp::Greater, bound);
    if has_nulls_first {
        is_recent = disjunction(vec![is_recent, operator(Op::IsNull, vec![key])]);
    }
    select.where_clause = conjunction(select.where_clause.take().into_iter().chain([is_recent]).collect());
    if is_maximum {
        select.having = Some(comparison(function("count_star", Vec::new()), CompareOp::Greater, integer(0)));
    }
    Some(rows)
}

fn shape(select: &Select) -> Option<NewestFirst<'_>> {
    let is_plain = select.group_mode == GroupMode::Standard
        && select.group_sets.is_empty()
        && select.having.is_none()
        && select.qualify.is_none()
        && select.sample.is_none()
        && !select.outputs().any(|it| it.has(|it| it.is_window() || it.is_unnest()));
    let found = top_rows(select).or_else(|| maximum(select)).filter(|_| is_plain)?;
    // With a bound of its own, it reads what its user has asked for.
    let is_open = !select.where_clause.iter().any(|condition| has_lower_bound(condition, found.key.column_name()));
    is_open.then_some(found)
}

/// `ORDER BY ts DESC LIMIT n`.
fn top_rows(select: &Select) -> Option<NewestFirst<'_>> {
    let [Modifier::Order(order), Modifier::Limit(limit)] = select.modifiers.as_slice() else { return None };
    let first = order.items.first().filter(|first| first.direction == Direction::Descending)?;
    let key = sorted_column(&first.expr, &select.items)?.unnamed();
    let count = limit.count.as_ref().filter(|_| limit.unit == LimitUnit::Rows)?;
    Some(NewestFirst { key, has_nulls_first: first.nulls == NullOrder::First, limit: Some(count) })
}

/// A result that depends on its rows only through `max(ts)`.
fn maximum(select: &Select) -> Option<NewestFirst<'_>> {
    let key = select.items.exprs().find_map(maximised_column)?;
    let is_all = select.outputs().all(|output| needs_only_maximum(output, key));
    is_all.then(|| NewestFirst { key: key.unnamed(), has_nulls_first: false, limit: None })
}

fn needs_only_maximum(value: &Expr, key: &Expr) -> bool {
    if let Some(column) = maximised_column(value) {
        return column.column_names() == key.column_names();
    }
    // A subquery may have an aggregate of the outer rows.
    !value.is_subquery()
        && !value.as_call().is_some_and(|call| is_aggregate(&call.name))
        && value.operands().all(|operand| needs_only_maximum(operand, key))
}

/// The column of a plain `max(column)`.
fn maximised_column(value: &Expr) -> Option<&Expr> {
    let max = value.as_function().filter(|_| value.calls("max"))?;
    let is_plain = max.call.schema.is_empty() && max.filter.is_none() && !max.export_state;
    let [only] = max.call.arguments.as_slice() else { return None };
    (is_plain && only.expr.is_column()).then_some(&only.expr)
}

/// The column that an item of ORDER BY stands for. None if that is in doubt.
fn sorted_column<'a>(sorted: &'a Expr, items: &'a [Expr]) -> Option<&'a Expr> {
    let has_star = |item: &Expr| item.has(Expr::is_star);
    // Any other star may give the name to something else, such as a field of a struct.
    let is_of_all = |item: &Expr| item.as_star().is_some_and(|star| star.keeps_names() && star.relation.is_empty());
    let column = match (sorted.unqualified_name(), number(sorted).filter(|_| sorted.is_constant())) {
        (Some(name), _) => {
            let mut named = items.iter().filter(|item| item.item_name().eq_ignore_ascii_case(name));
            let mut stars = items.iter().filter(|item| has_star(item));
            match (named.next(), named.next()) {
                (None, _) if stars.clone().all(is_of_all) => sorted,
                // `x.ts` takes the name `ts` from other columns only if `x` is a table.
                (Some(item), None) if item.alias.is_empty() && item.unqualified_name().is_none() => return None,
                (Some(item), None) if stars.next().is_none() => item,
                _ => return None,
            }
        }
        (None, Some(position)) => {
            let until = items.get(..usize::try_from(position).ok()?)?;
            until.last().filter(|_| !until.iter().any(has_star))?
        }
        (None, None) => sorted,
    };
    column.is_column().then_some(column)
}

/// That of a literal, or of a bound parameter.
fn number(value: &Expr) -> Option<u64> {
    match &value.kind {
        // Any other cast may change the number.
        ExprKind::Cast(it)
            if !it.is_try && it.to.as_type()?.name.parse().is_ok_and(|kind: ColumnType| kind.is_integer()) =>
        {
            number(&it.child)
        }
        ExprKind::Constant(it) if matches!(it.literal.kind, LiteralKind::Integer | LiteralKind::String) => {
            it.literal.text.parse().ok()
        }
        _ => None,
    }
}

/// A constant that no moved row exceeds, if the table moves rows by this column.
fn newest_moved(table: &Table, column: &str, clock: Clock) -> Option<Expr> {
    let (tiering, (position, column)) = (table.tiering()?, table.column(column)?);
    let micros = clock.micros.checked_sub(i64::try_from(tiering.age.as_micros()).ok()?)?;
    let micros =
        (position == tiering.position && micros > 0).then(|| (micros / BOUND_STEP_MICROS + 1) * BOUND_STEP_MICROS)?;
    match column.kind {
        // Any offset makes the constant one with a zone.
        ColumnType::TimestampTz => Clock { micros, offset: Some(0) }.reading("now", true),
        ColumnType::Date => Clock::utc(micros).reading("today", false),
        ColumnType::TimestampNs => Some(cast(Clock::utc(micros).reading("now", false)?, "TIMESTAMP_NS")),
        _ => Clock::utc(micros).reading("now", false),
    }
}
