//! Predicate pushdown: filters the rows of a table on the stores, so that they send only rows that the statement can
//! need.
//!
//! Stores check the conditions that depend only on this table, and on subqueries that they can run. If possible, they
//! also apply the DISTINCT, or the ORDER BY with its LIMIT, or send only the first rows of each group
//! ([`super::top_per_group`]). The statement then runs on the rows that were sent. So a condition that is not
//! recognised here only costs time, but a wrong filter would lose rows. That is why everything that this module does
//! not know explicitly is refused.

use std::borrow::Cow;

use raftduck_model::ColumnType;
use raftduck_model::table::{Column, Table};

use super::inline::is_repeatable;
use super::local::groups;
use super::merge::is_plain;
use super::source::TableQuery;
use super::top_per_group::first_rows;
use super::values::{are_interchangeable, may_fail};
use crate::ast::{
    Distinct, Expr, ExprKind, Limit, LimitUnit, LiteralKind, LogicalOp, Modifier, Op, OrderBy, Query, Select, Star,
    Visit,
};
use crate::node::{self, cast, conjunction, constant, disjunction, operator, reference, select, statement};
use crate::tree::{Tree, index_of_alias, may_mean_later_column};

/// Returns the type of a subquery's result, if the stores that check the surrounding condition can run the subquery
/// too. The second argument says whether only the stores check the condition, so that the statement no longer needs the
/// subquery.
pub(super) type SubqueryType<'a> = dyn Fn(&Query, bool) -> Option<ColumnType> + 'a;

/// A filter for the rows of a table, which stores apply.
pub(super) struct Pushdown<'a> {
    source: TableQuery<'a>,
    /// The conditions that a row has to satisfy to be sent.
    own: Vec<Expr>,
    modifiers: Vec<Modifier>,
    /// The condition that rows have to satisfy among those that satisfy `own`, if there is one.
    qualify: Option<Expr>,
    /// Conditions of the statement that all sent rows satisfy, so that the statement does not have to check them again.
    pub done: Vec<&'a Expr>,
}

