//! Estimates how many groups a query has, from the statistics of its tables.
//!
//! An estimate is rather too low than too high: a run corrects the first, but not the second.

use std::collections::BTreeMap;

use raftduck_model::ColumnId;

use super::Splitter;
use crate::ast::{CompareOp, Expr, ExprKind, Op, Select, SubqueryKind, Visit};
use crate::reduce::source::conditions;

/// With fewer values in the column that divides rows, the stores' shares would be uneven.
const MIN_DIVIDING_VALUES: u64 = 64;
/// With fewer rows of a group on each store, merging the groups takes a large part of a query's time.
const SMALL_GROUP_ROWS: u64 = 6;

/// Approximate numbers about a whole table.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TableStatistics {
    pub rows: u64,
    /// The number of distinct values of each column for which DuckDB counts them.
    pub distinct: BTreeMap<ColumnId, u64>,
}

/// The groups into which stores aggregate their rows. The default stands for an unknown number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct GroupEstimate {
    /// The combinations that the keys can have, which may be more than the rows.
    groups: u64,
    rows: u64,
    keys: u64,
}

impl GroupEstimate {
    /// How many rows so many stores send together, if each may have rows of any group.
    pub fn sent_by(self, stores: usize) -> u64 {
        self.groups.saturating_mul(stores as u64).min(self.rows)
    }

    /// The same for the values of their keys.
    pub fn values_sent_by(self, stores: usize) -> u64 {
        self.sent_by(stores).saturating_mul(self.keys)
    }

    /// Whether each of so many stores has only a few rows of a group.
    pub fn are_small(self, stores: usize) -> bool {
        self.rows < self.sent_by(stores).saturating_mul(SMALL_GROUP_ROWS)
    }
}

/// Whether a column with so many distinct values divides rows evenly. That is assumed if their number is unknown.
pub(super) fn divides_evenly(distinct: Option<u64>) -> bool {
    distinct.is_none_or(|distinct| distinct >= MIN_DIVIDING_VALUES)
}

impl Splitter<'_, '_> {
    /// None if a condition may leave any number of the query's rows.
    pub(super) fn estimate_groups(&self, query: &Select) -> Option<GroupEstimate> {
        let joins = query.from.relations().filter_map(|relation| relation.as_join());
        let all = joins.map(|join| &join.condition).chain([&query.where_clause]).flat_map(conditions);
        if query.from.selects().next().is_some() {
            return None;
        }
        let tables = query.from.relations().filter_map(|relation| self.statistics(relation.table_name()?));
        let (mut rows, mut groups) = (tables.map(|table| table.rows).max()?, self.combinations(query, &query.group_by));
        for condition in all.filter(|condition| !keeps_most_rows(condition)) {
            // One value may be far rarer than the others. Several are assumed to be average ones.
            let mut operands = (condition.op() == Some(&Op::In)).then(|| condition.operands())?;
            let (column, listed) = (operands.next()?, operands.count() as u64);
            let distinct = self.distinct_values(query, column).filter(|distinct| listed > 1 && *distinct > 0)?;
            let kept = |count: u64| count.saturating_mul(listed.min(distinct)) / distinct;
            rows = kept(rows);
            if query.group_by.iter().any(|key| key.column_names().last() == column.column_names().last()) {
                groups = kept(groups);
            }
        }
        Some(GroupEstimate { groups, rows, keys: query.group_by.len() as u64 })
    }

    /// The number of combinations of values that some expressions of a query can have. Only its plain columns count.
    pub(super) fn combinations(&self, query: &Select, keys: &[Expr]) -> u64 {
        keys.iter().filter_map(|key| self.distinct_values(query, key)).fold(1, u64::saturating_mul)
    }

    /// The number of distinct values of each expression by which a query groups.
    pub(super) fn distinct_keys(&self, query: &Select) -> Vec<Option<u64>> {
        query.group_by.iter().map(|key| self.distinct_values(query, key)).collect()
    }

    /// The number of distinct values of an expression, if it is a column that only one of the query's tables has.
    fn distinct_values(&self, query: &Select, value: &Expr) -> Option<u64> {
        let (column, qualifier) = value.column_names().split_last()?;
        let mut found = query.from.relations().filter_map(|relation| {
            let (position, _) = self.table_refs.table_of(relation)?.column(column)?;
            let is_meant = qualifier.last().is_none_or(|name| name.eq_ignore_ascii_case(relation.exposed_name()));
            is_meant.then_some((relation.table_name()?, position))
        });
        let (name, position) = found.next().filter(|_| found.next().is_none())?;
        self.distinct_values_at(name, position)
    }

    /// The same for the column at this position of a table reference.
    pub(super) fn distinct_values_at(&self, name: &str, position: usize) -> Option<u64> {
        self.statistics(name)?.distinct.get(&self.table_refs.table(name)?.column_id(position)).copied()
    }

    fn statistics(&self, name: &str) -> Option<&TableStatistics> {
        self.known.statistics.get(&self.table_refs.table(name)?.id).map(AsRef::as_ref)
    }
}

/// Whether a condition is that of a join, or only excludes certain values.
fn keeps_most_rows(condition: &Expr) -> bool {
    let is_unequal = matches!(&condition.kind, ExprKind::Comparison(sides) if sides.op == CompareOp::NotEqual);
    let is_join = condition.as_equality().is_some_and(|sides| sides.into_iter().all(Expr::is_column));
    let is_in =
        |test: &Expr| test.op() == Some(&Op::In) || test.as_subquery().is_some_and(|it| it.kind == SubqueryKind::Any);
    let is_not_in = condition.op() == Some(&Op::Not) && condition.operands().all(is_in);
    is_unequal || is_join || is_not_in || condition.op() == Some(&Op::IsNotNull) || condition.calls("!~~")
}
