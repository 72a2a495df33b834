//! Receives a snapshot: writes its files into a folder, verifies them, and installs them.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use openraft::storage::Snapshot as RaftSnapshot;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::timeout;
use xxhash_rust::xxh3::Xxh3;

use super::reply::Responder;
use super::requests::{malformed, stopped};
use crate::applier::{Progress, Raft, SnapshotData};
use crate::codec::{self, FileHead, Refusal, RefusalCode, SnapshotChunk, SnapshotHead};
use crate::frame::FrameKind;
use crate::group::Group;
use crate::host::inner::HostInner;
use crate::machine::Snapshot;
use crate::types::{SnapshotMeta, to_raft};

/// The number of frames that wait to be written, and the longest of them: 16 MiB. This release sends pieces of 256 KiB,
/// so 4 MiB.
const MAX_QUEUED_PIECES: usize = 16;
const PIECE_BYTES: usize = 1 << 20;
/// How long the next piece may take. A sender that pauses must not block other snapshots.
const PIECE_TIMEOUT: Duration = Duration::from_secs(60);

/// A snapshot that is being received. Dropping this cancels it and removes its files.
pub(super) struct SnapshotReceiver(mpsc::Sender<(FrameKind, Bytes)>);

impl SnapshotReceiver {
    /// Queues the next frame of the snapshot. Waits while the queue is full.
    pub(super) async fn push(&self, kind: FrameKind, body: Bytes) -> Result<(), Refusal> {
        if body.len() > PIECE_BYTES {
            return Err(damaged("a piece that is too long"));
        }
        self.0.send((kind, body)).await.map_err(|_| Refusal::new(RefusalCode::Stopped, "the snapshot was given up"))
    }
}

/// Begins to receive a snapshot. At most two are received at a time, so that a store that has lost its data is not
/// overloaded.
pub(super) fn start(
    host: &Arc<HostInner>,
    group: &Group,
    head: SnapshotHead,
    reply: Responder,
) -> Result<SnapshotReceiver, Refusal> {
    let busy = |_| Refusal::new(RefusalCode::Busy, "other snapshots are being received");
    let turn = host.snapshot_permits.clone().try_acquire_owned().map_err(busy)?;
    let number = host.next_snapshot.fetch_add(1, Ordering::Relaxed);
    let id = group.id();
    let folder = host.config.snapshots.join(format!("group-{id}-{number}"));
    tracing::debug!(group = %id, "a snapshot is being received");
    let (sender, frames) = mpsc::channel(MAX_QUEUED_PIECES);
    let progress = Arc::downgrade(&group.0.progress);
    tokio::spawn(receive(group.0.raft.clone(), progress, head, folder, frames, reply, turn));
    Ok(SnapshotReceiver(sender))
}

async fn receive(
    raft: Raft,
    progress: Weak<Progress>,
    head: SnapshotHead,
    folder: PathBuf,
    frames: mpsc::Receiver<(FrameKind, Bytes)>,
    reply: Responder,
    _turn: OwnedSemaphorePermit,
) {
    // From here on the snapshot owns the folder, and removes it in any case.
    let snapshot = Snapshot::new(Some(head.last), codec::encode_stored_membership(&head.membership), folder);
    match collect_and_install(raft, progress, head, snapshot, frames, &reply).await {
        Ok(Some(body)) => {
            reply.answer(body).await;
        }
        Ok(None) => {}
        Err(refusal) => {
            tracing::warn!(%refusal, "a snapshot was refused");
            reply.refuse(refusal).await;
        }
    }
}

