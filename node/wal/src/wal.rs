//! The log's public handles: [`Wal`] for a store's log, [`GroupLog`] for one group's part of it.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use raftduck_model::{GroupId, LogId};

use crate::disk::Disk;
use crate::entry::{Entry, Source, SourceAt};
use crate::error::OpenError;
use crate::fatal::FatalHook;
use crate::open;
use crate::options::Options;
use crate::queue::DurableCallback;
use crate::state::{Phase, Shared, State};
use crate::stats::{Room, Stats};
use crate::writer::Driver;

/// While the log is full, callers of [`Wal::room`] make it check for free space at most this often.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The state of one group's log as callers see it. It includes requests that still wait for the disk.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct GroupState {
    pub vote: Option<Bytes>,
    /// The saved commit position. After a crash it may be an earlier one.
    pub committed: Option<LogId>,
    /// Everything up to here was purged.
    pub purged: Option<LogId>,
    /// The last entry, or `purged` if there is none.
    pub last: Option<LogId>,
    /// The entries' payload sizes, each counted as at least half a KiB because of the memory that its index entry
    /// takes.
    pub bytes: u64,
}

impl GroupState {
    /// Whether nothing was ever saved for the group.
    pub fn is_empty(&self) -> bool {
        self.vote.is_none() && self.committed.is_none() && self.purged.is_none() && self.last.is_none()
    }
}

/// What all handles share. Dropping the last handle ends the log thread.
struct Inner {
    shared: Arc<Shared>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

/// A store's log. Cheap to clone; dropping the last handle closes it.
#[derive(Clone)]
pub struct Wal(Arc<Inner>);

/// One group's part of a store's log.
#[derive(Clone)]
pub struct GroupLog {
    wal: Wal,
    group: GroupId,
}

impl Wal {
    /// Opens the log in `folder`, or creates it there, and reads all of it.
    ///
    /// # Errors
    /// If the folder is in use, cannot be read, or does not read back as it was written. Nothing is changed then,
    /// except that a torn frame at the end may have been wiped.
    pub fn open(disk: Arc<dyn Disk>, folder: &Path, options: Options, fatal: FatalHook) -> Result<Wal, OpenError> {
        let (shared, writer) = open::open(disk, folder, options, fatal)?;
        let spawned = thread::Builder::new().name("wal".into()).spawn(move || writer.run());
        let thread = spawned.map_err(|source| OpenError::Io { what: "starting the log thread", source })?;
        Ok(Self::new(shared, Some(thread)))
    }

    /// Like [`Wal::open`], but without the log thread: only [`Driver::round`] writes. For simulations.
    ///
    /// # Errors
    /// As [`Wal::open`].
    pub fn open_driven(
        disk: Arc<dyn Disk>,
        folder: &Path,
        options: Options,
        fatal: FatalHook,
    ) -> Result<(Wal, Driver), OpenError> {
        let (shared, writer) = open::open(disk, folder, options, fatal)?;
        Ok((Self::new(shared, None), Driver::new(writer)))
    }

    fn new(shared: Arc<Shared>, thread: Option<JoinHandle<()>>) -> Self {
        Wal(Arc::new(Inner { shared, thread: Mutex::new(thread) }))
    }

    /// The group's log. A group without one gets it with its first change.
    pub fn group(&self, group: GroupId) -> GroupLog {
        GroupLog { wal: self.clone(), group }
    }

    /// All groups that have a log, in order.
    pub fn groups(&self) -> Vec<GroupId> {
        self.0.shared.state.lock().groups.keys().copied().collect()
    }

    /// Deletes the group's log and vote. This is durable once any later request is reported durable.
    pub fn remove_group(&self, group: GroupId) {
        self.0.update(|state| state.remove_group(group));
    }

