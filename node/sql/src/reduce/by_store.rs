//! Recognises statements that each store can run on its own partitions, so that the answers of all stores only have to
//! be concatenated.

use super::SplitContext;
use super::inline::inline;
use super::local::is_union;
use super::scope::expand_where_aliases;
use super::table_refs::TableRefs;
use crate::ast::{ExprKind, Query};
use crate::tree::Tree;

impl SplitContext<'_> {
    /// Whether the answers of all stores, each for its own partitions, together are the rows of the statement, in any
    /// order.
    pub fn is_by_store(&self, tree: &Tree) -> bool {
        let mut tree = tree.clone();
        show_all(&mut tree);
        inline(&mut tree);
        let Some(table_refs) = TableRefs::assign_names(&mut tree, self.catalog) else { return false };
        expand_where_aliases(&table_refs, &mut tree);
        // The state of a replicated table may differ between stores.
        table_refs.read(&tree).iter().all(|table| !table.is_replicated()) && is_union(&table_refs, tree.query())
    }
}

/// Adds the columns that `* EXCLUDE …` leaves out. Without a DISTINCT, this does not change the number of rows.
fn show_all(tree: &mut Tree) {
    let Query::Select(query) = tree.query_mut() else { return };
    for item in query.items.iter_mut().filter(|_| query.modifiers.is_empty()) {
        if let ExprKind::Star(star) = &mut item.kind {
            star.exclude.clear();
            star.qualified_exclude.clear();
        }
    }
}
