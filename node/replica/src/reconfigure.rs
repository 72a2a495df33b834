//! Decides the next step of a group's leader for a change of the group's replicas. This is a pure function of what the
//! leader sees.
//!
//! Every step depends only on the group's own membership. So a new leader continues where the previous one stopped, and
//! no step is done twice.

use std::collections::BTreeSet;
use std::time::Duration;

use raftduck_consensus::{Follower, Members, MembershipChange, Status};
use raftduck_model::meta::{Change, Replica};
use raftduck_model::{LogIndex, ReplicaId};
use tokio::time::Instant;

/// A learner may become a voter if it lacks at most this many committed entries, which it will have in no time.
const MAX_LAG_ENTRIES: u64 = 64;
/// A follower counts as responsive if it has answered within this many milliseconds.
const RECENT_MILLIS: u64 = 1_000;
/// How long the last look's committed index is valid. A follower that has reached it lacks no more than the entries of
/// this time, so a group that needs it pauses no longer.
const MAX_AGE: Duration = Duration::from_secs(1);

/// What was committed when the leader last looked at a group that is being changed.
#[derive(Default, Debug)]
pub(crate) struct LastCommitted(Option<(Instant, Option<LogIndex>)>);

impl LastCommitted {
    /// The index that a follower must have reached now: what was committed at the last look. A follower on a slower
    /// disk or in another zone is always some milliseconds behind, which is hundreds of entries under load. If it had
    /// to reach the current index, a change would wait until the load ends.
    pub(crate) fn next(&mut self, committed: Option<LogIndex>, now: Instant) -> Option<LogIndex> {
        let last = self.0.replace((now, committed));
        let recent = last.filter(|(at, _)| now.saturating_duration_since(*at) <= MAX_AGE);
        recent.map_or(committed, |(_, committed)| committed)
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct GroupView<'a> {
    /// The leader's own replica.
    pub me: ReplicaId,
    /// The last membership in the leader's log.
    pub members: &'a Members,
    /// The leader's followers, including learners.
    pub followers: &'a [Follower],
    /// The last committed entry, now or at the last look: see [`LastCommitted`]. The log's last entry would not do:
    /// with many writers, all followers always lack hundreds of entries.
    pub committed: Option<LogIndex>,
}

impl<'a> GroupView<'a> {
    pub(crate) fn new(me: ReplicaId, members: &'a Members, status: &'a Status) -> Self {
        Self { me, members, followers: &status.followers, committed: status.committed }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Action {
    /// Do nothing yet: a learner is being copied, or the last step is not committed.
    Wait,
    /// Transfer the leadership to this voter, as the leader will be removed.
    HandOver(ReplicaId),
    Step(MembershipChange),
    /// The change is complete or was undone: report the voters to the meta group.
    Report(Vec<Replica>),
}

pub(crate) fn next_action(change: &Change, view: GroupView<'_>) -> Action {
    let members = view.members;
    if !members.committed {
        return Action::Wait;
    }
    let added = change.add.is_none_or(|replica| members.is_voter(replica.id));
    let gone = change.remove.is_none_or(|replica| !members.is_voter(replica));
    if !members.joint && added && gone {
        return finish(members);
    }
    let begun = members.joint || change.add.is_some_and(|replica| members.is_voter(replica.id));
    if change.cancelled && !begun {
        return finish(members);
    }
    let goes = Some(view.me) == change.remove;
    let is_alone = members.voters.iter().all(|voter| voter.id == view.me);
    if goes && (!is_alone || change.add.is_none()) {
        let stays = |replica: &Replica| members.is_voter(replica.id) && Some(replica.id) != change.remove;
        return successor(view.followers, stays).map_or(Action::Wait, |replica| Action::HandOver(replica.id));
    }
    match change.add {
        Some(replica) if !added && !members.is_learner(replica.id) => {
            Action::Step(MembershipChange::AddLearner(replica))
        }
        Some(replica) if !added && !is_nearly_caught_up(replica.id, view.followers, view.committed) => Action::Wait,
        add => {
            // The only voter stays until the other one votes and can lead.
            let stays = |voter: &ReplicaId| goes || Some(*voter) != change.remove;
            let stay = members.voters.iter().map(|voter| voter.id).filter(stays);
            let voters: BTreeSet<ReplicaId> = stay.chain(add.map(|replica| replica.id)).collect();
            // Other replicas may have failed since the change was planned. Once the step is in the log, the group
            // commits nothing without a majority of the new voters, and no leader can undo it. If two voters remain,
            // both are needed, even one that was the slowest of three.
            if members.joint || has_majority(&voters, view) {
                Action::Step(MembershipChange::SetVoters(voters))
            } else {
                Action::Wait
            }
        }
    }
}

/// Whether most of these replicas answer and have nearly all of the log. The leader counts.
fn has_majority(voters: &BTreeSet<ReplicaId>, view: GroupView<'_>) -> bool {
    let fit = voters
        .iter()
        .filter(|voter| **voter == view.me || is_nearly_caught_up(**voter, view.followers, view.committed));
    2 * fit.count() > voters.len()
}

/// The voters are final. Removes any learner that is left, then reports.
fn finish(members: &Members) -> Action {
    match members.learners.first() {
        Some(learner) => Action::Step(MembershipChange::RemoveLearner(learner.id)),
        None => Action::Report(members.voters.clone()),
    }
}

pub(crate) fn is_responsive(follower: &Follower) -> bool {
    follower.silent_millis.is_some_and(|ms| ms < RECENT_MILLIS)
}

/// The best next leader: of the responsive followers for which `fit` is true, the one with most of the log.
pub(crate) fn successor(followers: &[Follower], fit: impl Fn(&Replica) -> bool) -> Option<Replica> {
    let fit = followers.iter().filter(|follower| is_responsive(follower)).filter(|follower| fit(&follower.replica));
    fit.max_by_key(|follower| follower.matched).map(|follower| follower.replica)
}

/// Whether a follower is responsive and has nearly all of the log.
pub(crate) fn is_nearly_caught_up(replica: ReplicaId, followers: &[Follower], last: Option<LogIndex>) -> bool {
    let next = |index: Option<LogIndex>| index.map_or(0, |index| index.0 + 1);
    followers.iter().any(|follower| {
        follower.replica.id == replica
            && is_responsive(follower)
            && follower.matched.is_some()
            && next(follower.matched) + MAX_LAG_ENTRIES >= next(last)
    })
}

#[cfg(test)]
mod tests;
