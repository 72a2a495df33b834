//! Finds queries that number the rows of each group with a window function, and need only the first ones, such as the
//! newest row of each device.
//!
//! The first rows of a group are also among the first ones of their stores, so each store sends only these. The
//! statement then numbers them again. The needed rows get the same numbers, because no row before them is missing. So
//! the query may use these numbers elsewhere, but nothing else that depends on several rows.

use super::local::groups;
use super::merge::is_plain;
use super::source::{TableQuery, conditions, filtered_subquery};
use crate::ast::{CompareOp, Comparison, Expr, ExprKind, Modifier, Star, Visit};
use crate::node::integer;
use crate::tree::Tree;

/// The functions that number rows in the window's order. They ignore its frame.
const NUMBERINGS: [&str; 4] = ["dense_rank", "rank", "rank_dense", "row_number"];

/// The condition that the needed rows satisfy on their stores, for a QUALIFY. None if all rows are needed. Stores have
/// to check the query's whole WHERE before it.
pub(super) fn first_rows(tree: &Tree, source: &TableQuery<'_>) -> Option<Expr> {
    let query = source.query;
    if query.from != *source.relation || groups(query) || !query.has(Expr::is_window) {
        return None;
    }
    let own = || {
        conditions(&query.qualify).into_iter().find_map(|condition| {
            limited(condition, &|value| match value.column_names() {
                [name] => selected(source, name),
                _ => Some(value.clone()),
            })
        })
    };
    // The condition may be in the query around this one, if this one returns all numbered rows.
    let outer = || {
        let subquery = filtered_subquery(tree, query).filter(|_| query.modifiers.iter().all(Modifier::is_order))?;
        let mut conditions = subquery.conditions.iter();
        conditions.find_map(|condition| limited(condition, &|value| selected(source, subquery.column(value)?)))
    };
    let condition = own().or_else(outer)?;

    let window = condition.left.as_window()?;
    let is_by_row = |part: &Expr| source.can_evaluate(part) && is_plain(part);
    let is_numbering = NUMBERINGS.iter().any(|name| window.call.name.eq_ignore_ascii_case(name))
// With `rank(ORDER BY …)`, the numbers follow another order.
&& window.argument_order.is_empty() && window.partitions.iter().chain(window.order.root_exprs()).all(is_by_row);
    let needs_no_others = |part: &Expr| {
        let mut part = part.clone();
        part.visit_exprs(|node| {
            if node.as_window() == Some(window) {
                *node = integer(1);
            }
        });
        is_plain(&part)
    };
    (is_numbering && query.outputs().all(needs_no_others)).then(|| Expr::new(condition))
}

/// The upper limit that a condition sets for the value of a window function, as a condition. `window` returns the
/// selected item, or the expression itself, for which an expression stands.
fn limited(condition: &Expr, window: &dyn Fn(&Expr) -> Option<Expr>) -> Option<Comparison> {
    let ExprKind::Comparison(comparison) = &condition.kind else { return None };
    let op = match comparison.op {
        CompareOp::Equal | CompareOp::LessOrEqual => CompareOp::LessOrEqual,
        CompareOp::Less => CompareOp::Less,
        _ => return None,
    };
    comparison.right.number()?;
    let left = window(&comparison.left).filter(Expr::is_window)?.unnamed();
    Some(Comparison { left, op, ..Comparison::clone(comparison) })
}

/// The selected item with this name. None if the name could mean another column.
fn selected(source: &TableQuery<'_>, name: &str) -> Option<Expr> {
    let items = &source.query.items;
    let are_known = source.table.column(name).is_none()
        && items.iter().all(|item| !item.has(Expr::is_star) || item.as_star().is_some_and(Star::keeps_names));
    let mut named = items.iter().filter(|item| item.item_name().eq_ignore_ascii_case(name));
    let item = named.next().filter(|_| are_known)?;
    named.next().is_none().then(|| item.clone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testkit::{catalog, tree};

    #[test]
    fn all_rows_are_needed_unless_only_the_first_ones_have_an_effect() {
        let catalog = catalog();
        for (sql, limit) in [
            ("SELECT b FROM t QUALIFY row_number() OVER (PARTITION BY a ORDER BY k DESC) = 1", Some("<= 1")),
            ("SELECT *, rank() OVER (ORDER BY k) AS n FROM t QUALIFY n < 3", Some("< 3")),
            (
                "SELECT b FROM u JOIN (SELECT *, rank() OVER (ORDER BY k) AS n FROM t) s ON c = s.a AND s.n <= 3",
                Some("<= 3"),
            ),
            // This join keeps all rows.
            ("SELECT b FROM (SELECT *, rank() OVER (ORDER BY k) AS n FROM t) s LEFT JOIN u ON c = s.a AND n = 1", None),
            // The table has such a column.
            ("SELECT *, rank() OVER (ORDER BY k) AS a FROM t QUALIFY a = 1", None),
            ("SELECT *, rank() OVER (ORDER BY k) AS n, max(a) OVER () FROM t QUALIFY n = 1", None),
            ("SELECT b FROM t QUALIFY rank(ORDER BY a) OVER (ORDER BY k) = 1", None),
            ("SELECT n FROM (SELECT rank() OVER (ORDER BY k) AS n FROM t LIMIT 9) WHERE n = 1", None),
            ("SELECT b FROM t QUALIFY rank() OVER (ORDER BY k) = 1 OR a = 3", None),
        ] {
            let tree = tree(sql);
            let source = TableQuery::find(&tree, catalog.table("t").unwrap()).unwrap();
            let found = first_rows(&tree, &source).map(|condition| {
                let ExprKind::Comparison(condition) = condition.kind else { panic!("{sql}") };
                let comparison = if condition.op == CompareOp::Less { "<" } else { "<=" };
                format!("{comparison} {}", condition.right.number().unwrap())
            });
            assert_eq!(found.as_deref(), limit, "{sql}");
        }
    }
}
