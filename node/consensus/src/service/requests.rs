//! Answers control frames. Each is one request with one answer.

use std::time::Duration;

use bytes::Bytes;
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest};
use openraft::type_config::async_runtime::watch::WatchReceiver;
use raftduck_model::codec::DecodeError;

use crate::codec::{self, Refusal, RefusalCode};
use crate::frame::FrameKind;
use crate::group::Group;
use crate::types::Types;

/// How long a group may take to answer a control frame. The sender's timeout is much shorter.
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);

/// A decoded control frame.
pub(super) enum Request {
    Heartbeat(AppendEntriesRequest<Types>),
    Vote(VoteRequest<Types>),
    PreVote(VoteRequest<Types>),
    Transfer(TransferLeaderRequest<Types>),
}

pub(super) fn malformed(error: DecodeError) -> Refusal {
    Refusal::new(RefusalCode::Malformed, error.to_string())
}

pub(super) fn stopped(error: impl std::fmt::Display) -> Refusal {
    Refusal::new(RefusalCode::Stopped, error.to_string())
}

pub(super) fn decode(kind: FrameKind, body: Bytes) -> Result<Request, Refusal> {
    match kind {
        FrameKind::Heartbeat => {
            let request = codec::decode_append(body).map_err(malformed)?;
            if request.entries.is_empty() {
                Ok(Request::Heartbeat(request))
            } else {
                Err(Refusal::new(RefusalCode::Malformed, "a heartbeat with entries"))
            }
        }
        FrameKind::Vote => codec::decode_vote_request(body).map(Request::Vote).map_err(malformed),
        FrameKind::PreVote => codec::decode_vote_request(body).map(Request::PreVote).map_err(malformed),
        FrameKind::Transfer => codec::decode_transfer(body).map(Request::Transfer).map_err(malformed),
        _ => Err(Refusal::new(RefusalCode::Malformed, "the frame is not a control frame")),
    }
}

/// Returns the group's answer, or a refusal after [`TIMEOUT`].
pub(super) async fn handle(group: &Group, request: Request) -> Result<Bytes, Refusal> {
    let answer = tokio::time::timeout(TIMEOUT, ask(group, request)).await;
    answer.unwrap_or_else(|_| Err(Refusal::new(RefusalCode::Stopped, "the replica did not respond in time")))
}

async fn ask(group: &Group, request: Request) -> Result<Bytes, Refusal> {
    let raft = &group.0.raft;
    Ok(match request {
        Request::Heartbeat(request) => {
            codec::encode_append_answer(&raft.append_entries(request).await.map_err(stopped)?)
        }
        Request::Vote(mut request) => {
            // The frame does not name the leader that hands over. Only reads by lease would need that, and there are none.
            if let Some(leader) = &mut request.leadership_transfer_from {
                *leader = raft.server_metrics().borrow_watched().vote;
            }
            codec::encode_vote_answer(&raft.vote(request).await.map_err(stopped)?)
        }
        Request::PreVote(request) => codec::encode_vote_answer(&raft.pre_vote(request).await.map_err(stopped)?),
        Request::Transfer(request) => {
            codec::encode_transfer_answer(&raft.handle_transfer_leader(request).await.map_err(stopped)?)
        }
    })
}
