//! This store's replica of one group, and whether it accepts writes.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use raftduck_consensus::{Group, Role, Status, Stopped, TransferError};
use raftduck_model::meta::Replica;
use raftduck_model::{GroupId, LogIndex, ReplicaId, StoreId};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::admission::Budget;
use crate::leadership::{Backlog, Leadership};
use crate::member::Member;
use crate::read_index::catch_up_meta;
use crate::rows::PartitionRows;

/// The wait before a new leader tries again to confirm its term.
const RETRY: Duration = Duration::from_millis(50);

/// How long to wait for a replica to become leader when it is asked to.
const HAND_OVER: Duration = Duration::from_secs(1);

/// Why a leader still leads after a transfer.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum HandOverError {
    #[error(transparent)]
    Transfer(#[from] TransferError),
    #[error("replica {0} did not become leader in time")]
    NotTaken(ReplicaId),
}

/// A running replica. Clones share it.
#[derive(Clone)]
pub struct LocalReplica {
    pub group: Group,
    pub replica: Replica,
    /// None for the meta group.
    pub(crate) rows: Option<Arc<dyn PartitionRows>>,
    /// The last entry that was known to be committed when the replica was opened.
    known: Option<LogIndex>,
    ready: Arc<RwLock<Option<Ready>>>,
    /// Its part of [`Config::max_unapplied_bytes`](crate::Config::max_unapplied_bytes).
    pub(crate) unapplied_budget: Arc<Budget>,
}

/// State of a ready leader: see [`LocalReplica::is_ready`].
struct Ready {
    term: u64,
    /// None for the meta group, which has no rows.
    leadership: Option<Leadership>,
}

impl LocalReplica {
    /// Starts a task that follows the group's status. It keeps a [`Leadership`] for as long as this replica is a ready
    /// leader: see [`Self::is_ready`].
    pub(crate) fn start(
        group: Group,
        replica: Replica,
        rows: Option<Arc<dyn PartitionRows>>,
        known: Option<LogIndex>,
        member: Arc<Member>,
    ) -> Self {
        let unapplied_budget = Arc::new(member.unapplied_budget.for_partition());
        let local = Self { group, replica, rows, known, ready: Arc::default(), unapplied_budget };
        let follower = local.clone();
        tokio::spawn(async move {
            let mut status = follower.group.status();
            let caught_up = async {
                if status.wait_for(|status| status.applied >= known).await.is_ok() {
                    member.groups_changed.send_replace(());
                }
                std::future::pending().await
            };
            tokio::select! {
                () = follower.follow(&member) => {}
                () = caught_up => {}
                () = member.stop.cancelled() => {}
            }
            *follower.ready.write() = None;
        });
        local
    }

    pub fn id(&self) -> GroupId {
        self.group.id()
    }

    /// The last entry that is known to be committed. After a restart, the group's status reports an earlier one until
    /// there is a leader.
    pub fn committed(&self) -> Option<LogIndex> {
        self.group.status().borrow().committed.max(self.known)
    }

    /// Whether the replica has applied everything that was known to be committed when it was opened. Until then, reads
    /// would have to wait.
    pub fn is_current(&self) -> bool {
        self.group.applied() >= self.known
    }

    /// Whether this replica leads, knows everything that was committed before its term, and has the newest catalog.
    pub fn is_ready(&self) -> bool {
        self.ready_term().is_some()
    }

    /// The term in which this replica is a ready leader.
    pub(crate) fn ready_term(&self) -> Option<u64> {
        self.ready.read().as_ref().map(|ready| ready.term)
    }

    /// The leadership that accepts rows for this partition, while this replica is a ready leader.
    pub(crate) fn leadership(&self) -> Option<Leadership> {
        self.ready.read().as_ref()?.leadership.clone()
    }

    /// The index up to which a linearizable read that starts now must see. None unless this replica is a ready leader
    /// and a quorum confirms that it still leads.
    pub(crate) async fn read_index(&self) -> Option<LogIndex> {
        let at = self.group.read_index().await.ok()?;
        // It may have lost its leadership and lead again, without being ready.
        (self.ready_term() == Some(at.term)).then_some(LogIndex(at.index))
    }

