//! Decides whether each store can run a query on its own partitions, so that the union of their answers is the result.
//!
//! A relation in a FROM clause is *replicated* if every store has all of its rows. Otherwise it is *partitioned*: each
//! of its rows is computed from the rows of one partition, and from replicated ones. Its *partitioning columns*
//! determine the partition: the partition key of a table, and every column that is equal to it.
//!
//! - Two partitioned relations that are joined on partitioning columns are colocated: the join is partitioned by the
//!   columns of both. A replicated relation can be joined with any other.
//! - An outer join and a correlated subquery need all rows that match a given row. So these rows have to be replicated,
//!   or colocated with the given row.
//! - EXCEPT and INTERSECT need all equal rows, so one column has to be a partitioning column in all partitioned parts.
//! - If a relation is grouped by a partitioning column, each group is in one partition.
//!
//! A query is refused with the reason unless all of this can be proved.

mod aggregation;
mod computed;
mod expression;
mod from;
mod set_operation;
mod types;

use std::collections::{BTreeMap, BTreeSet};

use raftduck_model::ColumnType;

use super::scope::{Column, Resolved, Scope, column_in};
use super::shuffle_key::ShuffleKey;
pub(super) use super::shuffle_key::kind;
use super::source::conditions;
use super::states::has_large_state;
use super::table_refs::{TableRefs, table_names_in};
use crate::ast::{Expr, ExprKind, GroupMode, Modifier, Query, Select, Visit, WithClause};
use crate::tree::index_of_alias;
pub(crate) use aggregation::groups;
pub(super) use aggregation::is_order_independent;
use aggregation::{has_renamed_duplicate, may_unnest_struct};
use computed::ComputedColumn;

/// A query that stores can run on their own partitions, completely or in part.
pub(super) struct LocalQuery {
    /// The names that the query can use.
    pub scope: Scope,
    /// Whether the union of the stores' answers is the result of the query. If not, stores can only group their own
    /// rows, and the query then runs on these groups.
    pub is_whole: bool,
    /// Whether it counts the distinct values of partitioning columns, and needs no other distinct values. No value is on
    /// two stores, so their counts can be added.
    pub counts_distinct: bool,
}

impl LocalQuery {
    /// Whether each group, or each distinct value that is counted, has all of its rows on one store.
    pub(crate) fn completes_groups(&self) -> bool {
        self.is_whole || self.counts_distinct
    }
}

/// Where the rows of table references are while stores run a query. All names are in lower case.
#[derive(Clone, Default)]
pub(super) struct Placement {
    /// References whose tables every store has completely.
    pub replicated: BTreeSet<String>,
    /// The keys by which stores have exchanged the rows of all other references. Empty if there was no exchange: the
    /// tables' own keys then decide.
    pub exchanged: BTreeMap<String, ShuffleKey>,
    /// Whether the rows of `replicated` may be in another order on each store.
    pub is_unordered: bool,
}

/// Checks an uncorrelated query.
///
/// # Errors
/// The reason why stores cannot run it.
pub(super) fn check_local(
    table_refs: &TableRefs<'_>,
    placement: &Placement,
    query: &Select,
) -> Result<LocalQuery, String> {
    let mut checker = LocalChecker::new(table_refs, Some(placement));
    let partitioning = checker.rows(query)?.ok_or("it reads no large table")?;
    if !groups(query) {
        checker.output(query)?;
        if checker.has_wide_window(query, &partitioning) {
            return Err("a window goes over rows of several partitions".to_owned());
        }
        return Ok(checker.local_query(true));
    }
    if checker.groups_by_partition(query, &partitioning)
        && checker.output(query).is_ok()
        && !checker.has_wide_window(query, &partitioning)
    {
        return Ok(checker.local_query(true));
    }
    // Stores can still group their rows, whatever the query computes from the groups.
    let mut checker = LocalChecker::new(table_refs, Some(placement));
    let counts_distinct =
        checker.rows(query)?.is_some_and(|partitioning| checker.counts_distinct(query, &partitioning));
    Ok(LocalQuery { counts_distinct, ..checker.local_query(false) })
}

/// Whether the union of the stores' answers is the result of an uncorrelated query, in any order. No table is assumed
/// to be replicated.
pub(super) fn is_union(table_refs: &TableRefs<'_>, query: &Query) -> bool {
    let placement = Placement::default();
    let answer = LocalChecker::new(table_refs, Some(&placement)).answer(query);
    answer.is_ok_and(|answer| answer.partitioning.is_some())
}

