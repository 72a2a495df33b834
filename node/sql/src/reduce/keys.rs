//! Finds the partition keys of the rows that a statement can need, so that only their partitions are read.

use std::collections::{BTreeMap, BTreeSet};

use raftduck_model::ColumnType;
use raftduck_model::calendar::CivilDate;
use raftduck_model::hash::{KeyValue, key_hash};
use raftduck_model::meta::Meta;
use raftduck_model::table::Table;

use super::inline::inline;
use super::join::semi_joins;
use super::source::TableQuery;
use super::table_refs::{TableRefs, table_names_in};
use crate::ast::{CompareOp, Comparison, Expr, ExprKind, LiteralKind, LogicalOp, Op};
use crate::plan::SemiJoin;
use crate::tree::Tree;

/// The maximum number of table references in a statement for which keys are searched. Each one requires a search
/// through the whole statement, and a statement with parameters is searched again for each call.
const MAX_TABLE_REFS: usize = 32;
/// The most keys in a range of integers for which they are listed. More would hardly leave out a store.
const MAX_RANGE_KEYS: i128 = 64;

/// The hashes of the partition keys of all rows that the statement can need. None if it can need rows with any key.
/// Replicated tables are ignored. `tree` is the statement that will run, without parameters.
pub fn keys(tree: &Tree, catalog: &Meta) -> Option<BTreeSet<u64>> {
    let mut tree = tree.clone();
    inline(&mut tree);
    let table_refs = TableRefs::assign_names(&mut tree, catalog)?;
    let all = table_names_in(&tree);
    if all.len() > MAX_TABLE_REFS {
        return None;
    }
    let tables = all.iter().filter_map(|name| table_refs.table(name)).filter(|table| !table.is_replicated());
    let tables: Vec<&Table> = tables.collect();
    let mut known: BTreeMap<&str, BTreeSet<u64>> =
        tables.iter().filter_map(|table| Some((table.name.as_str(), keys_of_table(&tree, table)?))).collect();
    if !known.is_empty() && known.len() < tables.len() {
        let is_key = |table: &Table, column: &str| table.key_column().is_some_and(|key| key.name == column);
        let met = semi_joins(&table_refs, &[], &tree);
        let pairs = met.iter().filter_map(|(own, SemiJoin { column, table, with })| {
            let (own, other) = (table_refs.table(own)?, table_refs.table(table)?);
            (is_key(own, column) && is_key(other, &with.name)).then_some((own.name.as_str(), other.name.as_str()))
        });
        let pairs: Vec<_> = pairs.collect();
        // Each round finds at least one more table, or is the last one.
        while let Some((own, found)) = pairs.iter().find_map(|(own, other)| {
            let found = known.get(other).filter(|_| !known.contains_key(own))?;
            Some((*own, found.clone()))
        }) {
            known.insert(own, found);
        }
    }
    (known.len() == tables.len()).then(|| known.into_values().flatten().collect())
}

/// The keys of the rows that the statement can need from a table, according to its conditions on that table.
fn keys_of_table(tree: &Tree, table: &Table) -> Option<BTreeSet<u64>> {
    let (key, source) = (table.key_column()?, TableQuery::find(tree, table)?);
    let is_key = |value: &Expr| source.column(value) == Some(&key.name);
    Some(values_of_all(&is_key, &key.kind, &source.conditions)?.into_iter().map(key_hash).collect())
}

/// Whether an expression is the column whose values are sought.
type IsKey<'a> = &'a dyn Fn(&Expr) -> bool;
type Keys<'a> = BTreeSet<KeyValue<'a>>;

/// The values of a column with which all conditions can be true. None if they can be true with any.
pub(super) fn values_of_all<'a>(is_key: IsKey<'_>, kind: &ColumnType, conditions: &[&'a Expr]) -> Option<Keys<'a>> {
    let found = conditions.iter().filter_map(|condition| keys_of_condition(is_key, kind, condition));
    found.chain(keys_in_range(is_key, kind, conditions)).min_by_key(BTreeSet::len)
}

/// The integers between the bounds that the conditions set for the key, if they are few.
fn keys_in_range<'a>(is_key: IsKey<'_>, kind: &ColumnType, conditions: &[&Expr]) -> Option<Keys<'a>> {
    let bounds = conditions.iter().filter_map(|condition| bounds_of(is_key, kind, condition));
    let (first, last) = bounds.reduce(|(first, last), (from, to)| (first.max(from), last.min(to)))?;
    (last.saturating_sub(first) < MAX_RANGE_KEYS).then(|| (first..=last).map(KeyValue::Integer).collect())
}

