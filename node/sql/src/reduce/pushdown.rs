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
use serde_json::Value;

use super::inline::is_repeatable;
use super::local::groups;
use super::merge::is_plain;
use super::source::TableQuery;
use super::top_per_group::first_rows;
use super::values::{are_interchangeable, may_fail};
use crate::node::{self, cast, conjunction, constant, operator, reference, select, statement};
use crate::tree::{Tree, field, has, index_of_alias, keeps_names, list, may_mean_later_column, number, text, with};

/// Returns the type of a subquery's result, if the stores that check the surrounding condition can run the subquery
/// too. The second argument says whether only the stores check the condition, so that the statement no longer needs the
/// subquery.
pub(super) type SubqueryType<'a> = dyn Fn(&Value, bool) -> Option<ColumnType> + 'a;

/// A filter for the rows of a table, which stores apply.
pub(super) struct Pushdown<'a> {
    source: TableQuery<'a>,
    /// The conditions that a row has to satisfy to be sent.
    own: Vec<Value>,
    modifiers: Vec<Value>,
    /// The condition that rows have to satisfy among those that satisfy `own`, if there is one.
    qualify: Option<Value>,
    /// Conditions of the statement that all sent rows satisfy, so that the statement does not have to check them again.
    pub done: Vec<&'a Value>,
}

impl<'a> Pushdown<'a> {
    /// None if all rows of the table are needed. `tree` is the statement that will run, without parameters.
    pub(crate) fn find(tree: &'a Tree, table: &'a Table, answers: &SubqueryType<'_>) -> Option<Self> {
        let source = TableQuery::find(tree, table)?;
        let with_known = |condition| (condition, known(condition, answers, true));
        let conditions: Vec<(&Value, Cow<'_, Value>)> = source.conditions.iter().copied().map(with_known).collect();
        // DuckDB evaluates some conditions only for rows that satisfy others, which the stores may not be able to
        // check. Without those, such a condition could fail with an error.
        let are_all_there = conditions.iter().all(|(_, known)| source.can_evaluate(known));
        let is_safe = |condition: &Value| are_all_there || !may_fail(condition, &|column| source.kind(column));
        let (mut own, mut done) = (Vec::new(), Vec::new());
        for (condition, all) in conditions {
            if source.can_evaluate(&all) {
                if is_safe(&all) {
                    own.push(condition.clone());
                    done.push(condition);
                }
            } else {
                let part = implied(&source, condition, answers);
                own.extend(part.filter(|part| is_safe(&known(part, answers, false))));
            }
        }
        let is_set = source.is_set && makes_each(&source) && list(source.query, "modifiers").is_empty();
        let (modifiers, qualify) = if is_set && is_repeatable(source.query) {
            (vec![node::distinct()], None)
        } else if done.len() == source.conditions.len() {
            (modifiers(&source), first_rows(&tree.0, &source))
        } else {
            (Vec::new(), None)
        };
        let is_filter = !own.is_empty() || !modifiers.is_empty() || qualify.is_some();
        is_filter.then_some(Self { source, own, modifiers, qualify, done })
    }

    /// Whether stores do more than filter and order rows by expressions over their own columns.
    pub(crate) fn is_complex(&self) -> bool {
        self.qualify.is_some()
            || self.modifiers.iter().any(is_distinct_on)
            || self.own.iter().any(|condition| has(condition, "SUBQUERY"))
    }

    /// The query that returns the rows to send.
    pub(crate) fn ask(&self, columns: &[Column]) -> Tree {
        // Equal rows may still differ, such as `0.0` and `-0.0`. In that case, DISTINCT would lose a row that the
        // statement needs.
        let may_merge = columns.iter().all(|column| are_interchangeable(&column.kind));
        let merges = |modifier: &Value| text(modifier, "type") == "DISTINCT_MODIFIER" && !is_distinct_on(modifier);
        let modifiers = self.modifiers.iter().filter(|modifier| may_merge || !merges(modifier));
        let parts = [
            ("where_clause", conjunction(self.own.clone())),
            ("modifiers", modifiers.cloned().collect()),
            ("qualify", self.qualify.clone().unwrap_or_default()),
        ];
        let items = columns.iter().map(|column| reference(&column.name)).collect();
        statement(select(items, self.source.relation.clone(), parts))
    }
}

/// The part of a condition that depends only on the table. Every row that can satisfy the whole condition satisfies
/// this part.
fn implied(source: &TableQuery<'_>, condition: &Value, answers: &SubqueryType<'_>) -> Option<Value> {
    // The statement checks the whole condition again, and has to get the same result.
    if source.can_evaluate(&known(condition, answers, false)) {
        return Some(condition.clone());
    }
    let parts = list(condition, "children").iter().map(|part| implied(source, part, answers));
    match text(condition, "type") {
        "CONJUNCTION_AND" => Some(conjunction(parts.flatten().collect())).filter(|all| !all.is_null()),
        // Each alternative needs such a part. If one had none, all rows would pass.
        "CONJUNCTION_OR" => Some(operator("CONJUNCTION", "CONJUNCTION_OR", parts.collect::<Option<_>>()?)),
        _ => None,
    }
}

/// The condition, with a constant in place of each subquery that the stores can run.
fn known<'v>(condition: &'v Value, answers: &SubqueryType<'_>, is_left: bool) -> Cow<'v, Value> {
    if !has(condition, "SUBQUERY") {
        return Cow::Borrowed(condition);
    }
    let mut known = condition.clone();
    put_answers(&mut known, &|query| answers(query, is_left));
    Cow::Owned(known)
}

fn put_answers(value: &mut Value, answer: &dyn Fn(&Value) -> Option<ColumnType>) {
    if text(value, "class") == "SUBQUERY" {
        let Some(kind) = answer(&value["subquery"]["node"]) else { return };
        let known = cast(constant("NULL_LITERAL", ""), &kind.to_string());
        // `column IN (SELECT …)` compares the column with each result.
        *value = match text(value, "subquery_type") {
            "ANY" => operator("OPERATOR", "COMPARE_IN", vec![value["child"].clone(), known]),
            _ => known,
        };
    }
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| put_answers(item, answer)),
        Value::Object(fields) => fields.values_mut().for_each(|field| put_answers(field, answer)),
        _ => {}
    }
}

