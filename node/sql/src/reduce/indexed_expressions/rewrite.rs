//! Replaces a query's indexed expressions with columns that a store adds to their tables.
//!
//! Such a column is passed on through the subqueries of views and policies, and left out of every star. Wherever it could
//! be noticed otherwise, the expression stays.

use std::collections::BTreeSet;

use raftduck_model::ident::mentions;
use raftduck_model::indexed_expression::{
    ExtendedTable, IndexedExpression, IndexedTable, RewrittenQuery, Step, Translate,
};
use raftduck_model::{Table, json_depth};

use super::steps::{may_have_indexed_expression, steps_of};
use crate::ast::{
    Expr, ExprKind, GroupMode, JoinKind, Matching, NoTable, NodeMut, Query, Select, TableKind, TableRef, Visit,
};
use crate::node::{reference, rename_table, select, statement};
use crate::reduce::inline::inline;
use crate::reduce::table_refs::clause_names_in;
use crate::tree::Tree;

/// The names of the added tables and columns begin with it.
const MARK: &str = "_indexed_";
/// DuckDB's names for subqueries without an alias begin with it.
const UNNAMED: &str = "unnamed_subquery";
/// Each added table is a view that a store has to create.
const MAX_TABLES: usize = 8;
/// The recursion goes as deep as the tree's JSON.
const MAX_DEPTH: usize = 200;

/// None if the query has none of the expressions.
pub fn read_indexed_expressions(
    sql: &str,
    tables: &[IndexedTable<'_>],
    parse: Translate<'_>,
    unparse: Translate<'_>,
) -> Option<RewrittenQuery> {
    let has_mark = |table: &Table| table.columns.iter().any(|column| mentions(&column.name, MARK));
    if !may_have_indexed_expression(sql) || mentions(sql, MARK) || tables.iter().any(|(table, _)| has_mark(table)) {
        return None;
    }
    let mut tree = Tree::parse(&parse(sql).filter(|json| json_depth(json) <= MAX_DEPTH)?).ok()?;
    inline(&mut tree);
    // The ORDER BY of a UNION has to repeat an item of its parts.
    let sorts_by_expression = |query: &Query| query.modifiers().has(|it| it.as_call().is_some() || it.is_json_path());
    if tree.queries().any(|query| query.as_select().is_none() && sorts_by_expression(query)) {
        return None;
    }
    let (mut original, clauses) = (tree.clone(), clause_names_in(&tree));
    // The added table has the name only as an alias, which `schema.table.column` does not find.
    let qualified = original.exprs().filter_map(|value| value.column_names().split_last()?.1.get(1..)).flatten();
    let taken = BTreeSet::from_iter(clauses.iter().chain(qualified).map(|name| name.to_ascii_lowercase()));
    let is_read = |table: &Table| !taken.contains(&table.name.to_ascii_lowercase());
    let mut rewriter = Rewriter { tables: tables.iter().filter(|(it, _)| is_read(it)).collect(), added: Vec::new() };
    tree.visit_selects(|query| rewriter.rewrite(query));
    if rewriter.added.is_empty() {
        return None;
    }
    keep_names(&mut original, &mut tree, unparse)?;
    let tables = rewriter.added.into_iter().map(|(extended, _)| extended).collect();
    Some(RewrittenQuery { sql: unparse(&tree.to_json())?, tables })
}

struct Rewriter<'a> {
    tables: Vec<&'a IndexedTable<'a>>,
    /// One for each reference to a table that has got a column, with the place of that table.
    added: Vec<(ExtendedTable, usize)>,
}

/// What has been replaced: the names of columns, each with the steps from it.
type Replaced = Vec<(String, Vec<Step>)>;

