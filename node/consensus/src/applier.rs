//! Passes committed entries from openraft to a [`StateMachine`], without blocking openraft.
//!
//! Openraft passes no further entries until a call returns, and reads need a preview of each as soon as it is committed.
//! So the call returns once the entries are previewed and queued, and a task applies all queued entries in one call. The
//! index that was really applied is in [`Progress`]; nothing in this crate uses openraft's.

use std::io;
use std::mem::take;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use futures::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine, Snapshot as RaftSnapshot};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use parking_lot::Mutex;
use raftduck_model::{LogId, Payload};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use crate::codec::{corrupt, decode_stored_membership, encode_stored_membership};
use crate::counters::GroupCounters;
use crate::durable::{self, FlushState};
use crate::incoming::Incoming;
use crate::machine::{ApplyWaiter, CommittedEntry, Snapshot, StateMachine, payload_of};
use crate::storage::LogStore;
use crate::types::{
    Command, LeaderId, Membership, RaftLogId, SnapshotMeta, StoredMembership, Types, from_raft, to_raft,
};

/// The limit of committed entries that wait in memory for state machines, in KiB. Beyond it, they wait in the log.
const QUEUE_KIB: usize = 64 << 10;
/// The limit of entries that the state machine gets in one call, in bytes. The last one may exceed it.
const BATCH_BYTES: usize = 4 << 20;
/// Bytes of entries that are collected before they are queued.
const PIECE_BYTES: usize = 1 << 20;
/// The delays between attempts to install a snapshot, in milliseconds. Together they take a minute.
const INSTALL_RETRY_DELAYS: [u64; 6] = [100, 500, 2_000, 8_000, 20_000, 30_000];
/// How long the disk may take to write an entry that a majority has: much longer than any sync, even on a busy disk.
const DISK_TIMEOUT: Duration = Duration::from_secs(5);
/// What an entry adds to the size of a queue besides its payload, in bytes. Most of it is for its preview.
const ENTRY_OVERHEAD: usize = 512;

/// How far a state machine is, and whether it still runs.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct ApplyStatus {
    /// The last entry whose effects are visible to reads.
    pub last: Option<LogId>,
    /// Why the state machine stopped for good.
    pub failed: Option<String>,
    /// The replica was told to stop.
    pub stopped: bool,
}

impl ApplyStatus {
    fn has(&self, index: u64) -> bool {
        self.last.is_some_and(|last| last.index >= index)
    }
}

/// Follows a state machine's progress, and keeps the membership as of the last applied entry.
pub(crate) struct Progress {
    pub machine: Arc<dyn StateMachine>,
    applied: watch::Sender<ApplyStatus>,
    membership: Mutex<StoredMembership>,
    pub totals: Arc<Mutex<GroupCounters>>,
    /// See [`durable::wait_flushed`].
    pub disk_hangs: Arc<AtomicBool>,
    pub incoming: Incoming,
}

pub(crate) type LiveSnapshot = RaftSnapshot<LeaderId, Membership, SnapshotData>;

impl Progress {
    pub(crate) fn subscribe(&self) -> watch::Receiver<ApplyStatus> {
        self.applied.subscribe()
    }

    /// Waits until the entry is applied. Returns false if the replica stops before.
    pub(crate) async fn wait(&self, index: u64) -> bool {
        if self.applied.borrow().has(index) {
            return true;
        }
        let _awaiting = ApplyWaiter::new(&*self.machine);
        self.observe(index).await
    }

    /// Like [`Self::wait`], without telling the state machine that somebody waits.
    pub(crate) async fn observe(&self, index: u64) -> bool {
        let mut applied = self.subscribe();
        let seen = applied.wait_for(|applied| applied.has(index) || applied.stopped || applied.failed.is_some()).await;
        seen.is_ok_and(|seen| seen.has(index))
    }

    /// Stops applying. What is queued is also in the log, and is applied after the next start.
    pub(crate) fn stop(&self) {
        self.applied.send_modify(|applied| applied.stopped = true);
    }

    pub(crate) fn stopping(&self) -> bool {
        self.applied.borrow().stopped
    }