/// The query's DISTINCT, or its ORDER BY and LIMIT, for each store to apply to its own rows. Empty if the query does
/// not return exactly one row for each row of the table.
fn modifiers(source: &TableQuery<'_>) -> Vec<Value> {
    let each = makes_each(source);
    let own = list(source.query, "modifiers");
    let kinds: Vec<&str> = own.iter().map(|modifier| text(modifier, "type")).collect();
    let pushed = match (each, kinds.as_slice(), own) {
        // One of several equal rows is enough, whatever follows, unless `random()` or the like gives them different
        // values.
        (true, ["DISTINCT_MODIFIER", ..], [distinct, ..])
            if !is_distinct_on(distinct) && list(source.query, "select_list").iter().all(is_repeatable) =>
        {
            Some(vec![distinct.clone()])
        }
        // The first row of a group is the first one of its store, too.
        (true, ["DISTINCT_MODIFIER", "ORDER_MODIFIER", ..], [distinct, order, ..]) => {
            distinct_on(source, distinct).zip(ordered(source, order)).map(|(distinct, order)| vec![distinct, order])
        }
        (true, ["LIMIT_MODIFIER"], [limit]) => first(limit).map(|limit| vec![limit]),
        (true, ["ORDER_MODIFIER", "LIMIT_MODIFIER"], [order, limit]) => {
            ordered(source, order).zip(first(limit)).map(|(order, limit)| vec![order, limit])
        }
        _ => None,
    };
    pushed.unwrap_or_default()
}