impl Rewriter<'_> {
    fn rewrite(&mut self, query: &mut Select) {
        let mut condition = query.where_clause.clone();
        self.replace(query, condition.roots_mut(), &mut Vec::new());
        query.where_clause = condition;

        let Select { items, group_by, having, qualify, modifiers, .. } = &*query;
        let (mut new, mut replaced) = (select(items.clone(), TableRef::new(NoTable::default())), Vec::new());
        (new.group_by, new.having, new.qualify) = (group_by.clone(), having.clone(), qualify.clone());
        new.modifiers.clone_from(modifiers);
        self.replace(query, new.roots_mut(), &mut replaced);
        if replaced.is_empty() || !means_the_same(query, &new, &replaced) {
            return;
        }
        for (item, new) in query.items.iter_mut().zip(new.items).filter(|(item, _)| !item.is_star()) {
            *item = new;
        }
        (query.group_by, query.having, query.qualify) = (new.group_by, new.having, new.qualify);
        query.modifiers = new.modifiers;
    }

    /// `left` are copies of the query's expressions. Subqueries have their own turns.
    fn replace(&mut self, query: &mut Select, mut left: Vec<NodeMut<'_>>, replaced: &mut Replaced) {
        while let Some(node) = left.pop() {
            let NodeMut::Expr(value) = node else { continue };
            let found = steps_of(value).filter(|(_, steps)| !steps.is_empty()).and_then(|(column, steps)| {
                Some((self.provide(query, column.column_names(), &steps)?, column.column_name().to_owned(), steps))
            });
            if let Some((name, column, steps)) = found {
                value.kind = reference(&name).kind;
                replaced.push((column, steps));
            } else if value.is_json_path() || !matches!(value.kind, ExprKind::Lambda(_)) {
                left.extend(NodeMut::Expr(value).into_children());
            }
        }
    }

    /// Gives the query's FROM clause a column with the value of these steps from another, and returns its name.
    fn provide(&mut self, query: &mut Select, column: &[String], steps: &[Step]) -> Option<String> {
        let (of, column) = match column {
            [column] => (None, column),
            [of, column] => (Some(of), column),
            _ => return None,
        };
        let used_whole = used_whole(query)?;
        let mut relations = visible_relations(&mut query.from, column)?;
        relations.retain(|it| of.is_none_or(|of| of.eq_ignore_ascii_case(it.exposed_name())));
        relations.retain(|it| it.column_aliases().is_empty() && it.sample.is_none() && !is_among(it, &used_whole));
        let (name, of) = relations
            .into_iter()
            .find_map(|it| Some((self.extend(it, column, steps)?, it.exposed_name().to_owned())))?;
        for item in &mut query.items {
            if let ExprKind::Star(star) = &mut item.kind
                && (star.relation.is_empty() || star.relation.eq_ignore_ascii_case(&of))
                && !star.exclude.contains(&name)
            {
                star.exclude.push(name.clone());
            }
        }
        Some(name)
    }

    /// The same for one relation.
    fn extend(&mut self, relation: &mut TableRef, column: &str, steps: &[Step]) -> Option<String> {
        if let TableKind::Subquery(derived) = &mut relation.kind {
            let Query::Select(query) = &mut derived.statement.query else { return None };
            let source = source_of(query, column)?;
            let name = self.provide(query, &source, steps)?;
            if query.items.iter().all(|item| item.alias != name) {
                query.items.push(reference(&name).named(&name));
            }
            return Some(name);
        }
        let known = self.added.iter().position(|(it, _)| relation.is_table(&it.table.name));
        let place = known.map(|known| self.added[known].1);
        let place = place.or_else(|| self.tables.iter().position(|(table, _)| relation.is_table(&table.name)))?;
        let (table, indexed) = self.tables[place];
        let expression = IndexedExpression::new(table, table.column(column)?.0, steps.to_vec())?;
        let number = known.unwrap_or(self.added.len());
        if !indexed.contains(&expression) || number == MAX_TABLES {
            return None;
        }
        if known.is_none() {
            let table = Table { name: format!("{MARK}{number}"), ..(*table).clone() };
            rename_table(relation, &table.name);
            self.added.push((ExtendedTable { table, columns: Vec::new() }, place));
        }
        let columns = &mut self.added[number].0.columns;
        let position = columns.iter().position(|(_, own)| *own == expression).unwrap_or(columns.len());
        let name = format!("{MARK}{number}_{position}");
        columns.extend((position == columns.len()).then(|| (name.clone(), expression)));
        Some(name)
    }
}

/// Whether the clauses after a query's WHERE mean the same in `new`.
fn means_the_same(query: &Select, new: &Select, replaced: &Replaced) -> bool {
    let is_source = |name: &str| replaced.iter().any(|(column, _)| column.eq_ignore_ascii_case(name));
    // Some clauses prefer an alias to a column.
    if query.items.iter().any(|item| is_source(&item.alias) && !item.alias.eq_ignore_ascii_case(item.column_name())) {
        return false;
    }
    // What is computed from a key of the groups has to stay so.
    let extends = |(_, steps): &(_, Vec<Step>)| replaced.iter().any(|(_, it)| it != steps && steps.starts_with(it));
    query.group_mode == GroupMode::Standard && query.group_by.is_empty()
        || query.group_sets.len() <= 1
            && !replaced.iter().any(extends)
            && !new.items.iter().any(Expr::is_star)
            && !new.has(|value| value.column_names().iter().any(|name| is_source(name)))
}

