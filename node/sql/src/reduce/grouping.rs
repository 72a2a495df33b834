//! Rewrites a query that groups its rows, so that it reads groups that were computed before.
//!
//! An implementation of [`Groups`] returns the replacements for the expressions of the query's GROUP BY, and for its
//! aggregates. All other expressions can only depend on these, and are rewritten here.

use super::local::is_self_contained;
use super::merge::{is_aggregate, is_plain, merge};
use super::scope::{Resolved, Scope, is_keyword};
use super::states::merge_states;
use super::table_refs::TableRefs;
use crate::ast::{Expr, ExprKind, GroupMode, Modifier, Op, OrderItem, Select, Star, Visit};
use crate::node::{integer, reference};
use crate::tree::{index_of_alias, may_mean_later_column};

/// Groups of a query's rows, which were computed before.
pub(super) trait Groups {
    /// The replacement for an expression by which the query groups. None for all other expressions.
    fn key(&mut self, expression: &Expr) -> Option<Expr>;
    /// The expression that computes an aggregate from the groups. None if they do not contain enough information.
    fn aggregate(&mut self, call: &Expr) -> Option<Expr>;
}

/// A query that groups its rows, and the names that it can use.
pub(super) struct Grouping<'a> {
    pub table_refs: &'a TableRefs<'a>,
    pub scope: &'a Scope,
    pub query: &'a Select,
}

/// A part of the query, which determines what an unqualified name refers to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Clause {
    /// The selected items. A column has precedence over an alias.
    Items,
    Having,
    Other,
}

impl<'a> Grouping<'a> {
    fn items(&self) -> &'a [Expr] {
        &self.query.items
    }

    /// Whether the query has GROUP BY ALL, which groups by every item that reads columns and contains no aggregate.
    fn is_by_all(&self) -> bool {
        self.query.group_mode == GroupMode::All
    }

    /// The expressions by which the query groups, without aliases, each once. None if one of them is not a single value
    /// for each row.
    pub(crate) fn keys(&self) -> Option<Vec<Expr>> {
        let all: Vec<Expr> = if self.is_by_all() {
            let keys: Vec<_> =
                self.items().iter().filter(|item| is_plain(item) && item.has(Expr::is_column)).cloned().collect();
            // If all items are constants, each row is a group of its own.
            if keys.is_empty() && self.items().iter().all(is_plain) {
                return None;
            }
            keys
        } else {
            self.query.group_by.iter().map(|group| self.grouped(group)).collect::<Option<_>>()?
        };
        let mut keys: Vec<Expr> = Vec::new();
        for key in &all {
            // `GROUP BY row(a, b)` has the same meaning as GROUP BY a, b.
            let is_row = key.calls("row");
            if is_row || key.is_constant() || !is_plain(key) || !self.scope.can_evaluate(key) {
                return None;
            }
            if !keys.iter().any(|known| self.scope.are_equivalent(known, key)) {
                keys.push(key.clone());
            }
        }
        // Grouping sets refer to the expressions by their positions, which would change if a duplicate were removed.
        let are_in_place = self.query.group_sets.is_empty() || keys.len() == all.len();
        are_in_place.then_some(keys)
    }

    /// The meaning of an expression in GROUP BY. It may be the number of a result column, or its name if no table has
    /// such a column.
    fn grouped(&self, group: &Expr) -> Option<Expr> {
        match group.unqualified_name() {
            Some(name) if !self.scope.has(name) => self.named(name).cloned(),
            None if group.is_constant() => self.items().get(group.number()?.checked_sub(1)?).cloned(),
            _ => Some(group.clone()),
        }
    }

    /// The selected item with this alias.
    fn named(&self, name: &str) -> Option<&'a Expr> {
        self.items().get(index_of_alias(self.items(), name)?)
    }

    /// Whether GROUP BY ALL groups by the same expressions if HAVING uses this alias.
    fn adds_none(&self, name: &str) -> bool {
        let mut named = self.items().iter().filter(|item| item.alias.eq_ignore_ascii_case(name));
        let adds_none = |item: &Expr| !is_plain(item) || item.is_column();
        named.next().is_some_and(adds_none) && named.next().is_none()
    }

    /// The query over the groups. The caller has to set its FROM and WHERE. `names` are the names of the query's
    /// columns, and `keys` are the replacements for [`Self::keys`].
    pub(crate) fn over(&self, groups: &mut dyn Groups, names: &[String], keys: Vec<Expr>) -> Option<Select> {
        if names.len() != self.items().len() {
            return None;
        }
        let mut rest = self.query.clone();
        for (item, name) in rest.items.iter_mut().zip(names) {
            self.part(groups, Clause::Items, item)?;
            item.alias.clone_from(name);
        }
        rest.having.iter_mut().try_for_each(|having| self.part(groups, Clause::Having, having))?;
        rest.qualify.iter_mut().try_for_each(|qualify| self.part(groups, Clause::Other, qualify))?;
        rest.modifiers.iter_mut().try_for_each(|modifier| self.modifier(groups, modifier))?;
        if self.is_by_all() {
            rest.group_sets = single_grouping_set(keys.len());
            rest.group_mode = GroupMode::Standard;
        }
        Some(Select { group_by: keys, ..rest })
    }

    /// Rewrites a DISTINCT, ORDER BY or LIMIT. In ORDER BY, an unqualified name refers to a result column first.
    fn modifier(&self, groups: &mut dyn Groups, modifier: &mut Modifier) -> Option<()> {
        let Modifier::Order(order) = modifier else {
            return modifier.root_exprs_mut().try_for_each(|part| self.part(groups, Clause::Other, part));
        };
        for OrderItem { expr: by, .. } in &mut order.items {
            let place = match by.column_names() {
                [name] if may_mean_later_column(self.items(), name) => return None,
                // This uses the column's number, because all items get names here, and another item may get the same
                // name.
                [name] => index_of_alias(self.items(), name).or_else(|| {
                    let column = self.scope.ordered_by(self.items(), by)?;
                    self.items().iter().position(|item| self.scope.column(item) == Some(column))
                }),
                _ => None,
            };
            match place {
                Some(place) => *by = integer(place + 1),
                // ORDER BY ALL.
                None if by.as_star().is_some_and(Star::is_unmodified) => {}
                None => self.part(groups, Clause::Other, by)?,
            }
        }
        Some(())
    }

    fn part(&self, groups: &mut dyn Groups, at: Clause, value: &mut Expr) -> Option<()> {
        // GROUP BY ALL also groups by the columns that HAVING reads.
        let adds_groups = at == Clause::Having && self.is_by_all();
        if let Some(name) = value.unqualified_name()
            && let Some(item) = self.named(name)
        {
            match self.scope.find(value) {
                // HAVING reads such a keyword as a function, unless the query groups by it.
                Resolved::Alias if is_keyword(value) || adds_groups && !self.adds_none(name) => return None,
                // The name can only refer to the result column, which keeps its name.
                Resolved::Alias => return Some(()),
                // Which of the two is meant depends on the position.
                Resolved::Column(_) if at == Clause::Items || self.scope.are_equivalent(item, value) => {}
                _ => return None,
            }
        }
        if (!adds_groups || value.is_column())
            && let Some(key) = groups.key(value)
        {
            *value = key;
            return Some(());
        }
        let stays = match &value.kind {
            // The other calls are built from an aggregate's arguments by their positions, so named arguments are not
            // possible.
            ExprKind::Function(function) if is_aggregate(&function.call.name) && function.call.names_arguments() => {
                false
            }
            ExprKind::Function(function) if is_aggregate(&function.call.name) => {
                return groups.aggregate(value).map(|merged| *value = merged);
            }
            ExprKind::Function(_) => !depends_on_argument_names(value),
            ExprKind::Operator(operator) if operator.op == Op::Grouping => {
                return value.operands_mut().try_for_each(|key| groups.key(&self.grouped(key)?).map(|new| *key = new));
            }
            // A subquery stays as it is, if it uses no names of outer queries.
            ExprKind::Subquery(subquery) => is_self_contained(self.table_refs, subquery.query()),
            _ => value.is_builtin() || value.is_window(),
        };
        if stays { value.operands_mut().try_for_each(|part| self.part(groups, at, part)) } else { None }
    }
}

