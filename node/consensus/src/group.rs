//! The handle to this store's replica of a Raft group.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::errors::{InitializeError as RaftInitializeError, LinearizableReadError, RaftError};
use openraft::type_config::async_runtime::watch::WatchReceiver;
use openraft::{EntryPayload, Instant as _, RaftMetrics, RaftState, ReadPolicy, ServerState};
use raftduck_model::meta::Replica;
use raftduck_model::{GroupId, LogId, LogIndex, ReplicaId};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use crate::applier::{Progress, Raft};
use crate::counters::GroupCounters;
use crate::proposal::{Proposal, ProposeError};
use crate::status::{Role, Status};
use crate::storage::LogStore;
use crate::transport::{CatchUp, PendingReads, Purges, Refusals};
use crate::types::{Command, LeaderId, Node, ProposalResponder, Types, from_raft};

/// The largest command in bytes: the size of two entries. A batch may exceed the limit of one entry by its last
/// command, and must still fit into a frame.
pub const COMMAND_BYTES: usize = 2 * raftduck_model::limits::ENTRY_BYTES;

/// How long openraft may take to record a snapshot before a purge.
const PURGE_TIMEOUT: Duration = Duration::from_secs(10);

/// This store's replica of a group. Clones share it.
#[derive(Clone)]
pub struct Group(pub(crate) Arc<GroupInner>);

pub(crate) struct GroupInner {
    pub id: GroupId,
    pub replica: ReplicaId,
    pub raft: Raft,
    pub log: LogStore,
    pub progress: Arc<Progress>,
    pub status: watch::Receiver<Status>,
    /// When a leader last sent something to this replica, or else when it was opened.
    pub heard: parking_lot::Mutex<Instant>,
    pub purges: Arc<Purges>,
    /// The calls of [`Group::read_index`] that wait, and when a reader last asked for the commit index.
    pub reads: Arc<PendingReads>,
    /// See [`Group::followers_lack_space`].
    pub refusals: Arc<Refusals>,
    /// See [`Group::divergence`].
    pub divergence: OnceLock<String>,
    /// The task that applies entries. [`Group::shutdown`] waits for it.
    pub task: parking_lot::Mutex<Option<JoinHandle<()>>>,
}

/// The replica has stopped: its store is shutting down, or its state machine failed (see [`Status::halted`]).
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the replica does not run any more")]
pub struct Stopped;

/// Why a group was not initialised.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InitializeError {
    /// The group has entries or a vote: it was initialised before, through this or another replica.
    #[error("the group was initialised before")]
    Already,
    /// This replica is not among the given members.
    #[error("this replica is not among the group's members")]
    NotAMember,
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

/// What a leader knows about its group at one moment. It may have been replaced without knowing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeaderState {
    /// The term in which it leads.
    pub term: u64,
    /// The commit index. While this replica really leads, no other one knows of a higher one.
    pub committed: LogIndex,
    pub voters: Vec<Replica>,
}

/// Why a read index could not be obtained.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ReadError {
    /// Another replica leads, or none.
    #[error("this replica does not lead its group")]
    NotLeader,
    /// No quorum confirmed the leader in time.
    #[error("no quorum confirmed that this replica still leads")]
    NoQuorum,
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

impl Group {
    pub fn id(&self) -> GroupId {
        self.0.id
    }

    pub fn replica(&self) -> ReplicaId {
        self.0.replica
    }

    /// How long this replica has received nothing from a leader, in real time. For a leader: how long no quorum has
    /// answered it. A long silence may mean that the replica was removed from its group. It is not told so, and a
    /// leader that was disconnected at that moment still believes that it leads.
    pub fn time_since_contact(&self) -> Duration {
        let (leads, alone) = {
            let status = self.0.status.borrow();
            (status.role == Role::Leader, status.voters.len() == 1)
        };
        let metrics = self.0.raft.metrics();
        let answered = metrics.borrow_watched().last_quorum_acked.map(|answered| answered.elapsed());
        match (leads, answered) {
            (true, _) if alone => Duration::ZERO,
            (true, Some(answered)) => answered,
            _ => self.0.heard.lock().elapsed(),
        }
    }

