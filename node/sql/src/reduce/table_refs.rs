//! Gives each table reference in a statement its own name. If a statement reads a table twice, it may need different
//! rows each time.

use std::collections::{BTreeMap, BTreeSet};

use raftduck_model::ColumnType;
use raftduck_model::ids::TableId;
use raftduck_model::meta::Meta;
use raftduck_model::table::Table;

use crate::ast::{Expr, ExprKind, NodeMut, Query, TableKind, TableRef, Visit};
use crate::node::rename_table;
use crate::tree::{Tree, defines_alias};

/// The maximum number of columns of all references together. Each reference gets a copy of its table, and a name may be
/// searched among all of these columns. A thousand references to a table of 1,600 columns would take hundreds of MB.
const MAX_COLUMNS: usize = 1 << 16;

/// The table references of a statement. In the statement's tree, each of them has its own name.
#[derive(Clone)]
pub(super) struct TableRefs<'a> {
    catalog: &'a Meta,
    /// The tables by the lower-case names of their references. Their `name` is the reference's name.
    tables: BTreeMap<String, Table>,
    /// The names of those of `tables` that are not in the catalog, but computed and given to every store.
    given: BTreeSet<String>,
    /// The names of WITH clauses, in lower case.
    ctes: BTreeSet<String>,
    /// Further names that are in use, in lower case.
    taken: BTreeSet<String>,
    /// The number of columns in `tables`.
    columns: usize,
}

impl<'a> TableRefs<'a> {
    /// Renames the table references in the tree. The first reference to a table keeps the table's name. None if a name
    /// could be ambiguous, or if the tables have too many columns.
    pub(crate) fn assign_names(tree: &mut Tree, catalog: &'a Meta) -> Option<Self> {
        leave_out_schema(tree, catalog);
        let ctes = clause_names_in(tree).into_iter().collect();
        let (given, taken) = Default::default();
        let mut table_refs = Self { catalog, tables: BTreeMap::new(), given, ctes, taken, columns: 0 };
        table_refs.visit(tree.roots_mut()).then_some(table_refs)
    }

    /// The table to which a reference refers, with the reference's name.
    pub(crate) fn table(&self, name: &str) -> Option<&Table> {
        self.tables.get(&name.to_ascii_lowercase())
    }

    /// The same for a relation in a FROM clause, if it is a table.
    pub(crate) fn table_of(&self, relation: &TableRef) -> Option<&Table> {
        self.table(relation.table_name()?)
    }

    pub(crate) fn catalog_name(&self, name: &str) -> Option<&'a str> {
        let id = self.table(name)?.id;
        self.catalog.tables.get(&id).map(|table| table.name.as_str())
    }

    /// The tables of the catalog that a part of the tree reads.
    pub(crate) fn read(&self, value: &impl Visit) -> Vec<Table> {
        let ids: BTreeSet<_> = table_names_in(value).iter().filter_map(|name| Some(self.table(name)?.id)).collect();
        ids.into_iter().filter_map(|id| self.catalog.tables.get(&id).cloned()).collect()
    }

    /// Lets queries refer to a table that is computed and given to every store. Returns its name.
    pub(crate) fn add_given(&mut self, table: Table) -> String {
        let name = table.name.clone();
        self.given.insert(name.to_ascii_lowercase());
        self.tables.insert(name.to_ascii_lowercase(), Table { id: TableId(0), ..table });
        name
    }

    /// Whether a reference is to a table of [`Self::add_given`].
    pub(crate) fn is_given(&self, name: &str) -> bool {
        self.given.contains(&name.to_ascii_lowercase())
    }

    /// The tables of [`Self::add_given`] that a part of the tree reads.
    pub(crate) fn given_in(&self, value: &impl Visit) -> Vec<Table> {
        let names: BTreeSet<String> = table_names_in(value).into_iter().collect();
        names.intersection(&self.given).filter_map(|name| self.table(name).cloned()).collect()
    }

    /// Whether the statement reads a table only through these references, whose names are in lower case.
    pub(crate) fn is_read_only_at(&self, table: TableId, table_refs: &[String]) -> bool {
        self.tables.iter().all(|(name, other)| other.id != table || table_refs.contains(name))
    }

    /// A name that is not used in the statement or the catalog: the given one, with a number if necessary.
    pub(crate) fn unused_name(&self, name: &str) -> String {
        let is_free = |name: &String| {
            let lower = name.to_ascii_lowercase();
            self.catalog.table(name).is_none() && !self.ctes.contains(&lower) && !self.taken.contains(&lower)
        };
        let numbered = (2..).map(|number| format!("{name}_{number}"));
        std::iter::once(name.to_owned()).chain(numbered).find(is_free).unwrap_or_default()
    }

    /// Reserves a name, so that [`Self::unused_name`] no longer returns it.
    pub(crate) fn reserve_name(&mut self, name: &str) {
        self.taken.insert(name.to_ascii_lowercase());
    }

    /// Renames the tables in a part of the tree to their names on the stores. Tables that stores get as input have
    /// their names in `given`, by the reference's name in lower case. All others have their names in the catalog.
    pub(crate) fn for_stores(&self, value: &mut impl Visit, given: &BTreeMap<String, String>) {
        rename(value, &|name| {
            given.get(&name.to_ascii_lowercase()).cloned().or_else(|| self.catalog_name(name).map(str::to_owned))
        });
    }

    /// Renames the references in a part of the tree. Returns false if [`Self::assign_names`] has no result.
    fn visit(&mut self, nodes: Vec<NodeMut<'_>>) -> bool {
        nodes.into_iter().all(|node| match node {
            NodeMut::Table(TableRef { kind: TableKind::Show(_) | TableKind::Pivot(_), .. }) => false,
            NodeMut::Table(table) if table.as_base().is_some() => self.rename_reference(table),
            NodeMut::Query(Query::Select(query)) if has_equal_names(&query.from) => false,
            // `main.t.a`: a renamed reference has no schema.
            NodeMut::Expr(expr) if table_in_main(expr).is_some() => false,
            node => self.visit(node.into_children()),
        })
    }

    fn rename_reference(&mut self, node: &mut TableRef) -> bool {
        let Some(written) = node.table_name() else { return false };
        let (lower, table) = (written.to_ascii_lowercase(), self.catalog.table(written));
        if self.ctes.contains(&lower) {
            return table.is_none();
        }
        let Some(table) = table else { return false };
        self.columns += table.columns.len();
        if self.columns > MAX_COLUMNS {
            return false;
        }
        let name = if self.tables.contains_key(&lower) { self.unused_name(written) } else { table.name.clone() };
        self.reserve_name(&name);
        self.tables.insert(name.to_ascii_lowercase(), Table { name: name.clone(), ..table.clone() });
        rename_table(node, &name);
        true
    }
}

