//! Keeps DuckDB from dropping a LIMIT.
//!
//! DuckDB 2.0 drops a LIMIT without an OFFSET if its input cannot have that many rows (`propagate_limit.cpp`), even
//! after an ORDER BY. Two of its bounds are too low: that of an outer or anti join with an empty side, and that of
//! several grouping sets. The statement then returns too many rows. And `EXISTS` becomes false, since it tests whether
//! a `LIMIT 1` has exactly one row. Reduced tables are often empty or small, so a cluster meets this more often than a
//! single DuckDB.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::node::{self, integer};
use crate::tree::{Tree, list, nodes, number, set, text, visit_mut};

/// Adds `OFFSET 0` to each LIMIT and each EXISTS that DuckDB could get wrong. Returns whether there was one.
pub fn keep_limits(tree: &mut Tree) -> bool {
    let mut keeper = LimitKeeper::default();
    if nodes(&tree.0).any(exceeds_bound) {
        keeper.visit(&mut tree.0);
    }
    keeper.has_changed
}

/// Removes each `OFFSET 0`, since stores run less of a query that has one.
pub(crate) fn remove_zero_offsets(tree: &mut Tree) {
    visit_mut(&mut tree.0, &mut |query| {
        let Some(modifiers) = query.get_mut("modifiers").and_then(Value::as_array_mut) else { return };
        for limit in modifiers.iter_mut().filter(|one| is_limit(one) && number(&one["offset"]) == Some(0)) {
            set(limit, "offset", Value::Null);
        }
        modifiers.retain(|one| !(is_limit(one) && one["offset"].is_null() && one["limit"].is_null()));
    });
}

/// Whether [`keep_limits`] may change this node.
pub(crate) fn may_change(node: &Value) -> bool {
    text(node, "subquery_type") == "EXISTS" || has_limit(node) && !has_offset(node)
}

#[derive(Default)]
struct LimitKeeper {
    /// The WITH clauses so far whose bounds may be too low, by their names in lower case.
    clauses: BTreeSet<String>,
    has_changed: bool,
}

impl LimitKeeper {
    /// Adds the offsets in a part of a tree, and returns whether DuckDB's bound may be too low somewhere in it.
    fn visit(&mut self, value: &mut Value) -> bool {
        // The rest of a query reads its WITH clauses, so they come first.
        for clause in value.pointer_mut("/cte_map/map").and_then(Value::as_array_mut).into_iter().flatten() {
            if self.visit(clause) {
                self.clauses.insert(text(clause, "key").to_ascii_lowercase());
            }
        }
        let mut is_low = exceeds_bound(value) || self.clauses.contains(&text(value, "table_name").to_ascii_lowercase());
        match value {
            Value::Array(items) => items.iter_mut().for_each(|item| is_low |= self.visit(item)),
            Value::Object(fields) => {
                let others = fields.iter_mut().filter(|(name, _)| *name != "cte_map");
                others.for_each(|(_, field)| is_low |= self.visit(field));
            }
            _ => {}
        }
        let query = match text(value, "subquery_type") {
            "EXISTS" => value.pointer_mut("/subquery/node"),
            _ => Some(value).filter(|query| has_limit(query)),
        };
        if let Some(query) = query.filter(|query| is_low && !has_offset(query)) {
            add_offset(query);
            self.has_changed = true;
        }
        is_low
    }
}

/// Whether a node can have more rows than DuckDB expects at most.
fn exceeds_bound(node: &Value) -> bool {
    matches!(text(node, "join_type"), "LEFT" | "RIGHT" | "FULL" | "ANTI") || list(node, "group_sets").len() > 1
}

fn is_limit(modifier: &Value) -> bool {
    text(modifier, "type") == "LIMIT_MODIFIER"
}

fn has_limit(query: &Value) -> bool {
    list(query, "modifiers").iter().any(is_limit)
}

fn has_offset(query: &Value) -> bool {
    list(query, "modifiers").iter().any(|modifier| is_limit(modifier) && !modifier["offset"].is_null())
}

fn add_offset(query: &mut Value) {
    let Some(modifiers) = query.get_mut("modifiers").and_then(Value::as_array_mut) else { return };
    match modifiers.iter_mut().find(|modifier| is_limit(modifier)) {
        Some(limit) => set(limit, "offset", integer(0)),
        None => modifiers.push(node::limit(None, Some(0))),
    }
}
