//! Splits a query that groups its rows into two steps: each store groups its own rows, and the statement merges the
//! groups of all stores.
//!
//! Stores group by the expressions of the query's GROUP BY, and by the arguments of its DISTINCT aggregates. For every
//! other aggregate they compute a partial one, if these can be merged ([`super::merge`]). The rest of the query then
//! reads the stores' columns instead of the tables' ([`super::grouping`]).

use super::eager::IGNORE_NULL;
use super::grouping::{
    Grouping, Groups, generated_name, index_of, is_generated_name, merge_groups, named_items, single_grouping_set,
};
use super::local::LocalQuery;
use super::merge::is_plain;
use super::scope::Scope;
use super::states::has_large_state;
use super::table_refs::TableRefs;
use crate::ast::{Expr, Function, LiteralKind, Select, Visit, With};
use crate::node::{constant, function, reference, select, statement, table, with_arguments};
use crate::tree::Tree;

/// A query that was split into two steps.
pub(super) struct SplitQuery {
    /// The query that each store runs. Its columns have generated names.
    pub stores: Tree,
    /// The rest of the query, which reads the table with the stores' answers.
    pub rest: Select,
}

/// Prefixes for the names of the columns that the stores group by, and of their aggregates.
const KEY_PREFIX: &str = "key";
const PART_PREFIX: &str = "part";

/// Splits a query that groups its rows. The stores together have all of these rows. None if a part of the query needs
/// all rows in one place. `names` are the names of the query's columns, which would change otherwise. `answers` is the
/// name of the table with the stores' answers.
pub(super) fn split_groups(
    table_refs: &TableRefs<'_>,
    &LocalQuery { ref scope, counts_distinct, .. }: &LocalQuery,
    query: &Select,
    names: &[String],
    answers: &str,
) -> Option<SplitQuery> {
    // A name in the statement could be mistaken for a generated one.
    if names.iter().any(|name| is_generated_name([KEY_PREFIX, PART_PREFIX], name)) {
        return None;
    }
    let grouping = Grouping { table_refs, scope, query };
    let own = grouping.keys()?;
    let keys = (0..own.len()).map(|key| reference(&generated_name(KEY_PREFIX, key))).collect();
    let is_one_group = own.is_empty() && !query.exprs().filter_map(Expr::as_call).any(|call| call.distinct);
    let mut store_groups =
        StoreGroups { scope, is_one_group, counts_distinct, groups: own.len(), keys: own, parts: Vec::new() };
    let rest = grouping.over(&mut store_groups, names, keys)?;
    // The rest of the query no longer needs these parts.
    let rest = Select { with: With::default(), where_clause: None, from: table(answers), ..rest };
    Some(SplitQuery { stores: store_groups.stores(query)?, rest })
}

/// The same aggregate without its filter: in rows that fail it, the argument is NULL, which the aggregate ignores.
fn without_filter(aggregate: &Function, filter: &Expr) -> Option<Function> {
    let ignores_null = IGNORE_NULL.contains(&aggregate.call.lower_name().as_str());
    let [argument] = aggregate.call.arguments.as_slice() else { return None };
    let argument = function("if", vec![filter.clone(), argument.expr.clone(), constant(LiteralKind::Null, "")]);
    ignores_null.then(|| Function { filter: None, ..with_arguments(aggregate.clone(), vec![argument]) })
}

/// The columns that the stores return. They are collected while the query is rewritten.
struct StoreGroups<'a> {
    scope: &'a Scope,
    /// Whether each store returns a single group, because there will be no keys.
    is_one_group: bool,
    /// See [`LocalQuery::counts_distinct`].
    counts_distinct: bool,
    /// The number of keys that come from the query's own GROUP BY.
    groups: usize,
    /// The expressions by which the stores group: those of the query's GROUP BY, followed by the arguments of DISTINCT
    /// aggregates.
    keys: Vec<Expr>,
    /// The partial aggregates that the stores compute.
    parts: Vec<Expr>,
}

impl Groups for StoreGroups<'_> {
    fn key(&mut self, expression: &Expr) -> Option<Expr> {
        let place =
            self.keys.iter().take(self.groups).position(|known| self.scope.are_equivalent(known, expression))?;
        Some(reference(&generated_name(KEY_PREFIX, place)))
    }

    fn aggregate(&mut self, aggregate: &Expr) -> Option<Expr> {
        let function @ Function { call, filter, order, .. } = aggregate.as_function()?;
        let is_ordered = !order.items.is_empty();
        if call.distinct && !self.counts_distinct || has_large_state(call) && !self.is_one_group {
            // With only constants, the stores would return a group even if there are no rows.
            if is_ordered || !aggregate.has(Expr::is_column) {
                return None;
            }
            return match filter {
                Some(filter) => self.distinct(&without_filter(function, filter)?, &aggregate.alias),
                None => self.distinct(function, &aggregate.alias),
            };
        }
        let is_own = call.values().chain(filter).all(|part| self.scope.can_evaluate(part) && is_plain(part));
        if is_ordered || !is_own {
            return None;
        }
        merge_groups(aggregate, PART_PREFIX, &mut self.parts, self.scope)
    }
}

impl StoreGroups<'_> {
    /// Rewrites an aggregate with DISTINCT. The stores group by its arguments, and the statement computes it from the
    /// groups.
    fn distinct(&mut self, function: &Function, alias: &str) -> Option<Expr> {
        let own = function.call.values().map(|argument| {
            if argument.is_constant() {
                return Some(argument.clone());
            }
            if !self.scope.can_evaluate(argument) || !is_plain(argument) {
                return None;
            }
            // `GROUP BY row(a, b)` has the same meaning as GROUP BY a, b.
            if argument.calls("row") {
                return self.distinct(argument.as_function()?, &argument.alias);
            }
            Some(reference(&generated_name(KEY_PREFIX, index_of(&mut self.keys, self.scope, argument))))
        });
        Some(Expr::new(with_arguments(function.clone(), own.collect::<Option<_>>()?)).named(alias))
    }

    /// The query that each store runs.
    fn stores(&self, query: &Select) -> Option<Tree> {
        let items = [named_items(KEY_PREFIX, &self.keys), named_items(PART_PREFIX, &self.parts)].concat();
        if items.is_empty() {
            return None;
        }
        Some(statement(Select {
            with: query.with.clone(),
            where_clause: self.scope.expand_aliases(&query.items, &query.where_clause)?,
            group_by: self.keys.clone(),
            group_sets: single_grouping_set(self.keys.len()),
            ..select(items, query.from.clone())
        }))
    }
}