/// Whether a FROM clause has two relations of the same name. DuckDB accepts `t JOIN t AS t USING (a)`, since only the
/// first of them is also `main.t`. Renaming tables would make such names ambiguous.
fn has_equal_names(from: &TableRef) -> bool {
    let (mut left, mut names) = (vec![from], BTreeSet::new());
    while let Some(node) = left.pop() {
        if let Some(join) = node.as_join() {
            left.extend(join.sides());
            continue;
        }
        let name = node.exposed_name().to_ascii_lowercase();
        if !name.is_empty() && !names.insert(name) {
            return true;
        }
    }
    false
}

/// The table with which a column is qualified, if that is qualified with `main`.
fn table_in_main(reference: &Expr) -> Option<&str> {
    match reference.column_names() {
        [schema, table, _, ..] if schema.eq_ignore_ascii_case("main") => Some(table),
        _ => None,
    }
}

/// Replaces `main.t.a`, which some tools write for every column, with `t.a`. References get new names after this, which
/// do not exist in the schema `main`.
fn leave_out_schema(tree: &mut Tree, catalog: &Meta) {
    if !may_leave_out_schema(tree, catalog) {
        return;
    }
    tree.visit_exprs(|node| {
        if table_in_main(node).is_some()
            && let ExprKind::Column(column) = &mut node.kind
        {
            column.names.remove(0);
        }
    });
}

/// Whether there are such names, and neither they nor their shortened forms could have another meaning.
fn may_leave_out_schema(tree: &Tree, catalog: &Meta) -> bool {
    let named: BTreeSet<&str> = tree.exprs().filter_map(table_in_main).collect();
    // The fields of a STRUCT follow its name.
    let is_struct = |name: &str| {
        let mut columns = catalog.tables.values().filter_map(|table| table.column(name));
        columns.any(|(_, column)| matches!(column.kind, ColumnType::Struct(_) | ColumnType::Map(..) | ColumnType::Json))
    };
    let is_clear = |name: &str| !defines_alias(tree, name) && !is_struct(name);
    // A result column without an alias is named after its whole expression.
    let is_shown = |item: &Expr| {
        let is_named = !item.alias.is_empty() || item.is_column();
        !is_named && item.has(|node| table_in_main(node).is_some())
    };
    !named.is_empty()
        && named.iter().all(|name| catalog.table(name).is_some() && is_clear(name))
        && catalog.table("main").is_none()
        && is_clear("main")
        && !tree.queries().flat_map(Query::items).any(is_shown)
}

/// The names of all WITH clauses in a statement, in lower case.
pub(super) fn clause_names_in(tree: &Tree) -> Vec<String> {
    tree.queries().flat_map(Query::with_clauses).map(|clause| clause.name.to_ascii_lowercase()).collect()
}

/// The names of all tables in a part of the tree, in lower case.
pub(super) fn table_names_in(value: &impl Visit) -> Vec<String> {
    value.relations().filter_map(TableRef::table_name).map(str::to_ascii_lowercase).collect()
}

/// Renames the tables for which `named` returns a name. The old name becomes their alias, so that the rest of the
/// statement still finds them.
pub(super) fn rename(value: &mut impl Visit, named: &dyn Fn(&str) -> Option<String>) {
    value.visit_relations(|node| {
        if let Some(name) = node.table_name().and_then(named) {
            rename_table(node, &name);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testkit::{catalog, tree};

    #[test]
    fn references_to_very_wide_tables_are_limited() {
        let mut catalog = catalog();
        for table in catalog.tables.values_mut().filter(|table| table.name == "t") {
            let column = table.columns[1].clone();
            table.columns.resize(MAX_COLUMNS, column);
        }
        for (sql, expected) in [("FROM t SELECT b", true), ("SELECT t.*, c FROM t JOIN u USING (k)", false)] {
            assert_eq!(TableRefs::assign_names(&mut tree(sql), &catalog).is_some(), expected, "{sql}");
        }
    }
}
