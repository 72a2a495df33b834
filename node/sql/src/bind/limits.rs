//! Keeps DuckDB from dropping a LIMIT.
//!
//! DuckDB 2.0 drops a LIMIT without an OFFSET if its input cannot have that many rows (`propagate_limit.cpp`). Two of
//! its bounds are too low: that of an outer join with an empty side, and that of several grouping sets. The statement
//! then returns too many rows. And `EXISTS` becomes false, since it tests whether a `LIMIT 1` has exactly one row.
//! Reduced tables are often empty or small, so a cluster meets this more often than a single DuckDB.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::node::integer;
use crate::tree::{Tree, list, nodes, number, set, text, with_clauses};

/// With an ORDER BY, a LIMIT up to this becomes a Top-N operator, which is never dropped (`topn_optimizer.cpp`).
const TOP_N_ROWS: usize = 5_000;

/// Adds `OFFSET 0` to each LIMIT and each EXISTS that DuckDB could get wrong.
pub fn keep_limits(tree: &mut Tree) {
    if !nodes(&tree.0).any(exceeds_bound) {
        return;
    }
    // WITH clauses can read each other, so one that exceeds its bound counts for all.
    let clauses: Vec<&Value> = nodes(&tree.0).flat_map(with_clauses).collect();
    let mut names = BTreeSet::new();
    if clauses.iter().any(|clause| nodes(clause).any(exceeds_bound)) {
        names.extend(clauses.iter().map(|clause| text(clause, "key").to_ascii_lowercase()));
    }
    keep_within(&mut tree.0, &names);
}

/// Does that for a part of a tree, and returns whether it has a node that exceeds its bound, or reads one of `clauses`.
fn keep_within(value: &mut Value, clauses: &BTreeSet<String>) -> bool {
    let mut is_at_risk = exceeds_bound(value) || clauses.contains(&text(value, "table_name").to_ascii_lowercase());
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| is_at_risk |= keep_within(item, clauses)),
        Value::Object(fields) => fields.values_mut().for_each(|field| is_at_risk |= keep_within(field, clauses)),
        _ => {}
    }
    let query = match text(value, "subquery_type") {
        _ if !is_at_risk => None,
        "EXISTS" => value.pointer_mut("/subquery/node").filter(|query| !has_offset(query)),
        _ => Some(value).filter(|query| has_droppable_limit(query)),
    };
    if let Some(query) = query {
        add_offset(query);
    }
    is_at_risk
}

/// Whether [`keep_limits`] may change this node.
pub(super) fn may_change(node: &Value) -> bool {
    text(node, "subquery_type") == "EXISTS" || has_droppable_limit(node)
}

/// Whether a node can have more rows than DuckDB expects at most.
fn exceeds_bound(node: &Value) -> bool {
    matches!(text(node, "join_type"), "LEFT" | "RIGHT" | "FULL") || list(node, "group_sets").len() > 1
}

fn is_limit(modifier: &Value) -> bool {
    text(modifier, "type") == "LIMIT_MODIFIER"
}

fn has_offset(query: &Value) -> bool {
    list(query, "modifiers").iter().any(|modifier| is_limit(modifier) && !modifier["offset"].is_null())
}

fn has_droppable_limit(query: &Value) -> bool {
    let modifiers = list(query, "modifiers");
    let is_ordered = modifiers.iter().any(|modifier| text(modifier, "type") == "ORDER_MODIFIER");
    let is_top_n = |limit: &Value| is_ordered && number(&limit["limit"]).is_some_and(|rows| rows <= TOP_N_ROWS);
    modifiers.iter().any(|modifier| is_limit(modifier) && modifier["offset"].is_null() && !is_top_n(modifier))
}

fn add_offset(query: &mut Value) {
    let Some(modifiers) = query.get_mut("modifiers").and_then(Value::as_array_mut) else { return };
    match modifiers.iter_mut().find(|modifier| is_limit(modifier)) {
        Some(limit) => set(limit, "offset", integer(0)),
        None => modifiers
            .push(json!({"type": "LIMIT_MODIFIER", "limit": null, "offset": integer(0), "limit_type": "ROW_COUNT"})),
    }
}
