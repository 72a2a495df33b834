//! Maps tables of other schemas to names in the only schema that a catalog has.

use crate::ast::{ExprKind, NodeMut, TableKind, Visit};
use crate::node::rename_table;
use crate::tree::Tree;

impl Tree {
    /// Renames the tables of a schema to what `named` returns. If such a table has no alias in the statement, its old
    /// name becomes the alias. Tables for which `named` returns nothing stay as they are.
    pub fn flatten(&mut self, schema: &str, named: &dyn Fn(&str) -> Option<String>) {
        self.visit_mut(|node| match node {
            NodeMut::Table(relation) => {
                if let TableKind::Base(table) = &mut relation.kind
                    && table.schema.eq_ignore_ascii_case(schema)
                    && table.catalog.is_empty()
                    && let Some(full) = named(&table.name.to_ascii_lowercase())
                {
                    table.name.make_ascii_lowercase();
                    rename_table(relation, &full);
                }
            }
            NodeMut::Expr(expr) => {
                if let ExprKind::Column(column) = &mut expr.kind
                    && matches!(column.names.as_slice(), [first, _, _, ..] if first.eq_ignore_ascii_case(schema))
                {
                    column.names.remove(0);
                }
            }
            NodeMut::Query(_) => {}
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testkit::tree;

    #[test]
    fn a_table_of_the_schema_gets_a_name_of_its_own() {
        let mut tree = tree("SELECT raftduck.kv.key FROM Raftduck.KV, main.t, raftduck.no");
        tree.flatten("raftduck", &|name| (name == "kv").then(|| "raftduck.kv".to_owned()));
        let tables = tree.relations().filter_map(|node| Some((node.as_base()?, &*node.alias)));
        let tables: Vec<_> = tables.map(|(table, alias)| (&*table.name, &*table.schema, alias)).collect();
        assert_eq!(tables, [("raftduck.kv", "", "kv"), ("t", "main", ""), ("no", "raftduck", "")]);
        assert_eq!(tree.query().items()[0].column_names(), ["kv", "key"]);
    }
}
