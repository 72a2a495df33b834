//! SHOW TABLES and DESCRIBE, which are answered from the catalog alone.

use std::sync::Arc;

use arrow::array::{ArrayRef, StringArray};

use super::error::internal;
use super::select::coverage;
use super::{Execution, StatementError};
use crate::answer::{Answer, record_batch, string_array};
use crate::view::ClusterView;

/// SHOW TABLES, with DuckDB's columns.
pub(super) fn tables(work: Execution<'_>) -> Result<Answer, StatementError> {
    let view = work.control.view();
    let mut names: Vec<&str> = view.meta.tables.values().map(|table| table.name.as_str()).collect();
    names.sort_unstable();
    answer(work, &view, vec![("name", string_array(names))])
}

/// DESCRIBE, with DuckDB's columns. The column `key` marks the partition key.
pub(super) fn describe(work: Execution<'_>, name: &str) -> Result<Answer, StatementError> {
    let view = work.control.view();
    let table = view.meta.table(name);
    let table = table.ok_or_else(|| StatementError::NoSuchTable { name: name.to_owned(), offset: None })?;
    let columns = || table.columns.iter();
    let keys = columns().enumerate().map(|(place, _)| (Some(place) == table.key()).then_some("PARTITION"));
    let rows = vec![
        ("column_name", string_array(columns().map(|column| &column.name))),
        ("column_type", string_array(columns().map(|column| column.kind.to_string()))),
        ("null", string_array(columns().map(|column| if column.nullable { "YES" } else { "NO" }))),
        ("key", Arc::new(keys.collect::<StringArray>())),
        ("default", Arc::new(columns().map(|column| column.default.as_deref()).collect::<StringArray>())),
        ("extra", Arc::new(columns().map(|_| None::<&str>).collect::<StringArray>())),
    ];
    answer(work, &view, rows)
}

fn answer(work: Execution<'_>, view: &ClusterView, columns: Vec<(&str, ArrayRef)>) -> Result<Answer, StatementError> {
    let rows = record_batch(columns).map_err(internal)?;
    work.asked.record_plan(work.control, "catalog");
    Ok(Answer::of(rows, coverage(view), work.asked.max_rows))
}
