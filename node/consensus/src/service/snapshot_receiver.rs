//! Receives a snapshot: stages its streamed pieces, writes its files into a folder, verifies them, and installs them.

use std::mem::take;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use openraft::storage::Snapshot as RaftSnapshot;
use tokio::sync::{OwnedMutexGuard, mpsc, watch};
use tokio::time::timeout;

use super::reply::Responder;
use super::requests::{malformed, stopped};
use super::snapshot_files::{Writer, damaged};
use crate::applier::{Progress, Raft, SnapshotData};
use crate::codec::{self, Refusal, RefusalCode, SnapshotChunk, SnapshotHead};
use crate::frame::FrameKind;
use crate::group::Group;
use crate::host::inner::HostInner;
use crate::machine::{Snapshot, Streaming};
use crate::status::Status;
use crate::timing::STAGE_TIMEOUT;
use crate::types::{SnapshotMeta, Vote, to_raft};

/// The number of frames that wait to be written, and the longest of them: 16 MiB. This release sends frames of 256 KiB,
/// so 4 MiB.
const MAX_QUEUED_FRAMES: usize = 16;
const MAX_FRAME_BYTES: usize = 1 << 20;
/// The longest streamed piece. Only the definitions of thousands of wide tables come near it.
const MAX_PIECE_BYTES: usize = 320 << 20;
/// How long the next frame may take. A sender that pauses must not block other snapshots.
const FRAME_TIMEOUT: Duration = Duration::from_secs(60);
/// How long an offer waits for the replica to apply its log. It keeps the snapshots of other groups waiting, on both
/// stores, and costs nothing to repeat.
const OFFER_TIMEOUT: Duration = Duration::from_secs(3);

/// In the order in which they come. A snapshot that is not streamed begins with its head.
pub(super) enum SnapshotFrame {
    Offer(Vote),
    Piece { data: Bytes, is_last: bool },
    Head(SnapshotHead),
    Chunk(SnapshotChunk),
    End(Vec<u64>),
}

impl SnapshotFrame {
    pub(super) fn decode(kind: FrameKind, body: Bytes) -> Result<Self, Refusal> {
        let frame = match kind {
            FrameKind::SnapshotHead => codec::decode_snapshot_head(body).map(Self::Head),
            _ if body.len() > MAX_FRAME_BYTES => return Err(damaged("a piece that is too long")),
            FrameKind::SnapshotOffer => codec::decode_vote(body).map(Self::Offer),
            FrameKind::SnapshotPiece => {
                codec::decode_snapshot_piece(body).map(|(data, is_last)| Self::Piece { data, is_last })
            }
            FrameKind::SnapshotChunk => codec::decode_snapshot_chunk(body).map(Self::Chunk),
            FrameKind::SnapshotEnd => codec::decode_snapshot_end(body).map(Self::End),
            _ => return Err(out_of_order()),
        };
        frame.map_err(malformed)
    }
}

/// A snapshot that is being received. Dropping this cancels it and removes its files.
pub(super) struct SnapshotReceiver(mpsc::Sender<SnapshotFrame>);

impl SnapshotReceiver {
    /// Queues the next frame of the snapshot. Waits while the queue is full.
    pub(super) async fn push(&self, frame: SnapshotFrame) -> Result<(), Refusal> {
        self.0.send(frame).await.map_err(|_| Refusal::new(RefusalCode::Stopped, "the snapshot was given up"))
    }
}

/// Begins to receive a snapshot. At most two are received at a time, so that a store that has lost its data is not
/// overloaded.
pub(super) fn start(
    host: &Arc<HostInner>,
    group: &Group,
    first: SnapshotFrame,
    reply: Responder,
) -> Result<SnapshotReceiver, Refusal> {
    let busy = |_| Refusal::new(RefusalCode::Busy, "other snapshots are being received");
    let turn = host.snapshot_permits.clone().try_acquire_owned().map_err(busy)?;
    let number = host.next_snapshot.fetch_add(1, Ordering::Relaxed);
    let id = group.id();
    let folder = host.config.snapshots.join(format!("group-{id}-{number}"));
    tracing::debug!(group = %id, "a snapshot is being received");
    let (sender, frames) = mpsc::channel(MAX_QUEUED_FRAMES);
    let (raft, progress) = (group.0.raft.clone(), Arc::downgrade(&group.0.progress));
    let (status, received) = (group.status(), group.0.progress.incoming.count_bytes());
    let mut transfer = Transfer { raft, progress, status, frames, received, reply, held_commits: None };
    tokio::spawn(async move {
        match transfer.run(first, folder).await {
            Ok(vote) => _ = transfer.reply.answer(codec::encode_snapshot_answer(&vote)).await,
            // The sender has cancelled it.
            Err(_) if transfer.frames.is_closed() => {}
            Err(refusal) => {
                tracing::warn!(%refusal, "a snapshot was refused");
                transfer.reply.refuse(refusal).await;
            }
        }
        drop(turn);
    });
    Ok(SnapshotReceiver(sender))
}

struct Transfer {
    raft: Raft,
    progress: Weak<Progress>,
    status: watch::Receiver<Status>,
    frames: mpsc::Receiver<SnapshotFrame>,
    /// The bytes of pieces and files so far.
    received: Arc<AtomicU64>,
    reply: Responder,
    /// Set if the snapshot is streamed.
    held_commits: Option<Arc<Vote>>,
}

