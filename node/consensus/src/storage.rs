//! Openraft's log storage for one group, on top of the store's shared write-ahead log.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, stream};
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{EntryPayload, LogState, OptionalSend, RaftLogReader};
use parking_lot::{Mutex, RwLock};
use raftduck_model::{GroupId, LogId, limits};
use raftduck_wal::GroupLog;
use tokio::sync::{oneshot, watch};
use tokio::task::yield_now;
use tokio::time::sleep;

use crate::blocking::blocking;
use crate::codec::{corrupt, decode_payload, decode_vote, encode_payload, encode_vote};
use crate::durable::FlushState;
use crate::types::{Command, Entry, LeaderId, Membership, RaftLogId, Types, Vote, from_raft, to_raft};

/// Bytes of entries that are read at once, for a follower or for the state machine. Two full entries keep a frame below
/// [`limits::FRAME_BYTES`], with space for headers and for an entry that exceeded its limit.
const READ_BYTES: usize = 2 * limits::ENTRY_BYTES;

/// The delays between attempts to read from a disk that reports an error, in milliseconds. Without them, an error would
/// stop the replica until its process is restarted, though a volume may be unavailable only for a moment.
const READ_RETRY_DELAYS: [u64; 4] = [100, 500, 2_000, 5_000];

/// Log entries that an operator has passed over. Whoever reads a log of this store gets an empty entry instead of each:
/// this store's replicas, and followers that replicate from them. Clones share the set.
#[derive(Clone, Default, Debug)]
pub struct PassedOver(Arc<RwLock<BTreeSet<(GroupId, LogId)>>>);

impl PassedOver {
    /// Passes over the entry from then on.
    pub fn insert(&self, group: GroupId, entry: LogId) {
        self.0.write().insert((group, entry));
    }

    pub fn contains(&self, group: GroupId, entry: LogId) -> bool {
        self.0.read().contains(&(group, entry))
    }
}

/// One group's log. Clones share it.
#[derive(Clone)]
pub(crate) struct LogStore {
    pub(crate) group: GroupLog,
    passed: PassedOver,
    durable: Arc<watch::Sender<FlushState>>,
    /// The memberships that were appended since the start. Openraft answers their proposers with them.
    memberships: Arc<Mutex<BTreeMap<RaftLogId, Membership>>>,
}

impl LogStore {
    /// Wraps a group's log. Entries in `passed` read as empty.
    pub(crate) fn new(group: GroupLog, passed: PassedOver) -> Self {
        let state = group.state();
        let next = state.last.or(state.purged).map_or(0, |last| last.index.saturating_add(1));
        let durable = Arc::new(watch::Sender::new(FlushState::opened(next)));
        Self { group, passed, durable, memberships: Arc::default() }
    }

    /// The newest leader that this replica has voted for or follows. Updated before any answer to a candidate is sent.
    pub(crate) fn promised(&self) -> Option<LeaderId> {
        let vote = decode_vote(self.group.state().vote?).ok()?;
        Some(vote.leader_id)
    }

    /// Watches how much of the log is on disk.
    pub(crate) fn durable(&self) -> watch::Receiver<FlushState> {
        self.durable.subscribe()
    }

    /// Reads the entry at `start`, and some of those that follow before `end`.
    pub(crate) async fn read_from(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let entries = self.limited_get_log_entries(start, end).await?;
        match entries.first() {
            Some(first) if first.log_id.index == start => Ok(entries),
            _ => Err(io::Error::new(io::ErrorKind::NotFound, format!("entry {start} is not in the log any more"))),
        }
    }

    async fn read(&self, from: u64, to: u64, bytes: usize) -> io::Result<Vec<Entry>> {
        let entries = match self.group.read_cached(from, to, bytes) {
            Some(entries) => entries,
            // Reading from a disk may take longer than a heartbeat interval.
            None => {
                let log = self.group.clone();
                blocking(move || log.read(from, to, bytes)).await??
            }
        };
        entries
            .into_iter()
            .map(|entry| {
                let payload = if self.passed.contains(self.group.id(), entry.id) {
                    EntryPayload::Blank
                } else {
                    decode_payload(entry.payload).map_err(corrupt)?
                };
                Ok(Entry { log_id: to_raft(entry.id), payload })
            })
            .collect()
    }

