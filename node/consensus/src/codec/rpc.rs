//! The bodies of all frames between replicas except those of snapshots.

use bytes::{BufMut, Bytes};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use raftduck_model::codec::{DecodeError, Reader, Write};
use raftduck_wire::rope::Rope;

use super::{decode, decode_payload, encode_payload, open, read_flag, read_log_id, read_vote, start, write_vote};
use crate::types::{Entry, RaftLogId, Types, from_raft};

/// The smallest encoded entry: its position, its payload's length, and the shortest payload.
const LEAST_ENTRY: usize = 24 + 4 + 2;
/// A frame's buffer gets at most this much room for a payload in advance, since long ones are shared instead.
const RESERVED_PAYLOAD: usize = 4 << 10;

/// A payload smaller than its frame divided by this is copied. The log caches payloads in memory, and a payload of a
/// few bytes must not keep a frame of megabytes alive.
const SMALL_PART: usize = 16;
/// So is one below this size, or it would keep the connection's buffer from being used again.
const MIN_SHARED_BYTES: usize = 4 << 10;

fn put_position(out: &mut bytes::BytesMut, id: Option<RaftLogId>) {
    out.put_option(id, |out, id| out.put_log_id(from_raft(id)));
}

fn position(input: &mut Reader, what: &'static str) -> Result<Option<RaftLogId>, DecodeError> {
    input.option(what, read_log_id)
}

/// Encodes an append request: entries for a follower, or a heartbeat without entries.
pub fn encode_append(request: &AppendEntriesRequest<Types>) -> Bytes {
    append_rope(request).into_bytes()
}

/// The bytes of [`encode_append`], which share the memory of long entries.
pub(crate) fn append_rope(request: &AppendEntriesRequest<Types>) -> Rope {
    let payloads: Vec<Bytes> = request.entries.iter().map(|entry| encode_payload(&entry.payload)).collect();
    let mut out = start(80 + payloads.iter().map(|payload| payload.len().min(RESERVED_PAYLOAD) + 28).sum::<usize>());
    write_vote(&mut out, &request.vote);
    put_position(&mut out, request.prev_log_id);
    put_position(&mut out, request.leader_commit);
    out.put_u32_le(request.entries.len() as u32);
    let mut rope = Rope::from(out);
    for (entry, payload) in request.entries.iter().zip(payloads) {
        rope.end().put_log_id(from_raft(entry.log_id));
        rope.end().put_u32_le(payload.len() as u32);
        rope.push(payload);
    }
    rope
}

/// Decodes what [`encode_append`] wrote. Refuses entries that no leader sends, since openraft assumes that they are
/// consecutive and that none is of a later term than the sender's.
pub fn decode_append(bytes: Bytes) -> Result<AppendEntriesRequest<Types>, DecodeError> {
    let whole = bytes.len();
    let mut input = open(bytes, "append version")?;
    let vote = read_vote(&mut input)?;
    let prev_log_id = position(&mut input, "previous position")?;
    let leader_commit = position(&mut input, "commit position")?;
    let mut last = prev_log_id;
    let entries = (0..input.count("entries", LEAST_ENTRY)?)
        .map(|_| {
            let log_id = read_log_id(&mut input)?;
            let follows = match last {
                None => log_id.index == 0,
                Some(last) => last.index.checked_add(1) == Some(log_id.index) && last.leader_id <= log_id.leader_id,
            };
            if !follows {
                return Err(DecodeError::Invalid("an entry does not follow the one before it"));
            }
            last = Some(log_id);
            let mut payload = input.bytes("payload")?;
            if payload.len() < MIN_SHARED_BYTES.max(whole / SMALL_PART) {
                payload = Bytes::copy_from_slice(&payload);
            }
            let payload = decode_payload(payload)?;
            Ok(Entry { log_id, payload })
        })
        .collect::<Result<Vec<_>, DecodeError>>()?;
    input.finish()?;
    if !vote.committed || last.into_iter().chain(leader_commit).any(|id| id.leader_id > vote.leader_id) {
        return Err(DecodeError::Invalid("the sender is not a leader, or sends entries of a later leader"));
    }
    Ok(AppendEntriesRequest { vote, prev_log_id, leader_commit, entries })
}

/// Encodes up to where a follower's log matches the leader's, or why it does not.
pub fn encode_append_answer(answer: &AppendResult<Types>) -> Bytes {
    let mut out = start(32);
    match answer {
        Ok(matched) => {
            out.put_u8(0);
            put_position(&mut out, *matched);
        }
        // Without the hint, the leader finds the last entry that matches by a binary search.
        Err(AppendError::Conflict { log_id, hint: _ }) => {
            out.put_u8(1);
            out.put_log_id(from_raft(*log_id));
        }
        Err(AppendError::HigherVote(vote)) => {
            out.put_u8(2);
            write_vote(&mut out, vote);
        }
    }
    out.freeze()
}

pub fn decode_append_answer(bytes: Bytes) -> Result<AppendResult<Types>, DecodeError> {
    decode(bytes, "append response version", |input| match input.u8("append response")? {
        0 => Ok(Ok(position(input, "matched position")?)),
        1 => Ok(Err(AppendError::Conflict { log_id: read_log_id(input)?, hint: None })),
        2 => Ok(Err(AppendError::HigherVote(read_vote(input)?))),
        other => Err(DecodeError::Unknown { what: "append response", value: other.into() }),
    })
}