/// Whether a query is uncorrelated, and returns the same result on every store.
pub(super) fn is_self_contained(table_refs: &TableRefs<'_>, query: &Query) -> bool {
    let mut checker = LocalChecker::new(table_refs, None);
    checker.answer(query).is_ok()
}

/// The [`types::simplified`] type of the only column of an uncorrelated query over replicated tables. None if stores
/// could return different results, unless `is_alone` says that one store answers for all.
pub(super) fn type_of_answer(table_refs: &TableRefs<'_>, query: &Query, is_alone: bool) -> Option<ColumnType> {
    let placement = Placement { replicated: table_names_in(query).into_iter().collect(), ..Placement::default() };
    let mut checker = LocalChecker { is_alone, ..LocalChecker::new(table_refs, Some(&placement)) };
    let answer = checker.answer(query).ok()?;
    let [Column { id, .. }] = answer.columns.as_slice() else { return None };
    checker.types.get(id).cloned()
}

fn plain_select(query: &Query) -> Result<&Select, &'static str> {
    query.as_select().ok_or("a part of it is not a plain SELECT")
}

/// Describes what determines the partition of a relation's rows.
#[derive(Clone)]
struct Partitioning {
    /// The ids of its partitioning columns, at least one. A table without a partition key has an id to which no
    /// expression can refer.
    columns: Vec<usize>,
    /// The name of one of the relation's tables, for error messages.
    name: String,
}

/// The result of a query in a FROM clause or in a WITH clause.
struct QueryOutput {
    /// None if the result is replicated.
    partitioning: Option<Partitioning>,
    columns: Vec<Column>,
}

struct LocalChecker<'a> {
    table_refs: &'a TableRefs<'a>,
    /// If absent, all tables are replicated.
    placement: Option<&'a Placement>,
    /// The [`kind`] of each column, by the column's id.
    kinds: Vec<Option<ColumnType>>,
    /// The ids of columns whose values are lists.
    lists: BTreeSet<usize>,
    /// The [`types::simplified`] type of each column, by the column's id, if it is known.
    types: BTreeMap<usize, ColumnType>,
    /// The expressions by which rows were exchanged, while they have the same values as in their tables.
    computed: Vec<ComputedColumn<'a>>,
    /// Pairs of columns that are equal in all relevant rows.
    equal: Vec<(usize, usize)>,
    /// The scopes of the current query and of those around it. The last one is the innermost.
    scopes: Vec<Scope>,
    /// The partitioning columns of the rows for which correlated subqueries are run.
    outer_columns: Vec<usize>,
    /// The WITH clauses in scope. Each one can use those before it.
    clauses: Vec<&'a WithClause>,
    /// How many references to WITH clauses were checked.
    read: usize,
    /// How many of the replicated tables read so far may have their rows in a different order on each store, as those of
    /// the catalog and exchanged ones do.
    own_copies: usize,
    /// Whether only one store runs the query, so that results cannot differ between stores.
    is_alone: bool,
}

impl<'a> LocalChecker<'a> {
    fn new(table_refs: &'a TableRefs<'a>, placement: Option<&'a Placement>) -> Self {
        Self {
            table_refs,
            placement,
            kinds: Vec::new(),
            lists: BTreeSet::new(),
            types: BTreeMap::new(),
            computed: Vec::new(),
            equal: Vec::new(),
            scopes: Vec::new(),
            outer_columns: Vec::new(),
            clauses: Vec::new(),
            read: 0,
            own_copies: 0,
            is_alone: false,
        }
    }

    fn local_query(mut self, is_whole: bool) -> LocalQuery {
        LocalQuery { scope: self.scopes.pop().unwrap_or_default(), is_whole, counts_distinct: false }
    }

