//! What a replica knows about its group.

use std::sync::Arc;
use std::time::Duration;

use openraft::errors::Fatal;
use openraft::type_config::async_runtime::watch::WatchReceiver;
use openraft::{Instant, RaftMetrics, ServerState};
use raftduck_model::meta::Replica;
use raftduck_model::{LogIndex, ReplicaId, StoreId};
use tokio::sync::watch;

use crate::applier::{ApplyStatus, Progress, Raft};
use crate::types::Types;

/// How long published indexes may be out of date. Roles and terms are published immediately. Each change wakes
/// several tasks, so those who need an index sooner wait for it at the [`crate::Group`].
const INDEX_INTERVAL: Duration = Duration::from_millis(25);

/// A replica's role in its group.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Role {
    /// It replicates the log and does not vote.
    #[default]
    Learner,
    /// It replicates the log and votes.
    Follower,
    Candidate,
    /// It leads, as far as it knows. Only [`crate::Group::read_index`] or a commit proves it.
    Leader,
}

/// What a replica knows about its group. Indexes are none before the first entry.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Status {
    pub role: Role,
    pub term: u64,
    /// The leader of that term, if it is known.
    pub leader: Option<(ReplicaId, StoreId)>,
    /// The last index in this replica's log.
    pub last: Option<LogIndex>,
    /// The commit index, as far as this replica knows.
    pub committed: Option<LogIndex>,
    /// The last index that the state machine has applied.
    pub applied: Option<LogIndex>,
    /// The last index that was purged from the log.
    pub purged: Option<LogIndex>,
    /// The group's voters, as of the last membership in the log.
    pub voters: Vec<Replica>,
    /// The group's other replicas as the leader sees them. Empty if this replica does not lead.
    pub followers: Vec<Follower>,
    /// Why the replica has stopped for good, if it has. Then an operator has to act.
    pub halted: Option<String>,
}

/// Another replica, as its leader sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Follower {
    pub replica: Replica,
    /// The last index up to which its log is known to match the leader's.
    pub matched: Option<LogIndex>,
    /// How long it has not answered, in milliseconds. None if it has never answered. Each heartbeat changes the number,
    /// so that alone does not wake those who wait for a new status.
    pub silent_millis: Option<u64>,
}

/// Derives the status from openraft's metrics. `runs` is false once openraft has ended.
fn status_of(metrics: &RaftMetrics<Types>, applied: &ApplyStatus, runs: bool) -> Status {
    let membership = metrics.membership_config.membership();
    let replica = |id: u64| membership.get_node(&id).map(|node| Replica { id: ReplicaId(id), store: node.store });
    let halted = match &metrics.running_state {
        _ if applied.failed.is_some() => applied.failed.clone(),
        // A replica that is told to stop may end with an error.
        _ if applied.stopped => None,
        // Openraft reports why it ends, unless it panics.
        Ok(()) if !runs => Some(Fatal::<Types>::Panicked.to_string()),
        Ok(()) | Err(Fatal::Stopped) => None,
        Err(fatal) => Some(fatal.to_string()),
    };
    let silent = |id: &u64| {
        let answered_at = metrics.heartbeat.as_ref()?.get(id)?.as_ref()?;
        u64::try_from(answered_at.elapsed().as_millis()).ok()
    };
    let followers = metrics.replication.iter().flatten().filter(|(id, _)| **id != metrics.id);
    let followers = followers.filter_map(|(id, matched)| {
        let matched = matched.map(|id| LogIndex(id.index));
        Some(Follower { replica: replica(*id)?, matched, silent_millis: silent(id) })
    });
    let index = |id: Option<crate::types::RaftLogId>| id.map(|id| LogIndex(id.index));
    Status {
        role: match (metrics.state, &halted) {
            (_, Some(_)) | (ServerState::Learner | ServerState::Shutdown, None) => Role::Learner,
            (ServerState::Follower, None) => Role::Follower,
            (ServerState::Candidate, None) => Role::Candidate,
            (ServerState::Leader, None) => Role::Leader,
        },
        term: metrics.current_term,
        leader: metrics.current_leader.and_then(replica).map(|leader| (leader.id, leader.store)),
        last: metrics.last_log_index.map(LogIndex),
        committed: index(metrics.local_committed),
        applied: applied.last.map(|last| LogIndex(last.index)),
        purged: index(metrics.purged),
        voters: membership.voter_ids().filter_map(replica).collect(),
        followers: followers.collect(),
        halted,
    }
}

