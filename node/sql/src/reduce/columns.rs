//! Replaces the stars of subqueries with the columns that the statement names, so that stores do not send the others.
//!
//! The query around such a subquery may only use its columns by their names. Then a column that is named nowhere outside
//! the subquery has no effect on the result.

use std::collections::{BTreeMap, BTreeSet};

use raftduck_model::table::Table;

use super::local::groups;
use super::table_refs::TableRefs;
use crate::ast::{
    Expr, ExprKind, JoinKind, Matching, Modifier, NodeMut, Query, Select, Star, TableKind, TableRef, Visit, WithClause,
};
use crate::node::{integer, qualified_reference};
use crate::tree::Tree;

/// Replaces these stars in a statement.
pub(super) fn name_columns(table_refs: &TableRefs<'_>, tree: &mut Tree) {
    let named = names(tree);
    let tables = table_refs.read(tree);
    // DuckDB renames the second of two columns `a` to `a_1`, even if the statement names neither.
    let may_be_renamed = |name: &String| {
        let numbered = name.rsplit_once('_').filter(|(_, number)| number.parse::<u32>().is_ok());
        numbered.is_some_and(|(name, _)| tables.iter().any(|table| table.column(name).is_some()))
    };
    if tree.has(Expr::is_star) && !named.keys().any(may_be_renamed) {
        StarNamer { table_refs, named, clauses: BTreeMap::new() }.visit(tree.roots_mut());
    }
}

/// The columns that a query may read, in lower case. `json` is its syntax tree. None if it may read unnamed ones too.
pub fn named_columns(json: &str) -> Option<BTreeSet<String>> {
    let tree = Tree::parse(json).ok()?;
    let rows: BTreeSet<String> = tree.exprs().filter_map(possible_row).collect();
    let is_read_by_name = |relation: &TableRef| match &relation.kind {
        TableKind::Base(_) => {
            relation.column_aliases().is_empty() && !rows.contains(&relation.exposed_name().to_ascii_lowercase())
        }
        TableKind::Join(join) => join.matching != Matching::Natural,
        TableKind::Pivot(_) | TableKind::Show(_) => false,
        _ => true,
    };
    // A join with an alias is a subquery with a star.
    (!tree.has(Expr::is_nameless) && tree.relations().all(is_read_by_name)).then(|| names(&tree).into_keys().collect())
}

/// All names in a part of the tree that may refer to columns, in lower case, and how often each one occurs.
fn names(part: &impl Visit) -> BTreeMap<String, usize> {
    let using = part.relations().filter_map(TableRef::as_join).flat_map(|join| &join.using);
    let mut found = BTreeMap::new();
    for name in part.exprs().flat_map(Expr::possible_columns).chain(using) {
        *found.entry(name.to_ascii_lowercase()).or_default() += 1;
    }
    found
}

/// The name in an expression that is a whole row if it is that of a relation, in lower case.
fn possible_row(expr: &Expr) -> Option<String> {
    let name = match &expr.kind {
        ExprKind::Column(column) => column.names.last()?,
        ExprKind::Star(star) => &star.relation,
        _ => &expr.as_call()?.schema,
    };
    (!name.is_empty()).then(|| name.to_ascii_lowercase())
}

struct StarNamer<'a> {
    table_refs: &'a TableRefs<'a>,
    /// The [`names`] in the original statement.
    named: BTreeMap<String, usize>,
    /// For each WITH clause that was read so far, whether its columns are only used by their names. Tables are there
    /// too, but do not matter.
    clauses: BTreeMap<String, bool>,
}

/// A relation whose columns a star stands for.
struct Starred<'a> {
    /// In lower case.
    alias: String,
    /// None if it is a subquery or a WITH clause.
    table: Option<&'a Table>,
}

