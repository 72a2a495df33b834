//! Keeps DuckDB from dropping a LIMIT.
//!
//! DuckDB 2.0 drops a LIMIT without an OFFSET if its input cannot have that many rows (`propagate_limit.cpp`), even
//! after an ORDER BY. Two of its bounds are too low: that of an outer or anti join with an empty side, and that of
//! several grouping sets. The statement then returns too many rows. And `EXISTS` becomes false, since it tests whether
//! a `LIMIT 1` has exactly one row. Reduced tables are often empty or small, so a cluster meets this more often than a
//! single DuckDB.

use std::collections::BTreeSet;

use crate::ast::{Expr, ExprKind, JoinKind, Modifier, Node, NodeMut, Query, Select, SubqueryKind, TableRef, Visit};
use crate::node::{self, integer};
use crate::tree::Tree;

/// Adds `OFFSET 0` to each LIMIT and each EXISTS that DuckDB could get wrong. Returns whether there was one.
pub fn keep_limits(tree: &mut Tree) -> bool {
    let mut keeper = LimitKeeper::default();
    if tree.selects().any(has_several_sets) || tree.relations().any(keeps_unmatched_rows) {
        keeper.visit(tree.roots_mut());
    }
    keeper.has_changed
}

/// Removes each `OFFSET 0`, since stores run less of a query that has one.
pub(crate) fn remove_zero_offsets(tree: &mut Tree) {
    tree.visit_mut(|node| {
        let NodeMut::Query(query) = node else { return };
        let Some(modifiers) = query.modifiers_mut() else { return };
        modifiers.retain_mut(|modifier| {
            let Modifier::Limit(limit) = modifier else { return true };
            limit.offset.take_if(|offset| offset.number() == Some(0));
            limit.count.is_some() || limit.offset.is_some()
        });
    });
}

/// Whether [`keep_limits`] may change this node.
pub(crate) fn may_change(node: Node<'_>) -> bool {
    match node {
        Node::Query(query) => query.limit().is_some() && !has_offset(query),
        Node::Table(_) => false,
        Node::Expr(expr) => expr.as_subquery().is_some_and(|subquery| subquery.kind == SubqueryKind::Exists),
    }
}

#[derive(Default)]
struct LimitKeeper {
    /// The WITH clauses so far whose bounds may be too low, by their names in lower case.
    clauses: BTreeSet<String>,
    has_changed: bool,
}

impl LimitKeeper {
    /// Adds the offsets in a part of a tree, and returns whether DuckDB's bound may be too low somewhere in it.
    fn visit(&mut self, nodes: Vec<NodeMut<'_>>) -> bool {
        let mut is_low = false;
        for node in nodes {
            is_low |= match node {
                NodeMut::Query(query) => self.query(query),
                NodeMut::Table(table) => self.relation(table),
                NodeMut::Expr(expr) => self.expression(expr),
            };
        }
        is_low
    }

    fn query(&mut self, query: &mut Query) -> bool {
        // The rest of a query reads its WITH clauses, so they come first.
        let mut clauses = query.replace_with_clauses(Vec::new());
        for clause in &mut clauses {
            if self.visit(clause.roots_mut()) {
                self.clauses.insert(clause.name.to_ascii_lowercase());
            }
        }
        let is_low =
            self.visit(NodeMut::Query(query).into_children()) || query.as_select().is_some_and(has_several_sets);
        query.replace_with_clauses(clauses);
        if is_low && query.limit().is_some() {
            self.keep(query);
        }
        is_low
    }

    fn relation(&mut self, table: &mut TableRef) -> bool {
        self.visit(table.kind.roots_mut())
            || keeps_unmatched_rows(table)
            || table.table_name().is_some_and(|name| self.clauses.contains(&name.to_ascii_lowercase()))
    }

    fn expression(&mut self, expr: &mut Expr) -> bool {
        let is_low = self.visit(expr.kind.roots_mut());
        if let ExprKind::Subquery(subquery) = &mut expr.kind
            && subquery.kind == SubqueryKind::Exists
            && is_low
        {
            self.keep(&mut subquery.statement.query);
        }
        is_low
    }

    fn keep(&mut self, query: &mut Query) {
        if !has_offset(query) {
            add_offset(query);
            self.has_changed = true;
        }
    }
}

/// Whether it is a join that can have more rows than DuckDB expects at most.
fn keeps_unmatched_rows(table: &TableRef) -> bool {
    let kind = table.as_join().map(|join| &join.kind);
    matches!(kind, Some(JoinKind::Left | JoinKind::Right | JoinKind::Full | JoinKind::Anti))
}

/// The same for the groups of a query.
fn has_several_sets(query: &Select) -> bool {
    query.group_sets.len() > 1
}

fn has_offset(query: &Query) -> bool {
    query.modifiers().iter().filter_map(Modifier::as_limit).any(|limit| limit.offset.is_some())
}

fn add_offset(query: &mut Query) {
    let Some(modifiers) = query.modifiers_mut() else { return };
    match modifiers.iter_mut().find(|modifier| modifier.is_limit()) {
        Some(Modifier::Limit(limit)) => limit.offset = Some(integer(0)),
        _ => modifiers.push(node::limit(None, Some(0))),
    }
}
