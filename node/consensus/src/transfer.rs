//! Transfers the leadership of a group to another replica.

use futures::future::BoxFuture;
use raftduck_model::ReplicaId;

use crate::group::{Group, Stopped};
use crate::status::Role;

/// Why a leadership was not transferred.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TransferError {
    /// Another replica leads, or no replica does.
    #[error("this replica does not lead its group")]
    NotLeader,
    /// The other replica does not vote, so it cannot lead.
    #[error("replica {0} is not a voter of the group")]
    NotVoter(ReplicaId),
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

impl Group {
    /// Asks another voter to lead, which takes about as long as a vote. Writes are refused meanwhile. The status shows
    /// whether it worked. If the other replica cannot be reached, writes stop for somewhat longer than if this store
    /// had died. So choose one that has answered recently ([`crate::Follower::silent_millis`]).
    pub fn transfer_leader(&self, to: ReplicaId) -> BoxFuture<'_, Result<(), TransferError>> {
        Box::pin(async move {
            {
                let status = self.0.status.borrow();
                if status.role != Role::Leader {
                    return Err(TransferError::NotLeader);
                }
                if !status.voters.iter().any(|voter| voter.id == to) {
                    return Err(TransferError::NotVoter(to));
                }
                // Openraft would stop sending and wait for itself.
                if to == self.0.replica {
                    return Ok(());
                }
            }
            self.0.raft.trigger().transfer_leader(to.0).await.map_err(|_| Stopped.into())
        })
    }
}
