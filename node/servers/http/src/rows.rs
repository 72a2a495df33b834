//! `POST /v1/tables/{table}/rows`.

use axum::extract::{Request, State};
use raftduck_control::caller::Role;
use raftduck_control::meter::Stage;
use raftduck_control::upload::{Options, Upload};
use raftduck_model::hash::body_digest;
use raftduck_model::{OnConflict, limits};
use raftduck_wire::http::RowsAnswer;
use raftduck_wire::http::header::LOAD_ID;
use serde_json::json;

use super::files::{self, Described};
use super::openapi::Operation;
use super::uri::Names;
use super::{Answered, App, body, json, meter, session};

pub(super) async fn insert(State(app): State<App>, Names(table): Names<String>, mut request: Request) -> Answered {
    let (session, meter) = (session(&request)?, meter(&request));
    // The core checks this too, but only after the body was read.
    session.bearer().role.require(Role::Write)?;
    let (described, [create, evolve, partition_key, on_conflict, transaction]) =
        Described::of(&request, ["create", "evolve", "partition_key", "on_conflict", "transaction"])?;
    let on_conflict = match on_conflict.as_deref() {
        None | Some("error") => OnConflict::Fail,
        Some("replace") => OnConflict::Replace,
        Some("ignore") => OnConflict::Ignore,
        Some(other) => return Err(crate::bad(format!("on_conflict is error, replace or ignore, not {other:?}")).into()),
    };
    let options = Options {
        create: files::switch("create", create)?,
        evolve: files::switch("evolve", evolve)?,
        partition_key,
        on_conflict,
        transaction,
        load_id: request.headers().get(LOAD_ID).map(|id| body_digest(id.as_bytes())),
    };
    let key = body::idempotency_key(request.headers())?;
    let (body, mut reservation) = body::read(&app, &mut request, limits::INFLATED_BODY_BYTES).await?;
    meter.plan("rows");
    meter.enter(Stage::Parse);
    let deadline = app.control.deadline();
    let digest = body_digest(&body);
    let body = described.open(&app, body, &mut reservation, deadline).await?;
    // The split rows take about as much memory again.
    reservation.grow_to(2 * body.size())?;
    let upload =
        Upload { session: &session, body, reservation: &reservation, digest, key: key.as_deref(), meter, deadline };
    Ok(json(&upload.to_table(&table, &options).await?))
}

pub(super) fn about() -> Operation {
    let operation = Operation::of(Role::Write, "Stores rows")
        .name("table", "readings", "The table's name")
        .query("on_conflict", "string", "For rows whose primary key is taken: `error`, `replace` or `ignore`")
        .query("transaction", "string", "The id of the transaction to write in, from `POST /v1/transactions`")
        .query("create", "boolean", "Creates the table if it does not exist, which requires the role `admin`")
        .query("evolve", "boolean", "Adds and widens columns if the rows need that, which requires the role `admin`")
        .query(
            "partition_key",
            "string",
            "The partition key of a table that is created; without one, a request's rows stay together",
        )
        .optional(
            "header",
            LOAD_ID,
            json!({"type": "string"}),
            "Identifies one run of a loader whose idempotency keys come from a file; they end when the table is emptied",
        );
    files::about(operation).writes().answers::<RowsAnswer>("The rows are on a quorum of volumes")
}
