//! The types of a statement's parameters and result, without running it.

use arrow::datatypes::SchemaRef;
use raftduck_model::ident::quote;
use raftduck_sql::expression::{select_of_sequences, without_sequences};
use raftduck_sql::{Param, Params, ParsedStatement};

use super::dml::returning;
use super::{Execution, Statement, StatementError, StatementOutcome, StatementRequest, Statements, offset_of};
use crate::catalog::with_current_catalog;
use crate::control::Control;

mod parameters;

#[derive(Clone, Debug)]
pub struct Description {
    /// DuckDB's names of the types of `$1`, `$2`, … `None` where the statement does not tell.
    pub parameters: Vec<Option<String>>,
    /// `None` if the statement returns no rows.
    pub schema: Option<SchemaRef>,
}

pub(crate) async fn describe(
    control: &Control,
    statements: &Statements,
    asked: &StatementRequest,
    statement: &Statement,
    declared: &[Option<String>],
) -> Result<Description, StatementError> {
    let work = Execution { statements, control, asked };
    let describe = || async {
        let mut parameters = declared.to_vec();
        parameters.resize(statement.parameter_count().max(declared.len()), None);
        if parameters.contains(&None) {
            Box::pin(work.infer_parameters(&mut parameters)).await?;
        }
        if !statement.returns_rows() {
            return Ok(Description { parameters, schema: None });
        }
        let with_nulls = |unknown: Option<&'static str>| {
            let null =
                |kind: &Option<String>| Param { text: None, kind: kind.as_deref().or(unknown).map(str::to_owned) };
            let params = Params::typed(parameters.iter().map(null).collect()).only(&statement.parameters());
            async move { Execution { asked: &StatementRequest { params, ..asked.clone() }, ..work }.result_schema().await }
        };
        // A value of unknown type will be a string literal, which is text unless its place needs another type.
        let schema = match with_nulls(Some("VARCHAR")).await {
            Err(StatementError::Statement { .. }) if parameters.contains(&None) => with_nulls(None).await?,
            schema => schema?,
        };
        Ok(Description { parameters, schema })
    };
    let described = with_current_catalog(control, asked.deadline, false, StatementError::staleness, describe).await;
    described.map_err(|error| error.with_offset_in(&asked.sql))
}

impl Execution<'_> {
    async fn result_schema(self) -> Result<Option<SchemaRef>, StatementError> {
        if let Some(returned) = Box::pin(returning::of_unwritten(self, None)).await? {
            return Ok(Some(returned.schema));
        }
        if let ParsedStatement::Select { text, explain: None } = &*self.asked.head
            && let Some(schema) =
                self.schema_of(text).await.map_err(|error| error.shifted(offset_of(&self.asked.sql, text)))?
        {
            return Ok(Some(schema));
        }
        // What is left is answered from the catalog, or fails with an error that only running it tells.
        let asked = StatementRequest { max_rows: Some(1), ..self.asked.clone() };
        Ok(match Box::pin(Execution { asked: &asked, ..self }.attempt()).await? {
            StatementOutcome::Answer(answer) => Some(answer.schema),
            _ => None,
        })
    }

    /// `None` if DuckDB cannot describe the query.
    async fn schema_of(self, text: &str) -> Result<Option<SchemaRef>, StatementError> {
        let drawing_nothing = select_of_sequences(text).map(|sql| without_sequences(&sql));
        let text = drawing_nothing.as_deref().unwrap_or(text);
        let Some(columns) = self.columns_of(text).await? else { return Ok(None) };
        let nulls: Vec<_> = columns.iter().map(|(name, kind)| format!("NULL::{kind} AS {}", quote(name))).collect();
        let sql = self.asked.zoned(&format!("SELECT {}", nulls.join(", ")));
        Ok(self.scratch(move |scratch| scratch.evaluate_values(&sql)).await?.ok().map(|row| row.schema()))
    }

    /// The names and types of a query's columns.
    async fn columns_of(self, text: &str) -> Result<Option<Vec<(String, String)>>, StatementError> {
        let expanded = Box::pin(self.expand_pivots(text)).await?;
        let text = expanded.text().unwrap_or(text);
        let catalog = self.view_for(text).meta.clone();
        let query = self.prepare(text, &catalog).await?;
        self.result_columns(query).await
    }
}