/// The names that may stand for all columns of a relation. None if the query reads columns by patterns or positions.
fn used_whole(query: &Select) -> Option<BTreeSet<String>> {
    let is_item = |value: &Expr| query.items.iter().any(|item| std::ptr::eq(item, value));
    let is_listed = |value: &Expr| is_item(value) && value.as_star().is_some_and(|star| !star.is_columns);
    // That is the star of ORDER BY ALL.
    let sorts_by_all = |value: &Expr| {
        query.modifiers.root_exprs().any(|key| std::ptr::eq(key, value))
            && value.as_star().is_some_and(|star| star.is_unmodified() && star.pattern.is_none())
    };
    let has_pattern = |value: &Expr| value.is_nameless() && !is_listed(value) && !sorts_by_all(value);
    // A star among the items can leave the added column out, if it is known which relation it means.
    let stars = query.exprs().filter_map(|value| {
        Some(&*value.as_star()?.relation).filter(|name| !is_item(value) || mentions(name, UNNAMED))
    });
    // A method, as in `t.to_json()`, has its row as a schema.
    let methods = query.exprs().filter_map(|value| Some(&*value.as_call()?.schema));
    let names = query.exprs().map(Expr::column_name).chain(stars).chain(methods);
    (!query.has_outside_subqueries(has_pattern)).then(|| names.map(str::to_ascii_lowercase).collect())
}

fn is_among(relation: &TableRef, names: &BTreeSet<String>) -> bool {
    match relation.exposed_name() {
        "" => names.iter().any(|name| name.starts_with(UNNAMED)),
        name => names.contains(&name.to_ascii_lowercase()),
    }
}

/// The relations whose columns a FROM clause returns. None if a join may merge their columns of this name.
fn visible_relations<'a>(from: &'a mut TableRef, column: &str) -> Option<Vec<&'a mut TableRef>> {
    if from.as_join().is_none() {
        return Some(vec![from]);
    }
    let (TableKind::Join(join), true) = (&mut from.kind, from.alias.is_empty()) else { return None };
    if join.matching == Matching::Natural || join.using.iter().any(|name| name.eq_ignore_ascii_case(column)) {
        return None;
    }
    let mut relations = visible_relations(&mut join.left, column)?;
    match join.kind {
        JoinKind::Semi | JoinKind::Anti => {}
        JoinKind::Inner | JoinKind::Left | JoinKind::Right | JoinKind::Full => {
            relations.extend(visible_relations(&mut join.right, column)?);
        }
        _ => return None,
    }
    Some(relations)
}

/// The column that a subquery returns under this name, if one more column would not change its rows.
fn source_of(query: &Select, name: &str) -> Option<Vec<String>> {
    if query.group_mode != GroupMode::Standard || !query.group_by.is_empty() || !query.modifiers.is_empty() {
        return None;
    }
    if let Some(star) = query.items.first()?.as_star() {
        let has_all = star.keeps_names()
            && star.qualified_exclude.is_empty()
            && star.exclude.iter().all(|column| column.starts_with(MARK))
            && (star.relation.is_empty() || star.relation.eq_ignore_ascii_case(query.from.exposed_name()));
        return (has_all && query.from.as_join().is_none()).then(|| vec![name.to_owned()]);
    }
    // DuckDB invents names for items without one and for duplicates, and these may take the place of another.
    let names = Vec::from_iter(query.items.iter().map(Expr::item_name).filter(|name| !name.starts_with(MARK)));
    let distinct = BTreeSet::from_iter(names.iter().map(|name| name.to_ascii_lowercase()));
    let is_clear = distinct.len() == names.len() && !distinct.contains("") && !query.items.has(Expr::is_unnest);
    let item = query.items.iter().find(|item| item.item_name().eq_ignore_ascii_case(name));
    item.filter(|_| is_clear).map(|item| item.column_names().to_vec())
}

/// An item without an alias is named by its text. So each that has changed gets its old text as an alias. None if that
/// alias could hide a column.
fn keep_names(original: &mut Tree, tree: &mut Tree, unparse: Translate<'_>) -> Option<()> {
    let columns = BTreeSet::from_iter(original.exprs().flat_map(Expr::column_names).map(|it| it.to_ascii_lowercase()));
    let mut old_items = Vec::new();
    original.visit_selects(|query| old_items.push(query.items.clone()));
    let (mut old_items, mut is_named) = (old_items.into_iter(), true);
    let text = |item: Expr| {
        let is_one_column = !item.has_outside_subqueries(Expr::is_star);
        let sql = unparse(&statement(select(vec![item], TableRef::new(NoTable::default()))).to_json())?;
        sql.strip_prefix("SELECT ").filter(|_| is_one_column).map(str::to_owned)
    };
    tree.visit_selects(|query| {
        for (item, old) in query.items.iter_mut().zip(old_items.next().unwrap_or_default()) {
            if item.alias.is_empty() && !item.is_star() && *item != old {
                item.alias = text(old).unwrap_or_default();
                is_named &= !item.alias.is_empty() && !columns.contains(&item.alias.to_ascii_lowercase());
            }
        }
    });
    is_named.then_some(())
}