/// Whether the query reads only this table, and returns one row for each of its rows.
fn makes_each(source: &TableQuery<'_>) -> bool {
    source.selects_by_where_only() && !groups(source.query) && list(source.query, "select_list").iter().all(is_plain)
}

/// Whether a DISTINCT keeps one row for each group, instead of removing equal rows.
fn is_distinct_on(distinct: &Value) -> bool {
    !list(distinct, "distinct_on_targets").is_empty()
}

/// The DISTINCT ON with references only to the table's own columns.
fn distinct_on(source: &TableQuery<'_>, distinct: &Value) -> Option<Value> {
    let targets = list(distinct, "distinct_on_targets").iter().map(|target| meaning(source, target));
    let mut targets: Vec<Value> = targets.collect::<Option<_>>()?;
    targets.retain(|target| has(target, "COLUMN_REF"));
    (!targets.is_empty()).then(|| with(distinct.clone(), [("distinct_on_targets", Value::Array(targets))]))
}

/// The ORDER BY with references only to the table's own columns.
fn ordered(source: &TableQuery<'_>, order: &Value) -> Option<Value> {
    let mut order = order.clone();
    let orders = order.get_mut("orders")?.as_array_mut()?;
    for by in &mut *orders {
        let expression = by.get_mut("expression")?;
        *expression = meaning(source, expression)?;
    }
    // A value that is equal for all rows does not affect the order, and a constant would be read as a column's number
    // here.
    orders.retain(|by| has(by, "COLUMN_REF"));
    (!orders.is_empty()).then_some(order)
}

/// The meaning of an expression in ORDER BY or DISTINCT ON, with references only to the table's own columns.
/// Originally, it may refer to result columns by their number, or by their name, which has precedence over a column of
/// the table.
fn meaning(source: &TableQuery<'_>, by: &Value) -> Option<Value> {
    let items = list(source.query, "select_list");
    // Such a star may use the names of the table's columns for other values.
    if items.iter().any(|item| has(item, "STAR") && !keeps_names(item)) {
        return None;
    }
    let meant = match (text(by, "class"), list(by, "column_names")) {
        ("CONSTANT", _) => {
            let (item, before) = items.get(..number(by)?)?.split_last()?;
            // `*` is several columns.
            (!before.iter().chain([item]).any(|item| has(item, "STAR"))).then_some(item)?
        }
        // A name that is qualified with its table never refers to a result column.
        ("COLUMN_REF", [_, _]) => by,
        ("COLUMN_REF", [Value::String(name)]) if may_mean_later_column(items, name) => return None,
        ("COLUMN_REF", [Value::String(name)]) => {
            index_of_alias(items, name).and_then(|place| items.get(place)).unwrap_or(by)
        }
        // A name within the expression could refer to a result column.
        _ if items.iter().any(|item| !text(item, "alias").is_empty()) => return None,
        _ => by,
    };
    source.can_evaluate(meant).then(|| meant.clone())
}

/// The LIMIT for a store to apply. Rows that the OFFSET skips are needed too.
pub(super) fn first(limit: &Value) -> Option<Value> {
    let passed = field(limit, "offset").map_or(Some(0), number)?;
    let rows = number(&limit["limit"])?.checked_add(passed)?;
    (text(limit, "limit_type") == "ROW_COUNT").then(|| limit_of(rows))?
}

/// None if there are more rows than fit into a BIGINT, as which DuckDB counts them.
fn limit_of(rows: usize) -> Option<Value> {
    i64::try_from(rows).ok()?;
    Some(node::limit(Some(rows), None))
}

impl Tree {
    /// Limits the statement to this number of rows, unless it has a LIMIT already, so that stores do not send more.
    pub fn limit_rows(&mut self, rows: usize) {
        let modifiers = self.0.pointer_mut("/statements/0/node/modifiers").and_then(Value::as_array_mut);
        if let Some(modifiers) = modifiers.filter(|own| !own.iter().any(|one| text(one, "type").starts_with("LIMIT"))) {
            modifiers.extend(limit_of(rows));
        }
    }
}
