//! Estimates how many groups a query has, from the statistics of its tables.
//!
//! An estimate is rather too low than too high: a run corrects the first, but not the second.

use std::collections::BTreeMap;

use raftduck_model::ColumnId;

use super::Splitter;
use crate::ast::{CompareOp, Expr, ExprKind, Op, Select, Visit};
use crate::reduce::source::conditions;
use crate::reduce::table_refs::table_names_in;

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
}

impl GroupEstimate {
    /// How many rows so many stores send together, if each may have rows of any group.
    pub fn sent_by(self, stores: usize) -> u64 {
        self.groups.saturating_mul(stores as u64).min(self.rows)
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
    /// None if a condition may leave only few of the query's rows.
    pub(super) fn estimate_groups(&self, query: &Select) -> Option<GroupEstimate> {
        let joins = query.from.relations().filter_map(|relation| relation.as_join());
        let mut all = joins.map(|join| &join.condition).chain([&query.where_clause]).flat_map(conditions);
        if query.selects().next().is_some() || !all.all(keeps_most_rows) {
            return None;
        }
        let rows = table_names_in(query).iter().filter_map(|name| Some(self.statistics(name)?.rows)).max()?;
        Some(GroupEstimate { groups: self.combinations(query, &query.group_by), rows })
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
    is_unequal || is_join || condition.op() == Some(&Op::IsNotNull) || condition.calls("!~~")
}
