//! Rewrites a view for the new name of a table or column, so that it keeps its result.

use raftduck_model::Table;
use raftduck_model::catalog::{
    Catalog, Incremental, ObjectKind, ObjectName, QualifiedName, Refresh, SearchPath, View, input_name,
};
use raftduck_model::ident::quote;

use crate::ast::{Expr, ExprKind, Matching, Query, TableKind, TableRef, Visit};
use crate::materialized::POSITION;
use crate::node::rename_table;
use crate::resolve::{Dialect, view_path};
use crate::tree::Tree;

/// Stands for the table until the tree is printed.
const PLACEHOLDER: &str = "renamed_5d1c0a7e9b3f4c62";

#[derive(Clone, Copy)]
pub enum Rename<'a> {
    Table { to: &'a QualifiedName },
    Column { from: &'a str, to: &'a str },
}

/// The view with this name after the rename. None if that does not concern it.
pub fn follow<D: Dialect>(
    (name, view): (&QualifiedName, &View),
    table: &Table,
    rename: Rename<'_>,
    catalog: &Catalog,
    dialect: &D,
) -> Result<Option<View>, D::Error> {
    let Ok(mut tree) = Tree::parse(&dialect.parse(&view.sql)?) else { return Ok(None) };
    let (source, path) = (table.qualified_name(), view_path(&name.schema, &view.path, &SearchPath::default()));
    let clauses = Vec::from_iter(tree.queries().flat_map(Query::with_clauses).map(|clause| clause.name.clone()));
    let is_it = |node: &TableRef| {
        let TableKind::Base(base) = &node.kind else { return false };
        let schema = Some(base.schema.clone()).filter(|schema| !schema.is_empty());
        (schema.is_some() || !clauses.iter().any(|clause| node.is_table(clause)))
            && (base.at.is_none() || matches!(rename, Rename::Table { .. }))
            && catalog.resolve(ObjectKind::Table, &ObjectName { schema, name: base.name.clone() }, &path) == source
    };
    let relation = match rename {
        _ if !tree.relations().any(is_it) => None,
        Rename::Table { to } => Some(to.sql()),
        Rename::Column { from, to } => match named_columns(&tree, table, &is_it) {
            Some(names) if names.iter().any(|name| name.eq_ignore_ascii_case(from)) || has_name(&tree, to) => {
                Some(renaming(names, from, to, &source.sql()))
            }
            Some(_) => None,
            None => Some(format!("(SELECT * RENAME ({} AS {}) FROM {})", quote(to), quote(from), source.sql())),
        },
    };
    let mut new = view.clone();
    if let Some(relation) = relation {
        tree.visit_relations(|node| {
            if is_it(node) {
                rename_table(node, PLACEHOLDER);
            }
        });
        tree.visit_exprs(|node| without_schema(node, &source));
        (new.sql, new.original) = (dialect.unparse(&tree.to_json())?.replace(PLACEHOLDER, &relation), None);
    }
    if let Some(materialization) = &mut new.materialization
        && let Refresh::Incremental(incremental) = &mut materialization.refresh
    {
        let places = incremental.inputs().enumerate().filter(|(_, (name, _))| **name == source);
        for place in Vec::from_iter(places.map(|(place, _)| place)) {
            follow_incremental(incremental, &materialization.key, place, rename);
        }
    }
    Ok((new != *view).then_some(new))
}

/// The columns of the table that a query may read. None if it may read some without naming them.
fn named_columns<'t>(tree: &Tree, table: &'t Table, is_it: &dyn Fn(&TableRef) -> bool) -> Option<Vec<&'t str>> {
    let is_row = |alias: &str| tree.has(|node| node.column_name().eq_ignore_ascii_case(alias));
    let reads_all = |node: &TableRef| match &node.kind {
        TableKind::Join(join) => join.matching == Matching::Natural,
        TableKind::Pivot(_) | TableKind::Show(_) => true,
        _ => is_it(node) && (!node.column_aliases().is_empty() || is_row(node.exposed_name())),
    };
    let columns = table.columns.iter().map(|column| column.name.as_str());
    (!tree.has(Expr::is_nameless) && !tree.relations().any(reads_all))
        .then(|| columns.filter(|column| has_name(tree, column)).collect())
}

/// Whether a query has a name that a column may give its meaning to.
fn has_name(tree: &Tree, name: &str) -> bool {
    let using = tree.relations().filter_map(TableRef::as_join).flat_map(|join| &join.using);
    tree.exprs().flat_map(Expr::possible_columns).chain(using).any(|own| own.eq_ignore_ascii_case(name))
}

/// A subquery that has these columns of a relation under their old names, and no others.
fn renaming(columns: Vec<&str>, from: &str, to: &str, relation: &str) -> String {
    let item = |name: &str| match name.eq_ignore_ascii_case(from) {
        true => format!("{} AS {}", quote(to), quote(name)),
        false => quote(name).into_owned(),
    };
    let items =
        if columns.is_empty() { "1".to_owned() } else { Vec::from_iter(columns.into_iter().map(item)).join(", ") };
    format!("(SELECT {items} FROM {relation})")
}

/// Makes `schema.table.column` a name for the table's alias.
fn without_schema(node: &mut Expr, table: &QualifiedName) {
    if let ExprKind::Column(column) = &mut node.kind
        && matches!(column.names.as_slice(), [schema, name, _, ..] if QualifiedName::new(schema.as_str(), name) == *table)
    {
        column.names.remove(0);
    }
}

/// Follows the rename in one of [`Incremental::inputs`].
fn follow_incremental(view: &mut Incremental, key: &str, place: usize, rename: Rename<'_>) {
    let (table, columns) = match place.checked_sub(1).and_then(|index| view.joined.get_mut(index)) {
        Some(joined) => (&mut joined.name, &mut joined.columns),
        None => (&mut view.source, &mut view.columns),
    };
    let (from, to) = match rename {
        Rename::Table { to } => return table.clone_from(to),
        Rename::Column { from, to } => (from, to),
    };
    let old = Vec::from_iter(columns.iter().map(|(name, _)| name.clone()));
    let expired = view.history.iter_mut().flat_map(|history| &mut history.deleting).map(|it| &mut it.column);
    let names = columns.iter_mut().map(|(name, _)| name).chain(expired);
    names.filter(|name| name.eq_ignore_ascii_case(from)).for_each(|name| to.clone_into(name));
    if !old.iter().any(|name| name.eq_ignore_ascii_case(from)) {
        return;
    }
    let (input, mut columns) = (input_name(key, place), Vec::from_iter(old.iter().map(String::as_str)));
    view.partial = view.partial.replace(&input, &renaming(columns.clone(), from, to, &input));
    columns.extend(POSITION.into_iter().filter(|_| place == 0));
    let probed = renaming(columns, from, to, &input);
    for probe in view.joined.iter_mut().filter_map(|joined| joined.probe.as_mut()) {
        *probe = probe.replace(&input, &probed);
    }
}
