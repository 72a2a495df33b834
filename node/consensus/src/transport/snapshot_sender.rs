//! Sends a snapshot: its streamed pieces and then the files of a folder, with a limited amount in flight and a limited
//! rate.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use raftduck_model::LogIndex;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use xxhash_rust::xxh3::Xxh3;

use super::Network;
use super::call::Call;
use super::link::CallError;
use crate::applier::{LiveSnapshot, SnapshotData};
use crate::blocking::blocking;
use crate::codec::{self, FileHead, RefusalCode, SnapshotChunk, SnapshotHead};
use crate::frame::{FrameKind, StreamClass};
use crate::machine::{Snapshot, Streaming};
use crate::timing::{INSTALL_TIMEOUT, STAGE_TIMEOUT};
use crate::types::Vote;

/// The size of a piece of a file.
const CHUNK_BYTES: usize = 256 << 10;
/// The number of pieces that were sent and not yet written by the receiver: 4 MiB.
const MAX_CHUNKS: usize = 16;
/// The largest rate in bytes per second. It leaves disk and network capacity for entries and queries.
const BYTES_PER_SECOND: f64 = (128 << 20) as f64;
/// How long the receiver may take to acknowledge a piece.
const ACK_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the receiver hears that the next streamed piece is still being made.
const KEEP_ALIVE: Duration = Duration::from_secs(5);
/// The delay after a streamed snapshot could not be made. It also stands for the work that a refusal wastes, since the
/// next snapshot continues this one.
const EXPORT_BACKOFF: Duration = Duration::from_secs(5);
/// The number of bytes that the slowest receiver installs per second. If the sender gave up too early, the receiver
/// would get the next snapshot, and take as long for that.
const INSTALLED_PER_SECOND: u64 = 8 << 20;