    /// Whether more entries may be proposed or accepted. Ask before appending, since an append is never refused.
    pub fn room(&self) -> Room {
        let mut state = self.0.shared.state.lock();
        if state.full {
            if state.last_space_check.is_none_or(|last| last.elapsed() >= SPACE_CHECK_INTERVAL) {
                state.last_space_check = Some(Instant::now());
                state.space_check_requested = true;
                self.0.shared.wake.notify_one();
            }
            return Room::Full;
        }
        if state.queue.bytes > state.options.queue_bytes as u64 { Room::Busy } else { Room::Ok }
    }

    /// Current sizes, and counters since the log was opened.
    pub fn stats(&self) -> Stats {
        let state = self.0.shared.state.lock();
        let segments = state.segments.iter();
        let (disk_bytes, live_bytes) =
            segments.fold((state.spare_bytes, 0), |sum, segment| (sum.0 + segment.bytes, sum.1 + segment.live_bytes));
        Stats {
            segments: state.segments.count() as u64,
            disk_bytes,
            live_bytes,
            queue_bytes: state.queue.bytes,
            cache_bytes: state.cache.bytes,
            entries: state.groups.values().map(|group| group.slots.len() as u64).sum(),
            ..state.stats
        }
    }

    /// Writes what waits, ends the log thread and unlocks the folder. Later requests are ignored, and their
    /// [`DurableCallback`]s dropped.
    pub fn close(&self) {
        self.0.close();
    }
}

impl Inner {
    /// Changes the state, unless the log is closed. Returns whether the log thread has something to do now.
    fn change(&self, change: impl FnOnce(&mut State)) -> bool {
        let mut state = self.shared.state.lock();
        if state.phase != Phase::Open {
            return false;
        }
        change(&mut state);
        state.queue.has_urgent() || state.queue.fatal.is_some()
    }

    /// Like [`Self::change`], and wakes the log thread if it is needed.
    fn update(&self, change: impl FnOnce(&mut State)) {
        if self.change(change) {
            self.shared.wake.notify_one();
        }
    }

    fn close(&self) {
        let mut state = self.shared.state.lock();
        if state.phase == Phase::Open {
            state.phase = Phase::Closing;
        }
        drop(state);
        self.shared.wake.notify_one();
        let thread = self.thread.lock().take();
        // The last handle may be dropped inside a callback, on the log thread itself.
        if let Some(thread) = thread.filter(|thread| thread.thread().id() != thread::current().id()) {
            // A panic there was reported through the fatal hook.
            let _ = thread.join();
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.close();
    }
}

impl GroupLog {
    pub fn id(&self) -> GroupId {
        self.group
    }

    /// The store's log that this is a part of.
    pub fn wal(&self) -> &Wal {
        &self.wal
    }

    pub fn state(&self) -> GroupState {
        let state = self.wal.0.shared.state.lock();
        let Some(group) = state.groups.get(&self.group) else { return GroupState::default() };
        let row = group.row.clone();
        GroupState { vote: row.vote, committed: row.committed, purged: row.purged, last: row.last, bytes: group.bytes }
    }

    /// Whether all `positions` are known to be committed in this log. That is known of entries up to the saved commit
    /// position, of those up to `applied`, and of purged ones. Stops at the first position beyond these.
    ///
    /// # Errors
    /// The first position that contradicts a committed entry here, and that entry.
    pub fn has_committed(
        &self,
        applied: Option<LogId>,
        positions: impl IntoIterator<Item = LogId>,
    ) -> Result<bool, (LogId, LogId)> {
        let state = self.wal.0.shared.state.lock();
        let Some(group) = state.groups.get(&self.group) else { return Ok(false) };
        // A position that came with a snapshot does not count: the entries here are about to be replaced by the
        // snapshot.
        let is_here = |id: &LogId| group.slot(id.index).is_some_and(|slot| slot.id == *id);
        let told = [group.row.committed, applied].into_iter().flatten().filter(is_here);
        let committed = told.chain(group.row.purged).map(|id| id.index).max();
        for id in positions {
            if Some(id.index) > committed {
                return Ok(false);
            }
            if let Some(here) = group.conflicting_entry(id) {
                return Err((id, here));
            }
        }
        Ok(true)
    }

