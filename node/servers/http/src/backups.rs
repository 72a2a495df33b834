//! `/v1/backups` and `/v1/operations`.

use axum::extract::{Request, State};
use raftduck_control::Code;
use raftduck_control::caller::Role;
use raftduck_wire::http::{BackupsAnswer, OperationInfo, OperationRequest, OperationsAnswer};
use serde::Deserialize;

use super::openapi::Operation;
use super::uri::{Names, query};
use super::{Answered, App, body, json, session};

const REQUEST_BYTES: usize = 4 << 10;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ListOptions {
    location: Option<String>,
}

pub(super) async fn list(request: Request) -> Answered {
    let (session, ListOptions { location }) = (session(&request)?, query(&request)?);
    Ok(json(&session.backups(location).await?))
}

pub(super) async fn start(State(app): State<App>, Names(id): Names<String>, mut request: Request) -> Answered {
    let session = session(&request)?;
    session.bearer().role.require(Role::Admin)?;
    let (sent, _reservation) = body::read(&app, &mut request, REQUEST_BYTES).await?;
    let operation = body::parsed(&sent, r#"{"kind": "backup", "location": "backups"}"#)?;
    Ok(json(&session.start_operation(id, operation).await?))
}

pub(super) async fn all(request: Request) -> Answered {
    let session = session(&request)?;
    Ok(json(&session.operations().await?))
}

pub(super) async fn one(Names(id): Names<String>, request: Request) -> Answered {
    let session = session(&request)?;
    Ok(json(&session.operation(id).await?))
}

pub(super) async fn cancel(Names(id): Names<String>, request: Request) -> Answered {
    let session = session(&request)?;
    Ok(json(&session.cancel_operation(id).await?))
}

fn for_admins(summary: &'static str) -> Operation {
    Operation::of(Role::Admin, summary).fails(&[Code::NotReady, Code::NoLeader])
}

fn of_one(summary: &'static str) -> Operation {
    for_admins(summary).name("id", "before-upgrade", "The operation's id, which the client chooses")
}

pub(super) fn about_list() -> Operation {
    for_admins("Lists the backups at a location")
        .query("location", "string", "A named location, or a path below one; by default that of the cluster's archive")
        .answers::<BackupsAnswer>("The oldest first")
        .fails(&[Code::LocationUnavailable])
}

pub(super) fn about_start() -> Operation {
    of_one("Starts or resumes an operation that writes, verifies, deletes or restores a backup")
        .takes::<OperationRequest>()
        .answers::<OperationInfo>("It is running, or was done before")
        .changes_values()
        .fails(&[Code::NoSuchBackup, Code::NoSuchTable, Code::TableExists, Code::BadTable, Code::NotSupported])
        .fails(&[Code::BackupConflict, Code::BackupDamaged, Code::KeyReused, Code::LocationUnavailable])
}

pub(super) fn about_all() -> Operation {
    for_admins("Lists the operations on backups").answers::<OperationsAnswer>("The oldest first")
}

pub(super) fn about_one() -> Operation {
    of_one("Shows an operation's progress").answers::<OperationInfo>("The operation").fails(&[Code::NoSuchOperation])
}

pub(super) fn about_cancel() -> Operation {
    of_one("Stops and forgets an operation, and drops the tables of an unfinished restore")
        .answers::<OperationInfo>("The operation as it was")
        .changes_values()
        .fails(&[Code::NoSuchOperation])
}