    /// The snapshot that openraft needs to see before it purges the log.
    fn snapshot(&self) -> LiveSnapshot {
        // Both are read under the membership's lock, which `advance` holds too.
        let membership = self.membership.lock();
        let last_log_id = self.applied.borrow().last.map(to_raft);
        let meta = SnapshotMeta { last_log_id, last_membership: membership.clone() };
        RaftSnapshot { meta, snapshot: SnapshotData::Live(self.machine.clone()) }
    }

    async fn apply(&self, batch: Vec<CommittedEntry>) -> io::Result<()> {
        let (entries, last) = (batch.len() as u64, batch.last().map(|entry| entry.id));
        let membership = batch.iter().rev().find_map(|entry| match &entry.payload {
            Payload::Membership(bytes) => Some(bytes.clone()),
            _ => None,
        });
        let membership = membership.map(decode_stored_membership).transpose().map_err(corrupt)?;
        let began = Instant::now();
        self.machine.apply(batch).await?;
        let mut totals = self.totals.lock();
        totals.applied += entries;
        totals.batches += 1;
        totals.apply_micros += began.elapsed().as_micros() as u64;
        drop(totals);
        self.advance(last, membership);
        Ok(())
    }

    fn advance(&self, last: Option<LogId>, changed: Option<StoredMembership>) {
        let mut membership = self.membership.lock();
        if let Some(changed) = changed {
            *membership = changed;
        }
        self.applied.send_modify(|applied| applied.last = last.or(applied.last));
    }

    pub(crate) fn last(&self) -> Option<LogId> {
        self.applied.borrow().last
    }

    /// Stops the replica for good.
    pub(crate) fn fail(&self, reason: String) {
        self.applied.send_modify(|applied| applied.failed = Some(reason));
    }
}

enum QueueItem {
    Apply {
        entries: Vec<CommittedEntry>,
        bytes: usize,
        _permit: OwnedSemaphorePermit,
    },
    /// Answered when everything that was queued before it is applied.
    Barrier(oneshot::Sender<()>),
}

/// The data of a snapshot: files from a leader, or the state machine that can write them.
pub(crate) enum SnapshotData {
    /// The files are written when they are needed, so making this snapshot copies nothing.
    Live(Arc<dyn StateMachine>),
    /// Received, verified and ready to be installed. Boxed, because it would enlarge all of openraft's commands.
    Received(Box<Snapshot>),
}

pub(crate) type Raft = openraft::Raft<Types, Applier>;

/// The memory budget for committed entries that wait for their state machines. All partitions of a store share it,
/// since each of them may have a long log to apply after a start. In addition, each partition may always queue one
/// piece.
#[derive(Clone)]
pub(crate) struct ApplyBudget {
    followed: Arc<Semaphore>,
    /// For entries that were proposed here. So the groups that a store leads go on while it is behind with others.
    proposed: Arc<Semaphore>,
}

impl Default for ApplyBudget {
    fn default() -> Self {
        Self { followed: Arc::new(Semaphore::new(QUEUE_KIB)), proposed: Arc::new(Semaphore::new(QUEUE_KIB)) }
    }
}

/// Committed entries that are queued together.
#[derive(Default)]
struct Piece {
    entries: Vec<CommittedEntry>,
    bytes: usize,
    is_proposed_here: bool,
}

impl Piece {
    fn add(&mut self, entry: CommittedEntry, is_proposed_here: bool) {
        self.bytes += ENTRY_OVERHEAD
            + match &entry.payload {
                Payload::Blank => 0,
                Payload::Command(bytes) | Payload::Membership(bytes) => bytes.len(),
            };
        self.is_proposed_here |= is_proposed_here;
        self.entries.push(entry);
    }
}

/// Openraft's interface to a [`StateMachine`], with the queue of entries to apply.
#[derive(Clone)]
pub(crate) struct Applier {
    log: LogStore,
    queue: mpsc::UnboundedSender<QueueItem>,
    budget: ApplyBudget,
    /// Lets this group queue one piece even if the shared budget is used up. Otherwise it would wait for as long as
    /// another group's state machine is slow, or hangs.
    own_budget: Arc<Semaphore>,
    progress: Arc<Progress>,
}

