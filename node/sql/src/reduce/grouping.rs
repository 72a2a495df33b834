//! Rewrites a query that groups its rows, so that it reads groups that were computed before.
//!
//! An implementation of [`Groups`] returns the replacements for the expressions of the query's GROUP BY, and for its
//! aggregates. All other expressions can only depend on these, and are rewritten here.

use serde_json::{Value, json};

use super::local::is_self_contained;
use super::merge::{is_aggregate, is_plain, merge};
use super::scope::{Resolved, Scope, is_keyword};
use super::states::merge_states;
use super::table_refs::TableRefs;
use crate::node::{integer, reference};
use crate::tree::{
    has, index_of_alias, is_unmodified_star, list, may_mean_later_column, names_arguments, number, set, text, try_map,
    with,
};

/// Groups of a query's rows, which were computed before.
pub(super) trait Groups {
    /// The replacement for an expression by which the query groups. None for all other expressions.
    fn key(&mut self, expression: &Value) -> Option<Value>;
    /// The expression that computes an aggregate from the groups. None if they do not contain enough information.
    fn aggregate(&mut self, call: &Value) -> Option<Value>;
}

/// A query that groups its rows, and the names that it can use.
pub(super) struct Grouping<'a> {
    pub table_refs: &'a TableRefs<'a>,
    pub scope: &'a Scope,
    pub query: &'a Value,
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
    fn items(&self) -> &'a [Value] {
        list(self.query, "select_list")
    }

    /// Whether the query has GROUP BY ALL, which groups by every item that reads columns and contains no aggregate.
    fn is_by_all(&self) -> bool {
        text(self.query, "aggregate_handling") == "FORCE_AGGREGATES"
    }

    /// The expressions by which the query groups, without aliases, each once. None if one of them is not a single value
    /// for each row.
    pub(crate) fn keys(&self) -> Option<Vec<Value>> {
        let all: Vec<Value> = if self.is_by_all() {
            let keys: Vec<_> =
                self.items().iter().filter(|item| is_plain(item) && has(item, "COLUMN_REF")).cloned().collect();
            // If all items are constants, each row is a group of its own.
            if keys.is_empty() && self.items().iter().all(is_plain) {
                return None;
            }
            keys
        } else {
            list(self.query, "group_expressions").iter().map(|group| self.grouped(group)).collect::<Option<_>>()?
        };
        let mut keys: Vec<Value> = Vec::new();
        for key in &all {
            // `GROUP BY row(a, b)` has the same meaning as GROUP BY a, b.
            let is_row = text(key, "function_name").eq_ignore_ascii_case("row");
            if is_row || text(key, "class") == "CONSTANT" || !is_plain(key) || !self.scope.can_evaluate(key) {
                return None;
            }
            if !keys.iter().any(|known| self.scope.are_equivalent(known, key)) {
                keys.push(key.clone());
            }
        }
        // Grouping sets refer to the expressions by their positions, which would change if a duplicate were removed.
        let are_in_place = list(self.query, "group_sets").is_empty() || keys.len() == all.len();
        are_in_place.then_some(keys)
    }

    /// The meaning of an expression in GROUP BY. It may be the number of a result column, or its name if no table has
    /// such a column.
    fn grouped(&self, group: &Value) -> Option<Value> {
        match (text(group, "class"), list(group, "column_names")) {
            ("CONSTANT", _) => self.items().get(number(group)?.checked_sub(1)?).cloned(),
            ("COLUMN_REF", [Value::String(name)]) if !self.scope.has(name) => self.named(name).cloned(),
            _ => Some(group.clone()),
        }
    }

    /// The selected item with this alias.
    fn named(&self, name: &str) -> Option<&'a Value> {
        self.items().get(index_of_alias(self.items(), name)?)
    }

    /// Whether GROUP BY ALL groups by the same expressions if HAVING uses this alias.
    fn adds_none(&self, name: &str) -> bool {
        let mut named = self.items().iter().filter(|item| text(item, "alias").eq_ignore_ascii_case(name));
        let adds_none = |item: &Value| !is_plain(item) || text(item, "class") == "COLUMN_REF";
        named.next().is_some_and(adds_none) && named.next().is_none()
    }

    /// The query over the groups. The caller has to set its FROM and WHERE. `names` are the names of the query's
    /// columns, and `keys` are the replacements for [`Self::keys`].
    pub(crate) fn over(&self, groups: &mut dyn Groups, names: &[String], keys: Vec<Value>) -> Option<Value> {
        if names.len() != self.items().len() {
            return None;
        }
        let items = self.items().iter().zip(names);
        let items =
            items.map(|(item, name)| Some(with(self.part(groups, Clause::Items, item)?, [("alias", json!(name))])));
        let items = items.collect::<Option<Value>>()?;
        let having = self.part(groups, Clause::Having, &self.query["having"])?;
        let qualify = self.part(groups, Clause::Other, &self.query["qualify"])?;
        let modifiers = list(self.query, "modifiers").iter().map(|modifier| self.modifier(groups, modifier));
        let modifiers = modifiers.collect::<Option<Value>>()?;
        let parts = [("select_list", items), ("having", having), ("qualify", qualify), ("modifiers", modifiers)];
        let mut rest = with(self.query.clone(), parts);
        if self.is_by_all() {
            set(&mut rest, "group_sets", single_grouping_set(keys.len()));
            set(&mut rest, "aggregate_handling", "STANDARD_HANDLING");
        }
        set(&mut rest, "group_expressions", keys);
        Some(rest)
    }

    /// Rewrites a DISTINCT, ORDER BY or LIMIT. In ORDER BY, an unqualified name refers to a result column first.
    fn modifier(&self, groups: &mut dyn Groups, modifier: &Value) -> Option<Value> {
        let mut modifier = modifier.clone();
        let Some(orders) = modifier.get_mut("orders").and_then(Value::as_array_mut) else {
            return self.part(groups, Clause::Other, &modifier);
        };
        for order in orders {
            let by = order.get_mut("expression")?;
            let place = match list(by, "column_names") {
                [Value::String(name)] if may_mean_later_column(self.items(), name) => return None,
                // This uses the column's number, because all items get names here, and another item may get the same
                // name.
                [Value::String(name)] => index_of_alias(self.items(), name).or_else(|| {
                    let column = self.scope.ordered_by(self.items(), by)?;
                    self.items().iter().position(|item| self.scope.column(item) == Some(column))
                }),
                _ => None,
            };
            match place {
                Some(place) => *by = integer(place + 1),
                // ORDER BY ALL.
                None if is_unmodified_star(by) => {}
                None => *by = self.part(groups, Clause::Other, by)?,
            }
        }
        Some(modifier)
    }

    fn part(&self, groups: &mut dyn Groups, at: Clause, value: &Value) -> Option<Value> {
        let class = text(value, "class");
        // GROUP BY ALL also groups by the columns that HAVING reads.
        let adds_groups = at == Clause::Having && self.is_by_all();
        if let ("COLUMN_REF", [Value::String(name)]) = (class, list(value, "column_names"))
            && let Some(item) = self.named(name)
        {
            match self.scope.find(value) {
                // HAVING reads such a keyword as a function, unless the query groups by it.
                Resolved::Alias if is_keyword(value) || adds_groups && !self.adds_none(name) => return None,
                // The name can only refer to the result column, which keeps its name.
                Resolved::Alias => return Some(value.clone()),
                // Which of the two is meant depends on the position.
                Resolved::Column(_) if at == Clause::Items || self.scope.are_equivalent(item, value) => {}
                _ => return None,
            }
        }
        if !class.is_empty()
            && (!adds_groups || class == "COLUMN_REF")
            && let Some(key) = groups.key(value)
        {
            return Some(key);
        }
        match class {
            // The other calls are built from an aggregate's arguments by their positions, so named arguments are not
            // possible.
            "FUNCTION" if is_aggregate(text(value, "function_name")) && names_arguments(value) => None,
            "FUNCTION" if is_aggregate(text(value, "function_name")) => groups.aggregate(value),
            "FUNCTION" if depends_on_argument_names(value) => None,
            "OPERATOR" if text(value, "type") == "GROUPING_FUNCTION" => {
                let keys = list(value, "children").iter().map(|key| groups.key(&self.grouped(key)?));
                Some(with(value.clone(), [("children", keys.collect::<Option<Value>>()?)]))
            }
            // A subquery stays as it is, if it uses no names of outer queries.
            "SUBQUERY" => {
                is_self_contained(self.table_refs, &value["subquery"]["node"]).then_some(())?;
                Some(with(value.clone(), [("child", self.part(groups, at, &value["child"])?)]))
            }
            "" | "BETWEEN" | "CASE" | "CAST" | "COMPARISON" | "CONJUNCTION" | "CONSTANT" | "FUNCTION" | "OPERATOR"
            | "TYPE" | "WINDOW" => try_map(value, |_, part| self.part(groups, at, part)),
            _ => None,
        }
    }
}