    /// The leader's store, as far as this replica knows.
    pub fn leader_store(&self) -> Option<StoreId> {
        self.group.status().borrow().leader.map(|(_, store)| store)
    }

    /// Transfers the leadership to the voter `to`, and waits until this replica no longer leads.
    ///
    /// # Errors
    /// If that takes longer than a second, or the group cannot transfer its leadership.
    pub(crate) async fn hand_over(&self, to: ReplicaId) -> Result<(), HandOverError> {
        let mut status = self.group.status();
        self.group.transfer_leader(to).await?;
        // Openraft's leader is silent from here on. Asking again would only prolong that.
        match timeout(HAND_OVER, status.wait_for(|status| status.role != Role::Leader)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(TransferError::from(Stopped).into()),
            Err(_) => Err(HandOverError::NotTaken(to)),
        }
    }

    async fn follow(&self, member: &Member) {
        let mut status = self.group.status();
        let mut last = None;
        let set = |ready| {
            *self.ready.write() = ready;
            member.groups_changed.send_replace(());
        };
        loop {
            let (role, term, leader, halted) = {
                let seen = status.borrow_and_update();
                (seen.role, seen.term, seen.leader, seen.halted.is_some())
            };
            if last.replace((role, term, leader, halted)) != Some((role, term, leader, halted)) {
                member.groups_changed.send_replace(());
            }
            let leads = (role == Role::Leader).then_some(term);
            let ready = self.ready_term();
            if ready.is_some() && ready != leads {
                set(None);
            }
            if leads.is_some() && ready != leads {
                tokio::select! {
                    // Boxed, so that the task does not keep space for this future the rest of the time.
                    prepared = Box::pin(self.prepare(term, member)) => {
                        match prepared {
                            Some(ready) => set(Some(ready)),
                            None => tokio::time::sleep(RETRY).await,
                        }
                        continue;
                    },
                    over = ended(&mut status, role, term) => if over { continue } else { return },
                }
            }
            if halted || status.changed().await.is_err() {
                return;
            }
        }
    }

    /// Waits until this leader knows everything that was committed before its term, and this store has the newest
    /// catalog. None if that did not succeed yet.
    async fn prepare(&self, term: u64, member: &Member) -> Option<Ready> {
        let began = Instant::now();
        let confirmed = async {
            match self.group.read_index().await {
                Ok(at) => (at.term == term).then_some(LogIndex(at.index)),
                Err(error) => {
                    tracing::debug!(group = %self.id(), %error, "a new leader could not confirm its term yet");
                    None
                }
            }
        };
        // A partition's leader uses the catalog to check rows and statements, and the partition map to change its
        // members. The previous leader may have used newer versions than this store knows.
        let informed = async { self.id() == GroupId::META || catch_up_meta(member).await };
        let (upto, informed) = tokio::join!(confirmed, informed);
        let upto = upto.filter(|_| informed)?;
        // A quorum that follows this leader does not prove that its log up to here is committed, as answers require.
        self.group.wait_committed(upto).await.ok()?;
        let Some(rows) = &self.rows else {
            // The meta group's leader answers from its applied state.
            self.group.wait_applied(upto).await.ok()?;
            return Some(Ready { term, leadership: None });
        };
        let backlog = Backlog::read(&self.group, upto).await;
        let backlog = backlog.inspect_err(|error| {
            tracing::debug!(group = %self.id(), %error, "a new leader could not read its log yet");
        });
        let leadership = Leadership::start(self.group.clone(), term, rows.clone(), backlog.ok()?, member);
        let unapplied = upto.0.saturating_sub(self.group.applied().map_or(0, |applied| applied.0));
        let took = began.elapsed().as_millis() as u64;
        tracing::debug!(group = %self.id(), term, took, unapplied, "this replica leads, and takes rows");
        Some(Ready { term, leadership: Some(leadership) })
    }
}

/// Waits until the replica has another role or term. False if it has stopped.
async fn ended(status: &mut watch::Receiver<Status>, role: Role, term: u64) -> bool {
    status.wait_for(|status| (status.role, status.term) != (role, term)).await.is_ok()
}
