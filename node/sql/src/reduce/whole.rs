//! Splits a query whose result is the union of the stores' answers. Each store runs it on its own partitions. What
//! remains is to apply the order, the DISTINCT and the limit to all rows.

use super::group::SplitQuery;
use super::names::may_be_several_columns;
use super::pushdown::first;
use super::scope::Scope;
use crate::ast::{Expr, Modifier, Select, Star, Visit};
use crate::node::{integer, reference, select, statement, subquery, table};
use crate::tree::{index_of_alias, may_mean_later_column};

/// Returns the query for the stores, and the rest of it, which reads the table `answers`. `names` are the names of its
/// columns.
pub(super) fn whole(scope: &Scope, query: &Select, names: &[String], answers: &str) -> Option<SplitQuery> {
    let Select { items, modifiers, .. } = query;
    let distinct = modifiers.iter().find(|modifier| modifier.is_distinct());
    if distinct.is_some_and(Modifier::is_distinct_on) {
        return None;
    }
    let mut word = "order".to_owned();
    // ORDER BY would read such a name as a column of the query.
    while names.iter().any(|name| name.to_ascii_lowercase().starts_with(&word)) {
        word.push('_');
    }
    let is_distinct = distinct.is_some();
    let mut order = Order { scope, items, names, is_distinct, word, more: Vec::new(), by_shown: false };
    let mut rest = modifiers.clone();
    for by in rest.iter_mut().filter(|modifier| modifier.is_order()).flat_map(Modifier::root_exprs_mut) {
        *by = order.over_answers(by)?;
    }
    // Stores would find two columns with such a name.
    if order.by_shown && !order.more.is_empty() {
        return None;
    }

    // The first rows of the whole result are among the first rows of each store.
    let limit = modifiers.iter().find_map(Modifier::as_limit).and_then(first);
    let orders = modifiers.iter().find(|modifier| modifier.is_order()).filter(|_| limit.is_some());
    let own = distinct.into_iter().chain(orders).cloned().chain(limit).collect();
    let items = items.iter().chain(&order.more).cloned().collect();
    let asked = Select { modifiers: own, items, ..query.clone() };

    // The columns get generated names, whatever a star selects.
    let columns: Vec<String> = (0..names.len()).map(|place| format!("c{place}")).collect();
    let all = columns.iter().cloned().chain((0..order.more.len()).map(|place| order.named(place))).collect::<Vec<_>>();
    let asked = subquery(asked, "answer", all);
    let shown = columns.iter().zip(names).map(|(column, name)| reference(column).named(name));
    Some(SplitQuery {
        stores: statement(select(vec![Expr::new(Star::default())], asked)),
        rest: Select { modifiers: rest, ..select(shown.collect(), table(answers)) },
    })
}

/// Rewrites the expressions of a query's ORDER BY to read the stores' answers.
struct Order<'a> {
    scope: &'a Scope,
    items: &'a [Expr],
    /// The names of the result columns.
    names: &'a [String],
    is_distinct: bool,
    /// The prefix for the names of the columns in `more`.
    word: String,
    /// Further columns that stores return only for the order.
    more: Vec<Expr>,
    /// Whether ORDER BY uses an unqualified name that refers to a result column there, but to something else in the
    /// rest of the query.
    by_shown: bool,
}

impl Order<'_> {
    fn named(&self, place: usize) -> String {
        format!("{}{place}", self.word)
    }

    fn over_answers(&mut self, by: &Expr) -> Option<Expr> {
        // A result column by its number, or all result columns.
        if by.is_constant() || by.as_star().is_some_and(Star::is_unmodified) {
            return Some(by.clone());
        }
        let has_star = self.items.iter().any(may_be_several_columns);
        let named = |name: &str| index_of_alias(self.items, name);
        // Within an expression, a column has precedence over an alias.
        let written;
        let by = if matches!(by.column_names(), [_]) || !self.names_an_item(by) {
            by
        } else {
            written = self.scope.expand_aliases(self.items, by)?;
            &written
        };
        let place = match by.column_names() {
            [name] if may_mean_later_column(self.items, name) => return None,
            // An unqualified name refers to a result column first.
            [name] if named(name).is_some() => named(name),
            [name] if self.scope.ordered_by(self.items, by).is_some() => {
                self.by_shown = true;
                return Some(integer(self.place_shown(name)? + 1));
            }
            _ => self.items.iter().position(|item| self.scope.are_equivalent(item, by)),
        };
        match place {
            Some(_) if has_star => None,
            Some(place) => Some(integer(place + 1)),
            // `COLUMNS(…)` selects result columns by their names.
            None if self.is_distinct || by.has(Expr::is_star) => None,
            None => {
                self.more.push(by.clone());
                Some(reference(&self.named(self.more.len() - 1)))
            }
        }
    }

    /// The index of the result column with this name, if there is only one.
    fn place_shown(&self, name: &str) -> Option<usize> {
        let mut places = (0..).zip(self.names).filter(|(_, other)| other.eq_ignore_ascii_case(name));
        let (place, _) = places.next()?;
        places.next().is_none().then_some(place)
    }

    /// Whether an expression contains a name that could refer to a result column.
    fn names_an_item(&self, value: &Expr) -> bool {
        let mut names = value.exprs().filter_map(Expr::unqualified_name);
        names.any(|name| self.scope.aliases.contains(&name.to_ascii_lowercase()))
    }
}