/// Why a snapshot was not delivered.
#[derive(Debug, thiserror::Error)]
pub(super) enum SendError {
    /// The log was purged further since openraft requested the snapshot. The follower would immediately need another
    /// one.
    #[error("it waited too long for other snapshots, and has to be requested again")]
    Outdated,
    #[error("it could not be made: {0}")]
    Make(#[source] io::Error),
    #[error("it could not be read: {0}")]
    Read(#[source] io::Error),
    #[error("{0:?} in it is not a file, or its name is not UTF-8")]
    NotAFile(PathBuf),
    #[error(transparent)]
    Call(#[from] CallError),
}

impl From<SendError> for CallError {
    fn from(error: SendError) -> Self {
        match error {
            SendError::Call(error) => error,
            // Not openraft's `StorageError`, which would stop the leader because of a follower.
            _ => CallError::Broken,
        }
    }
}

/// Sends a snapshot. Returns the receiver's vote once it has installed the snapshot.
pub(super) async fn send(network: &Network, vote: Vote, snapshot: LiveSnapshot) -> Result<Vote, SendError> {
    let turn = network.links.snapshots.acquire().await.map_err(|_| CallError::Broken)?;
    // Openraft will assume that the follower has exactly what was applied when it requested this snapshot, even if the
    // files contain more. If the log was purged beyond that while the snapshot waited for its turn, the follower would
    // immediately need another one. With many groups and many writes, that would never end.
    let last = snapshot.meta.last_log_id.map(|last| LogIndex(last.index));
    if network.purges.covers(last.map_or(0, |last| last.0.saturating_add(1))) {
        return Err(SendError::Outdated);
    }
    let copy = last.map(|last| network.purges.begin_copy(network.address.to, last));
    let began = Instant::now();
    let (sent, pause) = match snapshot.snapshot {
        SnapshotData::Live(machine) => match machine.streaming() {
            Some(source) => {
                let sent = stream(network, vote, source).await;
                let pause = if matches!(sent, Err(SendError::Make(_))) {
                    EXPORT_BACKOFF
                } else {
                    backoff(&sent, began.elapsed().min(EXPORT_BACKOFF))
                };
                (sent, pause)
            }
            None => {
                send_whole(network, vote, machine.snapshot().await.map_err(SendError::Make)?, began.elapsed()).await
            }
        },
        SnapshotData::Received(snapshot) => send_whole(network, vote, *snapshot, Duration::ZERO).await,
    };
    match copy {
        Some(copy) if sent.is_ok() => copy.installed(),
        given_up => drop(given_up),
    }
    drop(turn);
    sleep(pause).await;
    sent
}

/// The delay before the next snapshot, if it took `made` to write this one. A store without disk space, busy with other
/// snapshots, or whose disk damages them, would refuse the next one too, and writing one reads the whole partition.
fn backoff(sent: &Result<Vote, SendError>, made: Duration) -> Duration {
    match sent {
        Err(SendError::Call(CallError::Refused(refusal)))
            if matches!(refusal.code, RefusalCode::Busy | RefusalCode::NoRoom | RefusalCode::Damaged) =>
        {
            3 * made
        }
        _ => Duration::ZERO,
    }
}

/// The timeout for installing a snapshot of this size.
fn install_time(bytes: u64) -> Duration {
    INSTALL_TIMEOUT + Duration::from_secs(bytes / INSTALLED_PER_SECOND)
}

/// Also returns the delay before the next snapshot.
async fn send_whole(
    network: &Network,
    vote: Vote,
    snapshot: Snapshot,
    made: Duration,
) -> (Result<Vote, SendError>, Duration) {
    let sent = send_files(network, ChunkSender::open(network, ACK_TIMEOUT), vote, snapshot).await;
    let pause = backoff(&sent, made);
    (sent, pause)
}

async fn stream(network: &Network, vote: Vote, source: &dyn Streaming) -> Result<Vote, SendError> {
    let mut sending = ChunkSender::open(network, STAGE_TIMEOUT);
    sending.call.send(FrameKind::SnapshotOffer, codec::encode_vote(&vote))?;
    let inventory = sending.call.answer_within(STAGE_TIMEOUT).await?;
    let (made, pieces) = mpsc::channel(1);
    let make = async { source.stream(inventory, made).await.map_err(SendError::Make) };
    let (rest, ()) = futures::try_join!(make, sending.pieces(pieces))?;
    send_files(network, sending, vote, rest).await
}

async fn send_files(
    network: &Network,
    mut sending: ChunkSender,
    vote: Vote,
    snapshot: Snapshot,
) -> Result<Vote, SendError> {
    let Network { address, peer, .. } = network;
    let head = head(&snapshot, vote).await?;
    sending.send(FrameKind::SnapshotHead, codec::encode_snapshot_head(&head)).await?;
    tracing::debug!(group = %address.group, to = %peer, "a snapshot is being sent");
    let mut hashes = Vec::with_capacity(head.files.len());
    for (number, file) in (0u32..).zip(&head.files) {
        hashes.push(sending.file(number, file, &snapshot).await?);
    }
    sending.wait_for_acks(0).await?;
    sending.call.send(FrameKind::SnapshotEnd, codec::encode_snapshot_end(&hashes))?;
    tracing::debug!(group = %address.group, to = %peer, "a snapshot was sent");
    let ChunkSender { bytes, began, .. } = sending;
    let answer = sending.call.answer_within(install_time(bytes)).await?;
    let vote = codec::decode_snapshot_answer(answer).map_err(CallError::Malformed)?;
    tracing::info!(group = %address.group, to = %peer, last = %head.last, bytes, took = ?began.elapsed(), "a snapshot was installed");
    Ok(vote)
}

async fn head(snapshot: &Snapshot, vote: Vote) -> Result<SnapshotHead, SendError> {
    let last = snapshot.last.ok_or_else(|| SendError::Make(io::Error::other("a snapshot before the first entry")))?;
    let membership = codec::decode_stored_membership(snapshot.membership.clone());
    let membership = membership.map_err(|error| SendError::Make(codec::corrupt(error)))?;
    let folder = snapshot.folder().to_owned();
    let files = blocking(move || list(&folder)).await.map_err(SendError::Read)??;
    Ok(SnapshotHead { vote, last, membership, files })
}

/// The folder's files, sorted by name.
fn list(folder: &Path) -> Result<Vec<FileHead>, SendError> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).map_err(SendError::Read)? {
        let entry = entry.map_err(SendError::Read)?;
        let metadata = entry.metadata().map_err(SendError::Read)?;
        match entry.file_name().into_string() {
            Ok(name) if metadata.is_file() => files.push(FileHead { name, size: metadata.len() }),
            _ => return Err(SendError::NotAFile(entry.path())),
        }
    }
    files.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(files)
}

/// Reads the next bytes of a file. Returns the file too, for the next call.
async fn read(mut file: File, length: usize) -> io::Result<(File, Bytes)> {
    let piece = blocking(move || {
        let mut data = BytesMut::zeroed(length);
        file.read_exact(&mut data).map(|()| (file, data.freeze()))
    });
    piece.await?
}

struct ChunkSender {
    call: Call,
    /// The number of frames that the receiver has not acknowledged.
    under_way: usize,
    next_at: Instant,
    ack_timeout: Duration,
    began: Instant,
    bytes: u64,
}

impl ChunkSender {
    fn open(network: &Network, ack_timeout: Duration) -> Self {
        let (call, now) =
            (Call::open(network.links.get(network.peer, StreamClass::Snapshot), network.address), Instant::now());
        Self { call, under_way: 0, next_at: now, ack_timeout, began: now, bytes: 0 }
    }

