//! Eager aggregation: groups the rows of some tables before other tables are joined to them.
//!
//! This is for a query that joins tables which are not all colocated, and groups the result. The colocated tables are
//! grouped first, by all of their columns that the rest of the query reads. All rows of such a group match the same
//! rows of the other tables, so the group can replace them (Yan and Larson, "Eager Aggregation and Lazy Aggregation",
//! VLDB 1995). Stores then send groups instead of rows.
//!
//! LEFT JOINs with further tables may follow, each of which keeps all groups, like their rows. If there is only one, the
//! table on its right side can be grouped instead. If none of its rows match, its columns are NULL, and so are those of
//! its groups. So an aggregate can be computed for these groups only if it ignores NULL.
//!
//! A group has a single value for each column, but equal values can differ: `-0.0` and `0.0`, or `1 month` and `30
//! days`. So rows are not grouped by such columns, unless the query itself does so.

use std::collections::BTreeSet;
use std::ops::Range;

use raftduck_model::ColumnType;

use super::grouping::{
    Grouping, Groups, depends_on_argument_names, generated_name, index_of, is_generated_name, merge_groups,
    named_items, single_grouping_set,
};
use super::merge::is_plain;
use super::scope::{Relation, Scope};
use super::source::conditions;
use super::states::has_large_state;
use super::table_refs::TableRefs;
use super::values::{are_interchangeable, may_fail};
use crate::ast::{Expr, Function, Join, JoinKind, Matching, Op, Select, TableKind, TableRef, Visit};
use crate::node::{conjunction, integer, reference, select, subquery, with_arguments};

/// The maximum number of tables in a query for which this is tried. The time grows with the square of this number.
const MAX_TABLES: usize = 16;