impl<'a> Pushdown<'a> {
    /// None if all rows of the table are needed. `tree` is the statement that will run, without parameters.
    pub(crate) fn find(tree: &'a Tree, table: &'a Table, answers: &SubqueryType<'_>) -> Option<Self> {
        let source = TableQuery::find(tree, table)?;
        let with_known = |condition| (condition, known(condition, answers, true));
        let conditions: Vec<(&Expr, Cow<'_, Expr>)> = source.conditions.iter().copied().map(with_known).collect();
        // DuckDB evaluates some conditions only for rows that satisfy others, which the stores may not be able to
        // check. Without those, such a condition could fail with an error.
        let are_all_there = conditions.iter().all(|(_, known)| source.can_evaluate(known.as_ref()));
        let is_safe = |condition: &Expr| are_all_there || !may_fail(condition, &|column| source.kind(column));
        let (mut own, mut done) = (Vec::new(), Vec::new());
        for (condition, all) in conditions {
            if source.can_evaluate(all.as_ref()) {
                if is_safe(&all) {
                    own.push(condition.clone());
                    done.push(condition);
                }
            } else {
                let part = implied(&source, condition, answers);
                own.extend(part.filter(|part| is_safe(&known(part, answers, false))));
            }
        }
        let is_set = source.is_set && makes_each(&source) && source.query.modifiers.is_empty();
        let (modifiers, qualify) = if is_set && is_repeatable(source.query) {
            (vec![node::distinct()], None)
        } else if done.len() == source.conditions.len() {
            (modifiers(&source), first_rows(tree, &source))
        } else {
            (Vec::new(), None)
        };
        let is_filter = !own.is_empty() || !modifiers.is_empty() || qualify.is_some();
        is_filter.then_some(Self { source, own, modifiers, qualify, done })
    }

    /// Whether stores do more than filter and order rows by expressions over their own columns.
    pub(crate) fn is_complex(&self) -> bool {
        self.qualify.is_some()
            || self.modifiers.iter().any(Modifier::is_distinct_on)
            || self.own.iter().any(|condition| condition.has(Expr::is_subquery))
    }

    /// The query that returns the rows to send.
    pub(crate) fn ask(&self, columns: &[Column]) -> Tree {
        // Equal rows may still differ, such as `0.0` and `-0.0`. In that case, DISTINCT would lose a row that the
        // statement needs.
        let may_merge = columns.iter().all(|column| are_interchangeable(&column.kind));
        let merges = |modifier: &Modifier| modifier.is_distinct() && !modifier.is_distinct_on();
        let modifiers = self.modifiers.iter().filter(|modifier| may_merge || !merges(modifier));
        let items = columns.iter().map(|column| reference(&column.name)).collect();
        statement(Select {
            where_clause: conjunction(self.own.clone()),
            modifiers: modifiers.cloned().collect(),
            qualify: self.qualify.clone(),
            ..select(items, self.source.relation.clone())
        })
    }
}

/// The part of a condition that depends only on the table. Every row that can satisfy the whole condition satisfies
/// this part.
fn implied(source: &TableQuery<'_>, condition: &Expr, answers: &SubqueryType<'_>) -> Option<Expr> {
    // The statement checks the whole condition again, and has to get the same result.
    if source.can_evaluate(known(condition, answers, false).as_ref()) {
        return Some(condition.clone());
    }
    let ExprKind::Conjunction(all) = &condition.kind else { return None };
    let parts = all.children.iter().map(|part| implied(source, part, answers));
    match all.op {
        LogicalOp::And => conjunction(parts.flatten().collect()),
        // Each alternative needs such a part. If one had none, all rows would pass.
        LogicalOp::Or => Some(disjunction(parts.collect::<Option<_>>()?)),
        _ => None,
    }
}

/// The condition, with a constant in place of each subquery that the stores can run.
fn known<'v>(condition: &'v Expr, answers: &SubqueryType<'_>, is_left: bool) -> Cow<'v, Expr> {
    if !condition.has(Expr::is_subquery) {
        return Cow::Borrowed(condition);
    }
    let mut known = condition.clone();
    put_answers(&mut known, &|query| answers(query, is_left));
    Cow::Owned(known)
}

fn put_answers(value: &mut Expr, answer: &dyn Fn(&Query) -> Option<ColumnType>) {
    if let ExprKind::Subquery(subquery) = &mut value.kind {
        let Some(kind) = answer(subquery.query()) else { return };
        let known = cast(constant(LiteralKind::Null, ""), &kind.to_string());
        // `column IN (SELECT …)` compares the column with each result.
        *value = match subquery.child.take() {
            Some(child) => operator(Op::In, vec![child, known]),
            None => known,
        };
    }
    value.operands_mut().for_each(|part| put_answers(part, answer));
}

/// The query's DISTINCT, or its ORDER BY and LIMIT, for each store to apply to its own rows. Empty if the query does
/// not return exactly one row for each row of the table.
fn modifiers(source: &TableQuery<'_>) -> Vec<Modifier> {
    let pushed = match source.query.modifiers.as_slice() {
        _ if !makes_each(source) => None,
        // One of several equal rows is enough, whatever follows, unless `random()` or the like gives them different
        // values.
        [Modifier::Distinct(distinct), ..] if distinct.on.is_empty() && is_repeatable(&source.query.items) => {
            Some(vec![Modifier::Distinct(distinct.clone())])
        }
        // The first row of a group is the first one of its store, too.
        [Modifier::Distinct(distinct), Modifier::Order(order), ..] => {
            distinct_on(source, distinct).zip(ordered(source, order)).map(|(distinct, order)| vec![distinct, order])
        }
        [Modifier::Limit(limit)] => first(limit).map(|limit| vec![limit]),
        [Modifier::Order(order), Modifier::Limit(limit)] => {
            ordered(source, order).zip(first(limit)).map(|(order, limit)| vec![order, limit])
        }
        _ => None,
    };
    pushed.unwrap_or_default()
}

/// Whether the query reads only this table, and returns one row for each of its rows.
fn makes_each(source: &TableQuery<'_>) -> bool {
    source.selects_by_where_only() && !groups(source.query) && source.query.items.iter().all(is_plain)
}

/// The DISTINCT ON with references only to the table's own columns.
fn distinct_on(source: &TableQuery<'_>, distinct: &Distinct) -> Option<Modifier> {
    let mut on: Vec<Expr> = distinct.on.iter().map(|target| meaning(source, target)).collect::<Option<_>>()?;
    on.retain(|target| target.has(Expr::is_column));
    (!on.is_empty()).then(|| Distinct { on, ..distinct.clone() }.into())
}

/// The ORDER BY with references only to the table's own columns.
fn ordered(source: &TableQuery<'_>, order: &OrderBy) -> Option<Modifier> {
    let mut order = order.clone();
    for by in &mut order.items {
        by.expr = meaning(source, &by.expr)?;
    }
    // A value that is equal for all rows does not affect the order, and a constant would be read as a column's number
    // here.
    order.items.retain(|by| by.has(Expr::is_column));
    (!order.items.is_empty()).then(|| order.into())
}

/// The meaning of an expression in ORDER BY or DISTINCT ON, with references only to the table's own columns.
/// Originally, it may refer to result columns by their number, or by their name, which has precedence over a column of
/// the table.
fn meaning(source: &TableQuery<'_>, by: &Expr) -> Option<Expr> {
    let items = &source.query.items;
    // Such a star may use the names of the table's columns for other values.
    if items.iter().any(|item| item.has(Expr::is_star) && !item.as_star().is_some_and(Star::keeps_names)) {
        return None;
    }
    let meant = match by.column_names() {
        _ if by.is_constant() => {
            let (item, before) = items.get(..by.number()?)?.split_last()?;
            // `*` is several columns.
            (!before.iter().chain([item]).any(|item| item.has(Expr::is_star))).then_some(item)?
        }
        // A name that is qualified with its table never refers to a result column.
        [_, _] => by,
        [name] if may_mean_later_column(items, name) => return None,
        [name] => index_of_alias(items, name).and_then(|place| items.get(place)).unwrap_or(by),
        // A name within the expression could refer to a result column.
        _ if items.iter().any(|item| !item.alias.is_empty()) => return None,
        _ => by,
    };
    source.can_evaluate(meant).then(|| meant.clone())
}

/// The LIMIT for a store to apply. Rows that the OFFSET skips are needed too.
pub(super) fn first(limit: &Limit) -> Option<Modifier> {
    let passed = limit.offset.as_ref().map_or(Some(0), Expr::number)?;
    let rows = limit.count.as_ref()?.number()?.checked_add(passed)?;
    (limit.unit == LimitUnit::Rows).then(|| limit_of(rows))?
}

/// None if there are more rows than fit into a BIGINT, as which DuckDB counts them.
fn limit_of(rows: usize) -> Option<Modifier> {
    i64::try_from(rows).ok()?;
    Some(node::limit(Some(rows), None))
}

impl Tree {
    /// Limits the statement to this number of rows, unless it has a LIMIT already, so that stores do not send more.
    pub fn limit_rows(&mut self, rows: usize) {
        if let Some(modifiers) = self.query_mut().modifiers_mut().filter(|own| !own.iter().any(Modifier::is_limit)) {
            modifiers.extend(limit_of(rows));
        }
    }
}
