//! The members of a group, and changes of them: one step at a time, each based on the membership that the caller has
//! seen.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::BoxFuture;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::impls::ChangeMembers;
use openraft::raft::Precondition;
use openraft::type_config::async_runtime::watch::WatchReceiver;
use raftduck_model::meta::Replica;
use raftduck_model::{LogId, ReplicaId};

use crate::group::{Group, Stopped};
use crate::types::{Node, from_raft, to_raft};

/// A group's members, as of the last membership in a replica's log.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Members {
    /// The position of the log entry with this membership. None before the group is initialised.
    pub at: Option<LogId>,
    /// Whether that entry is known to be committed. If it is not, another membership may replace it.
    pub committed: bool,
    /// The replicas that vote. During a joint membership, the voters of both sets.
    pub voters: Vec<Replica>,
    /// The replicas that replicate the log and do not vote.
    pub learners: Vec<Replica>,
    /// Whether the membership is joint: decisions need majorities of the old and the new voters.
    /// [`MembershipChange::SetVoters`] ends that.
    pub joint: bool,
}

impl Members {
    pub fn is_voter(&self, replica: ReplicaId) -> bool {
        self.voters.iter().any(|voter| voter.id == replica)
    }

    pub fn is_learner(&self, replica: ReplicaId) -> bool {
        self.learners.iter().any(|learner| learner.id == replica)
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MembershipChange {
    /// Adds a replica that replicates the log and does not vote.
    AddLearner(Replica),
    /// Removes a replica that does not vote.
    RemoveLearner(ReplicaId),
    /// Sets the voters, which must all be members already. Voters that are not in the set are removed from the group.
    /// This uses a joint membership (Ongaro's thesis §4.3), so any number of voters may change. It does not check
    /// whether the new voters have the log: the caller has to.
    SetVoters(BTreeSet<ReplicaId>),
}

/// Why a membership was not changed, or not completely.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum MembershipError {
    /// Another replica leads, or no replica does.
    #[error("this replica does not lead its group")]
    NotLeader,
    /// The group's membership is not the one that the caller has seen, or is not committed yet, or the leader has yet
    /// to commit an entry of its own. Read the members again.
    #[error("the group's membership has changed meanwhile")]
    Superseded,
    /// The step is not possible with these members.
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

impl Group {
    /// The group's members, as far as this replica knows.
    pub fn members(&self) -> Members {
        let metrics = self.0.raft.metrics();
        let metrics = metrics.borrow_watched();
        let stored = &metrics.membership_config;
        let membership = stored.membership();
        let known = |id: u64| membership.get_node(&id).map(|node| Replica { id: ReplicaId(id), store: node.store });
        let at = *stored.log_id();
        Members {
            at: at.map(from_raft),
            committed: at.is_some() && at <= metrics.local_committed,
            voters: membership.voter_ids().filter_map(known).collect(),
            learners: membership.non_write_voter_ids().filter_map(known).collect(),
            joint: membership.get_joint_config().len() > 1,
        }
    }

    /// Changes the membership by one step, if it still is `seen`. Returns once the change is committed and applied
    /// here. Only the leader can do this. Without a quorum it does not return, so the caller has to set a timeout.
    /// After a timeout, read the members again: the step may still be completed, or only half of it.
    pub fn change_members<'a>(
        &'a self,
        seen: &'a Members,
        step: MembershipChange,
    ) -> BoxFuture<'a, Result<(), MembershipError>> {
        Box::pin(async move {
            let last_membership_log_id = seen.at.map(to_raft);
            let unchanged = Precondition::LastMembershipLogId { last_membership_log_id };
            let change = match step {
                MembershipChange::AddLearner(replica) => {
                    ChangeMembers::AddNodes(BTreeMap::from([(replica.id.0, Node { store: replica.store })]))
                }
                MembershipChange::RemoveLearner(replica) => ChangeMembers::RemoveNodes(BTreeSet::from([replica.0])),
                MembershipChange::SetVoters(voters) => {
                    ChangeMembers::ReplaceAllVoters(voters.into_iter().map(|replica| replica.0).collect())
                }
            };
            match self.0.raft.change_membership_if(change, false, [unchanged]).await {
                Ok(_) => Ok(()),
                Err(RaftError::Fatal(_)) => Err(Stopped.into()),
                Err(RaftError::APIError(error)) => Err(match error {
                    ClientWriteError::ForwardToLeader(_) | ClientWriteError::LogEntryDiscarded(_) => {
                        MembershipError::NotLeader
                    }
                    ClientWriteError::PreconditionFailed(_)
                    | ClientWriteError::ChangeMembershipError(
                        ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_),
                    ) => MembershipError::Superseded,
                    error => MembershipError::Refused(error.to_string()),
                }),
            }
        })
    }
}