/// Encodes a request for a vote, or a pre-vote.
pub fn encode_vote_request(request: &VoteRequest<Types>) -> Bytes {
    let mut out = start(48);
    write_vote(&mut out, &request.vote);
    put_position(&mut out, request.last_log_id);
    out.put_u8(request.leadership_transfer_from.is_some().into());
    out.freeze()
}

/// The frame says whether a leader has asked for the election, but not which one. The candidate's vote stands for it.
pub fn decode_vote_request(bytes: Bytes) -> Result<VoteRequest<Types>, DecodeError> {
    decode(bytes, "vote request version", |input| {
        let (vote, last_log_id) = (read_vote(input)?, position(input, "candidate's last position")?);
        let leadership_transfer_from = read_flag(input, "leadership transfer")?.then_some(vote);
        Ok(VoteRequest { vote, last_log_id, leadership_transfer_from })
    })
}

pub fn encode_vote_answer(answer: &VoteResponse<Types>) -> Bytes {
    let mut out = start(48);
    write_vote(&mut out, &answer.vote);
    put_position(&mut out, answer.last_log_id);
    out.put_u8(answer.vote_granted.into());
    out.freeze()
}

pub fn decode_vote_answer(bytes: Bytes) -> Result<VoteResponse<Types>, DecodeError> {
    decode(bytes, "vote response version", |input| {
        let (vote, last_log_id) = (read_vote(input)?, position(input, "voter's last position")?);
        Ok(VoteResponse { vote, vote_granted: read_flag(input, "vote granted")?, last_log_id })
    })
}

/// Encodes a leader's request that another replica become leader.
pub fn encode_transfer(request: &TransferLeaderRequest<Types>) -> Bytes {
    let mut out = start(56);
    write_vote(&mut out, request.from_leader());
    out.put_u64_le(*request.to_node_id());
    put_position(&mut out, request.last_log_id().copied());
    out.freeze()
}

pub fn decode_transfer(bytes: Bytes) -> Result<TransferLeaderRequest<Types>, DecodeError> {
    decode(bytes, "transfer version", |input| {
        let (vote, to) = (read_vote(input)?, input.u64("next leader")?);
        Ok(TransferLeaderRequest::new(vote, to, position(input, "leader's last position")?))
    })
}

/// Encodes whether the replica stands for election.
pub fn encode_transfer_answer(answer: &TransferLeaderResponse<Types>) -> Bytes {
    let mut out = start(56);
    match answer {
        Ok(()) => out.put_u8(0),
        Err(TransferLeaderError::VoteChanged { expected, actual }) => {
            out.put_u8(1);
            write_vote(&mut out, expected);
            write_vote(&mut out, actual);
        }
        Err(TransferLeaderError::LogNotFlushed { expected, actual }) => {
            out.put_u8(2);
            put_position(&mut out, *expected);
            put_position(&mut out, *actual);
        }
    }
    out.freeze()
}

pub fn decode_transfer_answer(bytes: Bytes) -> Result<TransferLeaderResponse<Types>, DecodeError> {
    decode(bytes, "transfer response version", |input| match input.u8("transfer response")? {
        0 => Ok(Ok(())),
        1 => {
            let (expected, actual) = (read_vote(input)?, read_vote(input)?);
            Ok(Err(TransferLeaderError::VoteChanged { expected, actual }))
        }
        2 => {
            let (expected, actual) = (position(input, "expected")?, position(input, "actual")?);
            Ok(Err(TransferLeaderError::LogNotFlushed { expected, actual }))
        }
        other => Err(DecodeError::Unknown { what: "transfer response", value: other.into() }),
    })
}

/// Why a frame was not acted on.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{detail}")]
pub struct Refusal {
    pub code: RefusalCode,
    pub detail: String,
}

/// The reasons of a [`Refusal`]. The numbers never change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum RefusalCode {
    /// The store does not run the group.
    NoSuchGroup = 1,
    /// The store runs another replica of the group.
    WrongReplica = 2,
    /// The frame cannot be decoded, or was not expected.
    Malformed = 3,
    /// Too many requests are being processed.
    Busy = 4,
    /// The store accepts no entries, because its disk is nearly full.
    NoRoom = 5,
    /// The replica stopped, or did not answer in time.
    Stopped = 6,
    /// A snapshot arrived damaged.
    Damaged = 7,
}

impl RefusalCode {
    fn from_number(number: u8) -> Result<Self, DecodeError> {
        use RefusalCode::*;
        let all = [NoSuchGroup, WrongReplica, Malformed, Busy, NoRoom, Stopped, Damaged];
        let unknown = DecodeError::Unknown { what: "refusal", value: number.into() };
        all.into_iter().find(|code| *code as u8 == number).ok_or(unknown)
    }
}

impl Refusal {
    /// A refusal with the given reason.
    pub fn new(code: RefusalCode, detail: impl Into<String>) -> Self {
        Self { code, detail: detail.into() }
    }
}

/// Why a frame was not acted on.
pub fn encode_refusal(refusal: &Refusal) -> Bytes {
    let mut out = start(8 + refusal.detail.len());
    out.put_u8(refusal.code as u8);
    out.put_bytes_with_length(refusal.detail.as_bytes());
    out.freeze()
}

pub fn decode_refusal(bytes: Bytes) -> Result<Refusal, DecodeError> {
    decode(bytes, "refusal version", |input| {
        let code = RefusalCode::from_number(input.u8("refusal")?)?;
        Ok(Refusal { code, detail: input.text("refusal's reason")? })
    })
}
