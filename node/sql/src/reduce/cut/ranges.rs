//! Makes a store's DuckDB expect few rows of a table whose column has to lie within a range.
//!
//! DuckDB expects a fifth of a table's rows from a scan with any number of such conditions. On a store, each scan has one
//! already, for its partitions. So a month's orders would seem as many as all, and a join might build its hash table from
//! the larger side. A condition on two columns stays above the scan, and counts again.
//!
//! With more than two tables, that also changes the order of the joins, in TPC-H for the worse.

use raftduck_model::Table;

use crate::ast::{CompareOp, Expr, ExprKind, Node, NodeMut, Op, Visit};
use crate::node::{conjunction, disjunction, operator, qualified_reference};
use crate::reduce::source::TableQuery;
use crate::reduce::table_refs::table_names_in;
use crate::tree::Tree;

/// Adds `a IS NOT NULL OR b IS NOT NULL` to a range of the column `a`, which implies it. `tables` are those that the
/// query reads from the store's partitions.
pub(super) fn mark_ranges(query: &mut Tree, tables: &[Table]) {
    if table_names_in(query).len() != 2 {
        return;
    }
    for table in tables {
        if let Some((path, marked)) = marked_range(query, table)
            && let Some(NodeMut::Expr(condition)) = NodeMut::Query(query.query_mut()).follow(&path)
        {
            *condition = marked;
        }
    }
}

/// The path to a condition of the table's first range, and what replaces it.
fn marked_range(tree: &Tree, table: &Table) -> Option<(Vec<usize>, Expr)> {
    let reader = TableQuery::find(tree, table)?;
    let bounded = |side: Side| {
        let bounds = reader.conditions.iter().filter_map(move |condition| Some((*condition, bound(condition, side)?)));
        let constant = bounds.filter(|(_, (_, bound))| !bound.has(Expr::is_column));
        constant.filter_map(|(condition, (value, _))| Some((condition, reader.column(value)?)))
    };
    let (condition, column) =
        bounded(Side::Upper).find(|(_, column)| bounded(Side::Lower).any(|(_, other)| other == *column))?;
    // Another column would have to be read only for this.
    let other = reader.query.exprs().filter_map(|value| reader.column(value)).find(|other| *other != column)?;
    let is_not_null = |name| operator(Op::IsNotNull, vec![qualified_reference(reader.relation.exposed_name(), name)]);
    let marked = conjunction(vec![condition.clone(), disjunction([column, other].map(is_not_null).into())])?;
    Some((Node::Query(tree.query()).path_to(Node::Expr(condition))?, marked))
}

#[derive(Clone, Copy)]
enum Side {
    Lower,
    Upper,
}

/// A value, and the bound that the condition sets for it on this side.
fn bound(condition: &Expr, side: Side) -> Option<(&Expr, &Expr)> {
    use CompareOp::{Greater, GreaterOrEqual, Less, LessOrEqual};
    match (&condition.kind, side) {
        (ExprKind::Between(range), Side::Lower) => Some((&range.input, &range.lower)),
        (ExprKind::Between(range), Side::Upper) => Some((&range.input, &range.upper)),
        (ExprKind::Comparison(sides), _) => {
            matches!((&sides.op, side), (Greater | GreaterOrEqual, Side::Lower) | (Less | LessOrEqual, Side::Upper))
                .then_some((&sides.left, &sides.right))
        }
        _ => None,
    }
}
