//! The types of a query's result, without running it.

use arrow::datatypes::SchemaRef;
use raftduck_model::ident::quote;
use raftduck_sql::expression::{select_of_sequences, without_sequences};

use crate::{Execution, StatementError};

mod parameters;

impl Execution<'_> {
    /// `None` if DuckDB cannot describe the query.
    pub async fn schema_of(self, text: &str) -> Result<Option<SchemaRef>, StatementError> {
        let drawing_nothing = select_of_sequences(text).map(|sql| without_sequences(&sql));
        let text = drawing_nothing.as_deref().unwrap_or(text);
        let Some(columns) = self.columns_of(text).await? else { return Ok(None) };
        let nulls: Vec<_> = columns.iter().map(|(name, kind)| format!("NULL::{kind} AS {}", quote(name))).collect();
        let sql = self.asked.zoned(&format!("SELECT {}", nulls.join(", ")));
        Ok(self.scratch(move |scratch| scratch.evaluate_values(&sql)).await?.ok().map(|row| row.schema()))
    }

    /// The names and types of a query's columns.
    async fn columns_of(self, text: &str) -> Result<Option<Vec<(String, String)>>, StatementError> {
        let expanded = self.expand_pivots(text).await?;
        let text = expanded.text().unwrap_or(text);
        let catalog = self.view_for(text).meta.clone();
        let query = self.prepare(text, &catalog).await?;
        self.result_columns(query).await
    }
}