/// The tables of a FROM clause that contains only inner joins. Its rows are all combinations that satisfy its
/// conditions. Further tables may be joined to them with LEFT JOINs.
pub(super) struct JoinedTables<'a> {
    table_refs: &'a TableRefs<'a>,
    query: &'a Select,
    /// The nodes of the tables in the FROM clause.
    nodes: Vec<&'a TableRef>,
    /// One of the joins without its condition, as a template for other joins of these tables.
    join: Join,
    /// All conditions of the FROM clause and of the WHERE, each with the tables that it reads. If the last one of these
    /// is on the right side of a LEFT JOIN, the condition belongs to that join.
    conditions: Vec<(&'a Expr, BTreeSet<usize>)>,
    /// The LEFT JOINs in their order. The tables on their right sides are the last ones.
    outer: Vec<&'a Join>,
    scope: Scope,
    /// For each column, by its id: the number of its table, and its type.
    columns: Vec<(usize, &'a ColumnType)>,
}

impl<'a> JoinedTables<'a> {
    /// None if the FROM clause contains anything except such tables and joins, or if a condition reads more than their
    /// columns.
    pub(crate) fn of(table_refs: &'a TableRefs<'a>, query: &'a Select) -> Option<Self> {
        let (mut from, mut outer) = (&query.from, Vec::new());
        while let Some(join) = left_join(from) {
            outer.insert(0, join);
            from = &join.left;
        }
        let (mut nodes, mut conditions, mut join) = (Vec::new(), Vec::new(), None);
        gather(from, &mut nodes, &mut conditions, &mut join)?;
        conditions.extend(self::conditions(&query.where_clause));
        nodes.extend(outer.iter().copied().map(|outer| &outer.right));
        let (mut relations, mut columns) = (Vec::new(), Vec::new());
        for (number, node) in nodes.iter().enumerate() {
            let table = table_refs.table_of(node)?;
            relations.push(Relation::of(table, node, columns.len()));
            columns.extend(table.columns.iter().map(|column| (number, &column.kind)));
        }
        let is_plain = query.sample.is_none() && query.with.clauses.is_empty();
        let join = join.or(outer.first().copied());
        let join = join.filter(|_| nodes.len() <= MAX_TABLES && is_plain)?.clone();
        let join = Join { kind: JoinKind::Inner, matching: Matching::Cross, condition: None, ..join };
        let scope = Scope::of(query, relations);
        let mut tables = Self { table_refs, query, nodes, join, conditions: Vec::new(), outer, scope, columns };
        let read = |condition: &'a Expr| Some((condition, tables.read(condition)?));
        let mut all: Vec<_> = conditions.into_iter().map(read).collect::<Option<_>>()?;
        if all.iter().any(|(_, read)| tables.has_outer(read)) {
            return None;
        }
        for (table, outer) in tables.outer_tables().zip(tables.outer.iter().copied()) {
            let on: Vec<_> = self::conditions(&outer.condition).into_iter().map(read).collect::<Option<_>>()?;
            if !on.iter().all(|(_, read)| read.last() == Some(&table)) {
                return None;
            }
            all.extend(on);
        }
        tables.conditions = all;
        Some(tables)
    }

    /// The tables on the right sides of LEFT JOINs. Only a single one can be grouped, alone.
    pub(crate) fn outer_tables(&self) -> Range<usize> {
        self.nodes.len() - self.outer.len()..self.nodes.len()
    }

    fn has_outer(&self, some: &BTreeSet<usize>) -> bool {
        some.iter().any(|table| self.outer_tables().contains(table))
    }

    /// The names of the tables in the statement.
    pub(crate) fn names(&self) -> impl Iterator<Item = &'a str> {
        self.nodes.iter().filter_map(|node| node.table_name())
    }

    /// Whether a condition connects `table` with one of `some` tables.
    pub(crate) fn are_connected(&self, some: &BTreeSet<usize>, table: usize) -> bool {
        self.conditions.iter().any(|(_, read)| read.contains(&table) && !read.is_disjoint(some))
    }

    /// Whether the other tables connect two of `some` tables in another way than these are joined. Without the others,
    /// that join may then have far more rows than the whole one.
    pub(crate) fn have_cycle_through_others(&self, some: &BTreeSet<usize>) -> bool {
        let others = || (0..self.nodes.len()).filter(|table| !some.contains(table));
        others().any(|start| {
            let mut linked = BTreeSet::from([start]);
            while let Some(next) = others().find(|next| !linked.contains(next) && self.are_connected(&linked, *next)) {
                linked.insert(next);
            }
            some.iter().filter(|table| self.are_connected(&linked, **table)).count() > 1
        })
    }

    /// A query that only joins `some` tables, to find out whether stores can run it. The selected value does not
    /// matter.
    pub(crate) fn alone(&self, some: &BTreeSet<usize>) -> Option<Select> {
        self.select(some, vec![integer(1)], &[])
    }

    /// A query over `some` tables, with the conditions that read only these.
    fn select(&self, some: &BTreeSet<usize>, items: Vec<Expr>, groups: &[Expr]) -> Option<Select> {
        let from = self.joined(some.iter().filter_map(|table| self.nodes.get(*table).copied().cloned()))?;
        let own = self.conditions.iter().filter(|(_, read)| reads_only(read, some));
        Some(Select {
            where_clause: conjunction(own.map(|(condition, _)| Expr::clone(condition)).collect()),
            group_by: groups.to_vec(),
            group_sets: single_grouping_set(groups.len()),
            ..select(items, from)
        })
    }

    fn joined(&self, nodes: impl IntoIterator<Item = TableRef>) -> Option<TableRef> {
        nodes.into_iter().reduce(|left, right| TableRef::new(Join { left, right, ..self.join.clone() }))
    }

    /// The table and the type of the column to which a reference refers.
    fn column(&self, reference: &Expr) -> Option<(usize, &'a ColumnType)> {
        self.columns.get(self.scope.column(reference)?).copied()
    }

    /// The tables that an expression reads. None if it reads anything else, or if its value can change between calls.
    fn read(&self, value: &Expr) -> Option<BTreeSet<usize>> {
        let tables = value.exprs().filter_map(|node| self.column(node)).map(|(table, _)| table);
        self.scope.can_evaluate(value).then(|| tables.collect())
    }

    /// Whether most rows of `some` tables probably have a match in the other tables. This is assumed if the others are
    /// joined to them by equality, and have no `=` or `IN` conditions of their own. If few rows have a match, sending
    /// those rows is better than sending all groups.
    pub(crate) fn probably_match(&self, some: &BTreeSet<usize>) -> bool {
        self.conditions.iter().all(|(condition, read)| {
            let is_equality = condition.as_equality().is_some();
            match read.len() {
                _ if read.is_subset(some) => true,
                // It belongs to a LEFT JOIN, which keeps all rows of `some` tables.
                _ if self.has_outer(read) && read.is_disjoint(some) => true,
                1 => !is_equality && condition.op() != Some(&Op::In),
                _ => is_equality,
            }
        })
    }
}

