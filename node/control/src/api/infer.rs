//! `POST /v1/infer`: the columns of a table that would accept all rows of a body. Nothing is stored.

use axum::extract::{Request, State};
use raftduck_model::limits;
use raftduck_wire::http::{ColumnInfo, InferAnswer};

use super::openapi::Operation;
use super::rows::{format, run_blocking};
use super::{Answered, App, bearer, body, json, parquet};
use crate::caller::Role;
use crate::ingest;

pub(super) async fn infer(State(app): State<App>, mut request: Request) -> Answered {
    bearer(&request).role.require(Role::Write)?;
    let format = format(&request)?;
    let (body, mut reservation) = body::read(&app, &mut request, limits::INFLATED_BODY_BYTES).await?;
    let deadline = app.control.deadline();
    let (format, body) = parquet::to_arrow(&app, format, body, &mut reservation, deadline).await?;
    let columns = run_blocking(&app, reservation.caller(), deadline, move || Ok(ingest::infer(format, &body)?)).await?;
    drop(reservation);
    let columns = columns.into_iter().map(|column| ColumnInfo { name: column.name, kind: column.kind.to_string() });
    Ok(json(&InferAnswer { columns: columns.collect() }))
}

pub(super) fn about() -> Operation {
    Operation::of(Role::Write, "Infers the columns of a table that accepts all rows of the body; stores nothing")
        .takes_rows()
        .answers::<InferAnswer>("The columns")
}