/// Whether the value of a call contains the names of its arguments, which would change if these were replaced.
pub(super) fn depends_on_argument_names(call: &Value) -> bool {
    let name = text(call, "function_name").to_ascii_lowercase();
    matches!(name.as_str(), "alias" | "struct_insert" | "struct_pack" | "struct_update")
        && list(call, "arguments").iter().any(|argument| text(argument, "name").is_empty())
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
pub(super) fn named_items(word: &str, expressions: &[Value]) -> Vec<Value> {
    let named = |(place, item): (usize, &Value)| with(item.clone(), [("alias", json!(generated_name(word, place)))]);
    expressions.iter().enumerate().map(named).collect()
}

/// The `group_sets` of a query that groups by this number of expressions together.
pub(super) fn single_grouping_set(keys: usize) -> Value {
    if keys == 0 { json!([]) } else { json!([(0..keys).collect::<Vec<_>>()]) }
}

/// The expression that merges the partial aggregates of all groups. `made` contains these partial aggregates, and new
/// ones are added to it.
pub(super) fn merge_groups(call: &Value, word: &str, made: &mut Vec<Value>, scope: &Scope) -> Option<Value> {
    let merge = merge(call).or_else(|| merge_states(call))?;
    let columns = merge.parts.iter().map(|part| reference(&generated_name(word, index_of(made, scope, part))));
    (merge.whole)(call, &columns.collect::<Vec<_>>())
}

/// The index of an expression in the list. A new expression is added to the list.
pub(super) fn index_of(all: &mut Vec<Value>, scope: &Scope, expression: &Value) -> usize {
    all.iter().position(|known| scope.are_equivalent(known, expression)).unwrap_or_else(|| {
        all.push(expression.clone());
        all.len() - 1
    })
}