/// The FROM clause, if it is a LEFT JOIN with a table.
fn left_join(from: &TableRef) -> Option<&Join> {
    from.as_join().filter(|join| {
        matches!(join, Join { kind: JoinKind::Left, matching: Matching::Regular, .. })
            && join.right.as_base().is_some()
            && join.using.is_empty()
            && from.sample.is_none()
            && join.right.sample.is_none()
    })
}

/// Collects the tables and conditions of a FROM clause. None if it contains anything except tables and inner joins.
fn gather<'a>(
    node: &'a TableRef,
    nodes: &mut Vec<&'a TableRef>,
    all: &mut Vec<&'a Expr>,
    last: &mut Option<&'a Join>,
) -> Option<()> {
    match &node.kind {
        _ if node.sample.is_some() => return None,
        TableKind::Base(_) => nodes.push(node),
        TableKind::Join(join) if join.kind == JoinKind::Inner && join.is_plain() && join.using.is_empty() => {
            *last = Some(join);
            all.extend(conditions(&join.condition));
            gather(&join.left, nodes, all, last)?;
            gather(&join.right, nodes, all, last)?;
        }
        _ => return None,
    }
    Some(())
}

/// Whether `read` contains some of these tables, and no others.
fn reads_only(read: &BTreeSet<usize>, some: &BTreeSet<usize>) -> bool {
    !read.is_empty() && read.is_subset(some)
}

/// Prefixes for the names of the subquery's columns: the columns that it groups by, and its aggregates.
const KEY_PREFIX: &str = "by";
const AGGREGATE_PREFIX: &str = "made";

/// The query, with `some` of its tables grouped in a subquery with the alias `called`. None if the groups do not
/// contain enough information. `names` are the names of the query's columns. DuckDB may still refuse the result.
pub(super) fn group_eagerly(
    tables: &JoinedTables<'_>,
    some: &BTreeSet<usize>,
    names: &[String],
    called: &str,
) -> Option<Select> {
    let columns = tables.scope.relations.iter().flat_map(|relation| &relation.columns).map(|column| &column.name);
    if names.iter().chain(columns).any(|name| is_generated_name([KEY_PREFIX, AGGREGATE_PREFIX], name)) {
        return None;
    }
    let grouping = Grouping { table_refs: tables.table_refs, scope: &tables.scope, query: tables.query };
    let wanted = grouping.keys()?;
    let mut eager = EagerGroups { tables, some, wanted: wanted.clone(), by: Vec::new(), made: Vec::new() };
    let keys = wanted.iter().map(|key| eager.grouped(key)).collect::<Option<_>>()?;
    let rest = grouping.over(&mut eager, names, keys)?;
    let outer = tables.outer_tables();
    let (mut on, mut others) = (vec![Vec::new(); outer.len()], Vec::new());
    for (condition, read) in tables.conditions.iter().filter(|(_, read)| !reads_only(read, some)) {
        let join = read.last().and_then(|last| on.get_mut(last.checked_sub(outer.start)?));
        join.unwrap_or(&mut others).push(eager.by_columns(condition)?);
    }
    // Without a column to group by, there would be a row even if no table has any.
    if eager.by.is_empty() {
        return None;
    }
    let items = [named_items(KEY_PREFIX, &eager.by), named_items(AGGREGATE_PREFIX, &eager.made)].concat();
    let grouped = subquery(tables.select(some, items, &eager.by)?, called, Vec::new());
    let node = |table: usize| tables.nodes.get(table).copied().cloned();
    let inner = (0..outer.start).filter(|table| !some.contains(table)).filter_map(node);
    let first = Some(grouped.clone()).filter(|_| !tables.has_outer(some));
    let mut from = tables.joined(first.into_iter().chain(inner))?;
    for ((table, join), on) in outer.zip(&tables.outer).zip(on) {
        let right = if some.contains(&table) { grouped.clone() } else { node(table)? };
        from = TableRef::new(Join { left: from, right, condition: Some(conjunction(on)?), ..Join::clone(join) });
    }
    Some(Select { where_clause: conjunction(others), from, ..rest })
}

/// Aggregates with one argument that ignore how often each value occurs.
const IGNORE_DUPLICATES: &[&str] = &["bit_and", "bit_or", "bool_and", "bool_or", "max", "min"];

