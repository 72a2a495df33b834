//! The types with which openraft is instantiated, and conversions to and from the types of [`raftduck_model`].

use std::fmt;

use bytes::{BufMut, Bytes, BytesMut};
use openraft::OptionalSend;
use openraft::raft::ClientWriteResult;
use openraft::raft::responder::Responder;
use openraft::type_config::alias::{EntryOf, LeaderIdOf, LogIdOf, SnapshotMetaOf, StoredMembershipOf, VoteOf};
use raftduck_model::{LogId, ReplicaId, StoreId};
use tokio::sync::oneshot;
use uuid::Uuid;

use crate::codec::header::{PAYLOAD_COMMAND, VERSION};
use crate::runtime::Runtime;

/// The type configuration of every group.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Types;

// Written out because `declare_raft_types!` does not accept a custom responder.
impl openraft::RaftTypeConfig for Types {
    type D = Command;
    type R = Bytes;
    type NodeId = u64;
    type Node = Node;
    type Term = u64;
    type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, u64>;
    type Vote = openraft::Vote<Self::LeaderId>;
    type Membership = Membership;
    type MembershipEdit = openraft::impls::ChangeMembers<u64, Node>;
    type Payload = openraft::EntryPayload<Command, Membership>;
    type Entry = openraft::Entry<Self::LeaderId, Self::Payload>;
    type AsyncRuntime = Runtime;
    type Responder<T>
        = ProposalResponder<T>
    where
        T: OptionalSend + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: OptionalSend + 'static;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

pub type Entry = EntryOf<Types>;
pub type RaftLogId = LogIdOf<Types>;
pub type Vote = VoteOf<Types>;
/// A leader's identity: its term and its replica.
pub type LeaderId = LeaderIdOf<Types>;
/// A group's voters and learners.
pub type Membership = openraft::Membership<u64, Node>;
/// A [`Membership`] and the position of its log entry.
pub type StoredMembership = StoredMembershipOf<Types>;
pub type SnapshotMeta = SnapshotMetaOf<Types>;

/// The store of a replica. Its address is not kept here, but looked up for every connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Node {
    /// The store that holds the replica.
    pub store: StoreId,
}

/// Used only by openraft's conformance suite.
impl Default for Node {
    fn default() -> Self {
        Self { store: StoreId(Uuid::nil()) }
    }
}

/// A command behind the two-byte header of a log payload. So its bytes are written once, when it is proposed, and not
/// copied on their way to the log and to the followers.
#[derive(Clone, PartialEq, Eq)]
pub struct Command(Bytes);

impl Command {
    /// Stands for a payload that is still in the log. The applier reads it from there.
    pub(crate) const DEFERRED: Self = Self(Bytes::new());

    /// Copies `data` behind the payload's header.
    pub fn new(data: &[u8]) -> Self {
        Self::encode(|payload| payload.put_slice(data))
    }

    /// Has `encode` append the command's bytes to the payload's header.
    pub(crate) fn encode(encode: impl FnOnce(&mut BytesMut)) -> Self {
        let mut payload = BytesMut::from(&[VERSION, PAYLOAD_COMMAND][..]);
        encode(&mut payload);
        // Caches count a payload by its length, and a buffer that has grown in steps may be half empty.
        let is_tight = payload.capacity() - payload.len() <= payload.len() / 8;
        Self(if is_tight { payload.freeze() } else { Bytes::copy_from_slice(&payload) })
    }

    /// Wraps a complete payload. The decoder has checked its header.
    pub(crate) fn from_payload(payload: Bytes) -> Self {
        Self(payload)
    }

    pub(crate) fn payload(&self) -> &Bytes {
        &self.0
    }

    /// The command's own bytes.
    pub fn data(&self) -> Bytes {
        self.0.slice(2.min(self.0.len())..)
    }
}

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Command({} bytes)", self.data().len())
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// Tells a proposer when its entry is committed and when it is applied. Openraft's own responder logs a warning if the
/// receiver was dropped, and proposers usually drop it once the entry is committed.
pub struct ProposalResponder<T> {
    commit: Option<oneshot::Sender<LogId>>,
    complete: oneshot::Sender<T>,
}

impl ProposalResponder<ClientWriteResult<Types>> {
    /// A responder, and the receivers of the commit and the outcome.
    pub(crate) fn new() -> (Self, oneshot::Receiver<LogId>, oneshot::Receiver<ClientWriteResult<Types>>) {
        let (commit, committed) = oneshot::channel();
        let (complete, completed) = oneshot::channel();
        (Self { commit: Some(commit), complete }, committed, completed)
    }
}

impl<T: OptionalSend + 'static> Responder<Types, T> for ProposalResponder<T> {
    fn on_commit(&mut self, id: RaftLogId) {
        if let Some(commit) = self.commit.take() {
            let _ = commit.send(from_raft(id));
        }
    }

    fn on_complete(self, result: T) {
        let _ = self.complete.send(result);
    }
}

/// Converts a log position from openraft's type.
pub(crate) fn from_raft(id: RaftLogId) -> LogId {
    LogId { term: id.leader_id.term, leader: ReplicaId(id.leader_id.node_id), index: id.index }
}

/// Converts a log position to openraft's type.
pub fn to_raft(id: LogId) -> RaftLogId {
    RaftLogId { leader_id: LeaderId { term: id.term, node_id: id.leader.0 }, index: id.index }
}
