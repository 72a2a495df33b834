//! Gives each table reference in a statement its own name. If a statement reads a table twice, it may need different
//! rows each time.

use std::collections::{BTreeMap, BTreeSet};

use raftduck_model::ColumnType;
use raftduck_model::ids::TableId;
use raftduck_model::meta::Meta;
use raftduck_model::table::Table;
use serde_json::Value;

use crate::node::rename_table;
use crate::tree::{Tree, alias, defines_alias, list, nodes, set, text, visit_mut, with_clauses};

/// The maximum number of columns of all references together. Each reference gets a copy of its table, and a name may be
/// searched among all of these columns. A thousand references to a table of 1,600 columns would take hundreds of MB.
const MAX_COLUMNS: usize = 1 << 16;

/// The table references of a statement. In the statement's tree, each of them has its own name.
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
        leave_out_schema(&mut tree.0, catalog);
        let ctes = clause_names_in(&tree.0).into_iter().collect();
        let (given, taken) = Default::default();
        let mut table_refs = Self { catalog, tables: BTreeMap::new(), given, ctes, taken, columns: 0 };
        table_refs.visit(&mut tree.0).then_some(table_refs)
    }

    /// The table to which a reference refers, with the reference's name.
    pub(crate) fn table(&self, name: &str) -> Option<&Table> {
        self.tables.get(&name.to_ascii_lowercase())
    }

    pub(crate) fn catalog_name(&self, name: &str) -> Option<&'a str> {
        let id = self.table(name)?.id;
        self.catalog.tables.get(&id).map(|table| table.name.as_str())
    }

    /// The tables of the catalog that a part of the tree reads.
    pub(crate) fn read(&self, value: &Value) -> Vec<Table> {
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
    pub(crate) fn given_in(&self, value: &Value) -> Vec<Table> {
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
    pub(crate) fn for_stores(&self, value: &mut Value, given: &BTreeMap<String, String>) {
        rename(value, &|name| {
            given.get(&name.to_ascii_lowercase()).cloned().or_else(|| self.catalog_name(name).map(str::to_owned))
        });
    }

    /// Renames the references in a part of the tree. Returns false if [`Self::assign_names`] has no result.
    fn visit(&mut self, value: &mut Value) -> bool {
        match text(value, "type") {
            "SHOW_REF" | "PIVOT" => return false,
            "BASE_TABLE" => return self.rename_reference(value),
            "SELECT_NODE" if has_equal_names(&value["from_table"]) => return false,
            _ => {}
        }
        // `main.t.a`: a renamed reference has no schema.
        if table_in_main(value).is_some() {
            return false;
        }
        match value {
            Value::Array(items) => items.iter_mut().all(|item| self.visit(item)),
            Value::Object(fields) => fields.values_mut().all(|field| self.visit(field)),
            _ => true,
        }
    }

    fn rename_reference(&mut self, node: &mut Value) -> bool {
        let written = text(node, "table_name").to_owned();
        let (lower, table) = (written.to_ascii_lowercase(), self.catalog.table(&written));
        if self.ctes.contains(&lower) {
            return table.is_none();
        }
        let Some(table) = table else { return false };
        self.columns += table.columns.len();
        if self.columns > MAX_COLUMNS {
            return false;
        }
        let name = if self.tables.contains_key(&lower) { self.unused_name(&written) } else { table.name.clone() };
        self.reserve_name(&name);
        self.tables.insert(name.to_ascii_lowercase(), Table { name: name.clone(), ..table.clone() });
        rename_table(node, &name);
        true
    }
}

/// Whether a FROM clause has two relations of the same name. DuckDB accepts `t JOIN t AS t USING (a)`, since only the
/// first of them is also `main.t`. Renaming tables would make such names ambiguous.
fn has_equal_names(from: &Value) -> bool {
    let (mut left, mut names) = (vec![from], BTreeSet::new());
    while let Some(node) = left.pop() {
        if text(node, "type") == "JOIN" {
            left.extend([&node["left"], &node["right"]]);
            continue;
        }
        let name = alias(node, text(node, "table_name"));
        if !name.is_empty() && !names.insert(name) {
            return true;
        }
    }
    false
}

/// The table with which a column is qualified, if that is qualified with `main`.
fn table_in_main(reference: &Value) -> Option<&str> {
    match list(reference, "column_names") {
        [Value::String(schema), Value::String(table), _, ..] if schema.eq_ignore_ascii_case("main") => Some(table),
        _ => None,
    }
}

/// Replaces `main.t.a`, which some tools write for every column, with `t.a`. References get new names after this, which
/// do not exist in the schema `main`.
fn leave_out_schema(tree: &mut Value, catalog: &Meta) {
    if !may_leave_out_schema(tree, catalog) {
        return;
    }
    visit_mut(tree, &mut |node| {
        if table_in_main(node).is_some() {
            let own = list(node, "column_names").get(1..).unwrap_or_default().to_vec();
            set(node, "column_names", own);
        }
    });
}

/// Whether there are such names, and neither they nor their shortened forms could have another meaning.
fn may_leave_out_schema(tree: &Value, catalog: &Meta) -> bool {
    let named: BTreeSet<&str> = nodes(tree).filter_map(table_in_main).collect();
    // The fields of a STRUCT follow its name.
    let is_struct = |name: &str| {
        let mut columns = catalog.tables.values().filter_map(|table| table.column(name));
        columns.any(|(_, column)| matches!(column.kind, ColumnType::Struct(_)))
    };
    let is_clear = |name: &str| !defines_alias(tree, name) && !is_struct(name);
    // A result column without an alias is named after its whole expression.
    let is_shown = |item: &Value| {
        let is_named = !text(item, "alias").is_empty() || text(item, "class") == "COLUMN_REF";
        !is_named && nodes(item).any(|node| table_in_main(node).is_some())
    };
    !named.is_empty()
        && named.iter().all(|name| catalog.table(name).is_some() && is_clear(name))
        && catalog.table("main").is_none()
        && is_clear("main")
        && !nodes(tree).any(|query| list(query, "select_list").iter().any(is_shown))
}

/// The names of all WITH clauses in a part of the tree, in lower case.
pub(super) fn clause_names_in(value: &Value) -> Vec<String> {
    nodes(value).flat_map(with_clauses).map(|clause| text(clause, "key").to_ascii_lowercase()).collect()
}

/// The names of all tables in a part of the tree, in lower case.
pub(super) fn table_names_in(value: &Value) -> Vec<String> {
    let tables = nodes(value).filter(|node| text(node, "type") == "BASE_TABLE");
    tables.map(|table| text(table, "table_name").to_ascii_lowercase()).collect()
}

/// Renames the tables for which `named` returns a name. The old name becomes their alias, so that the rest of the
/// statement still finds them.
pub(super) fn rename(value: &mut Value, named: &dyn Fn(&str) -> Option<String>) {
    visit_mut(value, &mut |node| {
        if text(node, "type") == "BASE_TABLE"
            && let Some(name) = named(text(node, "table_name"))
        {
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