impl<'a> StarNamer<'a> {
    /// Visits any part of the statement except a FROM clause. The columns of queries there are used by their positions.
    fn visit(&mut self, nodes: Vec<NodeMut<'_>>) {
        for node in nodes {
            match node {
                NodeMut::Query(query) => self.query(query, false),
                NodeMut::Table(table) => self.relation(table, false, &BTreeSet::new()),
                NodeMut::Expr(_) => self.visit(node.into_children()),
            }
        }
    }

    /// Visits a query. `by_name`: whether the columns of its result are only used by their names.
    fn query(&mut self, query: &mut Query, by_name: bool) {
        let (by_name, rows) = match query {
            Query::Select(select) => self.select(select, by_name),
            _ => (false, BTreeSet::new()),
        };
        // Those who read these clauses come first.
        let mut clauses = query.replace_with_clauses(Vec::new());
        for part in NodeMut::Query(query).into_children() {
            match part {
                NodeMut::Table(from) => self.relation(from, by_name, &rows),
                _ => self.visit(vec![part]),
            }
        }
        for WithClause { name, body, .. } in clauses.iter_mut().rev() {
            let is_read_by_name = self.clauses.get(&name.to_ascii_lowercase()) == Some(&true);
            self.query(&mut body.query, is_read_by_name && body.column_aliases.is_empty());
        }
        query.replace_with_clauses(clauses);
    }

    /// Replaces a query's own stars. Returns how it uses its FROM clause, as the arguments for [`Self::relation`].
    fn select(&self, query: &mut Select, by_name: bool) -> (bool, BTreeSet<String>) {
        let passes_on = by_name && passes_columns_on(query);
        if passes_on {
            self.name_stars(query);
        }
        let items = query.items.iter().filter(|item| !(passes_on && item.as_star().is_some_and(Star::is_plain)));
        let conditions = [&query.where_clause, &query.having, &query.qualify].into_iter().flatten();
        let parts: Vec<&Expr> =
            items.chain(conditions).chain(&query.group_by).chain(query.modifiers.root_exprs()).collect();
        let by_name = !parts.iter().any(|part| part.has_outside_subqueries(Expr::is_nameless));
        let all = parts.into_iter().flat_map(Expr::exprs).chain(query.from.exprs());
        (by_name, all.filter_map(possible_row).collect())
    }

    /// Visits a relation in a FROM clause. `by_name`: whether the query uses its columns only by their names. `rows`
    /// are the names that may refer to a whole row.
    fn relation(&mut self, node: &mut TableRef, by_name: bool, rows: &BTreeSet<String>) {
        let called = node.exposed_name().to_ascii_lowercase();
        let is_row = |name: &String| *name == called || called.is_empty() && name.starts_with("unnamed_subquery");
        let by_name = by_name && node.column_aliases().is_empty() && !rows.iter().any(is_row);
        match &mut node.kind {
            TableKind::Base(table) => *self.clauses.entry(table.name.to_ascii_lowercase()).or_insert(true) &= by_name,
            TableKind::Subquery(derived) => self.query(&mut derived.statement.query, by_name),
            TableKind::Join(join) => {
                let by_name = by_name && join.matching != Matching::Natural;
                for part in join.roots_mut() {
                    match part {
                        NodeMut::Table(side) => self.relation(side, by_name, rows),
                        _ => self.visit(vec![part]),
                    }
                }
            }
            other => self.visit(other.roots_mut()),
        }
    }