    /// Checks the query's FROM and WHERE. Returns the partitioning of the rows that satisfy them, or `None` if they are
    /// replicated.
    ///
    /// The query's scope, WITH clauses and partitioning columns stay on their stacks, because checking the rest of the
    /// query needs them. The caller has to remove them.
    fn rows(&mut self, query: &'a Select) -> Result<Option<Partitioning>, String> {
        if query.sample.is_some() {
            return Err("it takes a sample".to_owned());
        }
        self.clauses.extend(&query.with.clauses);
        let mut relations = Vec::new();
        let joined = self.from(&query.from, &mut relations)?;
        self.scopes.push(Scope::of(query, relations));
        let conditions = conditions(&query.where_clause);
        let equal: Vec<_> = conditions.iter().filter_map(|condition| self.equality(condition)).collect();
        self.equal.extend(equal);
        let partitionings = self.partitionings(&joined)?;
        let partitioning = self.colocated(partitionings)?;
        if let Some(partitioning) = &partitioning {
            self.outer_columns.extend(&partitioning.columns);
        }
        conditions.into_iter().try_for_each(|condition| self.expression(condition, true))?;
        Ok(partitioning)
    }

    /// Checks what a query computes from its rows: the selected items, groups, order and limit.
    fn output(&mut self, query: &'a Select) -> Result<(), String> {
        for item in &query.items {
            match item.as_star() {
                None => self.expression(item, false)?,
                Some(star) if star.is_plain() => {}
                Some(_) => return Err("it chooses columns by a pattern".to_owned()),
            }
        }
        self.expressions(&query.group_by)?;
        self.expressions(&query.having)?;
        self.expressions(&query.qualify)?;
        for modifier in &query.modifiers {
            // ORDER BY ALL is a star.
            let mut parts = modifier.root_exprs().filter(|part| !(modifier.is_order() && part.is_star()));
            parts.try_for_each(|part| self.expression(part, false))?;
        }
        Ok(())
    }

    /// Checks an uncorrelated query whose result is used as a relation.
    fn answer(&mut self, query: &'a Query) -> Result<QueryOutput, String> {
        if let Query::SetOperation(set) = query {
            return self.set_operation(set);
        }
        let query = plain_select(query)?;
        let around = (std::mem::take(&mut self.scopes), std::mem::take(&mut self.outer_columns));
        let (clauses, own_copies) = (self.clauses.len(), self.own_copies);
        let partitioning = self.rows(query)?;
        self.output(query)?;
        let columns = self.columns(query)?;
        match &partitioning {
            None => self.check_replicated(query, own_copies)?,
            Some(partitioning) => self.check_partitioned(query, &columns, partitioning)?,
        }
        (self.scopes, self.outer_columns) = around;
        self.clauses.truncate(clauses);
        Ok(QueryOutput { partitioning, columns })
    }

    /// Refuses a query if the union of the stores' answers is not its result. `columns` are its result columns.
    fn check_partitioned(&self, query: &Select, columns: &[Column], partitioning: &Partitioning) -> Result<(), String> {
        let modifiers = &query.modifiers;
        if modifiers.iter().any(Modifier::is_limit) {
            return Err("a part of it has a LIMIT".to_owned());
        }
        if modifiers.iter().any(Modifier::is_order) {
            return Err("a part of it has an ORDER BY, on which the rest may depend".to_owned());
        }
        if self.has_wide_window(query, partitioning) {
            return Err("a window in it goes over rows of several partitions".to_owned());
        }
        if groups(query) && !self.groups_by_partition(query, partitioning) {
            return Err(format!("a part of it does not group {} by its partition key", partitioning.name));
        }
        let is_distinct = modifiers.iter().any(Modifier::is_distinct);
        if is_distinct && !columns.iter().any(|column| self.any_equal(&[column.id], &partitioning.columns, &[])) {
            return Err(format!("a part of it has a DISTINCT over {} without its partition key", partitioning.name));
        }
        if modifiers.iter().any(Modifier::is_distinct_on) {
            return Err("a part of it has DISTINCT ON".to_owned());
        }
        Ok(())
    }

    /// Whether a window function of the innermost query needs rows from several partitions.
    fn has_wide_window(&self, query: &Select, partitioning: &Partitioning) -> bool {
        let is_column = |expression: &Expr| self.is_partitioning_column(expression, partitioning);
        let is_wide = |part: &Expr| part.as_window().is_some_and(|window| !window.partitions.iter().any(is_column));
        let mut parts = query.items.iter().chain(&query.qualify).chain(query.modifiers.root_exprs());
        parts.any(|part| part.has_outside_subqueries(is_wide))
    }