/// Whether `now` is the first status that names the leader of its term. `led` is the last term for which one did. A
/// replica that votes is in the new term before that term has a leader.
fn is_elected(now: &Status, led: &mut u64) -> bool {
    let is_first = now.leader.is_some() && now.term > *led;
    if is_first {
        *led = now.term;
    }
    is_first
}

/// Replaces the status. False if only [`Follower::silent_millis`] has another number.
fn replace(status: &mut Status, now: Status) -> bool {
    for (old, new) in status.followers.iter_mut().zip(&now.followers) {
        if old.silent_millis.is_some() == new.silent_millis.is_some() {
            old.silent_millis = new.silent_millis;
        }
    }
    let is_news = *status != now;
    *status = now;
    is_news
}

/// Publishes the status until the replica stops. If the state machine failed, this also stops the replica, which must
/// not lead or acknowledge entries that it will never apply. Openraft may also end by itself, for example if the log
/// cannot be read. Then callers that wait for the state machine are released.
pub(crate) fn follow(raft: Raft, progress: &Arc<Progress>) -> watch::Receiver<Status> {
    let (mut applied, totals) = (progress.subscribe(), progress.totals.clone());
    // The state machine has to be dropped with the replica's last handle, not with this task.
    let progress = Arc::downgrade(progress);
    let (status, watched) = watch::channel(status_of(&raft.metrics().borrow_watched(), &applied.borrow(), true));
    tokio::spawn(async move {
        let (mut servers, mut data) = (raft.server_metrics(), raft.data_metrics());
        let mut runs = true;
        // The leader of the initial term was elected earlier.
        let mut led = status.borrow().term;
        loop {
            let now = status_of(&raft.metrics().borrow_watched(), &applied.borrow_and_update(), runs);
            let halted = now.halted.clone();
            if !runs && halted.is_none() {
                return;
            }
            if is_elected(&now, &mut led) {
                totals.lock().elections += 1;
            }
            status.send_if_modified(|status| replace(status, now));
            if let Some(reason) = halted {
                if let Some(progress) = progress.upgrade() {
                    progress.fail(reason);
                }
                let _ = raft.shutdown().await;
                // The reason stays readable while anybody holds the group.
                status.closed().await;
                return;
            }
            let moved = async {
                tokio::time::sleep(INDEX_INTERVAL).await;
                tokio::select! {
                    changed = data.changed() => changed.is_ok(),
                    changed = applied.changed() => changed.is_ok(),
                }
            };
            // If these channels close, the metrics already have the reason, which the next iteration publishes.
            runs = tokio::select! {
                changed = servers.changed() => changed.is_ok(),
                runs = moved => runs,
            };
        }
    });
    watched
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::transport::tests::{single_replica_group, store};
    use crate::types::Command;

    #[test]
    fn an_election_counts_once_and_also_where_the_replica_voted_in_it() {
        let leader = Some((ReplicaId(2), store(2)));
        let mut led = 4;
        let seen = [(4, leader), (5, None), (5, leader), (5, None), (5, leader), (7, leader)];
        let counted = seen.map(|(term, leader)| is_elected(&Status { term, leader, ..Status::default() }, &mut led));
        assert_eq!(counted, [false, false, true, false, false, true]);
    }

    #[test]
    fn a_heartbeat_is_no_news_but_a_followers_first_answer_is() {
        let of = |silent_millis| {
            let replica = Replica { id: ReplicaId(2), store: store(2) };
            Status { followers: vec![Follower { replica, matched: None, silent_millis }], ..Status::default() }
        };
        for (before, now, is_news) in [(Some(40), Some(1), false), (None, Some(1), true), (None, None, false)] {
            let mut status = of(before);
            assert_eq!(replace(&mut status, of(now)), is_news, "{before:?} {now:?}");
            assert_eq!(status, of(now), "it is current all the same");
        }
    }

    #[tokio::test]
    async fn a_replica_whose_log_cannot_be_read_says_so_and_nobody_waits_for_it() {
        let (host, group) = single_replica_group().await;
        let last = group.read_index().await.unwrap().index;
        group.wait_applied(LogIndex(last)).await.unwrap();

        // A payload that a newer release may write.
        let unknown = Command::from_payload(Bytes::from_static(b"?"));
        group.0.raft.write(unknown).await.unwrap();
        let halted = group.status().wait_for(|status| status.halted.is_some()).await.unwrap().clone();
        assert_ne!(halted.role, Role::Leader);
        assert!(group.wait_applied(LogIndex(last + 1)).await.is_err());
        host.shutdown().await;
    }
}