/// Returns the answer once the snapshot is installed, or none if the sender cancelled it.
async fn collect_and_install(
    raft: Raft,
    progress: Weak<Progress>,
    head: SnapshotHead,
    snapshot: Snapshot,
    mut frames: mpsc::Receiver<(FrameKind, Bytes)>,
    reply: &Responder,
) -> Result<Option<Bytes>, Refusal> {
    let (files, folder) = (head.files, snapshot.folder().to_owned());
    let mut writer = blocking(move || Writer::begin(files, folder)).await?;
    reply.answer(codec::encode_snapshot_ack(0)).await;
    loop {
        let silent = |_| Refusal::new(RefusalCode::Stopped, "the rest of the snapshot did not come");
        let Some((kind, body)) = timeout(PIECE_TIMEOUT, frames.recv()).await.map_err(silent)? else { return Ok(None) };
        if kind == FrameKind::SnapshotEnd {
            let hashes = codec::decode_snapshot_end(body).map_err(malformed)?;
            blocking(move || writer.finish(&hashes)).await?;
            break;
        }
        let chunk = codec::decode_snapshot_chunk(body).map_err(malformed)?;
        writer = blocking(move || writer.write(&chunk)).await?;
        reply.answer(codec::encode_snapshot_ack(writer.written)).await;
    }
    // The files may have been damaged on the sender's disk or on this one.
    let progress = progress.upgrade().ok_or_else(|| stopped("the replica does not run any more"))?;
    progress.verify(&snapshot).await.map_err(|error| damaged(error.to_string()))?;
    let meta = SnapshotMeta { last_log_id: Some(to_raft(head.last)), last_membership: head.membership };
    let snapshot = RaftSnapshot { meta, snapshot: SnapshotData::Received(Box::new(snapshot)) };
    let answer = raft.install_full_snapshot(head.vote, snapshot).await.map_err(stopped)?;
    Ok(Some(codec::encode_snapshot_answer(&answer.vote)))
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T, Refusal> + Send + 'static) -> Result<T, Refusal> {
    crate::blocking::blocking(work).await.map_err(|_| Refusal::new(RefusalCode::Stopped, "this store stops"))?
}

/// Writes the pieces, which must arrive without gaps, and hashes them.
struct Writer {
    files: Vec<FileHead>,
    folder: PathBuf,
    /// The file that is being written, its hash so far, and its length so far.
    current: Option<(File, Xxh3, u64)>,
    hashes: Vec<u64>,
    written: u64,
}

fn unwritable(error: io::Error) -> Refusal {
    Refusal::new(RefusalCode::NoRoom, format!("the snapshot cannot be written: {error}"))
}

fn damaged(what: impl Into<String>) -> Refusal {
    Refusal::new(RefusalCode::Damaged, what)
}

impl Writer {
    fn begin(files: Vec<FileHead>, folder: PathBuf) -> Result<Self, Refusal> {
        fs::create_dir_all(&folder).map_err(unwritable)?;
        let mut writer = Self { files, folder, current: None, hashes: Vec::new(), written: 0 };
        writer.open_next()?;
        Ok(writer)
    }

    /// Opens the next file that has content, and creates the empty files before it.
    fn open_next(&mut self) -> Result<(), Refusal> {
        while let Some(next) = self.files.get(self.hashes.len()) {
            let path = self.folder.join(&next.name);
            let file = File::options().write(true).create_new(true).open(path).map_err(unwritable)?;
            if next.size > 0 {
                self.current = Some((file, Xxh3::new(), 0));
                return Ok(());
            }
            self.hashes.push(Xxh3::new().digest());
        }
        Ok(())
    }

    fn write(mut self, chunk: &SnapshotChunk) -> Result<Self, Refusal> {
        let number = self.hashes.len();
        let size = self.files.get(number).map_or(0, |file| file.size);
        let Some((file, hash, length)) = &mut self.current else {
            return Err(damaged("more pieces than files"));
        };
        let fits = size.checked_sub(*length).is_some_and(|left| chunk.data.len() as u64 <= left);
        if chunk.file as usize != number || chunk.offset != *length || !fits || chunk.data.is_empty() {
            return Err(damaged("a piece that does not follow the one before it"));
        }
        file.write_all(&chunk.data).map_err(unwritable)?;
        hash.update(&chunk.data);
        *length += chunk.data.len() as u64;
        self.written += chunk.data.len() as u64;
        if *length == size {
            self.hashes.push(hash.digest());
            self.current = None;
            self.open_next()?;
        }
        Ok(self)
    }

    fn finish(self, hashes: &[u64]) -> Result<(), Refusal> {
        if self.hashes.len() != self.files.len() {
            return Err(damaged("the snapshot ends inside a file"));
        }
        if self.hashes == hashes { Ok(()) } else { Err(damaged("a file is not what was sent: its hash differs")) }
    }
}
