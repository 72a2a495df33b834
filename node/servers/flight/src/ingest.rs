//! Bulk ingest.

use arrow::datatypes::{DataType, Schema};
use arrow_flight::sql::{CommandStatementIngest, TableExistsOption, TableNotExistOption};
use raftduck_control::{Code, Params, Problem, Refused};
use raftduck_formats::{Body, Format, ReadOptions};
use raftduck_model::ColumnType;
use raftduck_model::ident::quote;
use raftduck_rows::batch::encode_schema;
use tonic::Status;

use crate::status;
use crate::turn::Turn;
use crate::upload::{Upload, framed};

/// Creates the table if the command says so, and returns the number of rows written.
pub(crate) async fn run(turn: Turn, command: CommandStatementIngest, upload: Upload) -> Result<i64, Status> {
    let (session, failures) = (turn.session.clone(), turn.session.logged_failures());
    let table = command.schema.iter().chain([&command.table]).cloned().collect::<Vec<_>>().join(".");
    let outcome = ingest(turn, command, upload).await;
    if let Err(status) = &outcome
        && session.logged_failures() == failures
    {
        let code = match status.code() {
            tonic::Code::PermissionDenied => Code::Forbidden,
            tonic::Code::NotFound => Code::NoSuchTable,
            _ => Code::BadRequest,
        };
        session.log_refusal(Refused::Upload(&table), &Problem::new(code, status.message()));
    }
    outcome
}

async fn ingest(mut turn: Turn, command: CommandStatementIngest, mut upload: Upload) -> Result<i64, Status> {
    if let Some(option) = command.options.keys().next() {
        return Err(Status::invalid_argument(format!("ingest has no option {option:?}")));
    }
    let options = command.table_definition_options.unwrap_or_default();
    let name: Vec<_> = [command.catalog, command.schema, Some(command.table)].into_iter().flatten().collect();
    let exists = match turn.session.table(&name).await {
        Ok(_) => true,
        Err(problem)
            if problem.code() == Code::NoSuchTable && options.if_not_exist() == TableNotExistOption::Create =>
        {
            false
        }
        Err(problem) => return Err(status::of(problem)),
    };
    let kind = if command.temporary { "TEMPORARY TABLE" } else { "TABLE" };
    let create = match options.if_exists() {
        // A token that may only write can append.
        TableExistsOption::Append if exists && !command.temporary => None,
        TableExistsOption::Append => Some(format!("CREATE {kind} IF NOT EXISTS")),
        TableExistsOption::Replace => Some(format!("CREATE OR REPLACE {kind}")),
        TableExistsOption::Fail | TableExistsOption::Unspecified => Some(format!("CREATE {kind}")),
    };
    turn.hold_rows();
    if let Some(create) = create {
        let name = name.iter().map(|part| quote(part)).collect::<Vec<_>>().join(".");
        let script = turn.parse(&format!("{create} {name} ({})", columns(&upload.schema)?))?;
        turn.run(&script, Params::default()).await?;
    }
    let (table, mut rows) = (turn.session.table(&name).await.map_err(status::of)?, 0);
    while let Some(batch) = upload.next().await? {
        rows += turn.session.write(&table, batch).await.map_err(status::of)?;
    }
    turn.store_rows().await?;
    Ok(rows as i64)
}

/// The columns that an Arrow file with this schema would get, except that instants stay instants.
fn columns(schema: &Schema) -> Result<String, Status> {
    let body = Body::exact(Format::Arrow, framed(&encode_schema(schema), &[]), ReadOptions::default());
    let mut columns = body.plan(None, false).map_err(status::invalid)?.table.columns;
    for (column, field) in columns.iter_mut().zip(schema.fields()) {
        if matches!(field.data_type(), DataType::Timestamp(_, Some(_))) {
            column.kind = ColumnType::TimestampTz;
        }
    }
    Ok(columns.iter().map(|column| format!("{} {}", quote(&column.name), column.kind)).collect::<Vec<_>>().join(", "))
}
