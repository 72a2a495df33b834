//! Has the stores sort a large result, so that their answers only have to be merged.
//!
//! Each row ends in its key from DuckDB's `create_sort_key`, whose bytes compare as the row does. So the merge knows
//! nothing of types, directions or NULLs.

use raftduck_model::table::Table;
use raftduck_model::{ColumnType, Distribution};

use super::{Step, catalog_of, may_run};
use crate::ast::{Direction, Expr, ExprKind, LimitUnit, LiteralKind, Modifier, NullOrder, OrderItem, Select, Visit};
use crate::limits::keep_limits;
use crate::node::{constant, function, reference, select, statement, subquery};
use crate::plan::{Destination, Merge};
use crate::reduce::group::SplitQuery;
use crate::reduce::local::{Placement, check_local, groups};
use crate::reduce::names::Describe;
use crate::reduce::pushdown::first;
use crate::reduce::table_refs::TableRefs;
use crate::reduce::whole::whole;
use crate::tree::Tree;

/// With a lower LIMIT, the stores send so few rows that sorting them again costs less than planning a merge.
const MIN_ROWS: usize = 10_000;

/// The query by which the stores run the `rest` of a statement too, each over its own answer to the last step, and how
/// to merge the results. None unless the rest handles each row alone, and then sorts them.
pub(super) fn sort_on_stores(steps: &[Step], rest: &Tree, describe: &mut Describe<'_>) -> Option<(Merge, Tree)> {
    let (((sent, rows), inputs), query) = (steps.split_last()?, rest.query().as_select()?);
    let (order, limit) = match query.modifiers.as_slice() {
        [order @ Modifier::Order(_)] => (order, None),
        [order @ Modifier::Order(_), Modifier::Limit(limit)] if limit.unit == LimitUnit::Rows => {
            (order, Some(&**limit))
        }
        _ => return None,
    };
    let number = |value: Option<&Expr>| value.map_or(Some(None), |value| value.number().map(Some));
    let offset = number(limit.and_then(|limit| limit.offset.as_ref()))?.unwrap_or(0);
    let count = number(limit.and_then(|limit| limit.count.as_ref()))?;
    let is_input = |(input, _): &Step| input.destination != Destination::Process;
    // A key ignores collations.
    let has_collation = |tree: &Tree| tree.has(|part| matches!(part.kind, ExprKind::Collate(_)));
    let answers = [Table { distribution: Distribution::Random, ..sent.table.clone() }];
    let is_candidate = count.is_none_or(|count| count.saturating_add(offset) >= MIN_ROWS)
        && inputs.iter().all(is_input)
        && query.from.is_table(&sent.table.name)
        && query.from.column_aliases().is_empty()
        && query.from.sample.is_none()
        && rest.queries().nth(1).is_none()
        && !groups(query)
        && !has_collation(rest)
        && !has_collation(rows)
        && may_run(rest, &answers);
    if !is_candidate {
        return None;
    }
    let catalog = catalog_of(answers.iter().cloned());
    let table_refs = TableRefs::assign_names(&mut rest.clone(), &catalog)?;
    let scope = check_local(&table_refs, &Placement::default(), query).ok()?.scope;
    let names: Vec<String> = describe(rest, &answers)?.into_iter().map(|column| column.name).collect();

    let columns = sent.table.columns.iter().map(|column| column.name.clone()).collect();
    let from = subquery(rows.query().clone(), query.from.exposed_name(), columns);
    let unlimited = Select { from, modifiers: vec![order.clone()], ..query.clone() };
    let SplitQuery { stores, rest } = whole(&scope, &unlimited, &names, &sent.table.name)?;
    let tables: Vec<Table> = sent.reads.iter().chain(inputs.iter().map(|(input, _)| &input.table)).cloned().collect();
    let columns = describe(&stores, &tables)?;
    let shown = columns.get(..names.len())?;

    let Some(Modifier::Order(mut order)) = rest.modifiers.into_iter().next() else { return None };
    let mut key = Vec::new();
    for item in std::mem::take(&mut order.items) {
        let by = match item.expr.number() {
            Some(number) => shown.get(number.checked_sub(1)?..number)?,
            None if item.expr.is_star() => shown,
            None => std::slice::from_ref(columns.iter().find(|column| column.name == item.expr.column_name())?),
        };
        for column in by {
            let words = key_order(&item).filter(|_| has_exact_key(&column.kind))?;
            key.extend([reference(&column.name), constant(LiteralKind::String, &words)]);
            order.items.push(OrderItem { expr: reference(&column.name), ..item.clone() });
        }
    }
    // Without a text, a key of up to eight bytes would be a BIGINT.
    key.extend(["", "ASC NULLS LAST"].map(|text| constant(LiteralKind::String, text)));
    // Sorting by the key itself would take three times as long.
    let modifiers = std::iter::once(Modifier::Order(order)).chain(limit.and_then(first)).collect();
    let sorted = subquery(Select { modifiers, ..stores.query().as_select()?.clone() }, "sorted", Vec::new());
    let items = shown.iter().map(|column| reference(&column.name));
    let items = items.chain([function("create_sort_key", key).named("sort_key")]);
    let mut keyed = statement(select(items.collect(), sorted));
    keep_limits(&mut keyed);
    Some((Merge { query: String::new(), names, offset, count }, keyed))
}

/// How `create_sort_key` is told the order of an item.
fn key_order(item: &OrderItem) -> Option<String> {
    let direction = match item.direction {
        Direction::Default | Direction::Ascending => "ASC",
        Direction::Descending => "DESC",
        Direction::Other(_) => return None,
    };
    let nulls = match item.nulls {
        NullOrder::Default | NullOrder::Last => "LAST",
        NullOrder::First => "FIRST",
        NullOrder::Other(_) => return None,
    };
    Some(format!("{direction} NULLS {nulls}"))
}

/// Whether keys compare as the values of a type do. ORDER BY normalizes an INTERVAL first, and a key does not.
fn has_exact_key(kind: &ColumnType) -> bool {
    use ColumnType as Kind;
    match kind {
        Kind::List(item) => has_exact_key(item),
        Kind::Struct(fields) => fields.iter().all(|(_, field)| has_exact_key(field)),
        Kind::Float | Kind::Double | Kind::Decimal { .. } | Kind::Blob | Kind::Time => true,
        _ => kind.is_key(),
    }
}
