//! Answers control frames. Each is one request with one answer.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use openraft::raft::{AppendEntriesRequest, StreamAppendResult, TransferLeaderRequest, VoteRequest};
use raftduck_model::codec::DecodeError;

use crate::codec::{self, Refusal, RefusalCode};
use crate::frame::FrameKind;
use crate::group::Group;
use crate::types::{RaftLogId, Types};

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
        Request::Heartbeat(request) => codec::encode_append_answer(&answer_heartbeat(group, request).await?),
        Request::Vote(request) => codec::encode_vote_answer(&raft.vote(request).await.map_err(stopped)?),
        Request::PreVote(request) => codec::encode_vote_answer(&raft.pre_vote(request).await.map_err(stopped)?),
        Request::Transfer(request) => {
            codec::encode_transfer_answer(&raft.handle_transfer_leader(request).await.map_err(stopped)?)
        }
    })
}

/// Answers a heartbeat. Before 0.10.2, openraft answers only when all earlier entries are on disk. If most disks took
/// longer than the leader's lease, the leader would refuse writes, stop sending and be replaced. But from a heartbeat
/// it only has to learn which replicas follow it.
async fn answer_heartbeat(
    group: &Group,
    request: AppendEntriesRequest<Types>,
) -> Result<StreamAppendResult<Types>, Refusal> {
    let (vote, prev) = (request.vote, request.prev_log_id);
    let is_writing = !group.0.log.is_flushed();
    let mut answer = pin!(group.0.raft.append_entries(request));
    // Openraft handles this request after the heartbeat.
    let follows = group.state(move |state| {
        let is_committed = prev.as_ref() <= state.local_committed();
        let has = |prev: RaftLogId| state.log_ids.get(prev.index) == Some(prev);
        *state.vote_ref() == vote && (is_committed || prev.is_none_or(has))
    });
    let answer = tokio::select! {
        biased;
        answer = &mut answer => answer.map_err(stopped)?,
        Some(true) = follows, if is_writing => return Ok(Ok(prev)),
    };
    if answer.is_conflict() && prev.is_none() {
        return Err(Refusal::new(RefusalCode::Malformed, "nothing conflicts with the log's beginning"));
    }
    Ok(answer.into_stream_result(prev, prev))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures::poll;
    use openraft::EntryPayload;
    use raftduck_wal::testing::MemDisk;
    use raftduck_wal::{Options, Round, Wal, abort_process};
    use tokio::task::yield_now;

    use super::*;
    use crate::Host;
    use crate::conformance::machine::MemoryMachine;
    use crate::transport::tests::{ADDRESS, GROUP, NoAddresses, at, config, vote};
    use crate::types::{Entry, to_raft};

    fn request(prev_log_id: Option<RaftLogId>, entries: Vec<Entry>) -> AppendEntriesRequest<Types> {
        AppendEntriesRequest { vote: vote(), prev_log_id, leader_commit: None, entries }
    }

    #[tokio::test]
    async fn a_heartbeat_is_answered_while_entries_are_on_their_way_to_the_disk() {
        let options = Options { segment_bytes: 1 << 20, ..Options::default() };
        let opened = Wal::open_driven(Arc::new(MemDisk::new()), "/log".as_ref(), options, abort_process());
        let (wal, mut disk) = opened.unwrap();
        let host = Host::new(config(), wal, Arc::new(NoAddresses));
        let machine = Arc::new(MemoryMachine::new("no-such-folder".as_ref()));
        let follower = host.open(GROUP, ADDRESS.to, machine).await.unwrap();
        // A replica answers a new leader only once its vote for it is on disk.
        let mut first = pin!(handle(&follower, Request::Heartbeat(request(None, vec![]))));
        while poll!(first.as_mut()).is_pending() {
            disk.round();
            yield_now().await;
        }

        let last = to_raft(at(0));
        let entry = Entry { log_id: last, payload: EntryPayload::Blank };
        let mut append = pin!(follower.0.raft.append_entries(request(None, vec![entry])));
        while follower.0.log.is_flushed() {
            assert!(poll!(append.as_mut()).is_pending());
            yield_now().await;
        }
        let answer = handle(&follower, Request::Heartbeat(request(Some(last), vec![]))).await.unwrap();
        assert_eq!(answer, codec::encode_append_answer(&Ok(Some(last))));
        assert!(poll!(append.as_mut()).is_pending());
        while disk.round() == Round::Done {}
        assert!(append.await.unwrap().is_success());
        host.shutdown().await;
    }
}