    /// Whether the log has this entry, or had it and purged it.
    pub fn has_entry(&self, id: LogId) -> bool {
        let state = self.wal.0.shared.state.lock();
        let Some(group) = state.groups.get(&self.group) else { return false };
        group.slot(id.index).map_or(group.row.purged >= Some(id), |slot| slot.id == id)
    }

    /// The positions of the entries of `from..to`, up to the first that does not exist. Reads nothing from the disk.
    pub fn ids(&self, from: u64, to: u64) -> Vec<LogId> {
        let state = self.wal.0.shared.state.lock();
        let Some(group) = state.groups.get(&self.group) else { return Vec::new() };
        (from..to).map_while(|index| group.slot(index).map(|slot| slot.id)).collect()
    }

    /// The index of an entry that has to be relocated to free an old segment, but cannot be read. The log grows until
    /// the entry is purged or the group removed.
    pub fn unreadable_entry(&self) -> Option<u64> {
        self.wal.0.shared.state.lock().unreadable(self.group)
    }

    /// Appends entries. They are readable when this returns, and durable when `done` is called. They follow the log's
    /// last entry, or replace all entries from the first one's index on. Anything else (a gap, a purged index, a
    /// payload of more than half a segment) is a bug of the caller, and ends the log through its fatal hook.
    pub fn append(&self, entries: Vec<Entry>, done: DurableCallback) {
        self.stage(entries, done);
        self.begin_sync();
    }

    /// Like [`Self::append`], but the entries may wait until [`Self::begin_sync`], to share a sync with others.
    pub fn stage(&self, entries: Vec<Entry>, done: DurableCallback) {
        let crcs = entries.iter().map(|entry| crc32fast::hash(&entry.payload)).collect();
        self.wal.0.change(|state| state.append(self.group, entries, crcs, Some(done)));
    }

    /// Has the staged entries of all groups written.
    pub fn begin_sync(&self) {
        self.wal.0.update(|_| {});
    }

    /// Removes every entry after `last`, or all entries if it is None.
    pub fn truncate_after(&self, last: Option<LogId>) {
        self.wal.0.update(|state| state.truncate_after(self.group, last));
    }

    /// Removes all entries up to and including `upto`. That may lie beyond the last entry, if a snapshot was installed;
    /// the log then continues after `upto`.
    pub fn purge(&self, upto: LogId) {
        self.wal.0.update(|state| state.purge(self.group, upto));
    }

    /// Saves the vote, which has at most [`crate::format::record::VOTE_BYTES`]. `done` is called when it and all
    /// earlier requests are durable.
    pub fn save_vote(&self, vote: Bytes, done: DurableCallback) {
        self.wal.0.update(|state| state.save_vote(self.group, vote, Some(done)));
    }

    /// Saves the commit position. This costs no sync: it is written with the next frame, or by [`Wal::close`].
    pub fn save_committed(&self, committed: LogId) {
        self.wal.0.update(|state| state.save_committed(self.group, committed));
    }

    /// Like [`GroupLog::read`], but only if all of the result is in memory. Otherwise None: a caller that must not
    /// block then reads from the disk on another thread.
    pub fn read_cached(&self, from: u64, to: u64, max_bytes: usize) -> Option<Vec<Entry>> {
        let sources = self.wal.0.shared.state.lock().sources(self.group, from, to, max_bytes);
        let in_memory = |Source { id, at, .. }| match at {
            SourceAt::Memory(payload) => Some(Entry { id, payload }),
            SourceAt::Disk(..) => None,
        };
        sources.into_iter().map(in_memory).collect()
    }

    /// Reads the entries of `from..to` that exist, in order and without gaps, up to `max_bytes` of payload but at least
    /// one entry. May read from the disk.
    ///
    /// # Errors
    /// If the disk cannot be read, or an entry does not read back as it was written.
    pub fn read(&self, from: u64, to: u64, max_bytes: usize) -> io::Result<Vec<Entry>> {
        let sources = self.wal.0.shared.state.lock().sources(self.group, from, to, max_bytes);
        sources.into_iter().map(Source::load).collect()
    }
}