    /// Whether each group of the innermost query has all of its rows in one partition.
    fn groups_by_partition(&self, query: &Select, partitioning: &Partitioning) -> bool {
        let items = &query.items;
        let is_column = |expression: &Expr| self.is_partitioning_column(expression, partitioning);
        if query.group_mode == GroupMode::All {
            return items.iter().any(is_column);
        }
        let scope = self.scopes.last();
        let is_grouped = |group: &Expr| match group.unqualified_name() {
            None if group.is_constant() => group
                .number()
                .and_then(|place| items.get(place.checked_sub(1)?))
                .is_some_and(|item| !item.is_star() && is_column(item)),
            Some(name) if scope.is_some_and(|scope| scope.find(group) == Resolved::Alias) => {
                index_of_alias(items, name).and_then(|place| items.get(place)).is_some_and(is_column)
            }
            _ => is_column(group),
        };
        // With several grouping sets, each one would need a partitioning column.
        query.group_sets.len() == 1 && query.group_by.iter().any(is_grouped)
    }

    /// See [`LocalQuery::counts_distinct`].
    fn counts_distinct(&self, query: &Select, partitioning: &Partitioning) -> bool {
        let calls = query.outputs().flat_map(|output| output.exprs()).filter_map(Expr::as_call);
        let mut calls = calls.filter(|call| call.distinct || has_large_state(call)).peekable();
        // With several grouping sets, a value may be in several of the groups that are merged into one.
        query.group_sets.len() <= 1
            && calls.peek().is_some()
            && calls.all(|call| {
                call.lower_name() == "count" && call.values().all(|it| self.is_partitioning_column(it, partitioning))
            })
    }

    /// Whether an expression of the innermost query is one of its partitioning columns.
    fn is_partitioning_column(&self, expression: &Expr, partitioning: &Partitioning) -> bool {
        self.own_column_for(expression).is_some_and(|column| self.any_equal(&[column], &partitioning.columns, &[]))
    }

    /// The result columns of the innermost query, with the names that an outer query uses.
    fn columns(&mut self, query: &Select) -> Result<Vec<Column>, String> {
        let mut columns: Vec<Column> = Vec::new();
        if query.items.iter().any(|item| may_unnest_struct(item, self.scopes.last(), &self.lists)) {
            return Err("a part of it takes a value apart into columns".to_owned());
        }
        if query.items.iter().any(Expr::is_star) && query.from.as_join().is_some_and(from::merges_columns) {
            return Err("a part of it selects * from a RIGHT or FULL JOIN with USING".to_owned());
        }
        for item in &query.items {
            let name = item.item_name().to_ascii_lowercase();
            let scope = self.scopes.last();
            match &item.kind {
                ExprKind::Star(star) => {
                    let shown = scope.into_iter().flat_map(|scope| scope.columns_of_star(star));
                    columns.extend(shown.map(|column| Column {
                        unqualified: true,
                        name: column.name.clone(),
                        ..*column
                    }));
                }
                ExprKind::Column(_) => {
                    let id = match scope.and_then(|scope| scope.column(item)) {
                        Some(id) => id,
                        None => self.new_column(None),
                    };
                    columns.push(Column { name, id, unqualified: true });
                }
                _ => {
                    let known = self.type_of(item);
                    let id = self.own_column_for(item).unwrap_or_else(|| self.new_column(None));
                    self.types.extend(known.map(|known| (id, known)));
                    columns.push(Column { name, id, unqualified: true });
                }
            }
        }
        let why = "two of its columns have one name, and a third the name that one of them gets";
        if has_renamed_duplicate(&columns) { Err(why.to_owned()) } else { Ok(columns) }
    }

    /// Creates a column, and returns its id.
    fn new_column(&mut self, kind: Option<ColumnType>) -> usize {
        self.kinds.push(kind);
        self.kinds.len() - 1
    }

    /// The two columns of a condition `one = other`, if equal values of them are in the same partition.
    fn equality(&self, condition: &Expr) -> Option<(usize, usize)> {
        let [left, right] = condition.as_equality()?;
        self.colocated_pair([self.column_for(left)?, self.column_for(right)?])
    }

    /// The two columns, if equal values of them are in the same partition.
    fn colocated_pair(&self, [one, other]: [usize; 2]) -> Option<(usize, usize)> {
        let kind = |column: usize| self.kinds.get(column)?.as_ref();
        (kind(one).is_some() && kind(one) == kind(other)).then_some((one, other))
    }

    /// The column to which a reference refers, searched from the innermost query outwards. None if it is ambiguous.
    fn column(&self, reference: &Expr) -> Option<usize> {
        column_in(&self.scopes, reference)
    }
}