/// The first and the last integer key with which a comparison can be true.
fn bounds_of(is_key: IsKey<'_>, kind: &ColumnType, condition: &Expr) -> Option<(i128, i128)> {
    let number = |part: &Expr| match value(kind, part)? {
        KeyValue::Integer(number) => Some(number),
        _ => None,
    };
    let Comparison { left, op, right, .. } = match &condition.kind {
        // If one bound were a DOUBLE, the other one and the key would be rounded too.
        ExprKind::Between(range) => {
            return number(&range.lower).zip(number(&range.upper)).filter(|_| is_key(&range.input));
        }
        ExprKind::Comparison(comparison) => &**comparison,
        _ => return None,
    };
    let (smaller, larger, step) = match op {
        CompareOp::Less => (left, right, 1),
        CompareOp::LessOrEqual => (left, right, 0),
        CompareOp::Greater => (right, left, 1),
        CompareOp::GreaterOrEqual => (right, left, 0),
        _ => return None,
    };
    if is_key(smaller) {
        Some((i128::MIN, number(larger)?.saturating_sub(step)))
    } else {
        is_key(larger).then_some((number(smaller)?.saturating_add(step), i128::MAX))
    }
}

/// The keys with which a condition can be true. None if it can be true with any key.
fn keys_of_condition<'a>(is_key: IsKey<'_>, kind: &ColumnType, condition: &'a Expr) -> Option<Keys<'a>> {
    let key = |constant: &'a Expr| value(kind, constant);
    match &condition.kind {
        ExprKind::Comparison(_) => {
            let [left, right] = condition.as_equality()?;
            let constant = if is_key(left) { right } else { Some(left).filter(|_| is_key(right))? };
            Some(BTreeSet::from([key(constant)?]))
        }
        ExprKind::Operator(list) if list.op == Op::In => {
            let (first, constants) = list.children.split_first()?;
            is_key(first).then(|| constants.iter().map(key).collect())?
        }
        ExprKind::Conjunction(any) if any.op == LogicalOp::Or => {
            let each: Vec<_> =
                any.children.iter().map(|part| values_of_all(is_key, kind, &[part])).collect::<Option<_>>()?;
            Some(each.into_iter().flatten().collect())
        }
        ExprKind::Conjunction(all) if all.op == LogicalOp::And => {
            values_of_all(is_key, kind, &all.children.iter().collect::<Vec<_>>())
        }
        _ => None,
    }
}

/// The only key that equals a constant. None if DuckDB could find several keys that equal it: the texts `'5'` and
/// `'05'` both equal the number 5.
fn value<'a>(kind: &ColumnType, constant: &'a Expr) -> Option<KeyValue<'a>> {
    let (constant, cast) = match &constant.kind {
        ExprKind::Cast(cast) if !cast.is_try => (&cast.child, cast.plain_type()?.parse::<ColumnType>().ok()?),
        _ => (constant, kind.clone()),
    };
    if cast != *kind && !(cast.is_integer() && kind.is_integer()) {
        return None;
    }
    let literal = constant.as_literal()?;
    let (written, is_text) = (literal.text.as_str(), literal.kind == LiteralKind::String);
    Some(match kind {
        ColumnType::Varchar if is_text => KeyValue::Text(written),
        ColumnType::Uuid if is_text => KeyValue::Uuid(written.parse().ok()?),
        ColumnType::Date if is_text => KeyValue::Date(date(written)?),
        kind if kind.is_integer() && (is_text || literal.kind == LiteralKind::Integer) => {
            KeyValue::Integer(written.parse().ok()?)
        }
        _ => return None,
    })
}

/// Parses a date in its canonical form, `2026-12-21`.
fn date(written: &str) -> Option<i32> {
    let digits = |from, to| written.get(from..to)?.parse::<u16>().ok();
    let (year, month, day) = (digits(0, 4)?, digits(5, 7)?, digits(8, 10)?);
    let date = CivilDate { year: year.into(), month: month.try_into().ok()?, day: day.try_into().ok()? };
    let days = date.days();
    // This excludes dates that do not exist, and all other spellings.
    let is_it = CivilDate::from_days(days) == date && format!("{year:04}-{month:02}-{day:02}") == written;
    is_it.then(|| days.try_into().ok())?
}

#[cfg(test)]
mod tests;
