//! Makes an EXCEPT or INTERSECT the subquery of a SELECT, which the other passes can split.

use super::Splitter;
use crate::ast::{Expr, Modifier, NodeMut, Select, SetOperation, Star, Visit};
use crate::node::{select, subquery};
use crate::reduce::names::result_columns;
use crate::reduce::table_refs::table_names_in;
use crate::tree::Tree;

impl Splitter<'_, '_> {
    /// Replaces the outermost ones with `SELECT * FROM (…)`, which takes over their order and limit.
    pub(super) fn select_from_set_operations(&mut self, tree: &mut Tree) {
        // The ORDER BY of a UNION may use names from any of the queries within it, so these stay as they are.
        let is_outermost = |set: &SetOperation| set.is_filter() || set.modifiers.iter().any(Modifier::is_order);
        let mut left = tree.roots_mut();
        while let Some(node) = left.pop() {
            match node {
                NodeMut::Query(query) if query.as_set_operation().is_some_and(is_outermost) => {
                    if let Some(selected) = query.as_set_operation().and_then(|set| self.select_from(set)) {
                        *query = selected.into();
                    }
                }
                node => left.extend(node.into_children()),
            }
        }
    }

    fn select_from(&mut self, set: &SetOperation) -> Option<Select> {
        if !set.is_filter() || table_names_in(set).is_empty() {
            return None;
        }
        let columns = result_columns(&self.table_refs, self.describe, set)?;
        let is_result = |by: &Expr| match by.unqualified_name() {
            Some(name) => columns.iter().any(|column| column.name.eq_ignore_ascii_case(name)),
            None => by.is_constant() || by.as_star().is_some_and(Star::is_unmodified),
        };
        if !set.modifiers.root_exprs().all(is_result) {
            return None;
        }
        let rows = subquery(SetOperation { modifiers: Vec::new(), ..set.clone() }, "", Vec::new());
        let selected = Select { modifiers: set.modifiers.clone(), ..select(vec![Expr::new(Star::default())], rows) };
        // A subquery renames the second of two columns with one name.
        (result_columns(&self.table_refs, self.describe, &selected)? == columns).then_some(selected)
    }
}
