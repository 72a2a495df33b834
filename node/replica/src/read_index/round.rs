//! Gets the read indexes of many groups by a single question to each store.
//!
//! A read has to see everything that was committed before it began. To learn up to which entry that is, a group's
//! leader usually exchanges heartbeats with a majority, for each group separately (Ongaro's thesis, §6.4). Here, each
//! store is asked once about all groups: which leader its replica follows, and what a leader knows to be committed.
//!
//! If a majority of a leader's voters say that they follow it, it still led when they were asked. A later leader would
//! have needed the vote of one of them, and a replica that has voted for another leader says so. So everything that was
//! committed before the question is included in this leader's answer. This gives no result for groups that elect a
//! leader or change their voters. These are asked one by one.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::once;
use std::time::Duration;

use futures::future::{Either, join_all, ready};
use futures::stream::{FuturesUnordered, Stream, StreamExt};
use raftduck_consensus::LeaderState;
use raftduck_model::{GroupId, ReplicaId, StoreId};
use raftduck_wire::proto::store::{GroupStanding, ReadIndexOutcome, ReadIndexRequest, Voter};
use tokio::time::sleep;

use super::request::{ReadIndex, ask};
use crate::member::Member;

const ROUND_TIMEOUT: Duration = Duration::from_millis(100);

/// This store's answer for one group.
pub(crate) async fn group_standing(member: &Member, group: GroupId) -> ReadIndexOutcome {
    let none = ReadIndexOutcome { group: group.0, ..ReadIndexOutcome::default() };
    let Some(local) = member.group(group) else { return none };
    // The leader's state must be read before the vote. If the vote is still for this leader then, no later leader had
    // it when the state was read.
    let lead = match local.ready_term() {
        Some(term) => local.group.leader_state().await.filter(|lead| lead.term == term),
        None => None,
    };
    let catalog_version = lead.is_some().then(|| member.meta.borrow().catalog_version);
    let Some(promised) = local.group.last_vote() else { return none };
    ReadIndexOutcome { group: group.0, catalog_version, ..outcome(local.replica.id, lead, promised) }
}

/// The answer of a replica that follows the given leader, by term and replica. `lead` is what the replica knew as a
/// leader right before.
fn outcome(replica: ReplicaId, lead: Option<LeaderState>, (term, leader): (u64, ReplicaId)) -> ReadIndexOutcome {
    // The replica may have lost its leadership since, and have been elected again. Then others may have committed
    // entries in between that `lead` lacks, and a majority would still confirm it.
    let lead = lead.filter(|lead| lead.term == term);
    let (index, voters) = lead.map_or((0, Vec::new()), |lead| (lead.committed.0, lead.voters));
    let voters = voters.iter().map(|voter| Voter { replica: voter.id.0, store: voter.store.to_string() });
    let standing = GroupStanding { replica: replica.0, term, leader: leader.0, voters: voters.collect() };
    ReadIndexOutcome { index, standing: Some(standing), ..ReadIndexOutcome::default() }
}

/// Runs a round: asks all stores about these groups, and streams the read indexes as they are confirmed. Groups that
/// the answers do not confirm are left out.
pub(crate) fn run_round(
    member: &Member,
    groups: BTreeSet<GroupId>,
) -> impl Stream<Item = BTreeMap<GroupId, ReadIndex>> {
    let mut elsewhere: BTreeMap<StoreId, Vec<u32>> = BTreeMap::new();
    for local in groups.iter().filter_map(|group| member.group(*group)) {
        for voter in local.group.status().borrow().voters.iter().filter(|voter| voter.store != member.store) {
            elsewhere.entry(voter.store).or_default().push(local.id().0);
        }
    }
    let here = join_all(groups.into_iter().map(|group| group_standing(member, group)));
    let here = async { (member.store, here.await) };
    let elsewhere = elsewhere.into_iter().map(|(store, groups)| async move {
        let request = ReadIndexRequest { groups, look: true, ..Default::default() };
        (store, ask(&member.directory, store, request, ROUND_TIMEOUT).await)
    });
    let answers: FuturesUnordered<_> = once(Either::Left(here)).chain(elsewhere.map(Either::Right)).collect();
    let mut received = BTreeMap::new();
    let told = answers.filter_map(move |(store, outcomes)| {
        // A store that does not answer adds nothing. This store's own answer only confirms groups with no other voter.
        let is_answer = store != member.store && !outcomes.is_empty();
        let told = add_answers(&mut received, store, outcomes);
        ready((is_answer || !told.is_empty()).then_some(told))
    });
    told.take_until(sleep(ROUND_TIMEOUT))
}