impl Applier {
    /// Starts the task that applies entries. It ends when the last clone is dropped and the queue is empty.
    pub(crate) async fn start(
        machine: Arc<dyn StateMachine>,
        log: LogStore,
        durable: watch::Receiver<FlushState>,
        budget: ApplyBudget,
    ) -> io::Result<(Self, Arc<Progress>, JoinHandle<()>)> {
        let state = machine.applied().await?;
        let membership = decode_stored_membership(state.membership).map_err(corrupt)?;
        let progress = Arc::new(Progress {
            machine,
            applied: watch::Sender::new(ApplyStatus { last: state.last, ..ApplyStatus::default() }),
            membership: Mutex::new(membership),
            totals: Arc::default(),
            disk_hangs: Arc::default(),
            incoming: Incoming::default(),
        });
        let (queue, queued) = mpsc::unbounded_channel();
        let task = tokio::spawn(run(progress.clone(), durable, queued));
        let applier = Self { log, queue, budget, own_budget: Arc::new(Semaphore::new(1)), progress: progress.clone() };
        Ok((applier, progress, task))
    }

    async fn push(&self, Piece { entries, bytes, is_proposed_here }: Piece) -> io::Result<()> {
        if entries.is_empty() {
            return Ok(());
        }
        let shared = if is_proposed_here { &self.budget.proposed } else { &self.budget.followed };
        let kib = bytes.div_ceil(1024).clamp(1, QUEUE_KIB) as u32;
        let permit = tokio::select! {
            biased;
            permit = self.own_budget.clone().acquire_owned() => permit,
            permit = shared.clone().acquire_many_owned(kib) => permit,
        };
        let queued = permit.is_ok_and(|_permit| self.queue.send(QueueItem::Apply { entries, bytes, _permit }).is_ok());
        // If the replica is stopping, the entries are in the log and are applied after the next start.
        if queued || self.progress.stopping() { Ok(()) } else { Err(self.failure()) }
    }

    /// Queues the piece, and waits until it is applied or the replica stops.
    async fn push_and_drain(&self, piece: Piece) -> io::Result<()> {
        self.push(piece).await?;
        self.drain().await.or_else(|error| if self.progress.stopping() { Ok(()) } else { Err(error) })
    }

    /// Waits until everything queued so far is applied.
    async fn drain(&self) -> io::Result<()> {
        let _awaiting = ApplyWaiter::new(&*self.progress.machine);
        let (reached, applied) = oneshot::channel();
        self.queue.send(QueueItem::Barrier(reached)).map_err(|_| self.failure())?;
        applied.await.map_err(|_| self.failure())
    }

    fn failure(&self) -> io::Error {
        let failed = self.progress.applied.borrow().failed.clone();
        io::Error::other(failed.unwrap_or_else(|| "the state machine was stopped".to_owned()))
    }

    /// Installs a snapshot, and tries again if that fails. What was lacking, such as memory or disk space, may be
    /// available a little later, and a replica that gave up would be unavailable until its process is restarted.
    async fn install(&self, snapshot: &Snapshot) -> io::Result<()> {
        let machine = &self.progress.machine;
        let mut stopped = self.progress.subscribe();
        for wait in INSTALL_RETRY_DELAYS.map(Duration::from_millis) {
            match machine.install(snapshot).await {
                Err(error) if error.kind() != io::ErrorKind::InvalidData => {
                    tracing::warn!(%error, again_in = ?wait, "a snapshot could not be installed");
                }
                done => return done,
            }
            let stop = stopped.wait_for(|applied| applied.stopped);
            if timeout(wait, stop).await.is_ok() {
                break;
            }
        }
        machine.install(snapshot).await
    }
}