    fn name_stars(&self, query: &mut Select) {
        let Some(relations) = self.starred(&query.from) else { return };
        let own = names(query);
        let mut items = Vec::new();
        for item in &query.items {
            let Some(star) = item.as_star().filter(|star| star.is_plain()) else {
                items.push(item.clone());
                continue;
            };
            let of = star.relation.to_ascii_lowercase();
            let own_relations = relations.iter().filter(|relation| of.is_empty() || relation.alias == of);
            let own_relations: Vec<&Starred<'_>> = own_relations.collect();
            // `s.*` can also be the fields of a STRUCT.
            if own_relations.is_empty() {
                items.push(item.clone());
                continue;
            }
            // If several relations have a column with the same name, that means the first one.
            let mut seen = BTreeSet::new();
            for Starred { alias, table } in own_relations {
                let Some(table) = table else {
                    items.push(Expr::new(Star { relation: alias.clone(), ..star.clone() }).named(&item.alias));
                    continue;
                };
                for column in &table.columns {
                    let lower = column.name.to_ascii_lowercase();
                    if self.named.get(&lower) > own.get(&lower) && seen.insert(lower) {
                        items.push(qualified_reference(alias, &column.name));
                    }
                }
            }
        }
        // Only the number of rows matters.
        if items.is_empty() {
            items.push(integer(1));
        }
        query.items = items;
    }

    /// The relations that `*` stands for in a query with this FROM clause. None if it may have other columns than
    /// these, or if a name may mean another one than the first with this name.
    fn starred(&self, from: &TableRef) -> Option<Vec<Starred<'a>>> {
        match &from.kind {
            TableKind::Join(join) if join.is_plain() && from.alias.is_empty() => {
                let mut relations = self.starred(&join.left)?;
                if join.is_semi_or_anti() {
                    return Some(relations);
                }
                relations.extend(self.starred(&join.right)?);
                // USING merges columns into those of the left side, except in a RIGHT or FULL JOIN.
                (join.using.is_empty() || matches!(join.kind, JoinKind::Inner | JoinKind::Left)).then_some(relations)
            }
            TableKind::Base(_) | TableKind::Subquery(_) if from.column_aliases().is_empty() => {
                let alias = from.exposed_name().to_ascii_lowercase();
                (!alias.is_empty()).then(|| vec![Starred { alias, table: self.table_refs.table_of(from) }])
            }
            _ => None,
        }
    }
}

/// Whether a query's stars only pass columns on, so that nothing else in the query depends on which ones.
fn passes_columns_on(query: &Select) -> bool {
    let is_independent = |modifier: &Modifier| match modifier {
        // It could contain the number of a column, or a name that is an alias too.
        Modifier::Order(order) => query.items.len() == 1 && order.items.iter().all(|by| by.has(Expr::is_column)),
        _ => modifier.is_limit(),
    };
    !groups(query) && query.modifiers.iter().all(is_independent)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testkit::{catalog, tree};

    #[test]
    fn stars_are_replaced_unless_other_columns_have_an_effect() {
        let catalog = catalog();
        for (sql, expected) in [
            ("SELECT max(a) FROM (SELECT * FROM t WHERE b = 'x') s", "a"),
            // The item is a constant, which has no name.
            ("SELECT count(*) FROM (SELECT * FROM t) s", ""),
            ("SELECT max(s.k) FROM (SELECT *, a AS k FROM t JOIN u USING (k)) s", "k k"),
            ("SELECT s.m.year() FROM (SELECT * FROM w) x", "s"),
            ("SELECT * FROM (SELECT * FROM t) s", "*"),
            ("SELECT s FROM (SELECT * FROM t) s", "*"),
            ("SELECT a_1 FROM (SELECT * FROM t JOIN t x USING (k)) s", "*"),
            ("SELECT max(a) FROM (SELECT DISTINCT * FROM t) s", "*"),
            ("SELECT max(a) FROM (SELECT * FROM t ORDER BY 2 LIMIT 3) s", "*"),
            ("SELECT max(x) FROM (SELECT * FROM t) s(x)", "*"),
        ] {
            let mut tree = tree(sql);
            let table_refs = TableRefs::assign_names(&mut tree, &catalog).unwrap();
            name_columns(&table_refs, &mut tree);
            let items = tree.selects().nth(1).unwrap().items.iter();
            let name = |item: &Expr| if item.has(Expr::is_star) { "*".to_owned() } else { item.item_name().to_owned() };
            assert_eq!(items.map(name).collect::<Vec<_>>().join(" "), expected, "{sql}");
        }
    }
}