/// Adds a store's answers, and returns the read indexes that are confirmed by now.
fn add_answers(
    received: &mut BTreeMap<GroupId, Vec<(StoreId, ReadIndexOutcome)>>,
    store: StoreId,
    outcomes: Vec<ReadIndexOutcome>,
) -> BTreeMap<GroupId, ReadIndex> {
    let heard = outcomes.into_iter().filter_map(|outcome| {
        let group = GroupId(outcome.group);
        let received = received.entry(group).or_default();
        received.push((store, outcome));
        Some((group, confirmed(received)?))
    });
    heard.collect()
}

/// The answer of the group's leader, if a majority of its voters say that they follow it.
fn confirmed(received: &[(StoreId, ReadIndexOutcome)]) -> Option<ReadIndex> {
    received.iter().find_map(|(store, outcome)| {
        let told = ReadIndex::new(outcome, *store);
        // A leader of an older release does not know this question, and has asked its followers itself.
        let Some(lead) = &outcome.standing else { return outcome.leader.then_some(told) };
        let follows = |voter: &&Voter| {
            received.iter().any(|(store, outcome)| {
                let standing = outcome.standing.as_ref();
                // The store is compared last, since that formats its id.
                standing.is_some_and(|standing| {
                    standing.replica == voter.replica
                        && (standing.term, standing.leader) == (lead.term, lead.leader)
                        && voter.store == store.to_string()
                })
            })
        };
        let majority = 2 * lead.voters.iter().filter(follows).count() > lead.voters.len();
        (lead.leader == lead.replica && majority).then_some(told)
    })
}

#[cfg(test)]
mod tests {
    use raftduck_model::LogIndex;
    use raftduck_model::meta::Replica;

    use super::*;

    fn store(number: u128) -> StoreId {
        StoreId(uuid::Uuid::from_u128(number))
    }

    /// Replica and store `number` follow replica `leader` of `term`. With voters, the replica answers as a leader.
    fn answer_of(number: u64, term: u64, leader: u64, voters: &[u64]) -> (StoreId, ReadIndexOutcome) {
        let voter = |replica: &u64| Voter { replica: *replica, store: store((*replica).into()).to_string() };
        let standing = GroupStanding { replica: number, term, leader, voters: voters.iter().map(voter).collect() };
        let outcome = ReadIndexOutcome { index: 10 * term, standing: Some(standing), ..ReadIndexOutcome::default() };
        (store(number.into()), outcome)
    }

    fn index(received: &[(StoreId, ReadIndexOutcome)]) -> Option<u64> {
        confirmed(received).map(|told| told.index.0)
    }

    #[test]
    fn a_leader_is_believed_with_a_majority_behind_it() {
        let all = [1, 2, 3];
        assert_eq!(index(&[answer_of(1, 4, 1, &all)]), None);
        assert_eq!(index(&[answer_of(1, 4, 1, &all), answer_of(2, 4, 1, &[])]), Some(40));
        assert_eq!(index(&[answer_of(1, 4, 1, &all), answer_of(2, 5, 3, &[])]), None);
        assert_eq!(index(&[answer_of(1, 4, 1, &all), answer_of(2, 4, 2, &[]), answer_of(3, 3, 1, &[])]), None);
        assert_eq!(index(&[answer_of(1, 4, 1, &[1])]), Some(40));
    }

    #[test]
    fn of_two_that_think_they_lead_the_later_is_believed() {
        let all = [1, 2, 3];
        assert_eq!(index(&[answer_of(1, 4, 1, &all), answer_of(2, 5, 2, &all), answer_of(3, 5, 2, &[])]), Some(50));
    }

    /// Otherwise, a read could miss writes that another leader had acknowledged before it began.
    #[test]
    fn what_a_leader_knew_before_it_was_elected_again_is_not_believed() {
        let voters = [1, 2, 3].map(|number| Replica { id: ReplicaId(number), store: store(number.into()) });
        let lead = LeaderState { term: 4, committed: LogIndex(40), voters: voters.to_vec() };
        for (term, known) in [(4, Some(40)), (6, None)] {
            let leader = outcome(ReplicaId(1), Some(lead.clone()), (term, ReplicaId(1)));
            assert_eq!(index(&[(store(1), leader), answer_of(2, term, 1, &[]), answer_of(3, term, 1, &[])]), known);
        }
    }

    #[test]
    fn only_the_replicas_that_vote_count() {
        // By now, store 2 has another replica.
        let (store, mut outcome) = answer_of(2, 4, 1, &[]);
        outcome.standing.iter_mut().for_each(|standing| standing.replica = 9);
        assert_eq!(index(&[answer_of(1, 4, 1, &[1, 2, 3]), (store, outcome), answer_of(7, 4, 1, &[])]), None);
    }

    #[test]
    fn an_older_release_has_asked_its_followers_itself() {
        let told = ReadIndexOutcome { index: 7, leader: true, ..ReadIndexOutcome::default() };
        assert_eq!(index(&[(store(1), told.clone())]), Some(7));
        assert_eq!(index(&[(store(1), ReadIndexOutcome { leader: false, ..told })]), None);
    }
}
