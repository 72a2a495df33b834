//! The state machine to which a group's log is applied. The worker implements it, and this crate calls it.

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use futures::future::BoxFuture;
use openraft::EntryPayload;
use raftduck_model::{LogId, Payload};
use tokio::sync::mpsc;

use crate::blocking::detached;
use crate::codec::encode_stored_membership;
use crate::types::{Command, Membership, RaftLogId, StoredMembership};

/// The state of one replica. There is one call at a time for each group, except that [`StateMachine::applied`],
/// [`StateMachine::preview`] and [`StateMachine::snapshot`] may run at the same time as [`StateMachine::apply`].
pub trait StateMachine: Send + Sync + 'static {
    /// The last applied entry and the membership, as they would be after a crash.
    fn applied(&self) -> BoxFuture<'_, io::Result<AppliedState>>;

    /// Shows the next committed entry, before it waits for [`StateMachine::apply`]. The machine may answer it at once,
    /// by taking [`CommittedEntry::done`].
    ///
    /// False if it cannot tell the entry's effect yet. The entry is then applied by itself: after all earlier ones, and
    /// before the next one is shown.
    fn preview(&self, entry: &mut CommittedEntry) -> bool {
        let _ = entry;
        true
    }

    /// Applies entries that directly follow the last applied one. Returns once reads see their effects.
    ///
    /// # Errors
    /// An error halts the replica. So if the content of an entry alone causes a failure, that has to be a reply, not an
    /// error.
    fn apply(&self, entries: Vec<CommittedEntry>) -> BoxFuture<'_, io::Result<()>>;

    /// Tells the machine that a caller begins or stops waiting for entries to be applied; [`ApplyWaiter`] does both.
    /// The machine may delay entries to apply more of them at once, but not while a caller waits.
    fn set_waiting(&self, awaited: bool) {
        let _ = awaited;
    }

    /// Writes the state as files, as of its last applied entry or a later one. Called when a follower needs a snapshot.
    ///
    /// # Errors
    /// The follower gets no snapshot for now. This is tried again later.
    fn snapshot(&self) -> BoxFuture<'_, io::Result<Snapshot>>;

    /// None if snapshots have to be written whole before they are sent.
    fn streaming(&self) -> Option<&dyn Streaming> {
        None
    }

    /// Checks a snapshot that was received, before [`StateMachine::install`]. The default accepts everything.
    ///
    /// # Errors
    /// The leader sends another snapshot. Once openraft has accepted one that cannot be installed, the replica halts.
    fn verify<'a>(&'a self, snapshot: &'a Snapshot) -> BoxFuture<'a, io::Result<()>> {
        let _ = snapshot;
        Box::pin(std::future::ready(Ok(())))
    }

    /// Replaces the state by a snapshot. Returns once the new state survives a crash, because the log before the
    /// snapshot is purged then.
    ///
    /// # Errors
    /// The call is repeated for a while. After [`io::ErrorKind::InvalidData`], which means that this snapshot can never
    /// be installed, the replica halts instead.
    fn install<'a>(&'a self, snapshot: &'a Snapshot) -> BoxFuture<'a, io::Result<()>>;
}

/// Sends most of a snapshot in pieces while it is read, and leaves out what the follower has. The rest follows as an
/// ordinary [`Snapshot`].
///
/// The follower has to keep its old state until that is installed, since another leader may send entries instead. An
/// entry or another inventory ends the stream: [`Self::stage`] and [`StateMachine::verify`] must fail from then on.
pub trait Streaming: Send + Sync {
    /// Begins a stream on the follower. Describes what it has, also from interrupted streams, in less than a frame.
    fn inventory(&self) -> BoxFuture<'_, io::Result<Bytes>>;

    /// Like [`StateMachine::snapshot`], for a follower with this inventory.
    fn stream(&self, inventory: Bytes, pieces: mpsc::Sender<Bytes>) -> BoxFuture<'_, io::Result<Snapshot>>;

    /// Stores the next piece on the follower.
    fn stage(&self, piece: Bytes) -> BoxFuture<'_, io::Result<()>>;
}

/// Exists while a caller waits for entries to be applied: see [`StateMachine::set_waiting`].
pub struct ApplyWaiter<'a>(&'a dyn StateMachine);

impl<'a> ApplyWaiter<'a> {
    /// Begins to wait, until it is dropped.
    pub fn new(machine: &'a dyn StateMachine) -> Self {
        machine.set_waiting(true);
        Self(machine)
    }
}

impl Drop for ApplyWaiter<'_> {
    fn drop(&mut self) {
        self.0.set_waiting(false);
    }
}

/// How far a state machine is.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AppliedState {
    /// The last applied entry, or none before the first.
    pub last: Option<LogId>,
    /// The last [`Payload::Membership`] that was applied or installed, byte for byte. Empty before the first.
    pub membership: Bytes,
}

pub struct CommittedEntry {
    pub id: LogId,
    pub payload: Payload,
    /// Receives the reply once the entry is applied. None if no caller on this store waits for it.
    pub done: Option<ReplyCallback>,
}

/// Receives the reply to an applied command.
pub type ReplyCallback = Box<dyn FnOnce(Bytes) + Send>;

/// Converts the payload of an openraft entry.
pub(crate) fn payload_of(id: RaftLogId, payload: EntryPayload<Command, Membership>) -> Payload {
    match payload {
        EntryPayload::Blank => Payload::Blank,
        EntryPayload::Normal(command) => Payload::Command(command.data()),
        EntryPayload::Membership(membership) => {
            Payload::Membership(encode_stored_membership(&StoredMembership::new(Some(id), membership)))
        }
    }
}

/// The state as a folder of files, without subfolders. The snapshot owns the folder and removes it when dropped. On a
/// runtime that happens in the background, since removing gigabytes takes a while.
#[derive(Debug)]
pub struct Snapshot {
    /// The last applied entry in the snapshot, or none.
    pub last: Option<LogId>,
    /// The membership at `last`, as in [`AppliedState::membership`].
    pub membership: Bytes,
    folder: PathBuf,
}

impl Snapshot {
    /// A snapshot that owns `folder`.
    pub fn new(last: Option<LogId>, membership: Bytes, folder: PathBuf) -> Self {
        Self { last, membership, folder }
    }

    pub fn folder(&self) -> &Path {
        &self.folder
    }
}

impl Drop for Snapshot {
    fn drop(&mut self) {
        let folder = std::mem::take(&mut self.folder);
        detached(move || remove(&folder));
    }
}

/// Removes a folder with the remains of snapshots, if it exists.
pub(crate) fn remove(folder: &Path) {
    match std::fs::remove_dir_all(folder) {
        Ok(()) => {}
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => {
            tracing::warn!(folder = %folder.display(), %error, "what is left of snapshots could not be removed");
        }
    }
}