/// Whether the value of a call contains the names of its arguments, which would change if these were replaced.
pub(super) fn depends_on_argument_names(expression: &Expr) -> bool {
    expression.as_call().is_some_and(|call| {
        matches!(call.lower_name().as_str(), "alias" | "struct_insert" | "struct_pack" | "struct_update")
            && call.arguments.iter().any(|argument| argument.name.is_empty())
    })
}

/// The name of a generated column: a prefix and a number.
pub(super) fn generated_name(word: &str, place: usize) -> String {
    format!("{word}{place}")
}

/// Whether a name could equal one from [`generated_name`].
pub(super) fn is_generated_name(words: [&str; 2], name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let number = words.into_iter().find_map(|word| name.strip_prefix(word));
    number.is_some_and(|number| !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit()))
}

/// The expressions as selected items with generated names.
pub(super) fn named_items(word: &str, expressions: &[Expr]) -> Vec<Expr> {
    let named = |(place, item): (usize, &Expr)| item.clone().named(&generated_name(word, place));
    expressions.iter().enumerate().map(named).collect()
}

/// The `group_sets` of a query that groups by this number of expressions together.
pub(super) fn single_grouping_set(keys: usize) -> Vec<Vec<usize>> {
    if keys == 0 { Vec::new() } else { vec![(0..keys).collect()] }
}

/// The expression that merges the partial aggregates of all groups. `made` contains these partial aggregates, and new
/// ones are added to it.
pub(super) fn merge_groups(call: &Expr, word: &str, made: &mut Vec<Expr>, scope: &Scope) -> Option<Expr> {
    let merge = merge(call).or_else(|| merge_states(call))?;
    let columns = merge.parts.iter().map(|part| reference(&generated_name(word, index_of(made, scope, part))));
    (merge.whole)(call.as_function()?, &columns.collect::<Vec<_>>())
}

/// The index of an expression in the list. A new expression is added to the list.
pub(super) fn index_of(all: &mut Vec<Expr>, scope: &Scope, expression: &Expr) -> usize {
    all.iter().position(|known| scope.are_equivalent(known, expression)).unwrap_or_else(|| {
        all.push(expression.clone());
        all.len() - 1
    })
}