impl Transfer {
    /// Returns this replica's vote once the snapshot is installed.
    async fn run(&mut self, first: SnapshotFrame, folder: PathBuf) -> Result<Vote, Refusal> {
        let head = match first {
            SnapshotFrame::Offer(leader) => self.stage_pieces(leader).await?,
            SnapshotFrame::Head(head) => head,
            _ => return Err(out_of_order()),
        };
        // From here on the snapshot owns the folder, and removes it in any case.
        let snapshot =
            Snapshot::new(Some(head.last), codec::encode_stored_membership(&head.membership), folder.clone());
        self.write_files(blocking(move || Writer::begin(head.files, folder)).await?).await?;
        let _turn = self.turn(STAGE_TIMEOUT).await?;
        // The files may have been damaged on the sender's disk or on this one.
        self.progress()?.machine.verify(&snapshot).await.map_err(|error| damaged(error.to_string()))?;
        let meta = SnapshotMeta { last_log_id: Some(to_raft(head.last)), last_membership: head.membership };
        let snapshot = RaftSnapshot { meta, snapshot: SnapshotData::Received(Box::new(snapshot)) };
        Ok(self.raft.install_full_snapshot(head.vote, snapshot).await.map_err(stopped)?.vote)
    }

    /// Returns the head that follows the pieces.
    async fn stage_pieces(&mut self, leader: Vote) -> Result<SnapshotHead, Refusal> {
        if leader.leader_id.term < self.status.borrow().term {
            return Err(stopped("a later term has begun"));
        }
        self.held_commits = Some(self.progress()?.incoming.hold_commits(leader));
        let turn = self.turn(OFFER_TIMEOUT).await?;
        let inventory = streaming(&*self.progress()?)?.inventory().await.map_err(stopped)?;
        drop(turn);
        self.reply.answer(inventory).await;
        let mut piece = Vec::new();
        loop {
            match self.next().await? {
                SnapshotFrame::Piece { .. } if piece.len() > MAX_PIECE_BYTES => {
                    return Err(damaged("a piece that is too long"));
                }
                SnapshotFrame::Piece { data, is_last } => {
                    piece.extend_from_slice(&data);
                    if is_last {
                        streaming(&*self.progress()?)?.stage(take(&mut piece).into()).await.map_err(stopped)?;
                    }
                    self.reply.answer(codec::encode_snapshot_ack(0)).await;
                }
                SnapshotFrame::Head(head) => return Ok(head),
                _ => return Err(out_of_order()),
            }
        }
    }

    async fn write_files(&mut self, mut writer: Writer) -> Result<(), Refusal> {
        loop {
            self.reply.answer(codec::encode_snapshot_ack(writer.written)).await;
            match self.next().await? {
                SnapshotFrame::Chunk(chunk) => writer = blocking(move || writer.write(&chunk)).await?,
                SnapshotFrame::End(hashes) => return blocking(move || writer.finish(&hashes)).await,
                _ => return Err(out_of_order()),
            }
        }
    }

    async fn next(&mut self) -> Result<SnapshotFrame, Refusal> {
        let frame = timeout(FRAME_TIMEOUT, self.frames.recv()).await.ok().flatten();
        if let Some(SnapshotFrame::Piece { data, .. } | SnapshotFrame::Chunk(SnapshotChunk { data, .. })) = &frame {
            self.received.fetch_add(data.len() as u64, Ordering::Relaxed);
        }
        frame.ok_or_else(|| stopped("the rest of the snapshot did not come"))
    }

    fn progress(&self) -> Result<Arc<Progress>, Refusal> {
        let running = self.progress.upgrade().filter(|progress| !progress.stopping());
        running.ok_or_else(|| stopped("the replica does not run any more"))
    }

    /// Waits for other snapshots. A streamed one also waits for the committed entries, which would end it.
    async fn turn(&self, patience: Duration) -> Result<OwnedMutexGuard<()>, Refusal> {
        let progress = self.progress()?;
        let turn = async {
            let turn = progress.incoming.turn.clone().lock_owned().await;
            let committed = self.status.borrow().committed.filter(|_| self.held_commits.is_some());
            match committed {
                Some(index) => progress.wait(index.0).await.then_some(turn),
                None => Some(turn),
            }
        };
        let behind = |_| Refusal::new(RefusalCode::Busy, "the replica is still applying its log, or another snapshot");
        timeout(patience, turn).await.map_err(behind)?.ok_or_else(|| stopped("the replica does not apply its log"))
    }
}

fn streaming(progress: &Progress) -> Result<&dyn Streaming, Refusal> {
    progress
        .machine
        .streaming()
        .ok_or_else(|| Refusal::new(RefusalCode::Busy, "this store takes no streamed snapshots yet"))
}

fn out_of_order() -> Refusal {
    Refusal::new(RefusalCode::Malformed, "the frames of a snapshot are out of order")
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T, Refusal> + Send + 'static) -> Result<T, Refusal> {
    crate::blocking::blocking(work).await.map_err(|_| Refusal::new(RefusalCode::Stopped, "this store stops"))?
}
