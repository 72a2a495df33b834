//! This store's replica of one group, and whether it accepts writes.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use raftduck_consensus::{Group, Role, Stopped, TransferError};
use raftduck_model::kv::Lineage;
use raftduck_model::meta::Replica;
use raftduck_model::{GroupId, LogIndex, ReplicaId, Stamp, StoreId};
use tokio::time::timeout;

use crate::admission::Budgets;
use crate::leadership::Leadership;
use crate::lookahead::Lookahead;
use crate::rows::PartitionRows;

/// How long to wait for a replica to become leader when it is asked to.
const HAND_OVER: Duration = Duration::from_secs(1);

/// Why a leader still leads after a transfer.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum HandOverError {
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
    pub(crate) rows: Option<Arc<Lookahead>>,
    /// The last entry that was known to be committed when the replica was opened.
    pub(crate) known: Option<LogIndex>,
    readiness: Arc<RwLock<Readiness>>,
    /// Its part of [`Config::max_unapplied_bytes`](crate::Config::max_unapplied_bytes).
    pub(crate) budgets: Arc<Budgets>,
}

/// What a replica may do as a leader: see [`LocalReplica::is_ready`].
#[derive(Default)]
pub(crate) enum Readiness {
    /// It does not lead, or has yet to learn what was committed before its term.
    #[default]
    NotReady,
    /// It takes commands for the catalog and the partition map.
    MetaLeader { term: u64 },
    /// It takes rows, keys and jobs.
    PartitionLeader { term: u64, leadership: Leadership },
}

impl LocalReplica {
    /// A replica that is not ready. [`crate::readiness`] makes it so when it leads.
    pub(crate) fn new(
        group: Group,
        replica: Replica,
        rows: Option<Arc<Lookahead>>,
        known: Option<LogIndex>,
        budgets: Budgets,
    ) -> Self {
        Self { group, replica, rows, known, readiness: Arc::default(), budgets: Arc::new(budgets) }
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

    /// Waits until reads of keys see the entry, and its tables are known. The caller has to set a timeout.
    pub(crate) async fn wait_previewed(&self, index: LogIndex) -> Result<(), Stopped> {
        match &self.rows {
            Some(rows) => rows.reach(&self.group, index).await,
            None => self.group.wait_applied(index).await,
        }
    }

    pub(crate) fn lineage(&self) -> Lineage {
        self.rows.as_ref().map(|rows| rows.lineage()).unwrap_or_default()
    }

    /// An entry after which none has a stamp up to this one, if this replica knows of one.
    pub(crate) fn closed_at(&self, stamp: Stamp) -> Option<LogIndex> {
        self.rows.as_ref()?.closed_at(stamp)
    }

    /// Whether this replica leads, knows everything that was committed before its term, and has the newest catalog.
    pub fn is_ready(&self) -> bool {
        self.ready_term().is_some()
    }

    pub(crate) fn set_readiness(&self, readiness: Readiness) {
        *self.readiness.write() = readiness;
    }

    /// The term in which this replica is a ready leader.
    pub(crate) fn ready_term(&self) -> Option<u64> {
        match *self.readiness.read() {
            Readiness::NotReady => None,
            Readiness::MetaLeader { term } | Readiness::PartitionLeader { term, .. } => Some(term),
        }
    }

    /// The leadership that accepts rows for this partition, while this replica is a ready leader.
    pub(crate) fn leadership(&self) -> Option<Leadership> {
        match &*self.readiness.read() {
            Readiness::PartitionLeader { leadership, .. } => Some(leadership.clone()),
            Readiness::NotReady | Readiness::MetaLeader { .. } => None,
        }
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
}
