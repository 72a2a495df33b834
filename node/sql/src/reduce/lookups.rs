//! Finds the values that a store's query allows in columns, so that indexes can leave out the rows with others.

use std::collections::BTreeSet;

use raftduck_model::ColumnType;
use raftduck_model::calendar::CivilDate;
use raftduck_model::hash::KeyValue;
use raftduck_model::lookup::{Lookup, Values};
use raftduck_model::table::{Column, Table};
use serde_json::Value;

use super::inline::inline;
use super::keys::values_of_all;
use super::source::{TableQuery, conditions, filtered_subquery};
use crate::ast::{Expr, ExprKind, GroupMode, JoinKind, Op, Query, Select, Visit};
use crate::tree::Tree;

/// `json` is the query's syntax tree. `tables` are those of the store, and `given` those that come with the query.
pub fn lookups(json: &str, tables: &[Table], given: &[&Table]) -> Vec<Lookup> {
    let Ok(mut tree) = Tree::parse(json) else { return Vec::new() };
    inline(&mut tree);
    let mut all = Vec::new();
    for source in tables.iter().filter_map(|table| TableQuery::find(&tree, table)) {
        for column in &source.table.columns {
            let values = listed(&tree, &source, column).or_else(|| joined(&source, column, given));
            all.extend(values.map(|values| Lookup {
                table: source.table.name.clone(),
                column: column.name.clone(),
                values,
            }));
        }
    }
    all
}

/// The constants in the conditions of the query that reads the table, or of those around it, as a view or a policy has them.
fn listed(tree: &Tree, source: &TableQuery<'_>, column: &Column) -> Option<Values> {
    let mut found = allowed(&|value| source.column(value) == Some(&column.name), &column.kind, &source.conditions);
    let (mut query, mut name) = (source.query, column.name.as_str());
    while found.is_none() {
        name = passed_on(query, name)?;
        let outer = filtered_subquery(tree, query)?;
        let is_column = |value: &Expr| outer.column(value).is_some_and(|own| own.eq_ignore_ascii_case(name));
        found = allowed(&is_column, &column.kind, &outer.conditions);
        let reads_it = |reader: &&Select| {
            reader.from.subquery().and_then(Query::as_select).is_some_and(|it| std::ptr::eq(it, query))
        };
        match tree.selects().find(reads_it) {
            Some(reader) => query = reader,
            None => break,
        }
    }
    found.map(Values::Listed)
}

/// The texts of a column's values with which all conditions can be true. None if they can be true with any.
fn allowed(is_column: &dyn Fn(&Expr) -> bool, kind: &ColumnType, conditions: &[&Expr]) -> Option<Vec<String>> {
    // Drivers write `name::text = $1`.
    let is_column = &|value: &Expr| match &value.kind {
        ExprKind::Cast(cast) => {
            cast.plain_type().and_then(|it| it.parse().ok()).as_ref() == Some(kind) && is_column(&cast.child)
        }
        _ => is_column(value),
    };
    let constants =
        values_of_all(is_column, kind, conditions).and_then(|values| values.into_iter().map(text).collect());
    constants.or_else(|| conditions.iter().find_map(|condition| in_array(is_column, kind, condition)))
}

/// The items of `column = ANY($1)`, whose parameter has become the cast of a text.
fn in_array(is_column: &dyn Fn(&Expr) -> bool, kind: &ColumnType, condition: &Expr) -> Option<Vec<String>> {
    let any = condition.as_subquery().filter(|it| it.is_in() && it.child.as_ref().is_some_and(is_column))?;
    let [item] = any.query().as_select()?.items.as_slice() else { return None };
    let [mut list] = Vec::from_iter(item.as_call().filter(|_| item.is_unnest())?.values())[..] else { return None };
    if let ExprKind::Operator(first) = &list.kind
        && first.op == Op::Coalesce
    {
        list = first.children.first()?;
    }
    let ExprKind::Cast(cast) = &list.kind else { return None };
    let [of] = cast.to.as_type().filter(|_| !cast.is_try)?.children.as_slice() else { return None };
    let of: ColumnType = of.as_type().filter(|of| of.children.is_empty())?.name.parse().ok()?;
    // Without escapes, DuckDB reads the text as JSON does.
    let text = cast.child.text().filter(|text| !text.contains(['\\', '\'']))?;
    let items: Vec<Option<Value>> = serde_json::from_str(text).ok()?;
    let item = |item: Value| match item {
        Value::String(text) if of == *kind && kind.is_indexable() => Some(text),
        Value::Number(number) if of.is_integer() && kind.is_integer() && !number.is_f64() => Some(number.to_string()),
        _ => None,
    };
    items.into_iter().flatten().map(item).collect()
}

/// The name of a column in the result of a query that only filters the rows of one relation.
fn passed_on<'a>(query: &'a Select, name: &'a str) -> Option<&'a str> {
    let only_filters = matches!(query, Select { having: None, qualify: None, sample: None, .. })
        && query.from.as_join().is_none()
        && query.from.column_aliases().is_empty()
        && (query.group_mode == GroupMode::Standard && query.group_by.is_empty() && query.group_sets.is_empty())
        && query.modifiers.is_empty();
    if !only_filters || query.is_select_star() {
        return only_filters.then_some(name);
    }
    let is_it = |item: &&Expr| match item.column_names() {
        [own] => own.eq_ignore_ascii_case(name),
        [of, own] => of.eq_ignore_ascii_case(query.from.exposed_name()) && own.eq_ignore_ascii_case(name),
        _ => false,
    };
    let new = query.items.iter().find(is_it)?.item_name();
    // DuckDB invents names for items without one and for duplicates, and these may take the place of another.
    let names = BTreeSet::from_iter(query.items.iter().map(|item| item.item_name().to_ascii_lowercase()));
    let is_clear = names.len() == query.items.len() && !names.contains("");
    let is_by_row = !query.items.exprs().any(|node| node.is_window() || node.is_star() || node.is_unnest());
    (is_clear && is_by_row).then_some(new)
}

/// The column of a given table to which the table is joined.
fn joined(source: &TableQuery<'_>, column: &Column, given: &[&Table]) -> Option<Values> {
    let join = source.query.from.as_join().filter(|join| join.is_plain() && join.left == *source.relation)?;
    let other = Some(&join.right).filter(|other| other.column_aliases().is_empty())?;
    let table = given.iter().find(|table| other.is_table(&table.name) && !source.is_hidden(&table.name))?;
    let mut equal = conditions(&join.condition).into_iter().filter_map(Expr::as_equality);
    let with = equal.find_map(|[left, right]| {
        let (_, with) =
            [(left, right), (right, left)].into_iter().find(|(own, _)| source.column(own) == Some(&column.name))?;
        let [of, name] = with.column_names() else { return None };
        table.column(name).filter(|(_, it)| it.kind == column.kind && of.eq_ignore_ascii_case(other.exposed_name()))
    });
    let values = Values::Given { table: table.name.clone(), column: with?.1.name.clone() };
    matches!(join.kind, JoinKind::Inner | JoinKind::Semi).then_some(values)
}

fn text(value: KeyValue<'_>) -> Option<String> {
    Some(match value {
        KeyValue::Integer(number) => number.to_string(),
        KeyValue::Text(text) => text.to_owned(),
        KeyValue::Uuid(uuid) => uuid.to_string(),
        KeyValue::Date(days) => {
            let CivilDate { year, month, day } = CivilDate::from_days(days.into());
            format!("{year:04}-{month:02}-{day:02}")
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests;
