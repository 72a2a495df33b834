//! Recognises queries that handle each row independently: whether a row is in the result, and with which values, does
//! not depend on other rows.

use raftduck_model::ColumnType;
use raftduck_model::table::Table;

use super::source::{TableQuery, can_evaluate, conditions};
use crate::ast::{Expr, ExprKind, Visit};
use crate::tree::Tree;

/// Whether the statement handles each row of this table independently. If it is run again, it returns the same for
/// every row that has not changed.
pub fn is_by_row(tree: &Tree, table: &Table) -> bool {
    let Some(source) = TableQuery::find(tree, table) else { return false };
    source.selects_by_where_only()
        && source.query.modifiers.is_empty()
        && source.can_evaluate(&source.query.where_clause)
        && source.query.items.iter().all(|item| source.can_evaluate(item))
}

/// The columns that the WHERE compares with constants, if it does nothing else. If any row meets it, it is NULL only for
/// rows with a NULL in one of them.
pub fn compared_columns<'a>(tree: &'a Tree, table: &'a Table) -> Option<Vec<&'a str>> {
    let source = TableQuery::find(tree, table)?;
    let column = |value: &Expr, others: &[&Expr]| {
        source.column(value).filter(|_| others.iter().all(|other| can_evaluate(*other, &|_| false)))
    };
    let compared = |condition: &Expr| match &condition.kind {
        ExprKind::Comparison(it) => column(&it.left, &[&it.right]).or_else(|| column(&it.right, &[&it.left])),
        ExprKind::Between(it) => column(&it.input, &[&it.lower, &it.upper]),
        _ => None,
    };
    // A NULL within a list or a struct can make a comparison NULL too, and so can the cast of JSON's null.
    let is_plain = |name: &&str| {
        table.column(name).is_some_and(|(_, it)| it.kind.children().is_empty() && it.kind != ColumnType::Json)
    };
    conditions(&source.query.where_clause).into_iter().map(|condition| compared(condition).filter(is_plain)).collect()
}

/// Why the selected items cannot be the new values of a row, as DuckDB words it. None if they can. An UPDATE needs
/// exactly one value for each column, but an item in a query can become several rows or columns, or read other rows.
pub fn not_a_row_value(tree: &Tree) -> Option<&'static str> {
    let items = tree.query().items();
    if items.has_outside_subqueries(Expr::is_unnest) {
        return Some("UNNEST not supported here");
    }
    // `COLUMNS(u.*)` returns as many values as u has columns, so the excess ones would be assigned to the next columns.
    if items.has_outside_subqueries(Expr::is_star) {
        return Some("STAR expression is not supported here");
    }
    items.has_outside_subqueries(Expr::is_window).then_some("window functions are not allowed in UPDATE")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testkit::tree;

    #[test]
    fn functions_that_return_rows_are_refused_by_any_name() {
        for name in ["unnest", "unlist", "generate_subscripts", "regexp_split_to_table"] {
            let json = tree("SELECT a, unnest([1, 2]) FROM t").to_json().replace("unnest", name);
            assert!(Tree::parse(&json).is_ok_and(|tree| not_a_row_value(&tree).is_some()), "{name}");
        }
    }
}
