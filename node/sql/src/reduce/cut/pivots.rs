//! Replaces a PIVOT with a GROUP BY that has an aggregate with a FILTER for each column, as DuckDB does for few columns
//! (`PivotFilteredAggregate` in its `bind_pivot.cpp`).

use raftduck_model::meta::Meta;

use crate::ast::{
    CompareOp, Expr, ExprKind, LiteralKind, Op, Pivot, PivotColumn, PivotEntry, Select, Star, TableKind, TableRef,
    Visit,
};
use crate::node::{cast, comparison, conjunction, operator, reference, select, statement, subquery};
use crate::reduce::grouping::single_grouping_set;
use crate::reduce::merge::is_aggregate;
use crate::reduce::names::{Describe, tables_of};
use crate::reduce::source::can_evaluate;
use crate::tree::Tree;

/// The most aggregates that replace a PIVOT. Each of them checks every row.
const MAX_AGGREGATES: usize = 128;
/// The most [`bytes_of`] a PIVOT's expressions, which are copied for each aggregate.
const MAX_COPIED_BYTES: usize = 16 << 10;
const NODE_BYTES: usize = 32;
/// DuckDB's name for a PIVOT without an alias.
const UNNAMED: &str = "__unnamed_pivot";

/// Replaces the PIVOTs that need no names of the queries around them.
pub(super) fn group_pivots(tree: &mut Tree, catalog: &Meta, describe: &mut Describe<'_>) {
    tree.visit_relations(|node| {
        let TableKind::Pivot(pivot) = &node.kind else { return };
        let Some(query) = grouped(pivot, catalog, describe) else { return };
        node.kind = subquery(query, "", pivot.column_aliases.clone()).kind;
        if node.alias.is_empty() {
            UNNAMED.clone_into(&mut node.alias);
        }
    });
}

fn grouped(pivot: &Pivot, catalog: &Meta, describe: &mut Describe<'_>) -> Option<Select> {
    let aggregates = filtered_aggregates(pivot)?;
    let mut columns_of = |query: &Select| {
        let alone = statement(query.clone());
        describe(&alone, &tables_of(&alone, catalog))
    };
    let alone = TableRef::new(Pivot { column_aliases: Vec::new(), ..pivot.clone() });
    let columns = columns_of(&select(vec![Expr::new(Star::default())], alone))?;
    // The groups are the first columns.
    let group_by: Vec<Expr> = if pivot.group_by.is_empty() {
        let groups = columns.get(..columns.len().checked_sub(aggregates.len())?)?;
        groups.iter().map(|column| reference(&column.name)).collect()
    } else {
        pivot.group_by.iter().map(|name| reference(name)).collect()
    };
    let items = group_by.iter().cloned().chain(aggregates).zip(&columns);
    let items: Vec<Expr> = items.map(|(item, column)| item.named(&column.name)).collect();
    let query =
        Select { group_sets: single_grouping_set(group_by.len()), group_by, ..select(items, pivot.source.clone()) };
    (columns_of(&query)? == columns).then_some(query)
}

/// The aggregates for all columns that a PIVOT makes, in their order.
fn filtered_aggregates(pivot: &Pivot) -> Option<Vec<Expr>> {
    let mut entries = pivot.columns.iter().map(|column| column.entries.len());
    let count = entries.try_fold(pivot.aggregates.len(), usize::checked_mul)?;
    if !(1..=MAX_AGGREGATES).contains(&count)
        || bytes_of(&pivot.aggregates) + bytes_of(&pivot.columns) > MAX_COPIED_BYTES
    {
        return None;
    }
    let mut filters: Vec<Vec<Expr>> = vec![Vec::new()];
    for column in &pivot.columns {
        let own: Vec<Vec<Expr>> =
            column.entries.iter().map(|entry| conditions(column, entry)).collect::<Option<_>>()?;
        let combined = filters.iter().flat_map(|before| own.iter().map(move |more| [&before[..], &more[..]].concat()));
        filters = combined.collect();
    }
    let all = filters.iter().flat_map(|filter| pivot.aggregates.iter().map(move |value| filtered(value, filter)));
    Some(all.collect())
}

fn bytes_of(part: &impl Visit) -> usize {
    part.exprs().map(|node| NODE_BYTES + node.text().map_or(0, str::len)).sum()
}

/// The conditions for the rows of an entry. A PIVOT compares texts, and NULL equals NULL.
fn conditions(column: &PivotColumn, entry: &PivotEntry) -> Option<Vec<Expr>> {
    let listed = entry.value.as_ref()?;
    let listed: Vec<&Expr> = if listed.calls("row") { listed.as_call()?.values().collect() } else { vec![listed] };
    if listed.len() != column.values.len() || !can_evaluate(&column.values, &|_| true) {
        return None;
    }
    let text = |value: &Expr| cast(value.unnamed(), "VARCHAR");
    let condition = |(value, listed): (&Expr, &Expr)| {
        Some(match listed.as_literal()?.kind {
            LiteralKind::Null => operator(Op::Not, vec![operator(Op::IsNotNull, vec![value.unnamed()])]),
            LiteralKind::String => comparison(text(value), CompareOp::Equal, listed.unnamed()),
            _ => comparison(text(value), CompareOp::Equal, text(listed)),
        })
    };
    column.values.iter().zip(listed).map(condition).collect()
}

/// An expression around one aggregate, which only gets the rows that satisfy the conditions.
fn filtered(value: &Expr, conditions: &[Expr]) -> Expr {
    let mut value = value.clone();
    value.visit_exprs(|node| {
        if let ExprKind::Function(function) = &mut node.kind
            && is_aggregate(&function.call.name)
        {
            function.filter = conjunction(function.filter.take().into_iter().chain(conditions.to_vec()).collect());
        }
    });
    value
}
