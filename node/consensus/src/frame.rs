//! The frames that stores exchange: their kinds, streams and addresses.

use bytes::Bytes;
use raftduck_model::{GroupId, ReplicaId, limits};
use raftduck_wire::proto::peer::Frame;

/// The largest frame in bytes: a body and the fields around it.
pub(crate) const FRAME_BYTES: usize = limits::FRAME_BYTES + 1024;

/// The metadata of a stream: its cluster, the stores that it connects, and what it carries.
pub(crate) mod metadata {
    pub(crate) const CLUSTER: &str = "raftduck-cluster";
    pub(crate) const FROM: &str = "raftduck-from-store";
    pub(crate) const TO: &str = "raftduck-to-store";
    pub(crate) const CLASS: &str = "raftduck-class";
    /// Present if the sender can read messages of several frames.
    pub(crate) const BUNDLES: &str = "raftduck-bundles";
}

/// The size at which a message of several frames is full.
pub(crate) const BUNDLE_BYTES: usize = 64 << 10;

/// The size of a frame with such a body in a queue and in a message.
pub(crate) fn cost(body_bytes: usize) -> usize {
    body_bytes + 64
}

/// The frames of a message, in order.
pub(crate) fn frames(mut message: Frame) -> impl Iterator<Item = Frame> {
    let more = std::mem::take(&mut message.more);
    std::iter::once(message).chain(more)
}

/// The type of a frame's body. The numbers never change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u32)]
pub enum FrameKind {
    /// Log entries. The frames of one append stream belong to one call and keep their order.
    Append = 1,
    /// The end of an append stream or a snapshot. It is not answered.
    End = 2,
    /// An append request without entries, outside of an append stream.
    Heartbeat = 3,
    /// A candidate asks for a vote.
    Vote = 4,
    /// A replica asks whether it would get a vote (pre-vote).
    PreVote = 5,
    /// A leader asks another replica to lead.
    Transfer = 6,
    SnapshotHead = 7,
    SnapshotChunk = 8,
    /// The end of a snapshot, with its hashes.
    SnapshotEnd = 9,
    /// From level 9 on: begins a streamed snapshot, and is answered with the follower's inventory.
    SnapshotOffer = 10,
    /// A part of a streamed piece. The snapshot's head follows the last piece, in the same call.
    SnapshotPiece = 11,
    /// The answer to a frame of the same call.
    Answer = 64,
    /// The frame was refused: see [`crate::codec::Refusal`].
    Refusal = 65,
}

impl FrameKind {
    pub(crate) fn is_of_snapshot(self) -> bool {
        use FrameKind::*;
        matches!(self, SnapshotHead | SnapshotChunk | SnapshotEnd | SnapshotOffer | SnapshotPiece)
    }

    /// The kind with this number, if this build knows it.
    pub fn from_number(number: u32) -> Option<Self> {
        use FrameKind::*;
        let snapshots = [SnapshotHead, SnapshotChunk, SnapshotEnd, SnapshotOffer, SnapshotPiece];
        [Append, End, Heartbeat, Vote, PreVote, Transfer, Answer, Refusal]
            .into_iter()
            .chain(snapshots)
            .find(|kind| *kind as u32 == number)
    }
}

/// The streams between two stores. Each has its own connection, so that small frames never wait behind large ones.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum StreamClass {
    /// Votes, heartbeats and transfers.
    Control,
    /// The entries that leaders append to their followers' logs.
    Log,
    /// The heads and pieces of snapshots.
    Snapshot,
}

impl StreamClass {
    /// The name in a stream's metadata.
    pub fn name(self) -> &'static str {
        match self {
            Self::Control => "control",
            Self::Log => "log",
            Self::Snapshot => "snapshot",
        }
    }

    pub(crate) fn from_name(name: &str) -> Option<Self> {
        [Self::Control, Self::Log, Self::Snapshot].into_iter().find(|class| class.name() == name)
    }

    /// The limit of frames that wait to be sent to one peer, in bytes. Entries and snapshots have stricter limits of
    /// their own and never reach this one. Control frames are small, and time out.
    pub(crate) fn queue_bytes(self) -> usize {
        match self {
            Self::Control => 1 << 20,
            Self::Log => 64 << 20,
            Self::Snapshot => 16 << 20,
        }
    }
}

/// The sender and the receiver of a frame: two replicas of a group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct FrameAddress {
    pub group: GroupId,
    pub from: ReplicaId,
    pub to: ReplicaId,
}

impl FrameAddress {
    pub(crate) fn frame(self, call: u64, kind: FrameKind, body: Bytes) -> Frame {
        let (group, from_replica, to_replica) = (self.group.0, self.from.0, self.to.0);
        Frame { group, from_replica, to_replica, call, kind: kind as u32, body, more: Vec::new() }
    }

    /// The address of the answer.
    pub(crate) fn reversed(self) -> Self {
        Self { group: self.group, from: self.to, to: self.from }
    }

    pub(crate) fn of(frame: &Frame) -> Self {
        Self { group: GroupId(frame.group), from: ReplicaId(frame.from_replica), to: ReplicaId(frame.to_replica) }
    }
}