    /// Records that the leader of `term` has sent something, unless that is over. A stopped replica does not record it:
    /// leaders still send to it, but it accepts nothing. It has to count as silent, so that its store asks others.
    pub(crate) fn heard_leader(&self, term: u64) {
        let status = self.0.status.borrow();
        if status.halted.is_none() && term >= status.term {
            *self.0.heard.lock() = Instant::now();
        }
    }

    /// Makes `members` the group's first voters. Call this on one replica, once in the group's life. Later calls are
    /// refused and change nothing.
    pub fn initialize(&self, members: Vec<Replica>) -> BoxFuture<'_, Result<(), InitializeError>> {
        Box::pin(async move {
            let members: BTreeMap<u64, Node> =
                members.into_iter().map(|replica| (replica.id.0, Node { store: replica.store })).collect();
            match self.0.raft.initialize(members).await {
                Ok(()) => Ok(()),
                Err(RaftError::APIError(RaftInitializeError::NotAllowed(_))) => Err(InitializeError::Already),
                // A set of voters that has this replica is a valid membership.
                Err(RaftError::APIError(_)) => Err(InitializeError::NotAMember),
                Err(RaftError::Fatal(_)) => Err(Stopped.into()),
            }
        })
    }

    /// Proposes a command, without waiting. The log keeps the order of one caller's proposals. The returned
    /// [`Proposal`] gives the outcome.
    pub fn propose(&self, command: impl AsRef<[u8]>) -> Proposal {
        self.propose_as(None, Command::new(command.as_ref()))
    }

    /// Like [`Group::propose`], but refused unless this replica leads in exactly this term. So a caller that has
    /// checked the state under one leadership cannot propose under the next. `encode` appends the command's bytes to a
    /// buffer, which becomes the entry.
    pub fn propose_in(&self, term: u64, encode: impl FnOnce(&mut BytesMut)) -> Proposal {
        self.propose_as(Some(LeaderId { term, node_id: self.0.replica.0 }), Command::encode(encode))
    }

    fn propose_as(&self, leader: Option<LeaderId>, command: Command) -> Proposal {
        let refused = |error| {
            self.0.progress.totals.lock().failed += 1;
            Proposal::refused(error)
        };
        let bytes = command.data().len();
        if bytes > COMMAND_BYTES {
            return refused(ProposeError::TooLarge { bytes, limit: COMMAND_BYTES });
        }
        // New entries would act as heartbeats: the followers would keep this leader.
        if self.0.progress.disk_hangs.load(Ordering::Relaxed) {
            return refused(ProposeError::Busy);
        }
        self.0.progress.totals.lock().proposed += 1;
        let (responder, committed, completed) = ProposalResponder::new();
        // Polled once, since it completes immediately unless openraft's queue is full. Unconstrained, because tokio
        // would otherwise report "pending" to a caller that has used up its budget.
        let mut write = self.0.raft.write(command).responder(responder);
        if let Some(leader) = leader {
            write = write.with_leader(leader);
        }
        match tokio::task::unconstrained(write.into_future()).now_or_never() {
            Some(Ok(())) => Proposal::new(self.0.progress.totals.clone(), committed, completed),
            Some(Err(_)) => refused(ProposeError::Stopped),
            None => refused(ProposeError::Busy),
        }
    }

    /// The entry that a linearizable read that starts now must see (Ongaro's thesis §6.4). Only a leader can tell,
    /// after a round of heartbeats to a quorum. The entry's term is the one in which this replica leads. If the leader
    /// is new, a quorum may not have that entry yet: see [`Group::wait_committed`].
    pub fn read_index(&self) -> BoxFuture<'_, Result<LogId, ReadError>> {
        Box::pin(async move {
            let _waiting = self.0.reads.begin();
            match self.0.raft.get_read_linearizer(ReadPolicy::ReadIndex).await {
                Ok(linearizer) => Ok(from_raft(*linearizer.read_log_id().log_id())),
                Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_))) => Err(ReadError::NotLeader),
                Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => Err(ReadError::NoQuorum),
                Err(RaftError::Fatal(_)) => Err(Stopped.into()),
            }
        })
    }

    /// The newest leader that this replica has voted for or follows, as term and replica. If a later leader is elected
    /// with this replica's vote, that happens after this call.
    pub fn last_vote(&self) -> Option<(u64, ReplicaId)> {
        self.0.log.promised().map(|leader| (leader.term, ReplicaId(leader.node_id)))
    }

    /// Begins an election now if this follower knows no leader, with a pre-vote.
    pub fn campaign(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if matches!(*self.0.status.borrow(), Status { role: Role::Follower, leader: None, .. }) {
                // A replica that has stopped needs no leader.
                let _ = self.0.raft.trigger().elect(true).await;
            }
        })
    }

    /// Tells the followers the commit index now, for a read that waits there. Otherwise they get it with later entries or
    /// a heartbeat.
    pub fn announce_commit_index(&self) {
        self.0.reads.request_commit_index();
    }

    /// What this replica knows as the leader, without asking the others whether it still leads. None if it does not
    /// lead, or if its group is changing from one set of voters to another.
    pub fn leader_state(&self) -> BoxFuture<'_, Option<LeaderState>> {
        Box::pin(async move {
            self.announce_commit_index();
            let own = self.0.replica.0;
            let lead = self.state(move |state| {
                let vote = state.vote_ref();
                let leads =
                    state.server_state == ServerState::Leader && vote.committed && vote.leader_id.node_id == own;
                let membership = state.membership_state.effective().membership();
                if !leads || membership.get_joint_config().len() != 1 {
                    return None;
                }
                let voter = |id: u64| Some(Replica { id: ReplicaId(id), store: membership.get_node(&id)?.store });
                Some(LeaderState {
                    term: vote.leader_id.term,
                    committed: LogIndex(state.cluster_committed()?.index),
                    voters: membership.voter_ids().map(voter).collect::<Option<_>>()?,
                })
            });
            lead.await?
        })
    }

    /// Runs `of` on openraft's state and returns the result, or none if the replica has stopped. Openraft's own
    /// `with_raft_state` logs an error if the caller no longer waits for the answer.
    pub(crate) async fn state<T: Send + 'static>(
        &self,
        of: impl FnOnce(&RaftState<Types>) -> T + Send + 'static,
    ) -> Option<T> {
        let (answer, answered) = oneshot::channel();
        let ask = self.0.raft.external_request(move |state| {
            let _ = answer.send(of(state));
        });
        ask.await.ok()?;
        answered.await.ok()
    }

    /// Waits until this replica knows that `index` is committed. The caller has to set a timeout.
    pub fn wait_committed(&self, index: LogIndex) -> BoxFuture<'_, Result<(), Stopped>> {
        Box::pin(self.wait_for_metrics(move |metrics| metrics.local_committed.is_some_and(|id| id.index >= index.0)))
    }

    async fn wait_for_metrics(&self, holds: impl Fn(&RaftMetrics<Types>) -> bool) -> Result<(), Stopped> {
        let mut metrics = self.0.raft.metrics();
        while !holds(&metrics.borrow_watched()) {
            metrics.changed().await.map_err(|_| Stopped)?;
        }
        Ok(())
    }

    /// Waits until the state machine has applied `index`. The caller has to set a timeout.
    pub async fn wait_applied(&self, index: LogIndex) -> Result<(), Stopped> {
        if self.0.progress.wait(index.0).await { Ok(()) } else { Err(Stopped) }
    }

    /// Like [`Group::wait_applied`], but the state machine applies no sooner for it.
    pub async fn observe_applied(&self, index: LogIndex) -> Result<(), Stopped> {
        if self.0.progress.observe(index.0).await { Ok(()) } else { Err(Stopped) }
    }

    /// The last applied index, or none before the first entry.
    pub fn applied(&self) -> Option<LogIndex> {
        self.0.progress.last().map(|last| LogIndex(last.index))
    }

    /// Passes the log's commands up to `upto` that are not applied here yet to `read`, in order. They are committed if
    /// `upto` is.
    ///
    /// # Errors
    /// If the log cannot be read, or was purged meanwhile because all of it is applied.
    pub async fn read_unapplied(&self, upto: LogIndex, mut read: impl FnMut(LogIndex, Bytes)) -> io::Result<()> {
        let mut log = self.0.log.clone();
        let mut next = self.applied().map_or(0, |applied| applied.0 + 1);
        while next <= upto.0 {
            for entry in log.read_from(next, upto.0 + 1).await? {
                next = entry.log_id.index + 1;
                if let EntryPayload::Normal(command) = entry.payload {
                    read(LogIndex(entry.log_id.index), command.data());
                }
            }
        }
        Ok(())
    }

    /// What this replica knows about its group. Changes of roles and terms are visible immediately, those of indexes
    /// within 25 ms. The channel closes when the replica has stopped.
    pub fn status(&self) -> watch::Receiver<Status> {
        self.0.status.clone()
    }

    /// Running totals, for metrics.
    pub fn totals(&self) -> GroupCounters {
        *self.0.progress.totals.lock()
    }

    /// Whether, while this replica led, entries recently could not get a majority because followers lack disk space.
    pub fn followers_lack_space(&self) -> bool {
        self.0.refusals.is_blocked(Instant::now())
    }

    /// Removes the log up to and including `upto`, but never beyond what is applied. The caller guarantees that the
    /// state machine still has everything up to `upto` after a crash. If entries are being sent to a follower, they are
    /// kept until at least the same purge is requested again. A follower that still lacks them then gets a snapshot,
    /// like one that was away.
    ///
    /// # Errors
    /// If the replica has stopped, or is too busy.
    pub fn purge(&self, upto: LogIndex) -> BoxFuture<'_, Result<(), Stopped>> {
        Box::pin(async move {
            let Some(applied) = self.applied() else { return Ok(()) };
            let upto = upto.min(applied);
            // Openraft purges only what it knows to be in a snapshot. Here the state machine itself is the snapshot, so
            // "building" one only records how far it is.
            let covered = |metrics: &RaftMetrics<Types>| metrics.snapshot.is_some_and(|id| id.index >= upto.0);
            if !covered(&self.0.raft.metrics().borrow_watched()) {
                self.0.raft.trigger().snapshot().await.map_err(|_| Stopped)?;
                timeout(PURGE_TIMEOUT, self.wait_for_metrics(covered)).await.map_err(|_| Stopped)??;
            }
            self.0.raft.trigger().purge_log(upto.0).await.map_err(|_| Stopped)?;
            self.0.purges.request(upto);
            Ok(())
        })
    }

    /// The followers that are receiving a snapshot from this replica, or have installed one and are catching up. If
    /// entries that they need are purged meanwhile, they need another snapshot. Only the caller of [`Group::purge`] can
    /// keep the log for them.
    pub fn catching_up(&self) -> BTreeMap<ReplicaId, CatchUp> {
        self.0.purges.copies()
    }

    /// How much of a snapshot has arrived. None unless this replica is receiving or installing one.
    pub fn received_bytes(&self) -> Option<u64> {
        self.0.progress.incoming.received_bytes()
    }

    /// Removes a follower from [`Group::catching_up`], because it has caught up or is given up. It stays while a
    /// snapshot is being sent to it.
    pub fn end_catch_up(&self, of: ReplicaId) {
        self.0.purges.end_copy(of);
    }

    /// Stops the replica. Entries that are committed and not applied are applied after the next start.
    pub(crate) async fn shutdown(&self) {
        self.0.progress.stop();
        // If openraft's task panicked, that is already logged.
        let _ = self.0.raft.shutdown().await;
        let task = self.0.task.lock().take();
        if let Some(task) = task {
            let _ = task.await;
        }
    }
}

#[cfg(test)]
mod tests;