    async fn pieces(&mut self, mut pieces: mpsc::Receiver<Bytes>) -> Result<(), SendError> {
        loop {
            match timeout(KEEP_ALIVE, pieces.recv()).await {
                Ok(None) => return Ok(()),
                Ok(Some(mut piece)) => {
                    while piece.len() > CHUNK_BYTES {
                        self.send_part(&piece.split_to(CHUNK_BYTES), false).await?;
                    }
                    self.send_part(&piece, true).await?;
                }
                Err(_) => {
                    self.send_part(&[], false).await?;
                    self.wait_for_acks(0).await?;
                }
            }
        }
    }

    async fn send_part(&mut self, data: &[u8], is_last: bool) -> Result<(), CallError> {
        self.send(FrameKind::SnapshotPiece, codec::encode_snapshot_piece(data, is_last)).await
    }

    async fn file(&mut self, number: u32, head: &FileHead, snapshot: &Snapshot) -> Result<u64, SendError> {
        let path = snapshot.folder().join(&head.name);
        let mut file = blocking(move || File::open(path)).await.flatten().map_err(SendError::Read)?;
        let (mut hash, mut offset) = (Xxh3::new(), 0);
        while offset < head.size {
            let length = usize::try_from(head.size - offset).unwrap_or(CHUNK_BYTES).min(CHUNK_BYTES);
            let data;
            (file, data) = read(file, length).await.map_err(SendError::Read)?;
            hash.update(&data);
            let chunk = codec::encode_snapshot_chunk(&SnapshotChunk { file: number, offset, data });
            self.send(FrameKind::SnapshotChunk, chunk).await?;
            offset += length as u64;
        }
        Ok(hash.digest())
    }

    async fn send(&mut self, kind: FrameKind, body: Bytes) -> Result<(), CallError> {
        self.wait_for_acks(MAX_CHUNKS - 1).await?;
        sleep_until(self.next_at).await;
        let pause = Duration::from_secs_f64(body.len() as f64 / BYTES_PER_SECOND);
        self.next_at = self.next_at.max(Instant::now()) + pause;
        self.under_way += 1;
        self.bytes += body.len() as u64;
        self.call.send(kind, body)
    }

    /// Waits until at most `left` frames are not acknowledged.
    async fn wait_for_acks(&mut self, left: usize) -> Result<(), CallError> {
        while self.under_way > left {
            let answer = self.call.answer_within(self.ack_timeout).await?;
            codec::decode_snapshot_ack(answer).map_err(CallError::Malformed)?;
            self.under_way -= 1;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::Refusal;

    #[test]
    fn a_large_snapshot_may_take_longer_to_install() {
        assert_eq!(install_time(0), INSTALL_TIMEOUT);
        assert!(install_time(100 << 30) > Duration::from_secs(3 * 3_600));
    }

    #[test]
    fn only_after_a_refusal_that_lasts_is_the_next_snapshot_late() {
        let made = Duration::from_secs(5);
        let refused = |code| Err(SendError::from(CallError::Refused(Refusal::new(code, "not now"))));
        for code in [RefusalCode::NoRoom, RefusalCode::Busy, RefusalCode::Damaged] {
            assert_eq!(backoff(&refused(code), made), 3 * made);
        }
        assert_eq!(backoff(&refused(RefusalCode::Stopped), made), Duration::ZERO);
        assert_eq!(backoff(&Err(CallError::Broken.into()), made), Duration::ZERO);
    }
}
