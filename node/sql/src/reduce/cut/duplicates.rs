//! Leaves out duplicate rows of a query whose reader ignores them, so that stores do not send them.

use serde_json::Value;

use super::Splitter;
use crate::node::distinct;
use crate::reduce::local::groups;
use crate::reduce::names::result_columns;
use crate::reduce::values::are_interchangeable;
use crate::tree::{list, text, with};

/// Whether the query at a JSON pointer belongs to an IN or EXISTS, or to a set operation without ALL.
pub(super) fn are_ignored(tree: &Value, at: &str) -> bool {
    if let Some(expression) = at.strip_suffix("/subquery/node").and_then(|at| tree.pointer(at)) {
        return matches!(text(expression, "subquery_type"), "ANY" | "EXISTS");
    }
    let parent = at.rsplit_once('/').and_then(|(children, _)| tree.pointer(children.strip_suffix("/children")?));
    parent.is_some_and(|parent| text(parent, "type") == "SET_OPERATION_NODE" && parent["setop_all"] == false)
}

impl Splitter<'_, '_> {
    /// The query with DISTINCT. None if it counts its rows for a LIMIT or has few duplicates anyway, or if equal values
    /// can differ, such as `0.0` and `-0.0`: its reader may convert them to texts.
    pub(super) fn without_duplicates(&mut self, query: &Value) -> Option<Value> {
        if !list(query, "modifiers").is_empty() || groups(query) {
            return None;
        }
        let columns = result_columns(&self.table_refs, self.describe, query)?;
        let may_merge = columns.iter().all(|column| are_interchangeable(&column.kind));
        may_merge.then(|| with(query.clone(), [("modifiers", vec![distinct()].into())]))
    }
}
