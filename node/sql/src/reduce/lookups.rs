//! Finds the values that a store's query allows in columns, so that indexes can leave out the rows with others.

use raftduck_model::calendar::CivilDate;
use raftduck_model::hash::KeyValue;
use raftduck_model::lookup::{Lookup, Values};
use raftduck_model::table::{Column, Table};

use super::inline::inline;
use super::keys::values_of_all;
use super::source::{TableQuery, conditions, filtered_subquery};
use crate::ast::{Expr, GroupMode, JoinKind, Select, Visit};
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
    let is_column = |value: &Expr| source.column(value) == Some(&column.name);
    let mut found = values_of_all(&is_column, &column.kind, &source.conditions);
    let (mut query, mut name) = (source.query, column.name.as_str());
    while found.is_none() {
        name = passed_on(query, name)?;
        let outer = filtered_subquery(tree, query)?;
        let is_column = |value: &Expr| outer.column(value).is_some_and(|own| own.eq_ignore_ascii_case(name));
        found = values_of_all(&is_column, &column.kind, &outer.conditions);
        let reads_it = |reader: &&Select| {
            reader.from.subquery().and_then(|it| it.as_select()).is_some_and(|it| std::ptr::eq(it, query))
        };
        match tree.selects().find(reads_it) {
            Some(reader) => query = reader,
            None => break,
        }
    }
    Some(Values::Listed(found?.into_iter().map(text).collect::<Option<_>>()?))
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
    let is_clear = query.items.iter().filter(|item| item.item_name().eq_ignore_ascii_case(new)).count() == 1;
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
