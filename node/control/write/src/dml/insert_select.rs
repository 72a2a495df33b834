//! The query of an INSERT INTO … SELECT or a CREATE TABLE … AS, whose rows are written as if a client had sent them.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use futures::future::BoxFuture;
use raftduck_cluster::view::ClusterView;
use raftduck_formats::names::distinct;
use raftduck_model::{Column, Table};
use raftduck_query::error::internal;
use raftduck_query::gather::gather;
use raftduck_query::prepare::spliced::SplicedSql;
use raftduck_query::{Execution, StatementError, StatementRequest, offset_of};
use raftduck_rows::arrow_schema;
use raftduck_sql::Insert;
use raftduck_wire::http::Partial;
use tokio::task::spawn_blocking;

use super::columns::{casts_around, inserted, positions};
use crate::computed::Evaluator;

pub(super) mod delegation;
mod loading;

pub struct InsertSelect<'a> {
    pub work: Execution<'a>,
    /// The text of the query. It may begin with the WITH clause from before the INSERT.
    pub query: &'a str,
}

impl InsertSelect<'_> {
    /// The table columns that the query's columns are written to.
    pub async fn positions(&self, table: &Table, head: &Insert) -> Result<Vec<usize>, StatementError> {
        if head.by_name {
            let names: Vec<String> = self.known_columns().await?.into_iter().map(|(name, _)| name).collect();
            return positions(table, Some(&names));
        }
        let positions = positions(table, head.columns.as_deref())?;
        let found = self.columns().await?.map_or(positions.len(), |found| found.len());
        if found != positions.len() {
            let detail =
                format!("the query has {found} columns, and {} of {:?} are to get them", positions.len(), table.name);
            return Err(StatementError::statement(detail));
        }
        Ok(positions)
    }

    /// The names and types of the query's columns. Fails with DuckDB's error if DuckDB refuses the query.
    pub fn known_columns(&self) -> BoxFuture<'_, Result<Vec<(String, String)>, StatementError>> {
        Box::pin(async move {
            if let Some(columns) = self.columns().await? {
                return Ok(columns);
            }
            // Running the query gives the error.
            self.rows("SELECT * FROM (", "\n)").await?;
            Err(StatementError::statement("the query's columns are unknown"))
        })
    }

    /// The names and types of the query's columns; none if DuckDB refuses the query.
    pub async fn columns(&self) -> Result<Option<Vec<(String, String)>>, StatementError> {
        let view = self.work.view_for(self.query);
        self.columns_in(&view).await
    }

    async fn columns_in(&self, view: &ClusterView) -> Result<Option<Vec<(String, String)>>, StatementError> {
        let query = self.work.prepare(self.query, &view.meta).await;
        let query = query.map_err(|error| error.shifted(self.offset()))?;
        self.work.result_columns(query).await
    }

    /// Has the statement begin again if the query's columns are not those that it had `earlier`. Each run of the query
    /// takes the newest catalog, while its columns go to the table's by their positions.
    pub fn check_columns<'b>(&'b self, earlier: &'b ClusterView) -> BoxFuture<'b, Result<(), StatementError>> {
        Box::pin(async move {
            let now = self.work.view_for(self.query);
            if now.meta.catalog_version == earlier.meta.catalog_version {
                return Ok(());
            }
            let assigned = self.columns_in(earlier).await?;
            if self.columns_in(&now).await? == assigned {
                return Ok(());
            }
            Err(StatementError::CatalogChanged("the query has other columns since the statement began".to_owned()))
        })
    }

    /// Runs the query and converts its rows to the table's columns. `positions` has the table column of each query
    /// column.
    pub fn typed_rows<'a>(
        &'a self,
        table: &'a Arc<Table>,
        positions: &'a [usize],
    ) -> BoxFuture<'a, Result<RecordBatch, StatementError>> {
        Box::pin(async move {
            let (before, after) = casts_around(table, positions, self.work.asked.column_cast());
            conformed(self.work, self.rows(&before, &after).await?, table, positions).await
        })
    }

    /// Runs the query within a larger statement.
    async fn rows(&self, before: &str, after: &str) -> Result<Vec<RecordBatch>, StatementError> {
        let mut sql = SplicedSql::default();
        sql.push(before).push_user(self.query, &(0..self.query.len())).push(after);
        let asked = StatementRequest { partial: Partial::Deny, max_rows: None, ..self.work.asked.clone() };
        let work = Execution { asked: &asked, ..self.work };
        let found = gather(work, || work.view_for(&sql.text), &sql.text).await;
        Ok(found.map_err(|error| error.map_offset(|offset| sql.user_offset(offset)).shifted(self.offset()))?.0)
    }

    /// The offset of the query in the statement.
    fn offset(&self) -> usize {
        offset_of(&self.work.asked.sql, self.query)
    }
}

/// Converts a query's rows to the table's columns.
pub async fn conformed(
    work: Execution<'_>,
    rows: Vec<RecordBatch>,
    table: &Arc<Table>,
    positions: &[usize],
) -> Result<RecordBatch, StatementError> {
    let Some(schema) = rows.first().map(RecordBatch::schema) else {
        return Ok(RecordBatch::new_empty(arrow_schema::of_table(table)));
    };
    let (target, given) = (table.clone(), positions.to_vec());
    let convert = move || {
        inserted(&concat_batches(&schema, &rows).map_err(internal)?, &target, |position, _| !given.contains(&position))
    };
    Evaluator::new(work, table).complete(spawn_blocking(convert).await.map_err(internal)??).await
}

/// Table columns for the query's names and types. The names are made distinct, as a join may have equal ones.
pub fn table_columns(found: Vec<(String, String)>, keeps_zones: bool) -> Result<Vec<Column>, StatementError> {
    let names = distinct(found.iter().map(|(name, _)| name.as_str()));
    names.into_iter().zip(found).map(|(name, (_, kind))| column(name, &kind, keeps_zones)).collect()
}

fn column(name: String, kind: &str, keeps_zones: bool) -> Result<Column, StatementError> {
    let kind = match kind {
        // DuckDB does the same with a column that has only NULLs.
        "\"NULL\"" => "INTEGER",
        // A statement that earlier releases could run makes the same table as there, with the rows in UTC.
        "TIMESTAMP WITH TIME ZONE" if !keeps_zones => "TIMESTAMP",
        kind => kind,
    };
    let kind = kind.parse().map_err(|error| {
        StatementError::statement(format!("column {name:?}: {error}; cast it to a type that tables have"))
    })?;
    Ok(Column::new(name, kind))
}
