//! The sizes of tables in system tables. A size tells of all rows, so only callers who may read these get it.

use std::collections::HashMap;

use raftduck_model::access::{Privileges, Rights, RowTest, Securable};
use raftduck_model::catalog::{Catalog, MaterializedView, QualifiedName, Storage};
use raftduck_model::{Table, TableId};
use serde_json::{Value, json};

use super::listing::oid;
use crate::Execution;
use crate::remote::size::usage::{self, Usage};

/// A table or a materialized view.
struct Relation<'a> {
    id: u64,
    name: QualifiedName,
    /// The tables that have its rows. None if the caller may not know their sizes.
    tables: Option<Vec<&'a Table>>,
    /// The table that a refresh is filling. It takes space, but its rows are not yet the view's.
    next: Option<TableId>,
}

impl Relation<'_> {
    fn row(&self, known: &HashMap<TableId, Usage>) -> Value {
        let sum = |field: &dyn Fn(TableId, &Usage) -> u64| -> Option<u64> {
            self.tables.as_ref()?.iter().map(|table| Some(field(table.id, known.get(&table.id)?))).sum()
        };
        let schema = if self.name.schema.is_temporary() { "temp" } else { &*self.name.schema };
        json!({
            "table_id": self.id, "schema_name": schema, "table_name": self.name.name,
            "rows": sum(&|table, usage| if Some(table) == self.next { 0 } else { usage.rows }),
            "table_bytes": sum(&|_, usage| usage.table_bytes),
            "history_bytes": sum(&|_, usage| usage.history_bytes),
            "index_bytes": sum(&|_, usage| usage.index_bytes),
            "total_bytes": sum(&|_, usage| usage.table_bytes + usage.history_bytes + usage.index_bytes),
            "all_replicas_bytes": sum(&|_, usage| usage.all_replicas_bytes),
            "moved_bytes": sum(&|_, usage| usage.moved_bytes),
        })
    }
}

/// The rows of `raftduck.table_sizes`, of which the statement reads the columns of `read`.
pub(super) async fn rows(work: Execution<'_>, read: &Table) -> Vec<Value> {
    let (view, rights) = (work.control.view(), work.asked.call.bearer.rights());
    let visible = work.asked.call.visible_catalog(&view.meta);
    let tables = visible.tables.values().map(|table| {
        let name = table.qualified_name();
        let tables = may_read(&visible, &rights, &name).then(|| vec![table]);
        Relation { id: table.id.0.into(), name, tables, next: None }
    });
    let mut relations = Vec::from_iter(tables);
    relations.extend(visible.materialized_views().map(|stored| materialized(&view.meta, &rights, stored)));
    let measured = Vec::from_iter(relations.iter().filter_map(|relation| relation.tables.as_ref()).flatten().copied());
    let rows_only = !read.columns.iter().any(|column| column.name.ends_with("_bytes"));
    let known = usage::of(work, &measured, rows_only).await;
    relations.iter().map(|relation| relation.row(&known)).collect()
}

/// The values of `estimated_size`. No store is asked unless that is a column of `read`.
pub(super) async fn row_counts(work: Execution<'_>, visible: &Catalog, read: &Table) -> HashMap<TableId, u64> {
    if read.column("estimated_size").is_none() {
        return HashMap::new();
    }
    let rights = work.asked.call.bearer.rights();
    let tables =
        Vec::from_iter(visible.tables.values().filter(|table| may_read(visible, &rights, &table.qualified_name())));
    usage::of(work, &tables, true).await.into_iter().map(|(table, usage)| (table, usage.rows)).collect()
}

/// `catalog` is the whole one, since no caller sees a view's tables.
fn materialized<'a>(catalog: &'a Catalog, rights: &Rights, view: MaterializedView<'_>) -> Relation<'a> {
    let all = [Storage::Rows, Storage::NextRows, Storage::Segments, Storage::History];
    let tables = Vec::from_iter(all.into_iter().filter_map(|storage| catalog.storage(view, storage)));
    // It was computed from all rows, also from those that a policy hides from the caller.
    let has_lost_policies = |table: &&Table| table.lineage.as_ref().is_some_and(|lineage| lineage.has_lost_policies);
    let is_guarded = catalog.access.has_policies() || tables.iter().any(has_lost_policies);
    let is_shown = may_read(catalog, rights, &view.object.name) && (rights.bypasses_policies || !is_guarded);
    let next = catalog.storage(view, Storage::NextRows).map(|table| table.id);
    Relation { id: oid(view.object), name: view.object.name.clone(), tables: is_shown.then_some(tables), next }
}

/// Whether the caller may read all rows and columns of a relation that they see.
pub(super) fn may_read(catalog: &Catalog, rights: &Rights, name: &QualifiedName) -> bool {
    let on = Securable::relation(name);
    name.schema.is_temporary()
        || catalog.access.check(rights, &on, Privileges::SELECT).is_ok()
            && catalog.access.condition(rights, &on, &[RowTest::SELECT]).is_none()
}
