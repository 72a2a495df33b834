//! Inlines the queries of WITH clauses where they are used. Stores can then run such a query together with the one
//! around it, and with the conditions there.
//!
//! A clause that is used several times is not inlined, so that it runs only once. But if it only gives a table another
//! name, it is replaced with the table everywhere. DuckDB optimises statements in a similar way.

use std::collections::BTreeSet;

use raftduck_model::json_depth;

use super::source::is_deterministic;
use super::table_refs::clause_names_in;
use crate::ast::{BaseTable, Expr, Materialized, Query, Select, TableKind, TableRef, Visit, WithBody};
use crate::node::{select, subquery};
use crate::tree::Tree;

/// The maximum number of clauses for which this is done. The time grows with the square of this number.
const MAX_CLAUSES: usize = 64;
/// The maximum depth of the resulting tree's JSON. If it would be deeper, no clause is inlined.
const DEPTH: usize = 120;

/// Inlines the clauses of a statement's outermost queries, which cannot use names of other queries.
pub(super) fn inline(tree: &mut Tree) {
    let names = clause_names_in(tree);
    // Each name has to have the same meaning everywhere.
    let are_clear = names.iter().collect::<BTreeSet<_>>().len() == names.len();
    if names.is_empty() || names.len() > MAX_CLAUSES || !are_clear || !mean_no_table(tree) {
        return;
    }
    let mut inlined = tree.clone();
    visit(inlined.query_mut());
    if json_depth(&inlined.to_json()) <= DEPTH {
        *tree = inlined;
    }
}

/// Whether the name of each clause refers to that clause everywhere in the statement. An exception is the clause's own
/// query, which may read a table with this name.
fn mean_no_table(whole: &Tree) -> bool {
    whole.queries().all(|query| {
        query.with_clauses().iter().enumerate().all(|(place, clause)| {
            let name = &clause.name;
            let before = query.with_clauses().iter().take(place).map(|other| times_read(other, name)).sum::<usize>();
            times_read(query, name) - before == times_read(whole, name)
        })
    })
}

fn visit(query: &mut Query) {
    if let Query::SetOperation(set) = query {
        set.parts.iter_mut().for_each(visit);
    }
    let (mut left, mut kept) = (query.replace_with_clauses(Vec::new()), Vec::new());
    while !left.is_empty() {
        let mut clause = left.remove(0);
        visit(&mut clause.body.query);
        // A clause can be used by those after it.
        let name = &clause.name;
        let times = times_read(&left, name) + times_read(query, name);
        if is_shown(&left, name) || is_shown(query, name) {
            kept.push(clause);
            continue;
        }
        match moved(&clause.body, times) {
            _ if times == 0 => {}
            Some(relation) => {
                put(&mut left, name, &relation);
                put(query, name, &relation);
            }
            None => kept.push(clause),
        }
    }
    query.replace_with_clauses(kept);
}

/// Whether a relation in a FROM clause refers to a WITH clause with this name.
fn is_read(node: &TableRef, name: &str) -> bool {
    node.as_base().and_then(BaseTable::bare_name).is_some_and(|own| own.eq_ignore_ascii_case(name))
}

fn times_read(part: &impl Visit, name: &str) -> usize {
    part.relations().filter(|node| is_read(node, name)).count()
}

/// Whether a result column without an alias has an expression that reads the clause. Inlining would change the column's
/// name.
fn is_shown(part: &impl Visit, name: &str) -> bool {
    part.queries().flat_map(Query::items).any(|item| item.alias.is_empty() && times_read(item, name) > 0)
}

/// The relation that replaces a reference to the clause. None if the clause cannot be inlined.
fn moved(clause: &WithBody, times: usize) -> Option<TableRef> {
    let WithBody { query, column_aliases, .. } = clause;
    if let Some(table) = query.as_select().and_then(table_of).filter(|_| column_aliases.is_empty()) {
        return Some(table.clone());
    }
    let may_move = times == 1
        && matches!(query, Query::Select(_) | Query::SetOperation(_))
        && is_repeatable(query)
        && clause.materialized != Materialized::Always;
    may_move.then(|| subquery(query.clone(), "", column_aliases.clone()))
}

/// Whether a query returns the same result each time. After inlining, it may run once per row.
pub(super) fn is_repeatable(part: &impl Visit) -> bool {
    part.exprs().filter_map(Expr::as_function).all(|function| is_deterministic(&function.call))
}

/// The table, if a query only selects all of its columns and rows.
fn table_of(query: &Select) -> Option<&TableRef> {
    let (from, [star]) = (&query.from, query.items.as_slice()) else { return None };
    let table = from.as_base()?;
    let is_table = table.column_aliases.is_empty() && table.at.is_none() && from.sample.is_none();
    let is_plain = star.as_star()?.is_plain() && select(vec![star.clone()], from.clone()) == *query;
    (is_table && is_plain).then_some(from)
}

/// Replaces references to a clause with a relation, which keeps the alias of each reference.
fn put(part: &mut impl Visit, name: &str, relation: &TableRef) {
    part.visit_relations(|node| {
        if !is_read(node, name) {
            return;
        }
        if node.alias.is_empty() {
            node.alias = name.to_owned();
        }
        // Column aliases at the reference have precedence over those of the clause.
        let mut columns = node.column_aliases().to_vec();
        columns.extend(relation.column_aliases().iter().skip(columns.len()).cloned());
        node.kind = relation.kind.clone();
        match &mut node.kind {
            TableKind::Base(table) => table.column_aliases = columns,
            TableKind::Subquery(derived) => derived.column_aliases = columns,
            _ => {}
        }
    });
}
