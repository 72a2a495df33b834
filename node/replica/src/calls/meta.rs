//! The call Meta: a command to the meta group, if this store leads it.

use raftduck_model::meta::MetaCommand;
use raftduck_wire::proto::store::meta_response::Outcome;
use raftduck_wire::proto::store::{MetaRequest, MetaResponse};
use serde::Serialize;
use tonic::Status;

use crate::member::Member;
use crate::meta::MetaHereError;

/// Applies a command, and returns its outcome or who leads.
///
/// # Errors
/// If the command cannot be parsed.
pub(crate) async fn meta(member: &Member, request: MetaRequest) -> Result<MetaResponse, Status> {
    let command =
        MetaCommand::from_json(&request.command).map_err(|error| Status::invalid_argument(error.to_string()))?;
    let outcome = match member.meta_here(&command).await {
        Ok(Ok(reply)) => Some(Outcome::Reply(encode(&reply)?)),
        Ok(Err(error)) => Some(Outcome::Error(encode(&error)?)),
        Err(MetaHereError::NotLeader(leader)) => Some(Outcome::NotLeader(member.not_leader(leader))),
        Err(MetaHereError::Unknown) => None,
    };
    Ok(MetaResponse { outcome, catalog_version: member.meta.borrow().catalog_version })
}

fn encode(content: &impl Serialize) -> Result<bytes::Bytes, Status> {
    serde_json::to_vec(content).map(Into::into).map_err(|error| Status::internal(error.to_string()))
}
