//! `POST /v1/infer`: how a body would be read, and the columns of a table that would accept it. Nothing is stored.

use axum::extract::{Request, State};
use raftduck_control::Code;
use raftduck_control::caller::{Caller, Role};
use raftduck_formats::{Body, IngestError, MemoryReserver, Plan, preview};
use raftduck_model::limits;
use raftduck_wire::http::{ColumnInfo, FileInfo, InferAnswer};

use super::body;
use super::files::{self, Described};
use super::openapi::Operation;
use super::{Answered, App, json, session};

pub(super) async fn infer(State(app): State<App>, mut request: Request) -> Answered {
    let session = session(&request)?;
    session.bearer().role.require(Role::Write)?;
    let (described, [table, partial]) = Described::of(&request, ["table", "partial"])?;
    let is_partial = files::switch("partial", partial)?;
    let (bytes, mut reservation) = body::read(&app, &mut request, limits::INFLATED_BODY_BYTES).await?;
    let table = match table {
        Some(name) => session.catalog().await?.table_by_path(&name).cloned(),
        None => None,
    };
    let deadline = app.control.deadline();
    let body = described.open(&app, bytes, &mut reservation, deadline).await?;
    let room = app.bodies.growing(Caller::Anonymous, reservation.bytes())?;
    let work = move || Ok(answer(&body, body.plan(table.as_ref(), is_partial)?, &room)?);
    Ok(json(&app.run_blocking(reservation.caller(), deadline, work).await?))
}

fn answer(body: &Body, plan: Plan, room: &MemoryReserver) -> Result<InferAnswer, IngestError> {
    if let Some(first) = plan.files.iter().find_map(|found| found.malformed.as_ref()) {
        return Err(IngestError::Syntax { row: first.row, reason: first.reason.clone() });
    }
    let files = body.files.iter().zip(&plan.files);
    let first = files.clone().find(|(_, found)| found.rows != Some(0));
    let rows = first.map_or(Ok(Vec::new()), |(file, found)| preview(&file.input, found, &plan.table, room));
    let files = files.map(|(file, found)| {
        let mut options: Vec<_> = found.options.pairs().into_iter().filter(|(name, _)| *name != "sheet").collect();
        options.extend(file.sheet.clone().map(|sheet| ("sheet", sheet)));
        FileInfo {
            name: file.member.clone(),
            format: found.format_name(file).to_owned(),
            options: options.into_iter().map(|(name, value)| (name.to_owned(), value)).collect(),
            header_lines: found.header_lines,
            sheets: file.sheets.clone(),
        }
    });
    let columns =
        plan.table.columns.into_iter().map(|column| ColumnInfo { name: column.name, kind: column.kind.to_string() });
    Ok(InferAnswer {
        columns: columns.collect(),
        refusal: rows.as_ref().err().map(ToString::to_string),
        rows: rows.unwrap_or_default(),
        row_count: plan.files.iter().map(|found| found.rows).sum(),
        files: files.collect(),
        notes: plan.notes,
    })
}

pub(super) fn about() -> Operation {
    let operation =
        Operation::of(Role::Write, "Detects how a body is read, and the columns that accept its rows; stores nothing")
            .query("table", "string", "The table that the rows are for; if it exists, its columns apply")
            .query("partial", "boolean", "The body is the beginning of a longer text, cut anywhere");
    files::about(operation)
        .fails(&[Code::NotReady])
        .answers::<InferAnswer>("The columns, the dialect and the first rows")
}
