//! The types of a statement's parameters and result, without running it.

use arrow::datatypes::SchemaRef;
use raftduck_cluster::catalog::with_current_catalog;
use raftduck_cluster::control::Control;
use raftduck_query::{Execution, Statement, StatementError, StatementOutcome, StatementRequest, Statements, offset_of};
use raftduck_sql::{Param, Params, ParsedStatement};
use raftduck_write::dml::returning;

use super::{attempt, explain};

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
        let parts = parts(asked)?;
        for asked in &parts {
            if parameters.contains(&None) {
                Box::pin(Execution { asked, ..work }.infer_parameters(&mut parameters)).await?;
            }
        }
        if let ParsedStatement::ExplainWrite(head) = &*asked.head {
            return Ok(Description { parameters, schema: Some(explain::schema(work, head)?) });
        }
        let asked = parts.last().unwrap_or(asked);
        if !statement.returns_rows() {
            return Ok(Description { parameters, schema: None });
        }
        let with_nulls = |unknown: Option<&'static str>| {
            let null =
                |kind: &Option<String>| Param { text: None, kind: kind.as_deref().or(unknown).map(str::to_owned) };
            let params = Params::typed(parameters.iter().map(null).collect());
            let asked = StatementRequest { params, ..asked.clone() }.for_part(&asked.sql);
            async move { result_schema(Execution { asked: &asked, ..work }).await }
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

/// The statements that run for one. The last has its result.
fn parts(asked: &StatementRequest) -> Result<Vec<StatementRequest>, StatementError> {
    match &*asked.head {
        ParsedStatement::WithWrites(head) => (0..=head.shapes.len())
            .map(|done| asked.for_statement(head.next(&asked.sql, &head.shapes[..done])))
            .collect(),
        ParsedStatement::ExplainWrite(head) => Ok(vec![explain::write_of(asked, head)]),
        _ => Ok(vec![asked.clone()]),
    }
}

async fn result_schema(work: Execution<'_>) -> Result<Option<SchemaRef>, StatementError> {
    if let ParsedStatement::Access(_) = &*work.asked.head {
        return Ok(Some(crate::access::token_row("")?.schema()));
    }
    if let Some(returned) = Box::pin(returning::of_unwritten(work, None)).await? {
        return Ok(Some(returned.schema));
    }
    if let ParsedStatement::Select { text, explain: None } = &*work.asked.head
        && let Some(schema) =
            work.schema_of(text).await.map_err(|error| error.shifted(offset_of(&work.asked.sql, text)))?
    {
        return Ok(Some(schema));
    }
    // What is left is answered from the catalog, or fails with an error that only running it tells.
    let asked = StatementRequest { max_rows: Some(1), ..work.asked.clone() };
    Ok(match Box::pin(attempt(Execution { asked: &asked, ..work })).await? {
        StatementOutcome::Answer(answer) => Some(answer.schema),
        _ => None,
    })
}
