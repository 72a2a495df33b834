//! Processes one stream from one peer. Every frame is answered, and none blocks the next one.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use openraft::EntryPayload;
use raftduck_model::{GroupId, ReplicaId, StoreId, limits};
use raftduck_wire::proto::peer::Frame;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;
use tonic::Streaming;

use super::appends::{self, AppendStream};
use super::refused::RefusedEntries;
use super::reply::Responder;
use super::requests;
use super::snapshot_receiver::{self, SnapshotFrame, SnapshotReceiver};
use crate::codec::{self, Refusal, RefusalCode};
use crate::divergence::positions;
use crate::frame::{FrameAddress, FrameKind, StreamClass};
use crate::group::{COMMAND_BYTES, Group};
use crate::host::inner::HostInner;
use crate::types::{Entry, RaftLogId, from_raft};

/// The number of open append streams and snapshots of one peer. A peer may lead all groups, with one stream for each.
const MAX_CALLS: usize = 2 * limits::PARTITIONS as usize;
/// The number of control frames of one peer that are processed at the same time. Each is small and takes
/// [`requests::TIMEOUT`] at most. Those of all groups may arrive together.
const MAX_REQUESTS: usize = MAX_CALLS;

pub(super) struct Session {
    host: Arc<HostInner>,
    from: StoreId,
    class: StreamClass,
    answers: mpsc::Sender<Frame>,
    requests: Arc<Semaphore>,
    calls: HashMap<(GroupId, u64), CallState>,
    append_bytes: Arc<Semaphore>,
    /// The log positions in each group's last heartbeat, if all were committed here.
    committed: HashMap<GroupId, HeartbeatPositions>,
    refused: RefusedEntries,
}

/// The replica that the heartbeat was for, the previous position and the leader's commit index.
type HeartbeatPositions = (ReplicaId, Option<RaftLogId>, Option<RaftLogId>);

enum CallState {
    AppendStream(AppendStream),
    Snapshot(SnapshotReceiver),
    /// A frame was refused. All later ones are refused too, because an append stream keeps its order.
    Refused(Refusal),
    /// A frame was refused after others were accepted. The stream sends the refusal once it has answered those, and
    /// later frames are ignored.
    Ending,
}

impl Session {
    pub(super) fn new(host: Arc<HostInner>, from: StoreId, class: StreamClass, answers: mpsc::Sender<Frame>) -> Self {
        let (requests, append_bytes) =
            (Arc::new(Semaphore::new(MAX_REQUESTS)), Arc::new(Semaphore::new(appends::MAX_BYTES)));
        let (calls, committed, refused) = (HashMap::new(), HashMap::new(), RefusedEntries::default());
        Self { host, from, class, answers, requests, calls, append_bytes, committed, refused }
    }

    /// Processes frames until the peer disconnects, this store stops, or the peer is `refused` because its credential
    /// is no longer accepted. A peer with the newest credential connects again.
    pub(super) async fn run(mut self, mut messages: Streaming<Frame>, refused: impl Future<Output = ()>) {
        let mut stop = self.host.stop.subscribe();
        tokio::pin!(refused);
        loop {
            let message = tokio::select! {
                message = messages.message() => message,
                _ = stop.wait_for(|stopped| *stopped) => return,
                () = self.answers.closed() => return,
                () = &mut refused => return,
            };
            match message {
                Ok(Some(message)) => {
                    for frame in crate::frame::frames(message) {
                        if !self.take(frame).await {
                            return;
                        }
                    }
                }
                Ok(None) => return,
                Err(status) => {
                    tracing::debug!(peer = %self.from, class = self.class.name(), %status, "a peer's stream ended");
                    return;
                }
            }
        }
    }

    /// Processes a frame. Returns false if the stream has to be closed.
    async fn take(&mut self, frame: Frame) -> bool {
        let address = FrameAddress::of(&frame);
        let reply = Responder { answers: self.answers.clone(), address: address.reversed(), call: frame.call };
        let key = (address.group, frame.call);
        let Some(kind) = FrameKind::from_number(frame.kind) else {
            let what = format!("frames of kind {} are not known here", frame.kind);
            return reply.refuse(Refusal::new(RefusalCode::Malformed, what)).await;
        };
        if kind == FrameKind::End {
            self.calls.remove(&key);
            return true;
        }
        match self.calls.get(&key) {
            Some(CallState::Refused(refusal)) => return reply.refuse(refusal.clone()).await,
            Some(CallState::Ending) => return true,
            _ => {}
        }
        let taken = match (self.class, kind) {
            (
                StreamClass::Control,
                FrameKind::Heartbeat | FrameKind::Vote | FrameKind::PreVote | FrameKind::Transfer,
            ) => self.request(address, kind, frame.body, reply.clone()),
            (StreamClass::Log, FrameKind::Append) => self.append(key, address, frame.body, &reply),
            (StreamClass::Snapshot, kind) if kind.is_of_snapshot() => {
                self.snapshot(key, address, kind, frame.body, &reply).await
            }
            _ => Err(Refusal::new(RefusalCode::Malformed, "the frame is on the wrong stream")),
        };
        let Err(refusal) = taken else { return true };
        if kind == FrameKind::Append || kind.is_of_snapshot() {
            if self.calls.len() >= 2 * MAX_CALLS {
                tracing::warn!(peer = %self.from, "a peer begins calls and does not end them: its stream is closed");
                return false;
            }
            self.calls.insert(key, CallState::Refused(refusal.clone()));
        }
        reply.refuse(refusal).await
    }

