//! An in-memory state machine: it counts commands, and keeps a hash chain over them.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use raftduck_consensus::machine::{AppliedState, CommittedEntry, Snapshot, StateMachine};
use raftduck_model::{LogId, Payload};
use tokio::sync::RwLock;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Marks the middle of a snapshot's padding, so that a proxy can find it in the traffic.
pub(crate) const MARK: &[u8; 16] = b"\xF0ballast-middle\x0F";

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct State {
    pub last: Option<LogId>,
    pub membership: Bytes,
    pub commands: u64,
    pub digest: u64,
}

#[derive(Default)]
pub(crate) struct MemoryMachine {
    folder: PathBuf,
    state: Mutex<State>,
    /// The number of snapshots made so far.
    pub snapshots_made: AtomicU64,
    /// Accepts entries that do not directly follow the last one, which openraft's suite sends.
    allows_gaps: bool,
    /// Nothing is applied while a test holds this lock.
    pub gate: RwLock<()>,
    /// Makes every attempt to apply fail.
    pub broken: AtomicBool,
    pub keeps_commands: AtomicBool,
    pub commands: Mutex<Vec<Bytes>>,
    /// The size of a snapshot's padding, in bytes.
    pub ballast: AtomicUsize,
    pub installed: AtomicU64,
    /// How many further installs fail.
    pub failing_installs: AtomicU64,
    /// How many further snapshots are found damaged.
    pub damaged_snapshots: AtomicU64,
}

impl MemoryMachine {
    pub(crate) fn new(folder: &Path) -> Self {
        Self { folder: folder.to_owned(), ..Self::default() }
    }

    #[allow(dead_code, reason = "for `src/conformance.rs`")]
    pub(crate) fn with_gaps(folder: &Path) -> Self {
        Self { allows_gaps: true, ..Self::new(folder) }
    }

    pub(crate) fn state(&self) -> State {
        self.state.lock().clone()
    }

    fn apply_now(&self, entries: Vec<CommittedEntry>) -> io::Result<()> {
        if self.broken.load(Ordering::Relaxed) {
            return Err(io::Error::other("the disk gave up"));
        }
        let mut state = self.state.lock();
        for CommittedEntry { id, payload, done } in entries {
            let expected = state.last.map_or(0, |last| last.index + 1);
            if id.index != expected && !self.allows_gaps {
                return Err(io::Error::other(format!("entry {} after {expected} was applied", id.index)));
            }
            state.last = Some(id);
            match payload {
                Payload::Blank => {}
                Payload::Membership(membership) => state.membership = membership,
                Payload::Command(command) => {
                    state.commands += 1;
                    if self.keeps_commands.load(Ordering::Relaxed) {
                        self.commands.lock().push(command.clone());
                    }
                    state.digest = xxh3_64_with_seed(&command, state.digest);
                }
            }
            if let Some(done) = done {
                done(Bytes::copy_from_slice(&state.commands.to_le_bytes()));
            }
        }
        Ok(())
    }
}

impl StateMachine for MemoryMachine {
    fn applied(&self) -> BoxFuture<'_, io::Result<AppliedState>> {
        let state = self.state.lock();
        let applied = AppliedState { last: state.last, membership: state.membership.clone() };
        Box::pin(async move { Ok(applied) })
    }

    fn apply(&self, entries: Vec<CommittedEntry>) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            let _open = self.gate.read().await;
            self.apply_now(entries)
        })
    }

    fn snapshot(&self) -> BoxFuture<'_, io::Result<Snapshot>> {
        let state = self.state.lock().clone();
        let folder = self.folder.join(format!("snapshot-{}", self.snapshots_made.fetch_add(1, Ordering::Relaxed)));
        let ballast = self.ballast.load(Ordering::Relaxed);
        Box::pin(async move {
            std::fs::create_dir_all(&folder)?;
            let numbers = [state.commands.to_le_bytes(), state.digest.to_le_bytes()].concat();
            std::fs::write(folder.join("state"), numbers)?;
            std::fs::write(folder.join("empty"), b"")?;
            if ballast > 0 {
                let half = vec![0x5A; ballast / 2];
                // Repeated, because a proxy may read only a part of it at once.
                std::fs::write(folder.join("ballast"), [half.as_slice(), &MARK.repeat(4), &half].concat())?;
            }
            Ok(Snapshot::new(state.last, state.membership, folder))
        })
    }

    fn verify<'a>(&'a self, _: &'a Snapshot) -> BoxFuture<'a, io::Result<()>> {
        let left = |left: u64| left.checked_sub(1);
        let is_damaged = self.damaged_snapshots.fetch_update(Ordering::Relaxed, Ordering::Relaxed, left).is_ok();
        Box::pin(async move { if is_damaged { Err(io::Error::other("a file is damaged")) } else { Ok(()) } })
    }

    fn install<'a>(&'a self, snapshot: &'a Snapshot) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let left = |left: u64| left.checked_sub(1);
            if self.failing_installs.fetch_update(Ordering::Relaxed, Ordering::Relaxed, left).is_ok() {
                return Err(io::Error::other("no room for it"));
            }
            let numbers = std::fs::read(snapshot.folder().join("state"))?;
            let number =
                |at: usize| numbers.get(at..at + 8).and_then(|bytes| bytes.try_into().ok()).map(u64::from_le_bytes);
            let (Some(commands), Some(digest)) = (number(0), number(8)) else {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "the state is too short"));
            };
            let (last, membership) = (snapshot.last, snapshot.membership.clone());
            *self.state.lock() = State { last, membership, commands, digest };
            self.installed.fetch_add(1, Ordering::Relaxed);
            Ok(())
        })
    }
}