    /// Reduces `range` to the indexes that the log holds. The end is exclusive.
    fn bounds(&self, range: &impl RangeBounds<u64>) -> (u64, u64) {
        let state = self.group.state();
        let start = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(index) => index.saturating_add(1),
            Bound::Excluded(index) => *index,
            Bound::Unbounded => u64::MAX,
        };
        let first = state.purged.map_or(0, |id| id.index.saturating_add(1));
        let behind_last = state.last.map_or(0, |id| id.index.saturating_add(1));
        (start.max(first), end.min(behind_last))
    }
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<R>(&mut self, range: R) -> Result<Vec<Entry>, io::Error>
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (start, end) = self.bounds(&range);
        if start >= end {
            return Ok(Vec::new());
        }
        // Openraft reads at most 64 entries in this way, and only at start. Errors are not retried here, because the
        // store opens its other replicas afterwards, and retries this one by itself.
        self.read(start, end, usize::MAX).await
    }

    /// Reads up to [`READ_BYTES`], and tries again if the disk reports an error. Data that differs from what was
    /// written is damaged for good, so that error is returned immediately.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        for wait in READ_RETRY_DELAYS.map(Duration::from_millis) {
            match self.read(start, end, READ_BYTES).await {
                Err(error) if error.kind() != io::ErrorKind::InvalidData => {
                    tracing::warn!(group = %self.group.id(), %error, again_in = ?wait, "the log could not be read");
                }
                read => return read,
            }
            sleep(wait).await;
        }
        self.read(start, end, READ_BYTES).await
    }

    /// Gives the entries to apply, with [`Command::DEFERRED`] for their payloads. Openraft collects all of them before it
    /// applies the first, and they may be far larger than memory allows.
    async fn entries_stream<R>(&mut self, range: R) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (start, end) = self.bounds(&range);
        stream::iter(self.group.ids(start, end).into_iter().map(to_raft).map(|log_id| {
            let membership = self.memberships.lock().get(&log_id).cloned();
            let payload = membership.map_or(EntryPayload::Normal(Command::DEFERRED), EntryPayload::Membership);
            Ok(Entry { log_id, payload })
        }))
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        self.group.state().vote.map(|bytes| decode_vote(bytes).map_err(corrupt)).transpose()
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, io::Error> {
        let state = self.group.state();
        let purged = state.purged.map(to_raft);
        Ok(LogState { last_purged_log_id: purged, last_log_id: state.last.map(to_raft).or(purged) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let (durable, saved) = oneshot::channel();
        self.group.save_vote(encode_vote(vote), Box::new(move || _ = durable.send(())));
        saved.await.map_err(|_| io::Error::other("the log closed before the vote was on disk"))
    }

    async fn save_committed(&mut self, committed: Option<RaftLogId>) -> Result<(), io::Error> {
        if let Some(id) = committed {
            self.group.save_committed(from_raft(id));
        }
        Ok(())
    }

    /// Returns the commit index only for the meta group. Openraft applies everything up to it before a replica takes
    /// part in its group, and a store opens its groups one after another. So partitions would have no majority until
    /// their logs are applied. They soon learn the commit index from their leaders.
    async fn read_committed(&mut self) -> Result<Option<RaftLogId>, io::Error> {
        let committed = self.group.state().committed.filter(|_| self.group.id() == GroupId::META);
        Ok(committed.map(to_raft))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let encoded = |entry: Entry| {
            if let EntryPayload::Membership(membership) = &entry.payload {
                self.memberships.lock().insert(entry.log_id, membership.clone());
            }
            raftduck_wal::Entry { id: from_raft(entry.log_id), payload: encode_payload(&entry.payload) }
        };
        let entries: Vec<_> = entries.into_iter().map(encoded).collect();
        let next = entries.last().map_or(0, |last| last.id.index.saturating_add(1));
        let (mut number, durable) = (0, self.durable.clone());
        // The watchers are not notified, because nothing more is on disk yet.
        durable.send_if_modified(|durable| {
            number = durable.begin_append();
            false
        });
        let done = move || {
            durable.send_modify(|durable| durable.finish_append(number, next));
            callback.io_completed(Ok(()));
        };
        self.group.stage(entries, Box::new(done));
        // Entries for several groups often arrive in one message. They share a sync if the tasks that are ready run first.
        let log = self.group.clone();
        tokio::spawn(async move {
            yield_now().await;
            log.begin_sync();
        });
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<RaftLogId>) -> Result<(), io::Error> {
        self.durable.send_if_modified(|durable| {
            durable.truncate(last.map_or(0, |last| last.index.saturating_add(1)));
            false
        });
        self.group.truncate_after(last.map(from_raft));
        Ok(())
    }

    async fn purge(&mut self, upto: RaftLogId) -> Result<(), io::Error> {
        self.group.purge(from_raft(upto));
        self.memberships.lock().retain(|id, _| id.index > upto.index);
        Ok(())
    }
}