    /// The replica that the frame is addressed to, if it runs on this store.
    fn replica(&self, address: FrameAddress) -> Result<Group, Refusal> {
        let group = self.host.group(address.group).ok_or_else(|| {
            Refusal::new(RefusalCode::NoSuchGroup, format!("group {} does not run on this store", address.group))
        })?;
        if group.replica() == address.to {
            Ok(group)
        } else {
            Err(Refusal::new(
                RefusalCode::WrongReplica,
                format!("this store runs replica {} of group {}, not {}", group.replica(), address.group, address.to),
            ))
        }
    }

    fn request(
        &mut self,
        address: FrameAddress,
        kind: FrameKind,
        body: Bytes,
        reply: Responder,
    ) -> Result<(), Refusal> {
        let group = self.replica(address)?;
        let mut request = requests::decode(kind, body)?;
        if let requests::Request::Heartbeat(heartbeat) = &mut request {
            // An idle leader sends the same positions in each heartbeat, and checking them takes the lock of the
            // store's log.
            let named = (address.to, heartbeat.prev_log_id, heartbeat.leader_commit);
            let is_new = self.committed.get(&address.group) != Some(&named) || group.divergence().is_some();
            if is_new && group.check_leader(&heartbeat.vote, positions(heartbeat))? {
                self.committed.insert(address.group, named);
            }
            group.heard_leader(heartbeat.vote.leader_id.term);
            group.0.progress.incoming.remove_held_commit(heartbeat);
        }
        let busy = |_| Refusal::new(RefusalCode::Busy, "too many requests of this peer are in progress");
        let turn = self.requests.clone().try_acquire_owned().map_err(busy)?;
        tokio::spawn(async move {
            match requests::handle(&group, request).await {
                Ok(body) => reply.answer(body).await,
                Err(refusal) => reply.refuse(refusal).await,
            };
            drop(turn);
        });
        Ok(())
    }

    fn append(
        &mut self,
        key: (GroupId, u64),
        address: FrameAddress,
        body: Bytes,
        reply: &Responder,
    ) -> Result<(), Refusal> {
        let group = self.replica(address)?;
        let bytes = body.len();
        let mut request = codec::decode_append(body).map_err(requests::malformed)?;
        group.check_leader(&request.vote, positions(&request))?;
        let accepts = |bytes| (self.host.config.accepts_entries)(address.group, bytes);
        // A new leader starts with entries that its followers already have. They take no more disk space.
        let is_new = |entry: &&Entry| !group.0.log.group.has_entry(from_raft(entry.log_id));
        let largest = || request.entries.iter().filter(is_new).filter_map(command_bytes).max();
        let mut must_accept =
            || accepts(0) && self.refused.must_accept(address.group, request.leader_commit, Instant::now());
        // The size matters only if the disk is nearly full. Half of all frames have no entries: they carry the commit
        // index.
        if !request.entries.is_empty()
            && !accepts(COMMAND_BYTES)
            && largest().is_some_and(|bytes| !accepts(bytes))
            && !must_accept()
        {
            let refusal = Refusal::new(RefusalCode::NoRoom, "this store takes no entries: its disk is nearly full");
            let Some(CallState::AppendStream(appends)) = self.calls.remove(&key) else { return Err(refusal) };
            appends.refuse(refusal);
            self.calls.insert(key, CallState::Ending);
            return Ok(());
        }
        if !self.calls.contains_key(&key) {
            self.check_call_limit()?;
            let appends = appends::start(group.0.raft.clone(), reply.clone(), self.append_bytes.clone());
            self.calls.insert(key, CallState::AppendStream(appends));
        }
        group.heard_leader(request.vote.leader_id.term);
        group.0.progress.incoming.remove_held_commit(&mut request);
        match self.calls.get(&key) {
            Some(CallState::AppendStream(appends)) => appends.push(request, bytes),
            _ => Err(Refusal::new(RefusalCode::Malformed, "entries in a call that sends a snapshot")),
        }
    }

    async fn snapshot(
        &mut self,
        key: (GroupId, u64),
        address: FrameAddress,
        kind: FrameKind,
        body: Bytes,
        reply: &Responder,
    ) -> Result<(), Refusal> {
        let (group, frame) = (self.replica(address)?, SnapshotFrame::decode(kind, body)?);
        if let SnapshotFrame::Head(head) = &frame {
            group.check_leader(&head.vote, std::iter::once(head.last))?;
        }
        self.check_disk_space(address.group)?;
        match self.calls.get(&key) {
            // Waiting here delays only snapshots, since they have their own connection.
            Some(CallState::Snapshot(receiver)) => receiver.push(frame).await,
            _ => {
                self.check_call_limit()?;
                let receiver = snapshot_receiver::start(&self.host, &group, frame, reply.clone())?;
                self.calls.insert(key, CallState::Snapshot(receiver));
                Ok(())
            }
        }
    }

    /// Checked again for each piece, because the snapshot itself may fill the disk, and entries and checkpoints need
    /// the space more.
    fn check_disk_space(&self, group: GroupId) -> Result<(), Refusal> {
        if (self.host.config.accepts_entries)(group, COMMAND_BYTES) {
            Ok(())
        } else {
            Err(Refusal::new(RefusalCode::NoRoom, "this store takes no snapshot: its disk is nearly full"))
        }
    }

    fn check_call_limit(&self) -> Result<(), Refusal> {
        if self.calls.len() < MAX_CALLS {
            Ok(())
        } else {
            Err(Refusal::new(RefusalCode::Busy, "too many streams of this peer are open"))
        }
    }
}

/// The size of an entry's command. None for openraft's own entries: they are as small as votes, and always accepted.
/// Without them, no new leader could serve reads, and no voter could be replaced.
fn command_bytes(entry: &Entry) -> Option<usize> {
    match &entry.payload {
        EntryPayload::Normal(command) => Some(command.payload().len()),
        EntryPayload::Blank | EntryPayload::Membership(_) => None,
    }
}