/// Aggregates that ignore NULL. If all values are NULL, they return NULL, or a 0 that merging their parts returns too.
pub(super) const IGNORE_NULL: &[&str] = &["approx_count_distinct", "avg", "count", "max", "mean", "min", "sum"];

/// The groups that are computed first. They are collected while the query is rewritten.
struct EagerGroups<'a> {
    tables: &'a JoinedTables<'a>,
    some: &'a BTreeSet<usize>,
    /// The expressions by which the query groups.
    wanted: Vec<Expr>,
    /// The expressions by which the subquery groups.
    by: Vec<Expr>,
    /// The aggregates that the subquery computes.
    made: Vec<Expr>,
}

impl Groups for EagerGroups<'_> {
    fn key(&mut self, expression: &Expr) -> Option<Expr> {
        // The expression is compared as written, because an unqualified name refers to a column in GROUP BY, but to a
        // result column in ORDER BY.
        self.wanted
            .iter()
            .any(|key| self.tables.scope.are_equivalent(key, expression))
            .then(|| self.grouped(expression))?
    }

    fn aggregate(&mut self, aggregate: &Expr) -> Option<Expr> {
        let function @ Function { call, filter, order, .. } = aggregate.as_function()?;
        let is_ordered = !order.items.is_empty();
        let parts = || call.values().chain(filter);
        if is_ordered || !parts().all(|part| is_plain(part) && self.tables.scope.can_evaluate(part)) {
            return None;
        }
        let is_distinct = call.distinct || has_large_state(call);
        let name = call.lower_name();
        let may_merge = !self.tables.has_outer(self.some) || IGNORE_NULL.contains(&name.as_str());
        if !is_distinct && may_merge && parts().all(|part| self.can_precede_join(part)) {
            return merge_groups(aggregate, AGGREGATE_PREFIX, &mut self.made, &self.tables.scope);
        }
        if !is_distinct && (call.arguments.len() != 1 || !IGNORE_DUPLICATES.contains(&name.as_str())) {
            return None;
        }
        let filter = filter.as_ref().map_or(Some(None), |filter| self.by_columns(filter).map(Some))?;
        let own = call.values().map(|part| if is_distinct { self.grouped(part) } else { self.by_columns(part) });
        let own = with_arguments(function.clone(), own.collect::<Option<_>>()?);
        Some(Expr::new(Function { filter, ..own }).named(&aggregate.alias))
    }
}

impl EagerGroups<'_> {
    /// Whether an expression can be evaluated before the other tables are joined.
    fn can_precede_join(&self, expression: &Expr) -> bool {
        let read = self.tables.read(expression);
        read.is_some_and(|read| read.is_subset(self.some))
            && !may_fail(expression, &|column| Some(self.tables.column(column)?.1))
            // If no row matches a LEFT JOIN, `coalesce(a, 0)` has a value, but its column in the groups is NULL.
            && (!self.tables.has_outer(self.some) || expression.is_column())
    }

    /// Rewrites an expression that is only used to distinguish rows. If possible, the subquery groups by the whole
    /// expression.
    fn grouped(&mut self, expression: &Expr) -> Option<Expr> {
        let is_row = expression.calls("row");
        if is_row || self.tables.read(expression)?.is_empty() || !self.can_precede_join(expression) {
            return self.by_columns(expression);
        }
        Some(self.by(expression))
    }

    /// Rewrites any expression to read the groups and the other tables. The subquery groups by each column that it
    /// reads.
    fn by_columns(&mut self, expression: &Expr) -> Option<Expr> {
        let mut rewritten = expression.clone();
        self.replace_columns(&mut rewritten).map(|()| rewritten)
    }

    fn replace_columns(&mut self, expression: &mut Expr) -> Option<()> {
        if depends_on_argument_names(expression) {
            return None;
        }
        if !expression.is_column() {
            return expression.operands_mut().try_for_each(|part| self.replace_columns(part));
        }
        let (table, kind) = self.tables.column(expression)?;
        if self.some.contains(&table) {
            *expression = are_interchangeable(kind).then(|| self.by(expression))?;
        }
        Some(())
    }

    fn by(&mut self, expression: &Expr) -> Expr {
        reference(&generated_name(KEY_PREFIX, index_of(&mut self.by, &self.tables.scope, expression)))
    }
}
