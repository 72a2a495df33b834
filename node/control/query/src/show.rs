//! SHOW TABLES, SHOW CREATE TABLE and DESCRIBE, which are answered from the catalog alone.

use std::sync::Arc;

use arrow::array::{ArrayRef, StringArray};
use raftduck_cluster::view::ClusterView;
use raftduck_model::Table;
use raftduck_model::catalog::{ObjectKind, ObjectName, SchemaName};
use raftduck_model::meta::MetaError;
use raftduck_request::answer::{Answer, record_batch, string_array};
use raftduck_sql::dump;
use tokio::time::timeout_at;

use crate::error::internal;
use crate::select::coverage;
use crate::{Execution, StatementError};

/// SHOW TABLES, with DuckDB's columns.
pub fn tables(work: Execution<'_>, schema: Option<String>) -> Result<Answer, StatementError> {
    let view = work.control.view();
    let catalog = work.asked.call.visible_catalog(&view.meta);
    let searched = view.meta.candidates(&ObjectName { schema, name: String::new() }, &work.search_path());
    if let [only] = searched.as_slice()
        && !catalog.has_schema(&only.schema)
        && !only.schema.is_temporary()
    {
        return Err(MetaError::NoSuchSchema { name: only.schema.to_string() }.into());
    }
    let all =
        catalog.tables.values().map(Table::qualified_name).chain(catalog.views().map(|(view, _)| view.name.clone()));
    let mut names: Vec<String> =
        all.filter(|name| searched.iter().any(|place| place.schema == name.schema)).map(|name| name.name).collect();
    names.sort_unstable();
    answer(work, &view, vec![("name", string_array(names))])
}

pub fn create_table(work: Execution<'_>, name: &ObjectName) -> Result<Answer, StatementError> {
    let view = work.control.view();
    let catalog = work.asked.call.visible_catalog(&view.meta);
    let found = catalog.resolve(ObjectKind::Table, name, &work.search_path());
    let of_view = || {
        let (object, view) = catalog.views().find(|(object, _)| object.name == found)?;
        Some(dump::view_statement(object, view))
    };
    let sql = catalog.table_named(&found).map(|table| dump::table(table, &catalog)).or_else(of_view);
    let sql = sql.ok_or_else(|| MetaError::NoSuchTable { name: name.to_string() })?;
    answer(work, &view, vec![("sql", string_array([sql.trim_end()]))])
}

/// DESCRIBE, with DuckDB's columns. The column `key` marks the primary key, or else the partition key.
pub async fn describe(work: Execution<'_>, name: &ObjectName) -> Result<Answer, StatementError> {
    let view = work.control.view();
    let is_system = name.schema.as_deref().is_some_and(|schema| SchemaName::from(schema).is_system());
    let path = work.search_path();
    let is_listed = |table: &&Table| !is_system && view.meta.lists(&path, ObjectKind::Table, &table.qualified_name());
    let Some(table) = view.meta.find_table(name, &path).filter(is_listed) else {
        // A query has the columns of a view or a system table.
        let query = format!("DESCRIBE FROM {}", name.sql());
        let answer = timeout_at(work.asked.deadline, work.select(view.clone(), &query, None)).await;
        let answer = answer.map_err(|_| work.asked.timeout_error())?.map_err(|error| error.map_offset(|_| None))?;
        work.asked.record_plan(work.control, "catalog");
        return Ok(answer);
    };
    let (columns, primary_key) = (|| table.columns.iter(), table.primary_key_positions());
    let keys = (0..table.columns.len()).map(|position| {
        if primary_key.contains(&position) {
            Some("PRI")
        } else {
            (Some(position) == table.key()).then_some("PARTITION")
        }
    });
    let rows = vec![
        ("column_name", string_array(columns().map(|column| &column.name))),
        ("column_type", string_array(columns().map(|column| column.kind.to_string()))),
        ("null", string_array(columns().map(|column| if column.nullable { "YES" } else { "NO" }))),
        ("key", Arc::new(keys.collect::<StringArray>())),
        ("default", Arc::new(columns().map(|column| column.default_sql()).collect::<StringArray>())),
        ("extra", Arc::new(columns().map(|_| None::<&str>).collect::<StringArray>())),
    ];
    answer(work, &view, rows)
}

fn answer(work: Execution<'_>, view: &ClusterView, columns: Vec<(&str, ArrayRef)>) -> Result<Answer, StatementError> {
    let rows = record_batch(columns).map_err(internal)?;
    work.asked.record_plan(work.control, "catalog");
    Ok(Answer::of(rows, coverage(view), work.asked.max_rows))
}