async fn run(
    progress: Arc<Progress>,
    mut durable: watch::Receiver<FlushState>,
    mut queue: mpsc::UnboundedReceiver<QueueItem>,
) {
    let mut stopped = progress.subscribe();
    let mut next = None;
    loop {
        let first = match next.take() {
            None => queue.recv().await,
            first => first,
        };
        let Some(first) = first else { return };
        if progress.stopping() {
            return;
        }
        let (mut batch, mut bytes, mut permits) = match first {
            QueueItem::Apply { entries, bytes, _permit } => (entries, bytes, vec![_permit]),
            QueueItem::Barrier(reached) => {
                let _ = reached.send(());
                continue;
            }
        };
        while bytes < BATCH_BYTES {
            match queue.try_recv() {
                Ok(QueueItem::Apply { entries, bytes: more, _permit }) => {
                    batch.extend(entries);
                    bytes += more;
                    permits.push(_permit);
                }
                Ok(barrier) => {
                    next = Some(barrier);
                    break;
                }
                Err(_) => break,
            }
        }
        // An entry may be committed, because others have it on disk, before it is on this disk. If it were applied
        // then, a crash could leave a state that contradicts this store's own log.
        let last = batch.last().map(|entry| entry.id.index);
        let on_disk = durable::wait_flushed(&mut durable, last, DISK_TIMEOUT, &progress.disk_hangs);
        tokio::select! {
            reached = on_disk => if !reached { return },
            _ = stopped.wait_for(|applied| applied.stopped) => return,
        }
        if let Err(error) = progress.apply(batch).await {
            tracing::error!(%error, "a replica stops: its state machine has failed");
            progress.fail(error.to_string());
            return;
        }
    }
}

/// Converts an entry for the state machine.
fn committed((entry, responder): EntryResponder<Types>) -> CommittedEntry {
    let payload = payload_of(entry.log_id, entry.payload);
    let done = responder.map(|responder| Box::new(move |reply| responder.send(reply)) as crate::machine::ReplyCallback);
    CommittedEntry { id: from_raft(entry.log_id), payload, done }
}

impl RaftStateMachine<Types> for Applier {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<RaftLogId>, StoredMembership), io::Error> {
        self.drain().await?;
        let meta = self.progress.snapshot().meta;
        Ok((meta.last_log_id, meta.last_membership))
    }

    async fn apply<S>(&mut self, entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        let entries: Vec<_> = entries.try_collect().await?;
        let end = entries.last().map_or(0, |(last, _)| last.log_id.index + 1);
        let (mut piece, mut read) = (Piece::default(), Vec::new().into_iter());
        for (mut entry, responder) in entries {
            if entry.payload == EntryPayload::Normal(Command::DEFERRED) && read.len() == 0 {
                read = self.log.read_from(entry.log_id.index, end).await?.into_iter();
            }
            entry = read.next().unwrap_or(entry);
            let mut entry = committed((entry, responder));
            let is_proposed_here = entry.done.is_some();
            // A replica that stops may have skipped the entry before.
            if self.progress.stopping() || self.progress.machine.preview(&mut entry) {
                piece.add(entry, is_proposed_here);
                if piece.bytes >= PIECE_BYTES {
                    self.push(take(&mut piece)).await?;
                }
            } else {
                self.push_and_drain(take(&mut piece)).await?;
                piece.add(entry, is_proposed_here);
                self.push_and_drain(take(&mut piece)).await?;
            }
        }
        self.push(piece).await
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotData) -> Result<(), io::Error> {
        self.drain().await?;
        let mut snapshot = match snapshot {
            SnapshotData::Received(snapshot) => *snapshot,
            SnapshotData::Live(machine) => machine.snapshot().await?,
        };
        snapshot.last = meta.last_log_id.map(from_raft);
        snapshot.membership = encode_stored_membership(&meta.last_membership);
        if let Err(error) = self.install(&snapshot).await {
            self.progress.fail(error.to_string());
            return Err(error);
        }
        self.progress.advance(snapshot.last, Some(meta.last_membership.clone()));
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<LiveSnapshot>, io::Error> {
        Ok(Some(self.progress.snapshot()).filter(|snapshot| snapshot.meta.last_log_id.is_some()))
    }
}

impl RaftSnapshotBuilder<Types> for Applier {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<LiveSnapshot, io::Error> {
        // Openraft considers everything that it has passed on as applied, so a snapshot has to contain all of it.
        self.drain().await?;
        Ok(self.progress.snapshot())
    }
}
